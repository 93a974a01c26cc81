apiVersion: quorate/v1
name: demo
controlPlane: { count: 3 }
provider: { kind: local }
scheduler: { extraArgs: { bind-address: 0.0.0.0 } }
monitoring:
  webhookUrlFile: https://hooks.example.org/services/HUNTER2
  webhookFormat: slak
  metricsFrom: [10.0.0.0/24, everyone]

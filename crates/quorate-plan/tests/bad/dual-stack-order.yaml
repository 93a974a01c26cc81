apiVersion: quorate/v1
name: demo
controlPlane: { count: 3 }
endpoint: { balancer: { count: 1 } }
provider: { kind: local }
network:
  pods: fd00:10::/56,10.244.0.0/16
  services: 10.96.0.0/12,fd00:96::1/112
  openPortsFor: [10.177.64.0/24, "fe80::/64"]

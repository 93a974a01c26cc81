apiVersion: quorate/v1
name: demo
endpoint: { host: api.demo.internal }
controlPlane: { count: 3 }
provider: { kind: local, system: rocky-9 }

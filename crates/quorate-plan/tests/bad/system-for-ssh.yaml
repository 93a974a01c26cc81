apiVersion: quorate/v1
name: demo
endpoint:
  host: api.example.org
  balancer: { kind: external }
controlPlane:
  hosts:
  - { name: cp-1, address: 10.0.1.11 }
  - { name: cp-2, address: 10.0.1.12 }
  - { name: cp-3, address: 10.0.1.13 }
provider: { kind: ssh, system: debian-13 }

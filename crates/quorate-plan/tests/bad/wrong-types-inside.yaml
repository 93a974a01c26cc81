apiVersion: quorate/v1
name: demo
endpoint: { host: { a: b }, port: https }
controlPlane: { hosts: cp-1 }
workers: { hosts: [w-1, { name: w-2, address: 10.0.0.2, sudo: maybe }] }
provider: { kind: ssh }

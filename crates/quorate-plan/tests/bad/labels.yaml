apiVersion: quorate/v1
name: demo
provider: { kind: local }
endpoint: { balancer: { hosts: [{ name: lb-1, labels: { a: b } }] } }
controlPlane:
  count: 3
  taints: ["node-role.kubernetes.io/control-plane:NoSchedule", dedicated=gpu]
workers:
  labels: { kubernetes.io/hostname: a, rack: two words, Example.org/a: b }
  hosts:
  - { name: w-1, taints: [{ key: a, effect: NoShedule }, "node.kubernetes.io/unschedulable:NoSchedule"] }

apiVersion: quorate/v1
name: demo
controlPlane: { count: 3, leaderLeaseSeconds: 2 }
provider: { kind: local }
etcd: { timers: { heartbeatMs: 100, electionMs: 400 } }

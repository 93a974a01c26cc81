apiVersion: quorate/v1
name: demo
controlPlane: { count: 3, leaderLeaseSeconds: 2 }
provider: { kind: local }
etcd: { timers: { heartbeatMs: 100, electionMs: 400 } }
drill: { writeGap: 3, newPod: 5m, healthy: 10 min }

apiVersion: quorate/v1
name: demo
controlPlane: { count: 3 }
provider: { kind: local }
backups:
  everyHours: 5
  keep: 0
  recipients: [AGE-SECRET-KEY-1HUNTER2]
  s3: https://storage.example.org/backups

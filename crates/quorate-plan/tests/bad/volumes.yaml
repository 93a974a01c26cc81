apiVersion: quorate/v1
name: demo
controlPlane: { count: 3 }
provider: { kind: local }
apiServer:
  extraVolumes:
  - { name: keys, hostPath: /srv/keys, mountPath: /etc/kubernetes/pki/ }
  - { name: My_Logs, hostPath: /srv/logs, mountPath: /logs }
  - { name: logs, hostPath: logs, mountPath: /logs }
scheduler: { extraVolumes: [{ name: a, hostPath: /a }] }

apiVersion: quorate/v1
name: demo
controlPlane: { count: 3 }
provider: { kind: local }
kubelet:
  extraArgs: { max-pods: 50 }
  config:
    maxPods: 60
    maxPod: 60
    cgroupDriver: systemd
    serverTLSBootstrap: true
    systemReserved: { memory: 1GB, disk: 1Gi }
    shutdownGracePeriod: 30
    defaultPodSysctls: { net.core.somaxconn: 1024 }
  workerConfig: { podPidsLimit: many, featureGates: NodeSwap }

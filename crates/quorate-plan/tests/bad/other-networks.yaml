apiVersion: quorate/v1
name: demo
controlPlane: { count: 3 }
provider: { kind: local }
network: { cni: Calico, kubeProxyMode: ipvs }

apiVersion: quorate/v2
name: demo
endpoint: { hostsFile: mananged, balancer: { kind: elb, on: masters } }
controlPlane: { count: 3, bringUp: one-by-one }
network: { cni: calico }
provider: { kind: gcp }
components: { source: packages }

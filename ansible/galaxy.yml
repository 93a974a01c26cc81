---
namespace: quorate
name: cluster
version: 0.3.0
readme: README.md
authors:
  - The Quorate authors
description: Highly available kubeadm control planes, with a quorum check before each step
license:
  - MIT
  - Apache-2.0
tags:
  - linux
  - infrastructure
  - kubernetes
  - cloud
dependencies: {}
build_ignore:
  - .ansible
  - .pytest_cache
  - "**/__pycache__"
  - "*.tar.gz"

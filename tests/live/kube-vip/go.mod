module quorate.local/tests/kube-vip

go 1.27.0

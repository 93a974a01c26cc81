#!/bin/sh
# Prints what the running kernel lacks for a cluster of local hosts. Needs root. The links exist only in a network namespace of their own.
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin

needs() {
    what=$1
    shift
    "$@" >/dev/null 2>&1 || echo "$what"
}

is_recent() {
    printf '5.4\n%s\n' "$(uname -r)" | sort --check --version-sort
}

needs "version 5.4 or later" is_recent
grep -qw overlay /proc/filesystems || needs overlayfs modprobe --dry-run overlay
test -d /proc/sys/net/bridge || needs br_netfilter modprobe --dry-run br_netfilter
if unshare --net true 2>/dev/null; then
    needs bridges unshare --net ip link add type bridge
    needs veth unshare --net ip link add type veth
    needs VXLAN unshare --net ip link add type vxlan id 1 dstport 8472
    needs nftables unshare --net nft add table ip test
else
    echo "network namespaces, which containers usually may not create"
fi

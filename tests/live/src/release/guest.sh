#!/bin/sh
# guest.sh BASE QUORATE BUNDLE ADDRESS: makes guest.img, guest.kernel and guest.initrd from the hosts' base image and the folder `packages`.
set -eu
base=$1 quorate=$2 bundle=$3 address=$4
hash() { sha256sum <"$1" | cut -d' ' -f1; }

cp -a "$base" guest
cp -r packages guest/srv/
(cd guest/srv/packages && dpkg-scanpackages . >Packages)
echo 'deb [trusted=yes] file:/srv/packages ./' >guest/etc/apt/sources.list
ssh-keygen -q -t ed25519 -N '' -f guest.key
ssh-keygen -q -t ed25519 -N '' -f guest/etc/ssh/ssh_host_ed25519_key
install -D -m 600 guest.key.pub guest/root/.ssh/authorized_keys
echo "$address $(cat guest/etc/ssh/ssh_host_ed25519_key.pub)" >guest.known
printf '[Match]\nName=eth0\n[Network]\nAddress=%s/24\nGateway=%s.1\nIPv6AcceptRA=no\n' "$address" "${address%.*}" >guest/etc/systemd/network/eth0.network
echo '/dev/vda / ext4 defaults 0 0' >guest/etc/fstab
echo cp-1 >guest/etc/hostname
echo '127.0.0.1 localhost cp-1' >guest/etc/hosts
tr -d - </proc/sys/kernel/random/uuid >guest/etc/machine-id

# SSH is slow in the emulator, so the disk has what Quorate would upload.
state=guest/var/lib/quorate
install -D "$quorate" "$state/bin/quorate-$(hash "$quorate")"
mkdir "$state/bundles"
cp -a "$bundle" "$state/bundles/$(hash "$bundle/manifest.json")"
mkdir -m 700 "$state/local"
cp -a "$(dirname "$base")" "$state/local/"

mkdir -p guest/etc/initramfs-tools/conf.d guest/usr/share/initramfs-tools/modules.d
echo MODULES=list >guest/etc/initramfs-tools/conf.d/small
printf '%s\n' virtio_pci virtio_blk ext4 >guest/usr/share/initramfs-tools/modules.d/root
printf '#!/bin/sh\nexit 101\n' >guest/usr/sbin/policy-rc.d
chmod +x guest/usr/sbin/policy-rc.d
DEBIAN_FRONTEND=noninteractive LC_ALL=C unshare --fork --pid --net --root=guest --mount-proc sh -ec '
    apt-get -qq update
    apt-get -qq -o Dpkg::Options::=--force-unsafe-io --no-install-recommends install /srv/packages/*.deb
    rm /usr/sbin/policy-rc.d /etc/kernel/postinst.d/initramfs-tools
    systemctl enable systemd-networkd
    setfiles -F -m -e /proc /etc/selinux/default/contexts/files/file_contexts /'
cp guest/boot/vmlinuz-* guest.kernel
cp guest/boot/initrd.img-* guest.initrd
mke2fs -q -t ext4 -E lazy_itable_init=0 -d guest guest.img 16G

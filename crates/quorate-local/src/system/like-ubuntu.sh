#!/bin/sh
# Makes Debian 13 behave like a server with Ubuntu 24.04.
set -eu

cat >/usr/lib/os-release <<'END'
PRETTY_NAME="Debian 13, like Ubuntu 24.04"
NAME="Ubuntu"
ID=ubuntu
ID_LIKE=debian
VERSION_ID="24.04"
VERSION_CODENAME=noble
END

# Swap belongs to the machine's kernel, so the host only gets a list that names a swap file.
printf 'Filename\tType\tSize\tUsed\tPriority\n/swap.img\tfile\t2097148\t0\t-2\n' >/usr/local/lib/swaps
cat >/etc/systemd/system/listed-swap.service <<'END'
[Unit]
Description=List a swap file
DefaultDependencies=no
After=swap.target
Before=sysinit.target

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=mount --bind /usr/local/lib/swaps /proc/swaps

[Install]
WantedBy=sysinit.target
END
systemctl --quiet --root=/ enable listed-swap.service systemd-resolved.service

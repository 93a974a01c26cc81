#!/bin/sh
# Makes Debian 12 behave like a hardened Rocky Linux 9.
set -eu

cat >/usr/lib/os-release <<'END'
PRETTY_NAME="Debian 12, like Rocky Linux 9"
NAME="Rocky Linux"
ID="rocky"
ID_LIKE="rhel centos fedora"
VERSION_ID="9.6"
PLATFORM_ID="platform:el9"
END
echo 'Rocky Linux release 9.6' >/etc/redhat-release

# Debian's rpm keeps its database in the user's home.
mkdir -p /etc/rpm /var/lib/rpm /etc/dnf/vars /etc/yum.repos.d
echo '%_dbpath /var/lib/rpm' >/etc/rpm/macros
echo 9 >/etc/dnf/vars/releasever
rpm --initdb
rm -rf /usr/bin/apt* /usr/bin/dpkg* /usr/lib/apt /etc/apt /var/lib/dpkg /etc/debian_version

# sudo does not search /usr/local, new files are closed to other users, and no program runs from /tmp.
sed -i 's|secure_path=.*|secure_path="/sbin:/bin:/usr/sbin:/usr/bin"|' /etc/sudoers
echo 'session optional pam_umask.so umask=027' | tee -a /etc/pam.d/common-session >>/etc/pam.d/common-session-noninteractive
cat >/etc/systemd/system/tmp-noexec.service <<'END'
[Unit]
Description=Forbid programs in /tmp
DefaultDependencies=no
Before=sysinit.target

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=mount -o remount,bind,noexec /tmp

[Install]
WantedBy=sysinit.target
END
systemctl --quiet --root=/ enable tmp-noexec.service

ln -sf bash /usr/bin/sh

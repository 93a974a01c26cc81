#!/bin/sh
# A machine with cgroup v1 has no controllers left for v2, and runc fails at a container's first limit. On such a host, this wrapper drops the limits.
set -eu

cat >/usr/local/lib/drop-limits.py <<'END'
import json, sys

with open(sys.argv[1], "r+") as file:
    container = json.load(file)
    limits = container["linux"].get("resources", {})
    container["linux"]["resources"] = {key: limits[key] for key in limits.keys() & {"devices"}}
    file.seek(0)
    json.dump(container, file)
    file.truncate()
END

cat >/usr/local/sbin/runc <<'END'
#!/bin/sh
read -r controllers </sys/fs/cgroup/cgroup.controllers
case " $controllers " in
  *' cpu '*) ;;
  *)
    previous=
    for argument; do
      [ "$previous" != --bundle ] || python3 -IS /usr/local/lib/drop-limits.py "$argument/config.json" || exit
      previous=$argument
    done
    ;;
esac
exec /usr/sbin/runc "$@"
END
chmod 755 /usr/local/sbin/runc

# The kubelet tolerates missing limits when it creates the slices of the QoS classes, but not when it finds them at its next start. It creates a slice again if
# it cannot read its list of controllers, so a socket covers that file.
cat >/usr/local/lib/cover-qos-slices <<'END'
#!/bin/sh
! grep -qw cpu /sys/fs/cgroup/cgroup.controllers || exit 0
for class in besteffort burstable; do
  list=/sys/fs/cgroup/kubepods.slice/kubepods-$class.slice/cgroup.controllers
  [ ! -f $list ] || mount --bind /run/systemd/private $list
done
END
chmod 755 /usr/local/lib/cover-qos-slices
mkdir -p /usr/lib/systemd/system/kubelet.service.d
printf '[Service]\nExecStartPre=/usr/local/lib/cover-qos-slices\n' >/usr/lib/systemd/system/kubelet.service.d/00-without-controllers.conf

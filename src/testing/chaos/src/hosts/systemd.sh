#!/bin/sh
# The end of init.sh on a host with systemd; it runs in the host's cgroup namespace.
#
# The host shares the machine's kernel, /dev and /tmp. So systemd sees no generators and only the
# units below: those of a distribution would set sysctls, load modules and empty /tmp.
#
#   systemd.sh PID DISK
set -eu
pid=$1 disk=$2

trees=$(findmnt --list --noheadings --types cgroup,cgroup2 --output TARGET,FSTYPE,FS-OPTIONS | grep ^/sys/fs/cgroup)
umount --recursive --lazy /sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
echo "$trees" | while read -r path type options; do
  mkdir -p "$path"
  mount -t "$type" -o "$options" "$type" "$path"
done
# systemd itself raises limits of the whole kernel if it can.
for path in /proc/sys/fs /proc/sys/kernel /proc/sys/vm; do mount --bind -o ro $path $path; done
# That has hidden the host's own boot ID.
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
touch "$disk/console.log"
[ ! -e /dev/console ] || mount --bind "$disk/console.log" /dev/console

mkdir -p "$disk/etc/systemd/system" /run/systemd/system /etc/docker
mount --bind "$disk/etc/systemd" /etc/systemd
printf '[Journal]\nStorage=persistent\nReadKMsg=no\nAudit=\nForwardToWall=no\n' >/etc/systemd/journald.conf
# Without this file, which systemd-journal-flush.service makes elsewhere, journald keeps to /run.
mkdir -p /run/systemd/journal
touch /run/systemd/journal/flushed
rm -f /etc/machine-id /etc/docker/daemon.json
hostname | md5sum | cut -c1-32 >/etc/machine-id

cd /run/systemd/system
for target in sysinit basic shutdown; do printf '[Unit]\nDefaultDependencies=no\n' >$target.target; done
printf '[Unit]\nWants=docker.service\nAllowIsolate=yes\n' >multi-user.target
printf 'Wants=systemd-journald.service\nAfter=systemd-journald.service\n' >>sysinit.target
printf '[Unit]\nWants=uplink.service\nAfter=uplink.service\n' >network-online.target
cp /lib/systemd/system/systemd-journald.socket .
cat >systemd-journald.service <<END
[Unit]
DefaultDependencies=no
Requires=systemd-journald.socket
After=systemd-journald.socket
[Service]
Type=notify
ExecStart=/lib/systemd/systemd-journald
StandardOutput=null
END
cat >uplink.service <<END
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/sh -c 'until ip route | grep -q default; do sleep 0.1; done'
END
cat >poweroff.target <<END
[Unit]
DefaultDependencies=no
Requires=exit.service
END
cat >exit.service <<END
[Unit]
DefaultDependencies=no
Requires=shutdown.target
After=shutdown.target
SuccessAction=poweroff-immediate
END
if [ -n "${DOCKERD:-}" ]; then
  dockerd=$(command -v "$DOCKERD")
  cat >docker.service <<END
[Unit]
Wants=network-online.target
After=network-online.target
[Service]
Type=notify
Environment="PATH=${dockerd%/*}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
ExecStart="$dockerd"
TimeoutStartSec=0
Delegate=yes
KillMode=process
END
fi

cd /
echo "$pid"
exec env -i container=barque SYSTEMD_GENERATOR_PATH=/run/none SYSTEMD_ENVIRONMENT_GENERATOR_PATH=/run/none \
  SYSTEMD_UNIT_PATH=/run/systemd/system.control:/run/systemd/transient:/etc/systemd/system:/run/systemd/system \
  /lib/systemd/systemd --unit=multi-user.target >&2

#!/bin/sh
# Process 1 of a host. Sets up its mounts, prints its PID as the machine sees it,
# and reaps orphans until standard input closes. Its exit kills the whole host.
# With $CGROUP and the script $SYSTEMD_SCRIPT, it becomes systemd instead.
# Each directory in $DATA_DISKS gets a file system of its own.
#
#   init.sh NAME DISK GATEWAY
set -eu
name=$1 disk=$2 gateway=$3
read -r pid _ </proc/self/stat
mount -t proc proc /proc
mount -t tmpfs -o mode=755 tmpfs /run
# Programs name shared memory after their PID, and PIDs repeat between hosts. A disk that lies there must stay visible.
case $disk in /dev/shm/*) ;; *) mount -t tmpfs -o nosuid,nodev tmpfs /dev/shm ;; esac
echo "$name" >/proc/sys/kernel/hostname
# The kernel's boot ID is the machine's, and would not show a power cycle.
cat /proc/sys/kernel/random/uuid >/run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
# See watchdog.rs.
mkfifo -m 600 /run/watchdog
# See docker.rs.
mkdir /run/shims

# Overlays, so that not even a mount point is created on the machine.
private="/etc /var/lib" layers=/run/overlay
[ -z "${SYSTEMD_SCRIPT:-}" ] || private="/etc /var /usr/local" layers=$disk/overlay
for path in $private; do
  layer=$layers$path
  mkdir -p "$layer/upper" "$layer/work"
  mount -t overlay -o "lowerdir=$path,upperdir=$layer/upper,workdir=$layer/work" overlay "$path"
done
for path in /etc/barque /etc/barque-agent /var/lib/barque /var/lib/barque-agent /var/lib/docker /var/lib/kubelet; do
  # A symbolic link could lead out of the overlay.
  [ ! -L $path ] || rm $path
  mkdir -p $path "$disk$path"
  mount --bind "$disk$path" $path
done
for path in ${DATA_DISKS:-}; do
  image=$disk$path.img
  [ -f "$image" ] || mkfs.ext4 -q -m 0 -E lazy_itable_init,lazy_journal_init "$image" 16G >&2
  # Until the last boot has released it, a mount would share that boot's errors.
  # shellcheck disable=SC2016 # the inner shell expands it
  timeout 60 sh -c 'while losetup --associated "$0" | grep -q .; do sleep 0.1; done' "$image"
  mount -t ext4 -o loop,errors=remount-ro,noinit_itable "$image" "$path"
  rm -df "$path/lost+found"
done
mkdir -p "$disk/var/log"
mount --bind "$disk/var/log" /var/log
rm -f /etc/resolv.conf /etc/hosts /etc/hostname
echo "nameserver $gateway" >/etc/resolv.conf
printf '127.0.0.1 localhost\n::1 localhost\n127.0.1.1 %s\n' "$name" >/etc/hosts
echo "$name" >/etc/hostname

# A new /sys would hide the cgroups: replace only what lists network devices.
mkdir /run/sys
mount -t sysfs sysfs /run/sys
for path in class/net devices/virtual/net; do mount --bind /run/sys/$path /sys/$path; done
mount --make-rshared /

# As on a new machine; a network namespace inherits this from the machine.
echo 0 >/proc/sys/net/ipv4/ip_forward
iptables -P FORWARD DROP
ip6tables -P FORWARD DROP

if [ -n "${SYSTEMD_SCRIPT:-}" ]; then
  for procs in /sys/fs/cgroup/"$CGROUP"/cgroup.procs /sys/fs/cgroup/*/"$CGROUP"/cgroup.procs; do
    [ ! -f "$procs" ] || echo 0 >"$procs"
  done
  exec unshare --cgroup sh -c "$SYSTEMD_SCRIPT" systemd "$pid" "$disk"
fi

echo "$pid"
# Not the last command, which a shell may exec: cat would reap no orphans.
cat >/dev/null
exit 0

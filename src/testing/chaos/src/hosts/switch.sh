#!/bin/sh
# Holds the switch's network namespace until standard input closes, which also
# happens when the owner is killed. Then removes what the kernel does not.
#
#   switch.sh DIRECTORY CGROUP keep|remove
dir=$1 cgroup=$2 files=$3
trap '' HUP INT TERM PIPE
echo $$
cat >/dev/null

# Each host holds a shared lock until its last process is gone.
flock --wait 60 "$dir" true
for tree in "/sys/fs/cgroup/$cgroup" /sys/fs/cgroup/*/"$cgroup"; do
  for _ in $(seq 50); do
    [ -d "$tree" ] || break
    find "$tree" -depth -type d -delete || sleep 0.1
  done
done
[ "$files" = keep ] || rm -rf --one-file-system "$dir"
# The kernel would remove the link too, but only later.
ip link delete machine

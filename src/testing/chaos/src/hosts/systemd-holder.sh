#!/bin/sh
# Runs COMMAND, which boots a host and prints its PID, in a cgroup of its own. Kills the host
# when standard input closes: systemd cannot be killed from inside its PID namespace.
#
#   systemd-holder.sh CGROUP COMMAND...
set -eu
cgroup=$1
shift
for tree in $(findmnt --list --noheadings --types cgroup,cgroup2 --output TARGET | grep ^/sys/fs/cgroup); do
  # What the last boot left.
  [ ! -d "$tree/$cgroup" ] || find "$tree/$cgroup" -depth -type d -delete
  mkdir -p "$tree/$cgroup"
  if [ -f "$tree/cpuset.cpus" ]; then
    for path in "${cgroup%/*}" "$cgroup"; do
      for file in cpuset.cpus cpuset.mems; do cat "$tree/$file" >"$tree/$path/$file"; done
    done
  elif [ -f "$tree/cgroup.subtree_control" ]; then
    sed 's/[a-z_]\+/+&/g' "$tree/cgroup.subtree_control" >"$tree/${cgroup%/*}/cgroup.subtree_control"
  fi
done

exec 3<&0
CGROUP=$cgroup "$@" </dev/null 3<&- | {
  read -r pid
  namespace=$(readlink "/proc/$pid/ns/pid")
  echo "$pid"
  cat <&3 >/dev/null
  # After `systemctl poweroff` the number may be another process's.
  [ "$(readlink "/proc/$pid/ns/pid")" != "$namespace" ] || kill -KILL "$pid"
}

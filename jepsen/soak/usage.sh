#!/bin/sh
# Prints what a machine's services hold, a line for each figure: its value, its slack and its name.
# Growth within the slack is noise.
#
# Usage: usage.sh cluster|master|node
set -eu

service() {
  pid=$(systemctl show --value -p MainPID "$1")
  awk -v name="$2" '/^RssAnon/ { print int($2 / 1024), 8, name ": memory, MiB" }' "/proc/$pid/status"
  echo "$(find "/proc/$pid/fd" -mindepth 1 | wc -l) 4 $2: descriptors"
  # Files come and go meanwhile.
  echo "$(du -smx "/var/lib/$1" 2>/dev/null | cut -f1) 16 $2: disk, MiB"
}

if [ "$1" = cluster ]; then
  # Events and the timeline are meant to grow for longer than a run.
  kubectl get --raw /metrics |
    awk '/^apiserver_storage_objects/ && !/"events|timeline/ { n += $2 } END { print n, 10, "cluster: objects" }'
elif [ "$1" = master ]; then
  service barque master
else
  service barque-agent agent
  service docker Docker
  echo "$(wc -l </proc/self/mounts) 4 node: mounts"
  echo "$(docker ps -aq | wc -l) 2 node: containers"
  echo "$(nft list ruleset | wc -l) 10 node: lines of nftables"
fi

#!/bin/sh
# Prints what a machine's services hold, a line for each figure: its value, its rule and its name.
# The rule is a slack, within which growth is noise, or max=LIMIT for what may grow up to a documented limit.
#
# Usage: usage.sh cluster|master|node
set -eu

# service UNIT NAME [MiB to leave out of memory and disk]
service() {
  pid=$(systemctl show --value -p MainPID "$1")
  memory=$(awk '/^RssAnon/ { print int($2 / 1024) }' "/proc/$pid/status")
  # Files come and go meanwhile.
  disk=$(du -smx --exclude "/var/lib/$1/backups" "/var/lib/$1" 2>/dev/null | cut -f1)
  less=${3:-0}
  echo "$((${memory:?} > less ? memory - less : 0)) 8 $2: memory, MiB"
  echo "$(find "/proc/$pid/fd" -mindepth 1 | wc -l) 4 $2: descriptors"
  echo "$((${disk:?} > less ? disk - less : 0)) 16 $2: disk, MiB"
}

if [ "$1" = cluster ]; then
  # Events and the timelines are meant to grow for longer than a run.
  # Five Deployments keep 11 ReplicaSets each. Ten revisions keep their migrations, and the CronJob five Jobs.
  kubectl get --raw /metrics | awk -F '"' '
    BEGIN { most["replicasets.apps"] = 55; most["jobs.batch"] = 15
            most["jointokens.barque"] = 100; most["shippedimages.barque"] = 500 }
    !/^apiserver_storage_objects/ || $2 ~ /^events|timeline/ { next }
    { n = substr($3, 2) + 0 }
    $2 in most { print n, "max=" most[$2], "cluster:", $2; next }
    { others += n }
    END { print others, 10, "cluster: other objects" }'
elif [ "$1" = master ]; then
  # The watch history takes most of an hour to fill its budget.
  history=$(kubectl get --raw /metrics | awk '/^barque_raft_history_bytes/ { print int($2 / 1048576) }')
  echo "${history:?} max=64 master: watch history, MiB"
  keep=$(barque cluster config get backup.keep 2>/dev/null || echo 48)
  echo "$(find /var/lib/barque -name '*.backup' | wc -l) max=$keep master: backups"
  service barque "master without history and backups" "$history"
else
  service barque-agent agent
  service docker Docker
  echo "$(wc -l </proc/self/mounts) 4 node: mounts"
  echo "$(docker ps -aq | wc -l) 2 node: containers"
  echo "$(nft list ruleset | wc -l) 10 node: lines of nftables"
fi

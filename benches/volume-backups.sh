#!/usr/bin/env bash
# Times `barque volume backup` beside restic by hand, on the same files and the same S3 server, and samples the
# agent's memory. `make bench-volume-backups` runs it on a test host.
#
# Usage: volume-backups.sh BARQUE DEV_DIR [FILES [ROUNDS]]
set -euo pipefail
barque=$1 dir=$2 files=${3:-20000} rounds=${4:-3}
file_bytes=107374 # 20,000 of them are 2 GiB
export KUBECONFIG=$dir/kubeconfig PATH=$BARQUE_CLIENTS:$PATH
export AWS_ACCESS_KEY_ID=bench AWS_SECRET_ACCESS_KEY=bench-secret RESTIC_PASSWORD=bench RESTIC_CACHE_DIR=$dir/cache

# The default context is a proxy on the outer machine, which a test host does not reach.
kubectl() {
  command kubectl --context m1 "$@"
}

mkdir -p "$dir/s3/bench"
"$BARQUE_CLIENTS/rclone/bin/rclone" serve s3 --config /dev/null --auth-key bench,bench-secret --addr 127.0.0.1:9000 "$dir/s3" >"$dir/s3.log" 2>&1 &
server=$!
trap 'kill $server; rm -rf "$dir/s3" "$dir/cache"' EXIT
env | grep '^AWS_\(ACCESS\|SECRET\)' >"$dir/s3.env"
"$barque" cluster recovery-key >/dev/null 2>&1
until "$barque" cluster config set backup.s3.endpoint=http://127.0.0.1:9000 backup.s3.bucket=bench \
  backup.s3.credentialsFile="$dir/s3.env" backup.volumes.enabled=true backup.volumes.mibPerSecond=0 >&2; do sleep 1; done
agent=$(pgrep -f "^[^ ]*barque agent.*$dir")

# Prints the seconds that a command takes, and the agent's largest anonymous memory meanwhile, in MiB.
measure() {
  local start job
  sync
  start=$EPOCHREALTIME
  "$@" >/dev/null &
  job=$!
  { while grep RssAnon "/proc/$agent/status"; do sleep 0.5; done >"$dir/memory"; } &
  wait $job
  awk -v start="$start" -v end="$EPOCHREALTIME" '$2 > most { most = $2 } END { printf "%.1f %.1f", end - start, most / 1024 }' "$dir/memory"
  kill $!
}

# Writes so many files of random bytes.
fill() {
  head -c $(($1 * file_bytes)) /dev/urandom | split --bytes $file_bytes --suffix-length 5 - "$data/f"
}

by_hand() {
  [ "$1" != first ] || restic init
  restic backup "$data"
}

# The first round has a tenth of the data, for the comparison of memory.
echo "files run barque-s agent-MiB restic-s ratio"
for round in $(seq 0 "$rounds"); do
  count=$((round == 0 ? files / 10 : files)) name=data-$round
  kubectl apply -f - >/dev/null <<END
{"apiVersion": "v1", "kind": "List", "items": [
  {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "$name", "annotations": {"barque.dev/backup": "false"}},
   "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "100Gi"}}}},
  {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "$name"}, "spec": {"terminationGracePeriodSeconds": 1,
   "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "$name"}}], "containers": [{"name": "c",
   "image": "barque-bench/busybox:1", "command": ["/bin/busybox", "sleep", "9999"], "volumeMounts": [{"name": "v", "mountPath": "/data"}]}]}}]}
END
  kubectl wait "pod/$name" --for condition=Ready --timeout 5m >/dev/null
  data=$(kubectl get pv "$(kubectl get pvc "$name" -o 'jsonpath={.spec.volumeName}')" -o 'jsonpath={.spec.local.path}')
  export RESTIC_REPOSITORY=s3:http://127.0.0.1:9000/bench/by-hand/$name
  for run in first changed; do
    if [ $run = first ]; then fill $count; else fill $((count / 100)); fi
    # They take turns in going first.
    ((round % 2)) || peer=$(measure by_hand $run)
    own=$(measure "$barque" volume backup "$name")
    ((round % 2 == 0)) || peer=$(measure by_hand $run)
    echo "$count $run $own ${peer% *}" | awk '{ printf "%s %.2f\n", $0, $3 / $5 }'
  done
  kubectl delete "pod/$name" "pvc/$name" >/dev/null
  rm -rf "$dir/s3/bench/by-hand/$name" "$dir"/s3/bench/barque-volumes/*/default/"$name"
done

#!/usr/bin/env bash
# Times durable writes of 4 KiB, one at a time, to a scratch image in a Ceph pool and to a file on a local disk.
# It needs `rbd` with a configuration and a key.
#
# Usage: ceph-latency.sh POOL DIRECTORY
set -euo pipefail
export LC_ALL=C
file=$(mktemp --tmpdir="$2" latency-XXXXXXXX)
image=$1/${file##*/} writes=4096
trap 'rm "$file"' EXIT
rbd create --size=16M --image-feature=layering "$image"
trap 'rm "$file"; rbd rm --no-progress "$image"' EXIT

# per_write COMMAND...: milliseconds in a second run, when all space is allocated.
per_write() {
  "$@" >/dev/null || return
  local start=$EPOCHREALTIME
  "$@" >/dev/null || return
  awk "BEGIN { print ($EPOCHREALTIME - $start) * 1000 / $writes }"
}

disk=$(per_write dd if=/dev/zero of="$file" bs=4096 count=$writes oflag=dsync conv=notrunc status=none)
ceph=$(per_write rbd bench --io-type=write --io-size=4K --io-threads=1 --io-total=16M --rbd_cache=false \
  --rbd_io_scheduler=none "$image")
awk "BEGIN { printf \"Ceph %.2f ms, the local disk %.2f ms: %.1f times\n\", $ceph, $disk, $ceph / $disk }"

#!/bin/sh
# Prints how many compilers may run at once: one for each core, as far as the memory of the machine
# and of our cgroups allows.
set -eu
bytes_per_job=$((1750 * 1024 * 1024))

limits() {
  echo $(($(getconf _PHYS_PAGES) * $(getconf PAGESIZE)))
  sed -nE 's/^[0-9]+:(memory)?://p' /proc/self/cgroup | while read -r group; do
    while :; do
      cat "/sys/fs/cgroup$group/memory.max" "/sys/fs/cgroup/memory$group/memory.limit_in_bytes" 2>/dev/null || true
      [ -n "$group" ] || break
      group=${group%/*}
    done
  done
}

fit=$(($(limits | grep -v max | sort -n | head -1) / bytes_per_job))
cores=$(nproc)
echo $((fit < 1 ? 1 : fit < cores ? fit : cores))

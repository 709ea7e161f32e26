#!/usr/bin/env bash
# nextest starts each test through this. It appends the test's wall and CPU seconds to $BARQUE_TEST_TIMES.
#
# Usage: run-test.sh [--cluster] [--isolated] TEST ARGUMENT...
#   --cluster   the test starts daemons. Only perf counts the CPU time of processes that nobody waits for.
#   --isolated  as root, it gets its own network and mounts
counts='' counter=() namespaces=()
if [ "$1" = --cluster ]; then
  shift
  # kubectl, Docker and the like spend a quarter of their short lives collecting garbage.
  export GOGC=400
  if [ -n "${BARQUE_TEST_TIMES:-}" ] && perf stat -e task-clock true 2>/dev/null; then
    counts=$(mktemp)
    trap 'rm -f "$counts"' EXIT
    # perf takes a command that was killed for a success, and the shell does not. perf also sets PATH and PREFIX.
    counter=(perf stat -x ' ' -e task-clock -o "$counts" -- env -u PREFIX "PATH=$PATH" sh -c '"$@"; exit $?' sh)
  fi
fi
if [ "$1" = --isolated ]; then
  shift
  if [ "$EUID" = 0 ]; then
    # For downloads.
    export BARQUE_MACHINE_NETWORK=/proc/$PPID/ns/net
    # A process that is killed under libfaketime leaves files in /dev/shm.
    namespaces=(unshare --net --mount sh -c 'ip link set lo up && mount -t tmpfs tmpfs /dev/shm && exec "$@"' sh)
  fi
fi
[ -n "${BARQUE_TEST_TIMES:-}" ] || exec "${namespaces[@]}" "$@"

export LC_NUMERIC=C
TIMEFORMAT='%R %U %S'
exec 3>&1 4>&2
times=$({ time "${counter[@]}" "${namespaces[@]}" "$@" >&3 2>&4 3>&- 4>&-; } 2>&1)
status=$?
read -r wall user system <<<"${times##*$'\n'}"
cpu_ms=$((10#${user/./} + 10#${system/./}))
[ -z "$counts" ] || cpu_ms=$(awk '/task-clock/ { printf "%d", $1 }' "$counts")
printf '%.1f\t%d.%02d\t%s %s\n' "$wall" $((cpu_ms / 1000)) $((cpu_ms % 1000 / 10)) "$NEXTEST_BINARY_ID" "$NEXTEST_TEST_NAME" >>"$BARQUE_TEST_TIMES"
exit "$status"

#!/bin/bash
# Runs a master under qemu-user on the oldest supported CPUs. Needs no root, and listens on 127.0.0.1:19443 and 19444.
# Each start writes to the cluster and ends in SIGKILL. The next one must recover that write from RocksDB.
#
# Usage: check-cpus.sh BINARY [CPU...]    CPUs as `qemu-x86_64 -cpu help` names them
set -euo pipefail
ulimit -c 0
# shellcheck source=cluster-configs/packaging/target.sh
. "$(dirname -- "$0")/target.sh"

api=127.0.0.1:19443 peer=127.0.0.1:19444 timeout_seconds=300

fail() {
  [[ ! -s ${work:-}/log ]] || tail -n 20 "$work/log" >&2
  echo "check-cpus.sh: $*" >&2
  exit 1
}

[[ $# -ge 1 ]] || fail "usage: check-cpus.sh BINARY [CPU...]"
binary=$(realpath -- "$1")
shift
read_linux_target "$binary"
command -v "${emulator[0]}" >/dev/null || fail "${emulator[0]} is missing: install the package qemu-user"
if [[ $# == 0 && $arch == amd64 ]]; then set -- qemu64 kvm64; fi
if [[ $# == 0 ]]; then set -- cortex-a72 cortex-a53; fi

barque() {
  "${emulator[@]}" -cpu "$cpu" "$binary" "$@"
}

cluster() {
  barque cluster "$@" --kubeconfig "$work/kubeconfig"
}

kill_master() {
  [[ -n $master ]] || return 0
  { kill -KILL "$master" && wait "$master"; } 2>/dev/null || true
  master=''
}

# Repeats a command until it succeeds, because an emulated master is slow to start and to answer.
retry() {
  local deadline=$((SECONDS + timeout_seconds))
  until "$@" 2>"$work/error"; do
    kill -0 "$master" 2>/dev/null || fail "the master has ended on $cpu"
    ((SECONDS < deadline)) || fail "\"$*\" fails on $cpu: $(<"$work/error")"
    sleep 1
  done
}

master='' work=$(mktemp -d)
trap 'kill_master; rm -rf "$work"' EXIT
cd "$work"
for cpu; do
  barque --version >/dev/null || fail "the binary does not start on $cpu"
done

barque certs init --dir pki >/dev/null
barque certs master --dir pki --id 1 --address 127.0.0.1 >/dev/null
barque certs kubeconfig --dir pki --server "https://$api" --output kubeconfig >/dev/null
cat >config.yaml <<CONFIG
id: 1
name: m1
dataDir: $work/data
api: {listen: "$api"}
cluster: {listen: "$peer"}
members: [{id: 1, name: m1, address: "$peer"}]
tls: {ca: $work/pki/ca.crt, certificate: $work/pki/master-1.crt, key: $work/pki/master-1.key}
CONFIG

written=''
for cpu; do
  # Not through the function, whose subshell would get the signal.
  "${emulator[@]}" -cpu "$cpu" "$binary" server --config config.yaml >log 2>&1 &
  master=$!
  recovered=$(retry cluster token list -o json)
  [[ -z $written || $recovered == "$written" ]] || fail "on $cpu the master has lost the last write"
  retry cluster token create >/dev/null
  written=$(retry cluster token list -o json)
  [[ $written != "$recovered" ]] || fail "on $cpu the master does not list the token that it created"
  kill_master
  echo "runs on $cpu"
done

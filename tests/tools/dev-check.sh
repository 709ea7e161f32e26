#!/bin/sh
# Says what `make dev` lacks, before the long build. The sizes are the README's.
#
# Usage: dev-check.sh [--agents]    with the flag, the user chose the agents, and may not need Docker
set -eu
status=0
warn() { echo "warning: $*" >&2; }
fail() { echo "error: $*" >&2; status=1; }

wanted=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
found=$(cargo --version 2>/dev/null | cut -d' ' -f2)
if [ -z "$found" ]; then
  fail "there is no working cargo on PATH: install Rust $wanted or later from https://rustup.rs"
elif ! printf '%s\n' "$wanted" "$found" | sort -CV; then
  fail "Rust $found is older than $wanted: run 'rustup update', or install it from https://rustup.rs"
fi

socket=/var/run/docker.sock
problem=
if [ ! -e $socket ]; then
  warn "there is no Docker engine at $socket, so Pods can only be simulated: install or start Docker"
elif [ ! -w $socket ]; then
  problem="you have no permission to use Docker: run 'sudo usermod -aG docker $(id -un)', and log in again"
elif command -v docker >/dev/null && ! timeout 30 docker --host "unix://$socket" version >/dev/null 2>&1; then
  problem="Docker does not respond: run 'sudo systemctl start docker'"
fi
if [ -n "$problem" ]; then
  if [ -n "${1:-}${BARQUE_DEV_AGENTS:-}" ]; then warn "$problem"; else fail "$problem"; fi
fi
command -v kubectl >/dev/null || warn "kubectl is not on PATH: see docs/start/laptop.md#install-the-commands"

if [ ! -e "$CARGO_TARGET_DIR/debug/barque" ]; then
  mkdir -p "$CARGO_TARGET_DIR"
  disk=$(df -Pk "$CARGO_TARGET_DIR" | awk 'NR == 2 { print int($4 / 2^20) }')
  [ "$disk" -ge 20 ] || warn "$CARGO_TARGET_DIR has $disk GiB free, and 20 are recommended: make room, or set CARGO_TARGET_DIR"
  # Rounded up, because the kernel keeps some.
  memory=$(awk '/^MemTotal:/ { print int($2 / 2^20) + 1 }' /proc/meminfo)
  [ "$memory" -ge 8 ] || warn "this machine has $memory GiB of memory, and 8 are recommended: if a compiler is killed, run 'CARGO_BUILD_JOBS=1 make dev'"
fi
exit $status

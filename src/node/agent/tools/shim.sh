#!/bin/sh
# Installed by Barque as containerd-shim-barque-v2: starts a container in its Pod's namespaces (RFD 0028).
# Do not remove it while such containers run: a restarted containerd would lose track of them.
# shellcheck disable=SC3013 # -ef is in POSIX.1-2024, dash, bash and BusyBox
set -eu

fail() {
  echo "barque shim: $*" >&2
  exit 1
}

# Called through the link "$0.d/runc". Docker passes no options to a runtime that daemon.json does not list.
if [ "${0##*/}" = runc ]; then
  PATH=${PATH#*:}
  exec runc --systemd-cgroup "$@"
fi

action=
for action do :; done

if [ "$action" = start ]; then
  # config.json is compact, and quotes in its strings are escaped, so a Pod's values cannot match these patterns.
  dir=$(LC_ALL=C sed -n '/{"type":"network"}/!d; /{"type":"ipc"}/!d
    s|.*[{,]"barque\.io/namespaces":"\(/[A-Za-z0-9/_.-]*\)".*|\1|p' config.json)
  [ -n "$dir" ] || fail "config.json lacks a valid barque.io/namespaces annotation, or private namespaces"
  # NSFS_MAGIC, twice.
  [ "$(stat -f -c %t "$dir/net" "$dir/ipc" 2>/dev/null)" = "6e736673
6e736673" ] || fail "the Pod's namespaces in $dir are gone"
  [ ! "$dir/net" -ef /proc/self/ns/net ] || fail "$dir/net is the host's network namespace"
  [ ! "$dir/ipc" -ef /proc/self/ns/ipc ] || fail "$dir/ipc is the host's IPC namespace"
  # The bundle is named after the container. Sandboxes of 0.4.0 lack the directory, and leave this to the agent.
  if [ -d "$dir/started" ]; then
    [ ! -e "$dir/started/${PWD##*/}" ] || fail "a Pod's container runs only once; Barque starts a new one if it is due"
    true >"$dir/started/${PWD##*/}"
  fi
  # The agent has set the sysctls. Docker's defaults would overwrite an init container's at every start.
  LC_ALL=C sed -i 's|{"type":"network"}|{"type":"network","path":"'"$dir"'/net"}|
    s|{"type":"ipc"}|{"type":"ipc","path":"'"$dir"'/ipc"}|
    s|\([{,]"sysctl":\){[^}]*}|\1{}|' config.json
fi

# The systemd cgroup driver's paths have the form SLICE:docker:ID.
if LC_ALL=C grep -qs '[{,]"cgroupsPath":"[^"/]*\.slice:' config.json; then
  [ "$action" != start ] || [ -x "$0.d/runc" ] || fail "$0.d/runc is missing"
  PATH=$0.d:$PATH
fi

exec containerd-shim-runc-v2 "$@"

#!/usr/bin/env bash
# Stands in for `barque` in a release's tests: the release creates each cluster, and the binary under test runs it.
# released_tests.py copies this beside `old` and `new/barque`. It reads no variable, because some tests clear them.
set -eu
here=$(readlink -f "$0")
here=${here%/*}

creates_cluster() {
  case "$* " in
    *' --help '* | *' -h '* | install*' --server'* | install*' -s '* | install*' --restore'*) false ;;
    'install '*) [ ! -e /etc/barque/server.yaml ] && [ ! -e /etc/barque-agent/agent.yaml ] ;;
    'init '* | 'dev ' | 'dev -'*) true ;;
    *) false ;;
  esac
}
creates_cluster "$@" || exec "$here/new/barque" "$@"

# The release runs from a file that was replaced, as after a package upgrade. `dev` starts members from
# that path, and `install` copies what /proc/self/exe names, so both get the new binary.
program=$(mktemp -d -p "$here")/barque
ln "$here/old" "$program"
exec 9<"$program"
rm "$program"
ln -s "$here/new/barque" "$program"
ln -s "$here/new/barque" "$program (deleted)"
exec -a "$program" /proc/self/fd/9 "$@"

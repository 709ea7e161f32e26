#!/bin/sh
# Unpacks a current Docker engine without installing it: Debian sid's docker.io, and trixie's
# containerd, which still runs on bookworm's C library. It uses the system's runc.
# DIRECTORY/bin/dockerd starts it with the containerd image store.
#
# Usage: docker-current.sh DIRECTORY
set -eu
mkdir -p "$1"
target=$(cd "$1" && pwd)
[ ! -x "$target/bin/dockerd" ] || exit 0
sh "$(dirname "$0")/unpack-debian.sh" "$target" docker.io/sid containerd/trixie
if ! "$target/usr/sbin/dockerd" --version; then
  echo "warning: sid's Docker needs newer libraries than this system has; taking trixie's" >&2
  sh "$(dirname "$0")/unpack-debian.sh" "$target" docker.io/trixie
  "$target/usr/sbin/dockerd" --version
fi
"$target/usr/bin/containerd" --version

cat >"$target/dockerd" <<'SCRIPT'
#!/bin/sh
root=$(cd "$(dirname "$0")/.." && pwd)
PATH=$root/usr/sbin:$root/usr/bin:$PATH exec "$root/usr/sbin/dockerd" --feature containerd-snapshotter=true "$@"
SCRIPT
install -D -m 755 "$target/dockerd" "$target/bin/dockerd"

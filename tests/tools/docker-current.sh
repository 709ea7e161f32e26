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
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
cd "$work"
mkdir -p lists/partial "$target/bin"

# shellcheck disable=SC2016 # a field of apt, not a command
mirror=${DEBIAN_MIRROR:-$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1)}
if [ -z "$mirror" ]; then
  echo "error: apt knows no Debian mirror: run apt-get update, or set DEBIAN_MIRROR" >&2
  exit 1
fi
for suite in sid trixie; do
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg target=Packages] $mirror $suite main"
done >sources.list

# The system's sources and package lists stay as they are.
apt_get() {
  apt-get -q -o Acquire::Retries=3 -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=- \
    -o Dir::State::Lists="$work/lists" -o Dir::Cache="$work" "$@"
}
apt_get update
apt_get download docker.io/sid containerd/trixie
for archive in ./*.deb; do
  dpkg-deb -x "$archive" "$target"
done
"$target/usr/sbin/dockerd" --version
"$target/usr/bin/containerd" --version

cat >dockerd <<'SCRIPT'
#!/bin/sh
root=$(cd "$(dirname "$0")/.." && pwd)
PATH=$root/usr/sbin:$root/usr/bin:$PATH exec "$root/usr/sbin/dockerd" --feature containerd-snapshotter=true "$@"
SCRIPT
install -m 755 dockerd "$target/bin/dockerd"

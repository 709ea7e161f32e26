#!/bin/sh
# Unpacks packages of other Debian suites without installing them.
#
# Usage: unpack-debian.sh DIRECTORY PACKAGE/SUITE...
set -eu
mkdir -p "$1"
target=$(cd "$1" && pwd)
shift
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
cd "$work"
mkdir -p lists/partial

# shellcheck disable=SC2016 # a field of apt, not a command
mirror=${DEBIAN_MIRROR:-$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1)}
if [ -z "$mirror" ]; then
  echo "error: apt knows no Debian mirror: run apt-get update, or set DEBIAN_MIRROR" >&2
  exit 1
fi
for package; do
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg target=Packages] $mirror ${package#*/} main"
done | sort -u >sources.list

# The system's sources and package lists stay as they are.
apt_get() {
  apt-get -q -o Acquire::Retries=3 -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=- \
    -o Dir::State::Lists="$work/lists" -o Dir::Cache="$work" "$@"
}
apt_get update
apt_get download "$@"
for archive in ./*.deb; do
  dpkg-deb -x "$archive" "$target"
done

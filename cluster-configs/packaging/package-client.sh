#!/bin/bash
# Packages a client build as a tarball. It runs on Linux and macOS, and does not run the binary, which may be for another system.
#
# Usage: package-client.sh BINARY DIRECTORY
set -euo pipefail
export LC_ALL=C
umask 022
# shellcheck source=cluster-configs/packaging/target.sh
. "$(dirname -- "$0")/target.sh"

fail() {
  echo "package-client.sh: $*" >&2
  exit 1
}

[[ $# == 2 ]] || fail "usage: package-client.sh BINARY DIRECTORY"
[[ -f $1 && -x $1 ]] || fail "$1 is not an executable file"
binary=$1 out=$2 source=$(dirname -- "$0")/../..
platform=$(platform_of "$binary")
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$source/Cargo.toml")
grep -aq "$version ([^()]*) client" "$binary" || fail "$binary is not a client build of Barque $version: run \`make client\`"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
name=barque-client-$version-$platform
docs=$work/$name/share/doc/barque
mkdir -p "$work/$name/bin" "$docs/third-party" "$out"
install -m 755 "$binary" "$work/$name/bin/barque"
install -m 644 "$source"/{README.md,CHANGELOG.md} "$docs"
install -m 644 "$source/LICENSE" "$docs/copyright"
install -m 644 "$source"/src/shared/console-page/vendor/*.copyright "$docs/third-party"

# The tar of macOS would add the builder's extended attributes.
owner=(--uid 0 --gid 0)
[[ $(tar --version) != *GNU* ]] || owner=(--owner=0 --group=0)
COPYFILE_DISABLE=1 tar -c -f - --no-xattrs --numeric-owner "${owner[@]}" -C "$work" "$name" | gzip -9n >"$work/$name.tar.gz"
mv "$work/$name.tar.gz" "$out"
echo "$out/$name.tar.gz"

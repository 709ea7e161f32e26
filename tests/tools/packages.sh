#!/bin/sh
# Installs those of the given Debian packages that are missing.
#
# Usage: packages.sh PACKAGE...
#        packages.sh --update      only refreshes the package lists
set -eu

apt_get() {
  set -- env DEBIAN_FRONTEND=noninteractive apt-get -q -o Acquire::Retries=3 -o DPkg::Lock::Timeout=120 "$@"
  # A test that fetches its tools cannot ask for a password.
  if [ "$(id -u)" = 0 ]; then "$@"; else sudo ${BARQUE_FETCH:+--non-interactive} "$@"; fi
}

# One unreachable repository fails the update, though the packages may come from another.
update() {
  apt_get update || echo "warning: apt-get update failed; using the existing package lists" >&2
}

if [ "${1:-}" = --update ]; then
  update
  exit
fi

for package; do
  shift
  dpkg-query -W -f '${db:Status-Status}\n' "$package" 2>/dev/null | grep -qx installed || set -- "$@" "$package"
done
[ $# -gt 0 ] || exit 0

if ! { command -v apt-get >/dev/null && update && apt_get install -y --no-install-recommends "$@"; }; then
  echo "please install: $*" >&2
  exit 1
fi

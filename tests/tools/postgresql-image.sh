#!/bin/sh
# Makes the image of cluster-configs/postgresql/Dockerfile without a registry, unless it exists, and prints its name.
# It runs the Dockerfile's commands in a fresh Debian, and then removes what no test needs.
#
# Usage, as root: postgresql-image.sh
set -eu
image=localhost/barque/postgresql:17
dockerfile=$(dirname "$0")/../../cluster-configs/postgresql/Dockerfile
recipe=$(cat "$0" "$dockerfile" | sha256sum | cut -d ' ' -f 1)

if [ "$(docker image inspect --format '{{index .Config.Labels "recipe"}}' $image 2>/dev/null)" != "$recipe" ]; then
  # shellcheck disable=SC2016 # a field of apt, not a command
  mirror=${DEBIAN_MIRROR:-$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1)}
  if [ -z "$mirror" ]; then
    echo "error: apt knows no Debian mirror: run apt-get update, or set DEBIAN_MIRROR" >&2
    exit 1
  fi
  work=$(mktemp -d)
  trap 'rm -rf --one-file-system "$work"' EXIT
  chmod 755 "$work"
  commands=$(sed -n '/^RUN /,/[^\\]$/{s/^RUN //;p}' "$dockerfile")
  # An emulated CPU takes minutes to load each 100 MB. LLVM, for PostgreSQL's JIT compiler, is the largest part.
  # shellcheck disable=SC2016 # the hook gets the directory as $1
  COMMANDS=$commands mmdebstrap --variant=apt --include=passwd \
    --dpkgopt='force-unsafe-io
path-exclude=/usr/share/doc/*
path-exclude=/usr/share/locale/*
path-exclude=/usr/lib/*/libLLVM*
path-exclude=/usr/lib/*/libz3*
path-exclude=/usr/lib/postgresql/*/lib/bitcode/*
path-exclude=/usr/lib/postgresql/*/lib/llvmjit*' \
    --customize-hook='chroot "$1" sh -ec "$COMMANDS"' trixie "$work/root" "$mirror" >&2
  (cd "$work/root" && rm -rf usr/share/man usr/share/i18n usr/share/perl* usr/lib/*/perl* usr/lib/*/gconv var/cache/*)
  # The packages made it, but mmdebstrap empties /run.
  install -d -o 999 -g 999 -m 2775 "$work/root/run/postgresql"

  set -- --change "LABEL recipe=$recipe"
  while IFS= read -r line; do
    case $line in ENV\ * | USER\ * | CMD\ *) set -- "$@" --change "$line" ;; esac
  done <"$dockerfile"
  tar -C "$work/root" --numeric-owner --exclude='./dev/*' -cf "$work/image.tar" .
  imported=$(docker import "$@" "$work/image.tar")
  # Docker 20.10 cannot import a stop signal, but keeps a container's.
  container=$(docker create --network none --stop-signal "$(sed -n 's/^STOPSIGNAL //p' "$dockerfile")" "$imported")
  docker commit "$container" $image >/dev/null
  docker rm "$container" >/dev/null
fi
echo $image

#!/bin/sh
# Makes an image for the ingress add-on from conda-forge's Traefik, without a registry, and prints its name.
#
#   traefik-image.sh DIRECTORY    keeps the download there
#   traefik-image.sh --existing   makes nothing, and prints the name only if the image exists
set -eu
# conda-forge's newest release of the pinned series, which may be older than the pin.
version=3.7.1
image=localhost/barque/traefik:v$version

# Tests call this at the same time, and must not share a download that is under way.
if [ "$1" != --existing ]; then
  exec 9<"$0"
  flock 9
fi

if ! docker image inspect $image >/dev/null 2>&1; then
  [ "$1" != --existing ] || exit 0
  prefix=$1/traefik-$version
  if [ ! -x "$prefix/bin/traefik" ]; then
    command -v micromamba >/dev/null || { echo "error: micromamba is needed to download Traefik" >&2; exit 1; }
    micromamba create -q -y -p "$prefix" -c conda-forge traefik=$version >&2
  fi
  root=$(mktemp -d)
  trap 'rm -rf "$root"' EXIT
  install --strip -m 755 "$prefix/bin/traefik" "$root/traefik"
  # It needs no library, but as a position-independent program it needs the loader.
  loader=$(readelf --program-headers "$root/traefik" | sed -n 's,.* /\(lib.*\)]$,\1,p')
  tar --owner=0 --group=0 --dereference -cf "$root/image.tar" -C "$root" traefik ${loader:+-C / "$loader"}
  docker import --change 'ENTRYPOINT ["/traefik"]' "$root/image.tar" $image >/dev/null
fi
echo $image

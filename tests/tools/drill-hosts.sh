#!/bin/sh
# Drills a cluster of `barque dev --hosts`, with real containers.
#
#   drill-hosts.sh PROGRAM DIRECTORY HOSTS [options of `barque drill`]
#
# With VIRTUAL_IPS=1 the hosts share a subnet with a pool of addresses, instead of being in routed zones.
# DEV_ARGS has further options of `barque dev`. REPORT names a file for the drill's standard output.
set -eu
barque=$1 dir=$2 hosts=$3
shift 3
image='barque-drill/busybox:1'

# Three or five masters, so that no zone has half of the votes.
masters=3 network=
[ "$hosts" -lt 3 ] || network=--zones=zone-a,zone-b,zone-c
[ "$hosts" -lt 5 ] || masters=5
[ "${VIRTUAL_IPS:-}" != 1 ] || network=--virtual-ips

quote() {
  for word; do printf "'%s' " "$(printf %s "$word" | sed "s/'/'\\\\''/g")"; done
}

traefik=$(sh "$(dirname "$0")/traefik-image.sh" --existing)
ingress=--disable=ingress
[ -z "$traefik" ] || ingress=--ingress-image=$traefik

docker image inspect $image >/dev/null 2>&1 ||
  tar -C / --dereference -c bin/busybox | docker import --change 'CMD ["/bin/busybox", "sleep", "365d"]' - $image >/dev/null
load=$(quote "$barque" dev load $image ${traefik:+"$traefik"})
drill=$(quote "$barque" drill --dir "$dir" --image $image --web-image $image "$@")
[ -z "${REPORT:-}" ] || drill="$drill >$(quote "$REPORT")"
# shellcheck disable=SC2086 # DEV_ARGS is a list of words.
exec "$barque" dev --dir "$dir" --fresh --hosts "$hosts" --masters $masters ${network:+"$network"} "$ingress" \
  ${DEV_ARGS:-} --base-port "${BARQUE_DEV_BASE_PORT:-26443}" --run "$load && $drill"

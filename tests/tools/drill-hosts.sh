#!/bin/sh
# Drills a cluster of `barque dev --hosts`, with real containers.
#
#   drill-hosts.sh PROGRAM DIRECTORY HOSTS [options of `barque drill`]
set -eu
barque=$1 dir=$2 hosts=$3
shift 3
image='barque-drill/sleep:1'

# Three or five masters, so that no zone has half of the votes.
masters=3 zones=
[ "$hosts" -lt 3 ] || zones=--zones=zone-a,zone-b,zone-c
[ "$hosts" -lt 5 ] || masters=5

quote() {
  for word; do printf "'%s' " "$(printf %s "$word" | sed "s/'/'\\\\''/g")"; done
}

docker image inspect $image >/dev/null 2>&1 ||
  tar -C /bin --dereference -c busybox | docker import --change 'CMD ["/busybox", "sleep", "365d"]' - $image >/dev/null
exec "$barque" dev --dir "$dir" --fresh --hosts "$hosts" --masters $masters ${zones:+"$zones"} --base-port 26443 \
  --run "$(quote "$barque" dev load $image) && $(quote "$barque" drill --dir "$dir" --image $image "$@")"

#!/bin/sh
# Founds five masters in three zones in a Docker network, with two simulated nodes in each zone, drills them, and
# removes everything. What they wrote is kept if the drill fails.
#
#   drill.sh PROGRAM [options of `barque drill`]
set -eu
barque=$(realpath "$1")
shift
name=barque-drill # of the image, the network and the containers' label
net=10.214.0
dir=$(mktemp -d -t $name-XXXXXX)
pki=$dir/pki

remove() {
  docker ps --all --quiet --filter label=$name | xargs -r docker rm --force >/dev/null
  docker network rm $name >/dev/null 2>&1 || true
  docker image rm $name >/dev/null 2>&1 || true
}

finish() {
  status=$?
  if [ $status = 0 ]; then
    remove
    rm -rf "$dir"
  else
    for container in $(docker ps --all --filter label=$name --format '{{.Names}}'); do
      docker logs "$container" >"$dir/$container.log" 2>&1 || true
    done
    remove
    echo "logs and data are in $dir" >&2
  fi
}

# start MEMBER ADDRESS server|agent
start() {
  docker run --detach --name "$name-$1" --label "$name=$1" --network $name --ip "$2" \
    --volume "$barque:/barque:ro" --volume "$dir:$dir" $name /barque "$3" --config "$dir/$1.yaml" >/dev/null
}

trap finish EXIT
trap 'exit 130' INT TERM
remove
# No registry is needed: the image holds this machine's libraries, and the program is mounted.
ldd "$barque" | grep -o '/[^ ]*' | cut -c2- | tar -C / --dereference --hard-dereference -cT - | docker import - $name >/dev/null
docker network create --subnet $net.0/24 --gateway $net.254 $name >/dev/null
"$barque" certs init --dir "$pki" >/dev/null

for id in 1 2 3 4 5; do
  "$barque" certs master --dir "$pki" --id $id --address $net.$id,m$id >/dev/null
  cat >"$dir/m$id.yaml" <<END
id: $id
name: m$id
dataDir: $dir/m$id
api: { listen: "0.0.0.0:6443", advertise: "$net.$id:6443" }
cluster: { listen: "0.0.0.0:6444" }
tls: { ca: $pki/ca.crt, certificate: $pki/master-$id.crt, key: $pki/master-$id.key }
members:
  - { id: 1, name: m1, address: "$net.1:6444", zone: zone-1 }
  - { id: 2, name: m2, address: "$net.2:6444", zone: zone-1 }
  - { id: 3, name: m3, address: "$net.3:6444", zone: zone-2 }
  - { id: 4, name: m4, address: "$net.4:6444", zone: zone-2 }
  - { id: 5, name: m5, address: "$net.5:6444", zone: zone-3 }
END
  start m$id $net.$id server
done

for zone in 1 2 3; do
  "$barque" certs node --dir "$pki" --group --name sim-$zone --address $net.1$zone >/dev/null
  cat >"$dir/sim-$zone.yaml" <<END
nodeName: sim-$zone
dataDir: $dir/sim-$zone
address: $net.1$zone
masters: ["$net.1:6444", "$net.3:6444", "$net.5:6444"]
tls: { ca: $pki/ca.crt, cert: $pki/sim-$zone.crt, key: $pki/sim-$zone.key }
runtime:
  simulated: { count: 2, podAddressBase: 10.6$zone.0.1 }
zones: [zone-$zone]
END
  start sim-$zone $net.1$zone agent
done

"$barque" certs kubeconfig --dir "$pki" --server https://$net.1:6443 --output "$dir/kubeconfig" >/dev/null
"$barque" drill --kubeconfig "$dir/kubeconfig" --docker $name "$@"

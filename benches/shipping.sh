#!/usr/bin/env bash
# Ships images from this machine's Docker to three test hosts, and prints the time and the growth of peak memory. Then
# it times a one-line change in a 200 MB image until every host serves it, beside `docker compose up --build` of the
# same project with one replica. Last, both run one replica and wait for it. The images hold random bytes.
# `make bench-shipping` runs this.
#
# Usage: [COMPOSE=PROGRAM] [LARGE_MB=1000] shipping.sh BARQUE DEV_DIR [ROUNDS]
set -euo pipefail
shopt -s inherit_errexit
barque=$(realpath "$1") dir=$(realpath "$2") rounds=${3:-5}
work=$dir/shipping project=barque-bench-shipping port=28080
export KUBECONFIG=$dir/kubeconfig PATH=$BARQUE_CLIENTS:$PATH LC_NUMERIC=C
mkdir -p "$work"/{own,peer}
# Compose and buildx of the tool `docker-plugins`, unless another Compose is named.
plugins=$BARQUE_CLIENTS/docker-plugins/usr/libexec/docker/cli-plugins
if [ -z "${COMPOSE:-}" ] && [ -d "$plugins" ]; then
  export DOCKER_CONFIG=$work/docker
  mkdir -p "$DOCKER_CONFIG"
  ln -sfn "$plugins" "$DOCKER_CONFIG/cli-plugins"
fi
read -ra compose <<<"${COMPOSE:-docker compose}"
"${compose[@]}" version >&2
# Both use the same builder.
docker buildx version >/dev/null 2>&1 || export DOCKER_BUILDKIT=0

clean_up() {
  [ $? = 0 ] || tail -n 30 "$dir/shipping.log" >&2 || true
  "${compose[@]}" --project-name $project down >/dev/null 2>&1 || true
  docker image prune --all --force --filter label=$project >/dev/null
  rm -rf "$work"
}
trap clean_up EXIT
exec 3>"$dir/shipping.log"

since() { awk -v start="$1" -v end="$EPOCHREALTIME" 'BEGIN { printf "%.2f", end - start }'; }
peak_kib() { awk '/^VmHWM/ { print $2; found = 1 } END { exit !found }' "/proc/$1/status"; }
median() { cut -d ' ' -f "$1" "$work/rounds" | sort -n | awk '{ all[NR] = $0 } END { print all[int((NR + 1) / 2)] }'; }

# Ships a new image of so many MB. Prints the seconds, and the command's peak RSS in KiB, which leaves out `docker`.
ship() {
  local start job sample peak
  head -c "$1MB" /dev/urandom >"$work/bulk"
  tar --dereference -c -C / bin/busybox -C "$work" bulk | docker import --change "LABEL $project=1" - "$project:$1" >&3
  rm "$work/bulk"
  sync
  start=$EPOCHREALTIME
  "$barque" image ship "$project:$1" -n $project >&3 2>&3 &
  job=$!
  while sample=$(peak_kib $job 2>/dev/null); do
    peak=$sample
    sleep 0.1
  done
  wait $job
  echo "$(since "$start") $peak"
}

# The most that the peak RSS of one of these processes has grown, in MiB.
growth() {
  for pid; do echo $((($(peak_kib "$pid") - baseline[pid]) / 1024)); done | sort -n | tail -n 1
}

# write_project DIRECTORY PORT REPLICAS [NODE]. As in Compose, all replicas stop and then start.
# A host port is answered only by that host's replica.
write_project() {
  cat >"$1/Dockerfile" <<END
FROM $project:200
CMD ["/bin/busybox", "sh", "-c", "trap exit TERM; /bin/busybox httpd -f -p 8080 -h /www & wait"]
COPY page /www/index.html
END
  cat >"$1/compose.yaml" <<END
name: $project
services:
  web:
    build: .
    restart: always
    ports: [$2]
    deploy:
      replicas: $3
      update_config: {order: stop-first, parallelism: 0}
      ${4:+placement: {constraints: [node.hostname == $4]\}}
END
}

# change DIRECTORY ADDRESSES COMMAND... prints the seconds until all addresses serve a new line.
change() (
  cd "$1"
  sync
  start=$EPOCHREALTIME end=$((SECONDS + 600))
  # No line occurs twice, so neither command finds the other's build in the cache.
  echo "$start" >page
  "${@:3}" >&3 2>&3
  for address in $2; do
    until [ "$(curl --silent --noproxy '*' --max-time 0.3 "http://$address:$port/")" = "$start" ]; do
      [ $SECONDS -lt $end ] || { echo "$address does not serve the change" >&2 && exit 1; }
      sleep 0.05
    done
  done
  since "$start"
)

# compare LABEL ROUNDS ADDRESSES BARQUE_FLAGS COMPOSE_FLAGS prints each round, and then the medians.
compare() {
  local round own peer own_flags peer_flags
  read -ra own_flags <<<"$4"
  read -ra peer_flags <<<"$5"
  : >"$work/rounds"
  echo "round barque-s compose-s"
  for round in $(seq 0 "$2"); do
    # They take turns in going first.
    ((round % 2)) || peer=$(change "$work/peer" 127.0.0.1 "${compose[@]}" up -d --build "${peer_flags[@]}")
    own=$(change "$work/own" "$3" "$barque" apply "${own_flags[@]}")
    ((round % 2 == 0)) || peer=$(change "$work/peer" 127.0.0.1 "${compose[@]}" up -d --build "${peer_flags[@]}")
    # Round 0 sets the project up.
    ((round == 0)) || echo "$round $own $peer" | tee -a "$work/rounds"
  done
  echo "$1 $(median 2) $(median 3)" | awk '{ printf "%s ratio %.2f\n", $0, $2 / $3 }'
}

mapfile -t masters < <(jq '.[] | select(.role != "agent").pid' "$dir/cluster.json")
mapfile -t agents < <(jq '.[] | select(.role == "agent").pid' "$dir/cluster.json")
nodes=$(kubectl get nodes -o 'jsonpath={.items[*].status.addresses[?(@.type=="InternalIP")].address}')

# Growth counts from an image of 1 MB.
small=$(ship 1) baseline=()
for pid in "${masters[@]}" "${agents[@]}"; do
  # Resets the peak.
  echo 5 >"/proc/$pid/clear_refs"
  baseline[pid]=$(peak_kib "$pid")
done
echo "image-MB first-ship-s command-MiB master-MiB agent-MiB"
for size in 200 ${LARGE_MB-1000}; do
  result=$(ship "$size")
  echo "$size ${result% *} $(((${result#* } - ${small#* }) / 1024)) $(growth "${masters[@]}") $(growth "${agents[@]}")"
done

write_project "$work/own" "{target: 8080, published: $port, mode: host}" 3
write_project "$work/peer" "'127.0.0.1:$port:8080'" 1
compare median "$rounds" "$nodes" '' ''

# Compose's --wait ends as soon as the container runs, so Barque's gets no period of stability either.
first=$(kubectl get nodes -o 'jsonpath={.items[0].metadata.name}')
write_project "$work/own" "{target: 8080, published: $port, mode: host}" 1 "$first"
compare median-one-replica 3 "${nodes%% *}" '--wait --stable-for 0s' --wait

#!/usr/bin/env bash
# Breaks a cluster of four test hosts in one way after another. For each fault it prints the seconds until a mail
# names it, beside those of a test mail. The SMTP server runs on h4. `make bench-notifications` runs this.
#
# Usage: notifications.sh BARQUE DEV_DIR [PATTERN]
set -euo pipefail
barque=$1 dir=$2 only=${3:-} mails=$2/mails
export KUBECONFIG=$dir/kubeconfig PATH=$BARQUE_CLIENTS:$PATH
image='barque-bench/busybox:1'

on() { "$barque" dev exec "$1" -- "${@:2}"; }
address() { kubectl get node "node-$1" -o 'jsonpath={.status.addresses[?(@.type=="InternalIP")].address}'; }
drop() { on "$1" nft "add table inet bench; add chain inet bench in { type filter hook input priority -5; }; add rule inet bench in $2 drop"; }
accept() { on "$1" nft delete table inet bench; }

# Waits for a mail after the first $1 that matches $2.
await() {
  local end=$((SECONDS + 180))
  until tail -n "+$(($1 + 1))" "$mails" | grep -E "$2" >/dev/null; do
    [ $SECONDS -lt $end ] || return 1
    sleep 0.5
  done
}

# measure NAME TEXT FAULT REPAIR
measure() {
  [[ $1 =~ $only ]] || return 0
  local before start=$SECONDS opened=never resolved=never
  before=$(wc -l <"$mails")
  eval "$3" >&2
  ! await "$before" "(CRITICAL|WARNING|INFO): [^\\]*$2" || opened="$((SECONDS - start)) s"
  start=$SECONDS
  eval "$4" >&2
  ! await "$before" "RESOLVED [^\\]*$2" || resolved="$((SECONDS - start)) s"
  echo "| $1 | $opened | $resolved | $(($(wc -l <"$mails") - before)) |"
  for _ in $(seq 60); do
    ! "$barque" cluster status --check >/dev/null 2>&1 || break
    sleep 3
  done
}

dead_webhook() {
  kubectl create -f - <<YAML
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: dead}
webhooks:
- {name: dead.example.com, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {service: {namespace: default, name: gone}},
   rules: [{operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [pods]}]}
YAML
  kubectl scale deployment web --replicas 4
}

flap() {
  while [ ! -e "$dir/steady" ]; do
    "$barque" dev partition m3 && sleep 10 && "$barque" dev heal m3 && sleep 10
  done
}

"$barque" dev load $image >&2
kubectl create deployment web --image $image --replicas 3 -- /bin/busybox sleep 365d >&2
server=$(address 4)
# It ends with its host.
on h4 /usr/bin/python3 "$(dirname "$0")/../tests/tools/smtp_server.py" --host "$server" --port 25 >"$mails" 2>&1 &
echo "receivers: [{name: mail, applications: true, email: {server: '$server:25', tls: none, from: a@example.com, to: [b@example.com]}}]" >"$dir/receivers.yaml"
"$barque" cluster config set notifications.receiversFile="$dir/receivers.yaml" >&2

echo '| fault | message after | resolved after | mails |'
measure "none: a test" "a test" "$barque cluster notifications test" :
measure "the leader's host loses power" "m1 does not respond" "$barque cluster transfer-leader m1; $barque dev power-off h1" "$barque dev power-on h1"
measure "the quorum is lost" "has no quorum" "$barque dev power-off h1; $barque dev power-off h2" "$barque dev power-on h1; $barque dev power-on h2"
measure "two followers lose their link" "the link between" "$barque cluster transfer-leader m1; drop h2 'ip saddr $(address 3)'" "accept h2"
measure "a follower's link flaps" "m3" "flap &" "touch $dir/steady"
docker=$(on h2 cat /run/docker.pid)
measure "Docker hangs" "node-2" "on h2 kill -STOP $docker" "on h2 kill -CONT $docker"
port=$(kubectl get node node-4 -o 'jsonpath={.status.daemonEndpoints.kubeletEndpoint.Port}')
measure "a firewall drops an agent's port" "port $port" "drop h4 'tcp dport $port'" "accept h4"
measure "a webhook blocks Pods" "dead.example.com" dead_webhook "kubectl delete validatingwebhookconfiguration dead"
taint="kubectl taint node node-4 node.kubernetes.io/out-of-service"
measure "a taint is forgotten" "out-of-service" "$taint=x:NoExecute" "$taint-"
measure "a container crashes" "exit code 1" "kubectl create deployment crash --image $image -- /bin/busybox false" "kubectl delete deployment crash"

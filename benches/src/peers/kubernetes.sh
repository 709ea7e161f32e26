#!/bin/sh
# Sets up Kubernetes on three test hosts, laid out as by kubeadm: each host's daemons call its own API server, which
# calls its own etcd member. kubernetes.rs runs the steps, and reads this file at run time.
#
# Usage: kubernetes.sh STEP
#   on the machine   versions, prepare
#   on a host        etcd, apiserver, leads, controllers, node, ready, diagnose
#
#   BED        the test bed's directory; a host's logs are in BED/HOST/kubernetes
#   MEMBERS    "h1=ADDRESS h2=ADDRESS h3=ADDRESS"
#   SETTINGS   Defaults or Tuned
#   IMAGE      the workloads' image, in the machine's Docker
#   KUBERNETES, ETCD   the directory of Kubernetes' programs, and etcd's program; by default from PATH
set -eu

[ -z "${KUBERNETES:-}" ] || PATH=$KUBERNETES:$PATH
# The containerd and ctr that the other systems have under their Docker.
case ${BARQUE_DOCKERD:-} in /*) PATH=${BARQUE_DOCKERD%/*}:${BARQUE_DOCKERD%/*}/../usr/bin:$PATH ;; esac
etcd=${ETCD:-etcd}
cni_plugins=/usr/lib/cni
sandbox_image=localhost/sandbox:1
timeout_seconds=120
log_lines=12

if [ "$1" = versions ]; then
  for program in kube-apiserver kubelet "$etcd" containerd runc; do
    version=$("$program" --version)
    echo "$version" | sed -n 1p
  done
  exit
fi

shared=$BED/kubernetes
host=$(uname -n)
state=$BED/$host/kubernetes

# Prints the arguments in the tuned table only. benches/README.md lists each such setting.
tuned() {
  [ "$SETTINGS" != Tuned ] || printf '%s\n' "$@"
}

address_of() {
  for member in $MEMBERS; do [ "${member%=*}" != "$1" ] || echo "${member#*=}"; done
}

pod_subnet_of() {
  echo "10.244.${1#h}.0/24"
}

# daemon NAME COMMAND...: restarts it after an exit, as systemd or a static Pod would. A controller manager or
# scheduler exits when it loses its lease.
daemon() {
  mkdir -p "$state"
  stem=$state/$1
  shift
  # shellcheck disable=SC2016 # the inner shell expands them
  setsid --fork sh -c 'while :; do "$@"; echo "exited with status $?" | tee -a "$0.exits"; sleep 1; done' \
    "$stem" "$@" </dev/null >>"$stem.log" 2>&1
}

# await WHAT COMMAND...: gives up early if a daemon keeps exiting.
await() {
  what=$1 deadline=$(($(date +%s) + timeout_seconds))
  shift
  until output=$("$@" 2>&1); do
    if [ "$(date +%s)" -ge "$deadline" ] || [ "$(cat "$state"/*.exits 2>/dev/null | wc -l)" -ge 5 ]; then
      echo "gave up waiting for $what: $output" >&2
      exit 1
    fi
    sleep 0.5
  done
}

api() {
  curl -sS --fail-with-body --max-time 5 --cacert "$shared/ca.crt" --cert "$shared/admin.crt" \
    --key "$shared/admin.key" "https://127.0.0.1:6443$1"
}

# api_has PATH FILTER
api_has() {
  body=$(api "$1") && printf '%s' "$body" | jq -e "$2"
}

etcd_get() {
  curl -fsS --max-time 5 "http://127.0.0.1:2381$1"
}

# certificate NAME SUBJECT OPTION...
certificate() {
  name=$1 subject=$2
  shift 2
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 \
    -keyout "$name.key" -out "$name.crt" -subj "$subject" "$@"
}

signed() {
  certificate "$@" -CA ca.crt -CAkey ca.key -addext basicConstraints=critical,CA:FALSE
}

# user NAME SUBJECT
user() {
  signed "$1" "$2" -addext extendedKeyUsage=clientAuth
  cat >"$1.kubeconfig" <<YAML
apiVersion: v1
kind: Config
current-context: local
contexts: [{name: local, context: {cluster: local, user: $1}}]
clusters: [{name: local, cluster: {server: "https://127.0.0.1:6443", certificate-authority: ca.crt}}]
users: [{name: $1, user: {client-certificate: $1.crt, client-key: $1.key}}]
YAML
}

credentials() {
  certificate ca /CN=kubernetes -addext keyUsage=critical,keyCertSign
  names=IP:127.0.0.1
  for member in $MEMBERS; do
    names=$names,IP:${member#*=}
    user "${member%=*}" "/O=system:nodes/CN=system:node:${member%=*}"
  done
  signed server /CN=server -addext extendedKeyUsage=serverAuth,clientAuth -addext "subjectAltName=$names"
  user admin /O=system:masters/CN=admin
  for program in kube-controller-manager kube-scheduler kube-proxy; do user $program /CN=system:$program; done
  openssl genrsa -out accounts.key 2048
}

# No registry has the pause image here, so a sleeping busybox holds a Pod's namespaces.
sandbox_archive() {
  tar -C / --dereference -cf layer.tar bin/busybox
  jq -n --arg architecture "$1" --arg layer "sha256:$(sha256sum layer.tar | cut -d' ' -f1)" \
    '{os: "linux", $architecture, config: {Entrypoint: ["/bin/busybox", "sleep", "2147483647"]},
      rootfs: {type: "layers", diff_ids: [$layer]}}' >config.json
  jq -n --arg name $sandbox_image '[{Config: "config.json", RepoTags: [$name], Layers: ["layer.tar"]}]' >manifest.json
  tar -cf sandbox.tar manifest.json config.json layer.tar
}

start_etcd() {
  address=$(address_of "$host") cluster=
  for member in $MEMBERS; do cluster=${cluster:+$cluster,}${member%=*}=https://${member#*=}:2380; done
  # shellcheck disable=SC2046 # one word for each flag
  daemon etcd "$etcd" --name="$host" --data-dir="$state/etcd-data" --initial-cluster="$cluster" \
    --listen-client-urls=https://127.0.0.1:2379 --advertise-client-urls=https://127.0.0.1:2379 \
    --listen-peer-urls="https://$address:2380" --initial-advertise-peer-urls="https://$address:2380" \
    --listen-metrics-urls=http://127.0.0.1:2381 \
    --client-cert-auth --trusted-ca-file="$shared/ca.crt" \
    --cert-file="$shared/server.crt" --key-file="$shared/server.key" \
    --peer-client-cert-auth --peer-trusted-ca-file="$shared/ca.crt" \
    --peer-cert-file="$shared/server.crt" --peer-key-file="$shared/server.key" \
    $(tuned --heartbeat-interval=50 --election-timeout=500)
}

start_apiserver() {
  await "an etcd quorum" etcd_get /health
  # shellcheck disable=SC2046 # one word for each flag
  daemon kube-apiserver kube-apiserver --advertise-address="$(address_of "$host")" \
    --etcd-servers=https://127.0.0.1:2379 --etcd-cafile="$shared/ca.crt" \
    --etcd-certfile="$shared/server.crt" --etcd-keyfile="$shared/server.key" \
    --tls-cert-file="$shared/server.crt" --tls-private-key-file="$shared/server.key" \
    --client-ca-file="$shared/ca.crt" --authorization-mode=Node,RBAC --enable-admission-plugins=NodeRestriction \
    --service-cluster-ip-range=10.96.0.0/16 --service-account-issuer=https://kubernetes.default.svc \
    --service-account-key-file="$shared/accounts.key" --service-account-signing-key-file="$shared/accounts.key" \
    $(tuned --default-unreachable-toleration-seconds=1)
  await "the API server" api /readyz
}

# Returns once both leases are held, so the first host that runs this holds them.
start_controllers() {
  # shellcheck disable=SC2046 # one word for each flag
  set -- --secure-port=0 $(tuned --kube-api-qps=500 --kube-api-burst=500 --leader-elect-lease-duration=4s \
    --leader-elect-renew-deadline=3s --leader-elect-retry-period=500ms)
  daemon kube-scheduler kube-scheduler --kubeconfig="$shared/kube-scheduler.kubeconfig" "$@"
  # shellcheck disable=SC2046 # one word for each flag
  daemon kube-controller-manager kube-controller-manager --kubeconfig="$shared/kube-controller-manager.kubeconfig" \
    --use-service-account-credentials --service-account-private-key-file="$shared/accounts.key" \
    --root-ca-file="$shared/ca.crt" --flex-volume-plugin-dir="$state/volume-plugins" "$@" \
    $(tuned --node-monitor-grace-period=4s --node-monitor-period=1s --node-eviction-rate=10)
  for lease in kube-scheduler kube-controller-manager; do
    await "a leader of $lease" \
      api_has /apis/coordination.k8s.io/v1/namespaces/kube-system/leases/$lease .spec.holderIdentity
  done
}

cgroup_mounts() {
  findmnt --list --noheadings --types cgroup,cgroup2 --output TARGET,FSTYPE,FS-OPTIONS | grep ^/sys/fs/cgroup
}

delegate_controllers() {
  sed 's/[a-z_]\+/+&/g' "$1/cgroup.controllers" >"$1/cgroup.subtree_control"
}

# A kubelet polls every cgroup that it sees, and would be charged for those of all other hosts. So it gets a cgroup
# namespace, below the cgroup that the bed removes, which has the name of the bed's directory.
join_host_cgroup() {
  parent=${BED##*/}
  for tree in $(cgroup_mounts | cut -d' ' -f1); do
    mkdir -p "$tree/$parent/$host"
    if [ -f "$tree/cgroup.subtree_control" ]; then
      delegate_controllers "$tree/$parent"
    elif [ -f "$tree/cpuset.cpus" ]; then
      for path in "$parent" "$parent/$host"; do
        for file in cpuset.cpus cpuset.mems; do cat "$tree/$file" >"$tree/$path/$file"; done
      done
    fi
    echo $$ >"$tree/$parent/$host/cgroup.procs"
  done
}

# In the cgroup namespace: only new mounts show its root.
remount_cgroups() {
  mounts=$(cgroup_mounts)
  umount --recursive --lazy /sys/fs/cgroup
  mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
  echo "$mounts" | while read -r path type options; do
    mkdir -p "$path"
    mount -t "$type" -o "$options" "$type" "$path"
  done
  # In cgroup v2, a cgroup with processes cannot delegate controllers.
  if [ -f /sys/fs/cgroup/cgroup.controllers ]; then
    mkdir /sys/fs/cgroup/daemons
    echo $$ >/sys/fs/cgroup/daemons/cgroup.procs
    delegate_controllers /sys/fs/cgroup
  fi
}

# A kubelet would set these for the whole machine. It finds its values in files of this host instead.
mask_sysctls() {
  for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp -p /run)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
  done
}

route_pods() {
  echo 1 >/proc/sys/net/ipv4/ip_forward
  # A reply from a Service's Pod on the same bridge must pass conntrack.
  [ -d /proc/sys/net/bridge ] || modprobe br_netfilter
  echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables
  iptables -P FORWARD ACCEPT
  for member in $MEMBERS; do
    [ "${member%=*}" = "$host" ] || ip route add "$(pod_subnet_of "${member%=*}")" via "${member#*=}"
  done
  mkdir -p "$state/cni"
  jq -n --arg subnet "$(pod_subnet_of "$host")" \
    '{cniVersion: "1.0.0", name: "pods", plugins: [{type: "bridge", bridge: "cni0", isDefaultGateway: true,
      hairpinMode: true, ipam: {type: "host-local", ranges: [[{$subnet}]]}}]}' >"$state/cni/pods.conflist"
}

start_containerd() {
  cat >"$state/containerd.toml" <<TOML
version = 2
# The host's /var/lib is an overlay, which cannot hold the layers of another.
root = "$state/containerd-data"
[plugins."io.containerd.internal.v1.opt"]
path = "$state/containerd-opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "$sandbox_image"
# Lowering a score needs CAP_SYS_RESOURCE, which root lacks on some machines.
restrict_oom_score_adj = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "$cni_plugins"
conf_dir = "$state/cni"
TOML
  daemon containerd containerd --config "$state/containerd.toml"
  await containerd ctr version
  for archive in sandbox workload; do ctr --namespace k8s.io images import "$shared/$archive.tar"; done
}

start_kubelet() {
  cat >"$state/kubelet.yaml" <<YAML
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: "$shared/ca.crt"}}
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
volumePluginDir: "$state/volume-plugins"
cgroupDriver: cgroupfs
cgroupsPerQOS: false
enforceNodeAllocatable: []
failCgroupV1: false
failSwapOn: false
protectKernelDefaults: true
oomScoreAdj: 0
# Nothing serves it, and nothing asks. Without one, each Pod would get warning Events.
clusterDNS: [10.96.0.10]
clusterDomain: cluster.local
# The machine's disk may be nearly full.
evictionHard: {memory.available: 100Mi, nodefs.available: 0%, imagefs.available: 0%}
imageGCHighThresholdPercent: 100
$(tuned 'nodeLeaseDurationSeconds: 4' 'nodeStatusUpdateFrequency: 2s' 'nodeStatusReportFrequency: 5m')
YAML
  daemon kubelet kubelet --config="$state/kubelet.yaml" --kubeconfig="$shared/$host.kubeconfig" \
    --node-ip="$(address_of "$host")"
}

start_proxy() {
  # kube-proxy needs its Node. The size of the conntrack table is the machine's.
  await "the Node" api "/api/v1/nodes/$host"
  # shellcheck disable=SC2046 # one word for each flag
  daemon kube-proxy kube-proxy --kubeconfig="$shared/kube-proxy.kubeconfig" --cluster-cidr=10.244.0.0/16 \
    --conntrack-max-per-core=0 --oom-score-adj=0 $(tuned --iptables-min-sync-period=0s)
}

await_ready() {
  await "a ready Node without taints" api_has "/api/v1/nodes/$host" \
    '.spec.taints == null and any(.status.conditions[]; .type == "Ready" and .status == "True")'
  await kube-proxy iptables -t nat -S KUBE-SERVICES
  await "the default ServiceAccount" api /api/v1/namespaces/default/serviceaccounts/default
  await "the CA's ConfigMap" api /api/v1/namespaces/default/configmaps/kube-root-ca.crt
}

diagnose() {
  for log in "$BED"/*/kubernetes/*.log; do
    [ -f "$log" ] || continue
    echo "----- ${log#"$BED"/}, after $(grep -c '^exited with status' "$log") exits"
    tail -n $log_lines "$log" | cut -c -500
  done
  echo "----- Nodes"
  api /api/v1/nodes | jq -c '.items[] | [.metadata.name, .spec.taints, (.status.conditions[]? | select(.type == "Ready") | .message)]'
  echo "----- Pods that are not ready"
  api /api/v1/pods | jq -c '.items[] | select(any(.status.conditions[]?; .type == "Ready" and .status == "True") | not)
    | [.metadata.name, .spec.nodeName, .status.phase, .status.message, .status.containerStatuses[]?.state]' | tail -n $log_lines
  echo "----- warning Events"
  api '/api/v1/events?fieldSelector=type=Warning' |
    jq -r '.items | sort_by(.lastTimestamp)[] | "\(.involvedObject.name): \(.reason): \(.message)"' | tail -n $log_lines
}

case $1 in
  prepare)
    mkdir "$shared"
    cd "$shared"
    credentials
    sandbox_archive "$(docker version --format '{{.Server.Arch}}')"
    docker save --output workload.tar "$IMAGE"
    ;;
  etcd) start_etcd ;;
  apiserver) start_apiserver ;;
  leads) etcd_get /metrics | sed -n 's/^etcd_server_is_leader //p' ;;
  controllers) start_controllers ;;
  node)
    join_host_cgroup
    exec unshare --cgroup sh "$0" node-in-namespace
    ;;
  node-in-namespace)
    remount_cgroups
    mask_sysctls
    route_pods
    start_containerd
    start_kubelet
    start_proxy
    ;;
  ready) await_ready ;;
  diagnose) diagnose 2>&1 || true ;;
  *) echo "no such step: $1" >&2 && exit 2 ;;
esac

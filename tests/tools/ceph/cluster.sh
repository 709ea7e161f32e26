#!/bin/bash
# A small Ceph that detects failures quickly. DIRECTORY is absolute, and all its hosts see it.
#
#   cluster.sh DIRECTORY init ADDRESS...   prepares a monitor and an OSD for each address; the key of the user
#                                          `barque` is then in barque.key, and that of `share` in share.key
#   cluster.sh DIRECTORY start             on each host, also after a boot: starts its daemons, unless they run
#   cluster.sh DIRECTORY pool              creates the pool `rbd`, with a copy on each host
#   cluster.sh DIRECTORY fs                creates the file system `fs`, which needs the first host
#   cluster.sh DIRECTORY clean             succeeds if all daemons are up and no copy is missing
#   cluster.sh DIRECTORY stop              on a host: kills its daemons
set -euo pipefail
dir=$1 verb=$2
shift 2
export CEPH_CONF=$dir/ceph.conf

# add_user NAME CAPABILITY...
add_user() {
  mkdir "$dir/$1"
  ceph-authtool --create-keyring "$dir/$1/keyring" --gen-key --name "$@" >/dev/null
  cat "$dir/$1/keyring" >>"$dir/keyring"
}

init() {
  local index=0 address user
  mkdir -m 700 "$dir"
  printf '%s\n' "$@" >"$dir/addresses"
  cat >"$CEPH_CONF" <<END
[global]
fsid = $(</proc/sys/kernel/random/uuid)
mon_host = $*
run_dir = $dir
crash_dir = $dir
admin_socket = ""
keyring = $dir/\$name/keyring
log_to_file = false
mon_cluster_log_to_file = false
auth_allow_insecure_global_id_reclaim = false
osd_pool_default_size = $#
osd_pool_default_pg_autoscale_mode = off
# Failure detection.
mon_lease = 2
mon_election_timeout = 2
mon_tick_interval = 1
mon_osd_adjust_heartbeat_grace = false
mon_client_hunt_interval = 1
mon_client_ping_interval = 1
mon_client_ping_timeout = 4
osd_heartbeat_interval = 1
osd_heartbeat_grace = 5
osd_mon_report_interval = 1
# Otherwise an OSD exits after five partitions.
osd_max_markdown_count = 1000
[mon]
mon_data = $dir/\$name
mon_data_avail_warn = 1
mon_data_avail_crit = 1
mgr_initial_modules = iostat
[mgr]
mgr_data = $dir/\$name
[mds]
mds_data = $dir/\$name
[osd]
osd_data = $dir/\$name
bluestore_block_size = 8G
osd_memory_target = 1G
END
  add_user mon. --cap mon 'allow *'
  add_user client.admin --cap mon 'allow *' --cap mgr 'allow *' --cap osd 'allow *' --cap mds 'allow *'
  add_user client.barque --cap mon 'profile rbd' --cap osd 'profile rbd pool=rbd'
  add_user client.share --cap mon 'allow r' --cap osd 'allow rw pool=fs-data' --cap mds 'allow rw'
  add_user mds.n0 --cap mon 'profile mds' --cap mgr 'profile mds' --cap osd 'allow *' --cap mds allow
  for user in barque share; do
    ceph-authtool "$dir/keyring" --print-key --name "client.$user" >"$dir/$user.key"
  done
  monmaptool --create --fsid "$(ceph-conf fsid)" "$dir/monmap" >/dev/null
  for address; do
    monmaptool --addv "n$index" "[v2:$address:3300,v1:$address:6789]" "$dir/monmap" >/dev/null
    add_user "osd.$index" --cap mon 'profile osd' --cap mgr 'profile osd' --cap osd 'allow *'
    ((index > 1)) || add_user "mgr.n$index" --cap mon 'profile mgr' --cap osd 'allow *' --cap mds 'allow *'
    index=$((index + 1))
  done
  while ((index--)); do
    ceph-mon --mkfs --id "n$index" --monmap "$dir/monmap" --keyring "$dir/keyring"
  done
}

# Prints the name and the address of each daemon of this host.
daemons() {
  local index=0 address name
  while read -r address; do
    if [ -n "$(ip -oneline address show to "$address")" ]; then
      for name in {mon,mgr,mds}".n$index" "osd.$index"; do
        [ ! -d "$dir/$name" ] || echo "$name $address"
      done
    fi
    index=$((index + 1))
  done <"$dir/addresses"
}

# daemon NAME ADDRESS. Its lock shows that it runs.
daemon() {
  local type=${1%.*} id=${1#*.} uuid
  exec 9>"$dir/$1.lock"
  flock --nonblock 9 || exit 0
  echo $$ >"$dir/$1.pid"
  if [ "$type" = osd ] && [ ! -e "$dir/$1/ready" ]; then
    uuid=$(</proc/sys/kernel/random/uuid)
    # It would have the OSD query the machine's own disks.
    ceph config set mgr mgr/devicehealth/enable_monitoring false --force
    ceph osd new "$uuid" "$id"
    ceph-osd --mkfs --id "$id" --osd-uuid "$uuid" --no-mon-config
  fi
  exec "ceph-$type" -d --id "$id" --public-addr "$2" --cluster-addr "$2"
}

case $verb in
  init) init "$@" ;;
  daemon) daemon "$@" ;;
  start)
    daemons | while read -r name address; do
      setsid --fork "$0" "$dir" daemon "$name" "$address" </dev/null >>"$dir/$name.log" 2>&1
    done ;;
  stop)
    daemons | while read -r name _; do
      flock --nonblock "$dir/$name.lock" true || kill -KILL "$(<"$dir/$name.pid")"
      flock --wait 60 "$dir/$name.lock" true
    done ;;
  pool)
    # Barque's clients read no ceph.conf, and get these from the monitors. With one, there is no other to try.
    for option in mon_client_ping_interval mon_client_ping_timeout mon_client_hunt_interval; do
      [ ! -d "$dir/mon.n1" ] || ceph config set client $option "$(ceph-conf $option)"
    done
    ceph osd pool create rbd 8
    timeout 300 rbd pool init rbd ;;
  fs)
    for pool in fs-metadata fs-data; do ceph osd pool create $pool 4; done
    ceph fs get fs >/dev/null 2>&1 || ceph fs new fs fs-metadata fs-data ;;
  clean)
    timeout 20 ceph status --format=json | jq --exit-status '.monmap.num_mons as $all
      | [(.quorum | length), .osdmap.num_up_osds, .pgmap.pgs_by_state[]?.state_name]
      | ., . == [$all, $all, "active+clean"]' --compact-output ;;
  *) echo "unknown command: $verb" >&2; exit 2 ;;
esac

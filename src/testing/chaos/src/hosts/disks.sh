#!/bin/sh
# Makes a data disk fail. It runs outside the host, so it can still thaw the disk of a host that was killed.
#
#   disks.sh IMAGE DIRECTORY freeze|fill|free|abort
set -eu
image=$1 action=$3
# All that follows acts on the working directory, which no later mount or unmount changes.
cd "$2"
device=$(losetup --noheadings --output NAME --associated "$image")
if [ ! -b "$device" ] || [ "$(stat -c %d .)" != "$(stat -c %r "$device")" ]; then
  echo "$2 is not on $image" >&2
  exit 1
fi

case $action in
freeze)
  # Until standard input closes, which also happens when the owner is killed.
  trap '' HUP INT TERM PIPE
  fsfreeze --freeze .
  trap 'fsfreeze --unfreeze .' EXIT
  echo $$
  cat >/dev/null
  ;;
fill)
  # ext4 keeps what a failed call has allocated. It writes no data, so the image stays sparse.
  sync --file-system .
  # The free space says nothing afterwards: a master releases its reserve at once.
  LC_ALL=C fallocate --length "$(stat -c %s "$image")" .filler 2>&1 | grep -q 'No space left'
  ;;
free) rm -f .filler ;;
abort) echo "injected fault" >"/sys/fs/ext4/${device##*/}/trigger_fs_error" ;;
esac

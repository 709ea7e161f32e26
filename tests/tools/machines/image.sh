#!/bin/sh
# Builds the disk of the virtual machines: Debian 13 with Docker, and without Barque.
# Nothing is done if DIRECTORY holds the result of this very script.
#
# Usage, as root: image.sh DIRECTORY [amd64|arm64]
set -eu
architecture=${2:-amd64}
mkdir -p "$1"
target=$(cd "$1" && pwd)
recipe="$architecture $(sha256sum <"$0")"
[ "$(cat "$target/recipe" 2>/dev/null)" != "$recipe" ] || exit 0

# shellcheck disable=SC2016 # a field of apt, not a command
mirror=${DEBIAN_MIRROR:-$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1)}
if [ -z "$mirror" ]; then
  echo "error: apt knows no Debian mirror: run apt-get update, or set DEBIAN_MIRROR" >&2
  exit 1
fi

# qemu-user-static registers itself through systemd. Elsewhere the script starts again in a user namespace, which
# has a binfmt_misc of its own since Linux 6.7. Only a process outside can give that namespace all ids.
if [ "$architecture" = arm64 ] && ! arch-test arm64 >/dev/null && [ -z "${OWN_BINFMT:-}" ]; then
  (
    while [ "$(readlink /proc/$$/ns/user)" = "$(readlink /proc/self/ns/user)" ]; do sleep 1; done
    echo '0 0 65536' | tee /proc/$$/gid_map /proc/$$/uid_map >/dev/null
  ) &
  # shellcheck disable=SC2016 # for the inner shell
  OWN_BINFMT=1 exec unshare --user --keep-caps --mount sh -ec '
    until [ "$(id -u)" = 0 ]; do sleep 1; done
    mount -t binfmt_misc binfmt_misc /proc/sys/fs/binfmt_misc
    cat /usr/lib/binfmt.d/qemu-aarch64.conf >/proc/sys/fs/binfmt_misc/register
    exec sh "$@"' sh "$0" "$@"
fi

root=$target/root
trap 'rm -rf --one-file-system "$root"' EXIT
rm -rf --one-file-system "$root" "$target/recipe" "$target/disk" "$target/key" "$target/key.pub"

system=linux-sysctl-defaults,systemd-sysv,systemd-resolved,dbus,udev,kmod,procps,openssh-server
node=docker.io,docker-cli,ca-certificates,iproute2,iptables,nftables,busybox-static
drivers='/usr/lib/modules/*/kernel/drivers'
case $architecture in
amd64)
  tested=linux-image-amd64,apparmor,wireguard-tools,ceph-common,iperf3,needrestart,nfs-common,nfs-kernel-server
  tested=$tested,open-iscsi,tgt,sg3-utils,e2fsprogs,xfsprogs,quota,util-linux,fdisk
  modules=$(printf "path-exclude=$drivers/%s/*\n" gpu media net/ethernet net/wireless)
  ;;
arm64)
  # Its packages are installed under emulation, so it gets few, and only the drivers of virtual devices.
  tested=linux-image-arm64-16k
  modules=$(
    echo "path-exclude=$drivers/*"
    printf "path-include=$drivers/%s*\n" virtio/ block/ char/hw_random/ net/v net/dummy net/net_failover watchdog/softdog
  )
  ;;
*)
  echo "error: the architecture must be amd64 or arm64, not $architecture" >&2
  exit 1
  ;;
esac
# The initramfs only has to find a virtio disk, and is not compressed: an emulated CPU would unpack it at each boot.
# shellcheck disable=SC2016 # the hook gets the directory as $1
mmdebstrap --variant=apt --architectures="$architecture" --include="$system,$node,$tested" \
  --dpkgopt="force-unsafe-io
path-exclude=/usr/share/locale/*
path-exclude=/usr/lib/modules/*/kernel/sound/*
$modules" \
  --essential-hook='cd "$1/etc" && mkdir -p initramfs-tools/conf.d &&
    printf "MODULES=list\nCOMPRESS=gzip\nCOMPRESSLEVEL=1\n" >initramfs-tools/conf.d/virtio &&
    printf "virtio_pci\nvirtio_blk\next4\n" >initramfs-tools/modules' \
  trixie "$root" "$mirror"
cp "$root"/boot/vmlinuz-* "$target/kernel"
gzip -dcf "$root"/boot/initrd.img-* >"$target/initrd"

# write FILE LINE...
write() {
  file=$root/$1
  shift
  mkdir -p "$(dirname "$file")"
  printf '%s\n' "$@" >"$file"
}
ssh-keygen -q -t ed25519 -N '' -f "$target/key"
write root/.ssh/authorized_keys "$(cat "$target/key.pub")"
# Without PAM a command starts no user session, which costs seconds and would delay a shutdown.
write etc/ssh/sshd_config.d/tests.conf 'UsePAM no' 'MaxSessions 64' 'KexAlgorithms curve25519-sha256'
write etc/fstab '/dev/vda / ext4 defaults 0 0'
write etc/systemd/resolved.conf.d/tests.conf '[Resolve]' 'FallbackDNS=' 'LLMNR=no' 'MulticastDNS=no'
ln -sf /run/systemd/resolve/stub-resolv.conf "$root/etc/resolv.conf"
# Each machine makes its own id, and gets its name and address from the kernel's command line.
rm -f "$root/etc/hostname"
: >"$root/etc/machine-id"
systemctl --quiet --root "$root" enable systemd-networkd.service systemd-network-generator.service
if [ "$architecture" = amd64 ]; then
  # With this line, the first start of iscsid makes a name for the machine's initiator.
  write etc/iscsi/initiatorname.iscsi 'GenerateName=yes'
  systemctl --quiet --root "$root" disable nfs-server.service nfs-client.target nfs-blkmap.service rpcbind.service \
    tgt.service iscsid.service open-iscsi.service
fi

# The rest saves emulated CPUs work that no test is about: AppArmor profiles of desktop programs, compressed
# modules, consoles, periodic jobs, and the caches that a first boot rebuilds.
[ ! -d "$root/etc/apparmor.d" ] || find "$root/etc/apparmor.d" -maxdepth 1 -type f -delete
find "$root/usr/lib/modules" -name '*.ko.xz' -exec xz --decompress {} +
chroot "$root" depmod "$(ls "$root/usr/lib/modules")"
systemctl --quiet --root "$root" mask getty.target modprobe@.service e2scrub_reap.service timers.target
mkdir -p "$root/etc/systemd/system-generators"
for generator in getty gpt-auto hibernate-resume ssh sysv tpm2; do
  ln -s /dev/null "$root/etc/systemd/system-generators/systemd-$generator-generator"
done
chroot "$root" journalctl --update-catalog
touch "$root/etc/.updated" "$root/var/.updated"

mke2fs -q -t ext4 -d "$root" "$target/disk" 12G
echo "$recipe" >"$target/recipe"

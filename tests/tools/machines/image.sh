#!/bin/sh
# Builds the disk of the virtual machines: Debian 13 with Docker, and without Barque.
# Nothing is done if DIRECTORY holds the result of this very script.
#
# Usage, as root: image.sh DIRECTORY
set -eu
mkdir -p "$1"
target=$(cd "$1" && pwd)
recipe=$(sha256sum <"$0")
[ "$(cat "$target/recipe" 2>/dev/null)" != "$recipe" ] || exit 0

# shellcheck disable=SC2016 # a field of apt, not a command
mirror=${DEBIAN_MIRROR:-$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1)}
if [ -z "$mirror" ]; then
  echo "error: apt knows no Debian mirror: run apt-get update, or set DEBIAN_MIRROR" >&2
  exit 1
fi

root=$target/root
trap 'rm -rf --one-file-system "$root"' EXIT
rm -rf --one-file-system "$root" "$target/recipe" "$target/disk" "$target/key" "$target/key.pub"

system=linux-image-amd64,linux-sysctl-defaults,systemd-sysv,systemd-resolved,dbus,udev,kmod,apparmor,procps,openssh-server
node=docker.io,docker-cli,ca-certificates,iproute2,iptables,nftables,wireguard-tools
tested=busybox-static,ceph-common,iperf3,needrestart,nfs-common,nfs-kernel-server,open-iscsi,tgt,sg3-utils,e2fsprogs,xfsprogs,quota,util-linux,fdisk
# The initramfs only has to find a virtio disk, and is not compressed: an emulated CPU would unpack it at each boot.
# shellcheck disable=SC2016 # the hook gets the directory as $1
mmdebstrap --variant=apt --include="$system,$node,$tested" \
  --dpkgopt='force-unsafe-io
path-exclude=/usr/share/locale/*
path-exclude=/usr/lib/modules/*/kernel/sound/*
path-exclude=/usr/lib/modules/*/kernel/drivers/gpu/*
path-exclude=/usr/lib/modules/*/kernel/drivers/media/*
path-exclude=/usr/lib/modules/*/kernel/drivers/net/ethernet/*
path-exclude=/usr/lib/modules/*/kernel/drivers/net/wireless/*' \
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
# With this line, the first start of iscsid makes a name for the machine's initiator.
write etc/iscsi/initiatorname.iscsi 'GenerateName=yes'
: >"$root/etc/machine-id"
systemctl --quiet --root "$root" enable systemd-networkd.service systemd-network-generator.service
systemctl --quiet --root "$root" disable nfs-server.service nfs-client.target nfs-blkmap.service rpcbind.service \
  tgt.service iscsid.service open-iscsi.service

# The rest saves emulated CPUs work that no test is about: AppArmor profiles of desktop programs, compressed
# modules, consoles, periodic jobs, and the caches that a first boot rebuilds.
find "$root/etc/apparmor.d" -maxdepth 1 -type f -delete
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

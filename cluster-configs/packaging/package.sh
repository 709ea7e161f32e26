#!/bin/bash
# Packages a built binary as a tarball, a .deb and an .rpm, with SHA256SUMS. Needs no root.
# A binary for another architecture needs its cross toolchain, and runs under qemu-user.
#
# Usage: package.sh [--native] [--fast] BINARY DIRECTORY
#   --native  accept a binary that needs a shared libstdc++, or newer libraries than RHEL 9 has, and skip check-cpus.sh
#   --fast    compress less
set -euo pipefail
export LC_ALL=C
umask 022
# shellcheck source=cluster-configs/packaging/target.sh
. "$(dirname -- "$0")/target.sh"

# The newest symbol versions in RHEL 9, which has glibc 2.34 and GCC 11. Ubuntu 22.04 and Debian 12 have them too.
baseline=(GLIBC_2.34 GCC_11.0)

fail() {
  echo "package.sh: $*" >&2
  exit 1
}

native=false level=9
while [[ ${1:-} == --* ]]; do
  case $1 in
    --native) native=true ;;
    --fast) level=1 ;;
    *) fail "unknown option $1" ;;
  esac
  shift
done
[[ $# == 2 ]] || fail "usage: package.sh [--native] [--fast] BINARY DIRECTORY"
[[ -f $1 && -x $1 ]] || fail "$1 is not an executable file"
command -v rpmbuild >/dev/null || fail "rpmbuild is missing: install the package rpm"
binary=$(realpath -- "$1") out=$(realpath -m -- "$2") source=$(realpath -- "$(dirname -- "$0")/../..")

read_linux_target "$binary"
barque=("$binary") objdump=${cross}objdump
if [[ -n $cross ]]; then
  hash "$objdump" "${emulator[0]}" 2>/dev/null ||
    fail "$1 is for $arch: install the packages qemu-user and g++-${machine/_/-}-linux-gnu"
  barque=("${emulator[@]}" "$binary")
fi

banner=$("${barque[@]}" --version)
[[ $banner =~ ^barque\ ([^ ]+)\ \(.*\)$ ]] || fail "$1 is not a regular build of Barque: ${banner%%$'\n'*}"
version=${BASH_REMATCH[1]}
# For both dpkg and rpm, 1.0.0~rc.1 precedes 1.0.0.
package_version=${version/-/\~}
shared_libstdcxx=$("$objdump" -p "$binary" | awk '$1 == "NEEDED" && $2 ~ /^libstdc\+\+/ { print $2 }')
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$source" log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH

# Prints the newest version that the binary needs of a symbol family, such as GLIBC.
needed() {
  "$objdump" -p "$binary" | sed -n "s/.* $1_\([0-9.]*\)\$/\1/p" | sort -V | tail -n 1
}

# Prints the symbols that the binary needs of a version, such as GLIBC_2.36.
symbols() {
  "$objdump" -T "$binary" | grep -Fw "$1" | awk '{ print $NF }' | xargs
}

check_libraries() {
  local extra limit family need
  extra=$("$objdump" -p "$binary" | awk '$1 == "NEEDED" && $2 !~ /^(lib(c|m|gcc_s|stdc\+\+)\.so|ld-linux)/ { print $2 }')
  [[ -z $extra ]] || fail "the binary needs libraries that the package does not depend on: $extra"
  $native || [[ -z $shared_libstdcxx ]] ||
    fail "the binary needs $shared_libstdcxx: install libstdc++.a and rebuild, or pass --native"
  for limit in "${baseline[@]}"; do
    family=${limit%_*} need=$(needed "${limit%_*}")
    echo "needs $family ${need:-none} (baseline ${limit#*_})"
    $native || dpkg --compare-versions "$need" le "${limit#*_}" ||
      fail "RHEL 9 lacks ${family}_$need ($(symbols "${family}_$need")): build on Debian 12, or pass --native"
  done
}

# Fills the current directory like /usr/local.
stage_prefix() {
  mkdir -p bin share/{bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
  "${cross}strip" -o bin/barque "$binary"
  chmod 755 bin/barque
  "${barque[@]}" completion bash >share/bash-completion/completions/barque
  "${barque[@]}" completion zsh >share/zsh/site-functions/_barque
  "${barque[@]}" completion fish >share/fish/vendor_completions.d/barque.fish
  "${barque[@]}" generate man share/man/man1
  gzip -9n share/man/man1/*.1
  install -D -m 644 -t lib/systemd/system "$source"/cluster-configs/barque{,-agent}.service
  install -D -m 644 -t share/doc/barque "$source"/{README.md,CHANGELOG.md}
  (cd "$source" && find docs -name '*.md' -o -name '*.png' -o -name '*.svg') | while read -r page; do
    install -D -m 644 "$source/$page" "share/doc/barque/$page"
  done
  install -m 644 "$source/LICENSE" share/doc/barque/copyright
  install -D -m 644 -t share/doc/barque/third-party "$source"/src/shared/console-page/vendor/*.copyright
}

# Packages rpm/root, which has that prefix as usr/, as the file $1. rpmbuild deletes rpm/root.
build_rpm() {
  cp -r "$source/cluster-configs/packaging/scripts" rpm/SOURCES
  rpmbuild -bb --quiet --nodeps --target "$machine" --buildroot "$PWD/rpm/root" --dbpath "$PWD/rpm/db" \
    -D "_topdir $PWD/rpm" -D "_tmppath $PWD/rpm" -D "_rpmdir $PWD" -D "_rpmfilename $1" -D "_binary_payload w$level.zstdio" \
    -D "barque_version ${package_version//-/.}" -D "barque_glibc $(needed GLIBC)" \
    ${shared_libstdcxx:+-D "barque_libstdcxx libstdc++"} "$source/cluster-configs/packaging/rpm/barque.spec"
}

# Turns the current directory, which has that prefix as usr/, into a Debian package's tree.
stage_deb() {
  mv usr/share/zsh/{site-functions,vendor-completions}
  install -D -m 755 -t DEBIAN "$source"/cluster-configs/packaging/scripts/{postinst,prerm,postrm}
  install -D -m 644 "$source/cluster-configs/packaging/needrestart.conf" etc/needrestart/conf.d/barque.conf
  find etc -type f -printf '/%p\n' | sort >DEBIAN/conffiles
  find usr -type f -print0 | sort -z | xargs -0 md5sum >DEBIAN/md5sums
  sed -e "s/@VERSION@/$package_version/; s/@ARCH@/$arch/; s/@GLIBC@/$(needed GLIBC)/" \
    -e "s/@LIBSTDCXX@/${shared_libstdcxx:+, libstdc++6}/" \
    -e "s/@SIZE@/$(du -sk --apparent-size usr | cut -f 1)/" "$source/cluster-configs/packaging/debian/control" >DEBIAN/control
}

check_libraries
$native || "$source/cluster-configs/packaging/check-cpus.sh" "$binary"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
name=barque-$version-linux-$arch deb=barque_${version}_$arch.deb rpm=barque-$version-1.$machine.rpm
mkdir -p "$name" deb rpm/root "$out"

(cd "$name" && stage_prefix)
tar -c --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" "$name" | gzip -n "-$level" >"$name.tar.gz"
sed -i 's,/usr/local/bin/,/usr/bin/,' "$name"/lib/systemd/system/*.service
cp -al "$name" rpm/root/usr
build_rpm "$rpm"
mv "$name" deb/usr
(cd deb && stage_deb)
dpkg-deb --root-owner-group -Zgzip "-z$level" --build deb "$deb" >/dev/null
sha256sum "$name.tar.gz" "$deb" "$rpm" >SHA256SUMS
mv "$name.tar.gz" "$deb" "$rpm" SHA256SUMS "$out"
printf '%s\n' "$banner" "$out/$name.tar.gz" "$out/$deb" "$out/$rpm" "$out/SHA256SUMS"

#!/bin/sh
# Compiles RocksDB from the sources in the crate librocksdb-sys, for builds on
# this machine: eight large units instead of 343 small ones, which are read for
# the same headers again and again. It takes a fifth of the time. RocksDB's own
# project tests such a build ("make unity_test").
#
# Usage: rocksdb.sh FILE [LEVEL]    where the library goes (.../librocksdb.a), and the optimization level (2)
# CXX names the compiler, and with it the architecture: CXX=aarch64-linux-gnu-g++ cross-builds.
set -eu
library=$1 level=${2:-2} compiler=${CXX:-c++}
machine=$("$compiler" -dumpmachine)
cargo fetch --locked
source_of() {
  cargo metadata --locked --offline --format-version 1 |
    grep -o "\"manifest_path\":\"[^\"]*/$1-[^\"/]*/Cargo.toml\"" | head -1 | sed 's/^[^:]*:"//; s,/Cargo.toml"$,,'
}
rocksdb=$(source_of librocksdb-sys)
lz4=$(source_of lz4-sys)
[ -d "$rocksdb/rocksdb" ] && [ -d "$lz4/liblz4" ] || { echo "no sources of RocksDB and LZ4 among the crates" >&2; exit 1; }

mkdir -p "$(dirname "$library")"
work=$(mktemp -d "$library.XXXXXX")
trap 'rm -rf "$work"' EXIT

# As librocksdb-sys does; its build_version.cc has the version that is shown.
# No -march or -msse here: the program must start on kvm64 and on a Raspberry Pi 4.
flags="-O$level -w -std=c++20 -include cstdint -fPIC -ffunction-sections -fdata-sections
  -I$rocksdb/rocksdb/include -I$rocksdb/rocksdb -I$rocksdb -I$lz4/liblz4/lib
  -DNDEBUG=1 -DLZ4=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION
  -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT
  -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT"
# At -Og GCC refuses the inlining that xxHash demands.
[ "$level" != g ] || flags="$flags -DXXH_NO_INLINE_HINTS=1"

grep -v -e util/build_version.cc -e util/crc32c.cc -e util/crc32c_arm64.cc "$rocksdb/rocksdb_lib_sources.txt" | sed 's/.*/#include "&"/' > "$work/all"
split -n l/8 -d --additional-suffix .cc "$work/all" "$work/unit"
cp "$rocksdb/build_version.cc" "$work/"
echo "RocksDB: $(wc -l < "$work/all") files, some minutes" >&2
# Cargo also accepts "default" and negative numbers, which xargs does not.
case ${CARGO_BUILD_JOBS:-} in [1-9]*) jobs=$CARGO_BUILD_JOBS ;; *) jobs=$(nproc) ;; esac
for unit in "$work"/*.cc; do echo "$unit"; done |
  xargs -P "$jobs" -I '{}' "$compiler" $flags -c '{}' -o '{}.o'
# lz4-sys comes earlier on the linker's command line, and GNU ld, which Rust uses on arm64, does not look back.
for name in lz4 lz4hc; do "$compiler" -x c -O3 -fPIC -c "$lz4/liblz4/lib/$name.c" -o "$work/$name.o"; done
# Only this unit may use an extension, because it checks for it at run time.
case $machine in aarch64-*) flags="$flags -march=armv8-a+crc" ;; esac
"$compiler" $flags -c "$(dirname "$0")/crc32c.cc" -o "$work/crc32c.o"
"$("$compiler" -print-prog-name=ar)" crs "$work/librocksdb.a" "$work"/*.o
mv "$work/librocksdb.a" "$library"

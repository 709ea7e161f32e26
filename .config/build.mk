# How make compiles: profiles, cross-builds, RocksDB and the Debian packages that a build needs.

export CARGO_TARGET_DIR ?= $(HOME)/.cache/barque/target
export CARGO_TERM_COLOR ?= auto

# The cargo profile: dev compiles quickest, ci suits long runs of clusters, and release is what `make install` builds.
# optimized is another name for release. dist adds link-time optimization: packages ship it, and benchmarks measure it.
PROFILE := dev
ifeq ($(filter dev ci optimized release dist,$(PROFILE)),)
$(error PROFILE must be dev, ci, optimized, release or dist, not "$(PROFILE)")
endif
DEBUG_BUILD = $(filter dev ci,$(PROFILE))
CARGO_PROFILE = $(PROFILE:optimized=release)
SYSTEM := $(shell uname -s)

# Rust's name of the system to build for, such as aarch64-unknown-linux-gnu. Empty for this machine.
TARGET :=
CROSS_GOALS := build deps install dist client dist-client
ifneq ($(TARGET),)
ifneq ($(filter-out $(CROSS_GOALS),$(MAKECMDGOALS)),)
$(error TARGET works only with these targets: $(CROSS_GOALS))
endif
ifneq ($(filter-out client dist-client,$(MAKECMDGOALS)),)
ifeq ($(filter aarch64-unknown-linux-gnu x86_64-unknown-linux-gnu,$(TARGET)),)
$(error TARGET must be aarch64-unknown-linux-gnu or x86_64-unknown-linux-gnu; for others there is `make client`)
endif
endif
endif
# The name that GCC and Debian have for a Linux target.
TOOLCHAIN := $(subst -unknown-,-,$(filter %-unknown-linux-gnu,$(TARGET)))
ifneq ($(TOOLCHAIN),)
LINKER_VARIABLE := CARGO_TARGET_$(shell echo $(TARGET) | tr a-z- A-Z_)_LINKER
export $(LINKER_VARIABLE) ?= $(TOOLCHAIN)-gcc
export BINDGEN_EXTRA_CLANG_ARGS_$(subst -,_,$(TARGET)) ?= -isystem /usr/$(TOOLCHAIN)/include
endif

OUT     = $(CARGO_TARGET_DIR)/$(TARGET:%=%/)$(CARGO_PROFILE:dev=debug)
BARQUE  = $(OUT)/barque
BENCH   = $(OUT)/barque-bench
SUDO   := $(shell [ "$$(id -u)" = 0 ] || echo sudo)

# libclang: bindings of RocksDB. iproute2, iptables, nftables: networking on nodes. busybox-static: the image that tests run.
# wireguard-tools, wireguard-go: Pod encryption, also without the kernel module. The first recommends a kernel, which `need` leaves out. restic: backups of volumes.
PACKAGES := build-essential cmake libclang-dev iproute2 iptables nftables busybox-static wireguard-tools wireguard-go restic

# RocksDB in fewer, larger units than its crate would compile: minutes instead of a quarter of an hour.
ROCKSDB_VERSION := $(shell sed -n '/^name = "librocksdb-sys"/{n;s/.*"\(.*\)"/\1/p;}' Cargo.lock)
ROCKSDB_LEVEL = $(if $(DEBUG_BUILD),g,2)
# ROCKSDB_STATIC stays unset, so only the final link needs the archive: clippy and libraries do without it.
# "portable" keeps out the archives of earlier releases, which need SSE 4.2.
# A build of your own stays. One of make's in the environment may be for another profile, so make chooses again.
ifeq ($(filter-out %-portable-Og %-portable-O2,$(ROCKSDB_LIB_DIR)),)
export ROCKSDB_LIB_DIR = $(CARGO_TARGET_DIR)/$(TARGET:%=%/)rocksdb-$(ROCKSDB_VERSION)-portable-O$(ROCKSDB_LEVEL)
endif
# AWS-LC compiles its CPU jitter source unoptimized, and each process would spend 30 ms in it. Debug builds take the kernel's entropy only.
export AWS_LC_SYS_NO_JITTER_ENTROPY = $(if $(DEBUG_BUILD),1,0)
# For jemalloc's configure script, which otherwise asks for the fullest debug information.
export EXTRA_CFLAGS ?= -g0
# Incremental state serves people who edit, not a clean clone.
ifdef CI
export CARGO_INCREMENTAL ?= 0
endif
ifndef CARGO_BUILD_JOBS
ifeq ($(SYSTEM),Linux)
export CARGO_BUILD_JOBS := $(shell sh tests/tools/build-jobs.sh)
endif
endif

# Installs the Debian packages that are missing.
need = sh tests/tools/packages.sh $(1)

# Unless a program (1) exists, installs a package of conda-forge (2) into a prefix (3). (4) says how to name one's own.
define conda
@command -v $(1) >/dev/null || { command -v micromamba >/dev/null || \
  { echo "please install micromamba, or name $(4)"; exit 1; }; \
  micromamba create -q -y -p $(3) -c conda-forge $(2); }
endef

# All members of the workspace choose the features of what they share, so that
# nothing is compiled twice for the binary and for tests.
PACKAGE_FLAGS = --locked --workspace $(if $(filter dev,$(PROFILE)),--no-default-features)
WORKSPACE = $(PACKAGE_FLAGS) --profile $(CARGO_PROFILE)

# Compiles the profile's RocksDB if it is missing. Cargo starts after it, so that their memory does not add up.
rocksdb = [ -e $(ROCKSDB_LIB_DIR)/librocksdb.a ] || $(TOOLCHAIN:%=CXX=%-g++) sh src/datastore/raft/rocksdb.sh $(ROCKSDB_LIB_DIR)/librocksdb.a $(ROCKSDB_LEVEL)

# From an empty cache, on two cores of a 2 GHz Xeon.
BUILD_TIME = $(if $(filter dev,$(PROFILE)),15 minutes,$(if $(DEBUG_BUILD),20 minutes,$(if $(filter dist,$(PROFILE)),70,45) minutes))

# Builds programs (1). Not a prerequisite, which make would run once even for goals with different profiles.
# MAKEFLAGS would pass variables such as DESTDIR on to the make that builds jemalloc.
define compile
@[ -d $(OUT)/build ] || printf '%s\n' 'The first build in the profile $(PROFILE) compiles RocksDB if it is missing, and then some 500 Rust crates.' \
  'On two slow cores that takes about $(BUILD_TIME). Later builds compile only what has changed.'
@$(rocksdb)
MAKEFLAGS= cargo build $(WORKSPACE) $(TARGET:%=--target %) $(1)
@[ $(PROFILE)$(TARGET) != optimized ] || { mkdir -p $(CARGO_TARGET_DIR)/optimized && find $(OUT) -maxdepth 1 -name 'barque*' -executable -exec ln -sfrt $(CARGO_TARGET_DIR)/optimized {} +; }
endef

# The flag changes how every crate is compiled, so the client has a target directory of its own. Outside Linux it is implied.
CLIENT_FLAG = $(if $(findstring -linux-,$(TARGET))$(filter Linux,$(SYSTEM)$(TARGET)),RUSTFLAGS="$${RUSTFLAGS:-} --cfg barque_client")
CLIENT = $(CARGO_TARGET_DIR)/client/$(TARGET:%=%/)$(CARGO_PROFILE:dev=debug)/barque
# Such as `cargo zigbuild`, which links for macOS on Linux.
CLIENT_BUILDER := cargo build

.PHONY: packages

packages:
	@$(call need,$(PACKAGES))
ifneq ($(TOOLCHAIN),)
	@command -v $(TOOLCHAIN)-g++ >/dev/null || $(call need,g++-$(subst _,-,$(TOOLCHAIN)))
endif

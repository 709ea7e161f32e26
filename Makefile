# Two commands matter: `make dev` starts a cluster, `make test` runs the quick tests.
# One target directory serves all clones. See docs/internals/building-and-testing.md.
# macOS reads this file with GNU make 3.81 and BSD tools, for `make client`.

export CARGO_TARGET_DIR ?= $(HOME)/.cache/barque/target
export CARGO_TERM_COLOR ?= auto

# The cargo profile: dev compiles quickest, ci suits long runs of clusters, and release is what `make install` builds.
# optimized is another name for release. dist adds link-time optimization: packages ship it, and benchmarks measure it.
PROFILE := dev
ifeq ($(filter dev ci optimized release dist,$(PROFILE)),)
$(error PROFILE must be dev, ci, optimized, release or dist, not "$(PROFILE)")
endif
DEBUG_BUILD = $(filter dev ci,$(PROFILE))
previous conformance commands differential interoperability jepsen game-day soak simulate scenarios fuzz drill screenshots: PROFILE := ci
test-%: PROFILE := ci
drill-%: PROFILE := ci
instructions: PROFILE := release
bench: PROFILE := dist
bench-%: PROFILE := dist
client dist-client: PROFILE := client
install: override PROFILE := release
dist: override PROFILE := dist
# Unlike other builds, these also mark uncommitted changes in `barque --version`.
install dist dist-client: export BARQUE_COMMIT ?= $(shell [ ! -e .git ] || git describe --always --abbrev=12 --dirty --exclude '*')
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

.DEFAULT_GOAL := help
export BARQUE_CLIENTS ?= $(HOME)/.cache/barque/clients
# What fuzzing found interesting, and what it found wrong.
FUZZ := $(HOME)/.cache/barque/fuzz

# An earlier version of the program: tests/tests/upgrade.rs upgrades from it.
REV := 81ac994
PREVIOUS := $(HOME)/.cache/barque/previous/$(shell git rev-parse --verify --short=7 '$(REV)^{commit}' 2>/dev/null)
export BARQUE_PREVIOUS_BIN ?= $(wildcard $(PREVIOUS)/barque)
CONFORMANCE := $(HOME)/.cache/barque/conformance
COMMANDS := $(HOME)/.cache/barque/commands
COMPARISONS := $(HOME)/.cache/barque/comparisons
# Kubernetes' own programs, to compare with: the newest that conda-forge has, or a directory of yours.
KUBERNETES_VERSION := 1.34.3
KUBERNETES_PREFIX := $(HOME)/.cache/barque/kubernetes-$(KUBERNETES_VERSION)
export KUBERNETES ?= $(KUBERNETES_PREFIX)/bin
# The etcd of `make bench` and `bench-peers`, 3.5.13 or newer: Debian trixie's, or a program of yours.
ETCD_PREFIX := $(HOME)/.cache/barque/etcd-trixie
ETCD ?= $(ETCD_PREFIX)/usr/bin/etcd
# The Nomad of `make bench-peers`: conda-forge's, or a program of yours.
NOMAD_VERSION := 1.11.3
NOMAD_PREFIX := $(HOME)/.cache/barque/nomad-$(NOMAD_VERSION)
NOMAD ?= $(NOMAD_PREFIX)/bin/nomad
# What builds the manual: conda-forge's mdBook, or a program of yours.
MDBOOK_VERSION := 0.5.2
MDBOOK_PREFIX := $(HOME)/.cache/barque/mdbook-$(MDBOOK_VERSION)
MDBOOK ?= $(MDBOOK_PREFIX)/bin/mdbook
BOOK ?= $(HOME)/.cache/barque/book
# cargo-deny: yours, or conda-forge's.
DENY_VERSION := 0.19.0
DENY_PREFIX := $(HOME)/.cache/barque/cargo-deny-$(DENY_VERSION)
DENY ?= $(or $(shell command -v cargo-deny),$(DENY_PREFIX)/bin/cargo-deny)
# Each run of tests writes their wall and CPU seconds to this directory.
TIMES ?= $(HOME)/.cache/barque/times
# RocksDB in fewer, larger units than its crate would compile: minutes instead of a quarter of an hour.
ROCKSDB_VERSION := $(shell sed -n '/^name = "librocksdb-sys"/{n;s/.*"\(.*\)"/\1/p;}' Cargo.lock)
ROCKSDB_LEVEL = $(if $(DEBUG_BUILD),g,2)
# ROCKSDB_STATIC stays unset, so only the final link needs the archive: clippy and libraries do without it.
# "portable" keeps out the archives of earlier releases, which need SSE 4.2.
export ROCKSDB_LIB_DIR ?= $(CARGO_TARGET_DIR)/$(TARGET:%=%/)rocksdb-$(ROCKSDB_VERSION)-portable-O$(ROCKSDB_LEVEL)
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
DOCKER_CURRENT := $(BARQUE_CLIENTS)/docker-current
# The engine of test hosts. BARQUE_DOCKERD=dockerd selects the machine's.
HOSTS_DOCKERD = $(or $(BARQUE_DOCKERD),$(DOCKER_CURRENT)/bin/dockerd)
MACHINES := $(HOME)/.cache/barque/machines
CEPH := $(HOME)/.cache/barque/ceph
CEPH_PACKAGES := ceph-common ceph-mds ceph-mgr ceph-mon ceph-osd jq
SCREENSHOTS := $(HOME)/.cache/barque/screenshots
SOAK := $(HOME)/.cache/barque/soak
DRILL := $(HOME)/.cache/barque/drill
PROCESS_FAULTS := kill-leader,kill-follower,pause-leader,pause-follower,slow-leader,slow-follower,stop-leader,transfer
DRILL_FAULTS := kill-leader,kill-follower,kill-zone,pause-leader,pause-follower,pause-zone,cut-leader,cut-follower,cut-zone,slow-leader,slow-follower,slow-zone,stop-leader,transfer

# Where `make install` puts the program; the units in cluster-configs/ expect it there.
PREFIX ?= /usr/local

.PHONY: help packages deps build client install dist dist-client cli-docs screenshots book clients postgresql-image fabric8 dev-check dev test test-rest test-long test-all test-clusters test-simulation test-mixed test-upgrade test-released test-docker-current test-machines test-ceph lint lint-text clippy deny rustdoc check fix bench bench-etcd bench-network bench-peers bench-node bench-pod-start bench-volume-backups bench-notifications bench-shipping bench-idle bench-targets bench-kubernetes instructions conformance conformance-suite commands kubernetes etcd dockerd differential interoperability ingress-image drill drill-power drill-distance drill-postgresql drill-docker drill-dev previous fuzz jepsen game-day soak simulate scenarios clean

# The headings of `make help`, each with its targets in order.
HELP := Everyday: dev test build client install fix lint check help; \
  More tests: test-all test-rest test-long test-clusters test-simulation test-mixed test-upgrade test-released test-docker-current test-machines test-ceph; \
  Faults and simulation: jepsen game-day soak simulate scenarios fuzz; \
  Failover drills: drill drill-power drill-distance drill-postgresql drill-docker drill-dev; \
  Compatibility with Kubernetes: conformance commands differential interoperability; \
  Benchmarks: bench instructions bench-peers bench-etcd bench-targets bench-network bench-node bench-idle bench-shipping \
    bench-pod-start bench-volume-backups bench-notifications; \
  Releases and docs: dist dist-client deny book cli-docs screenshots rustdoc; \
  Set-up, which other targets run when they need it: deps clients previous ingress-image conformance-suite

help: ## Show this list
	@awk -v groups='$(HELP)' -f tests/tools/help.awk $(MAKEFILE_LIST)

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
rocksdb = [ -e $(ROCKSDB_LIB_DIR)/librocksdb.a ] || $(TOOLCHAIN:%=CXX=%-g++) sh src/raft/rocksdb.sh $(ROCKSDB_LIB_DIR)/librocksdb.a $(ROCKSDB_LEVEL)

# From an empty cache, on two cores of a 2 GHz Xeon.
BUILD_TIME = $(if $(filter dev,$(PROFILE)),15 minutes,$(if $(DEBUG_BUILD),20 minutes,$(if $(filter dist,$(PROFILE)),70,45) minutes))

# Builds programs (1). Not a prerequisite, which make would run once even for goals with different profiles.
define compile
@[ -d $(OUT)/deps ] || printf '%s\n' 'The first build in the profile $(PROFILE) compiles RocksDB if it is missing, and then some 500 Rust crates.' \
  'On two slow cores that takes about $(BUILD_TIME). Later builds compile only what has changed.'
@$(rocksdb)
cargo build $(WORKSPACE) $(TARGET:%=--target %) $(1)
@[ $(PROFILE)$(TARGET) != optimized ] || { mkdir -p $(CARGO_TARGET_DIR)/optimized && find $(OUT) -maxdepth 1 -name 'barque*' -executable -exec ln -sfrt $(CARGO_TARGET_DIR)/optimized {} +; }
endef

packages:
	@$(call need,$(PACKAGES))
ifneq ($(TOOLCHAIN),)
	@command -v $(TOOLCHAIN)-g++ >/dev/null || $(call need,g++-$(subst _,-,$(TOOLCHAIN)))
endif

deps: packages ## Install what is missing (Debian packages, RocksDB)
	@$(rocksdb)

build: packages ## Build the binary (PROFILE=release for a fast one, or ci for one in between; also for dev and all tests)
	$(call compile,--bin barque)

# The flag changes how every crate is compiled, so the client has a target directory of its own. Outside Linux it is implied.
CLIENT_FLAG = $(if $(findstring -linux-,$(TARGET))$(filter Linux,$(SYSTEM)$(TARGET)),RUSTFLAGS="$${RUSTFLAGS:-} --cfg barque_client")
CLIENT = $(CARGO_TARGET_DIR)/client/$(TARGET:%=%/)$(CARGO_PROFILE:dev=debug)/barque
# Such as `cargo zigbuild`, which links for macOS on Linux.
CLIENT_BUILDER := cargo build

client: ## Build the client, which has the commands that talk to a cluster; also on macOS (TARGET=x86_64-apple-darwin)
	$(CLIENT_FLAG) $(CLIENT_BUILDER) --locked -p barque --no-default-features --profile $(CARGO_PROFILE) $(TARGET:%=--target %) \
	  --target-dir "$(CARGO_TARGET_DIR)/client"
	@echo "The client is $(CLIENT)"

install: packages ## Build and install the release binary (PREFIX=/usr/local)
	$(call compile,--bin barque)
	$(SUDO) install -D -m 755 $(BARQUE) $(DESTDIR)$(PREFIX)/bin/barque

dist: packages ## Build the release tarball, .deb and .rpm, with checksums (DIST=dist TARGET=aarch64-unknown-linux-gnu; see docs/internals/packaging.md)
	@$(call need,rpm qemu-user)
	$(call compile,--bin barque)
	cluster-configs/packaging/package.sh $(ARGS) $(BARQUE) "$(or $(DIST),dist)"

dist-client: client ## Build the client's tarball (DIST=dist/client TARGET=aarch64-apple-darwin)
	cluster-configs/packaging/package-client.sh "$(CLIENT)" "$(or $(DIST),dist/client)"

cli-docs: packages ## Regenerate docs/reference/cli.md from the help texts
	$(call compile,--bin barque)
	$(BARQUE) generate markdown >docs/reference/cli.md

screenshots: clients ## Take the pictures of docs/images anew, from the tests of the console and of a drill, as root
	$(call compile,--bin barque)
	rm -rf $(SCREENSHOTS) && mkdir -p $(SCREENSHOTS)
	$(call nextest,--test it -j 1 the_console_outlasts a_drill_measures_requests,BARQUE_SCREENSHOTS=$(SCREENSHOTS))
	cd $(SCREENSHOTS) && chromium --headless --no-sandbox --hide-scrollbars --window-size=1150,1020 --screenshot=drill.png drill.html
	cp $(addprefix $(SCREENSHOTS)/,$(notdir $(wildcard docs/images/*.png))) docs/images

book: ## Build the manual as a website with search, and check its links (BOOK=dir)
	@$(call need,python3)
	$(call conda,$(MDBOOK),mdbook=$(MDBOOK_VERSION),$(MDBOOK_PREFIX),mdBook $(MDBOOK_VERSION): MDBOOK=PROGRAM)
	@python3 -B tests/tools/book.py $(MDBOOK) "$(BOOK)"

dev-check:
	@sh tests/tools/dev-check.sh $(findstring --agents,$(ARGS))

dev: dev-check packages ## Start a cluster on this machine (options: make dev ARGS="--masters 5")
	$(call compile,--bin barque)
	@image=$${BARQUE_INGRESS_IMAGE:-$$(sh tests/tools/traefik-image.sh --existing)}; \
	  exec env $${image:+BARQUE_INGRESS_IMAGE=$$image} $(BARQUE) dev $(ARGS)

ingress-image: ## Make the ingress add-on's image from conda-forge's Traefik; `make dev` and drills then need no registry for it
	@sh tests/tools/traefik-image.sh $(BARQUE_CLIENTS)

clients: packages ## Fetch what tests use: kubectl, Helm, a current Python with its client and Kopf, pkilint, Argo CD, OpenTofu, rclone, HAProxy, nginx, Knot, Pebble, promtool, Chromium, CNI plugins, a current Docker with Compose and buildx, the image of Traefik
	@$(call need,python3)
	@sh tests/tools/clients.sh $(BARQUE_CLIENTS)

postgresql-image: packages
	@sh tests/tools/clients.sh $(BARQUE_CLIENTS) postgresql

fabric8: packages
	@$(call need,python3)
	@sh tests/tools/clients.sh $(BARQUE_CLIENTS) fabric8

# One more than there are cores, because cluster tests wait much of the time. The limit leaves room in the
# 32 address ranges of test hosts, and in the machine's inotify instances.
SPARE_THREADS := 1
# A further one for the simulator.
test-rest: SPARE_THREADS := 2
export NEXTEST_TEST_THREADS ?= $(shell cores=$$(nproc 2>/dev/null || getconf _NPROCESSORS_ONLN); echo $$((cores < 8 ? cores + $(SPARE_THREADS) : 9)))

# Unless you have a wrapper of your own.
TEST_WRAPPER = $(or $(RUSTC_WRAPPER),$(if $(DEBUG_BUILD),$(CURDIR)/tests/tools/unoptimized-tests.sh))

# How many cases the slowest property tests try: few or all.
CASES := few
test-all: CASES := all

MIXED_TESTS := upgrade::masters_and_agents network::migration:: reach::a_bridge_address node::namespaces::

define prepare_nextest
@$(call need,python3)
@command -v cargo-nextest >/dev/null || cargo install --locked cargo-nextest@0.9.143
@mkdir -p $(TIMES) && rm -f $(TIMES)/$@.tsv
endef

# Runs the tests that nextest's arguments (1) select, with further environment variables (2).
define nextest
$(prepare_nextest)
RUSTC_WRAPPER=$(TEST_WRAPPER) BARQUE_BIN=$(BARQUE) BARQUE_PREVIOUS_BIN= BARQUE_TEST_TIMES=$(TIMES)/$@.tsv \
  BARQUE_DOCKERD=$(HOSTS_DOCKERD) BARQUE_CASES=$(CASES) $(2) \
  sh tests/tools/not-run.sh cargo nextest run $(PACKAGE_FLAGS) --cargo-profile $(CARGO_PROFILE) $(1)
@sort -k2,2nr $(TIMES)/$@.tsv | awk -v file=$(TIMES)/$@.tsv 'NR == 1 { print "\nwall s\tCPU s\ttest" } NR <= 10; { cpu += $$2 } \
  END { printf "%d tests took %.1f CPU-minutes; all are in %s\n", NR, cpu / 60, file }'
endef

# What `make test` compiles: no simulator, jepsen or benchmark. Excluding those packages would change the features of the rest.
INTEGRATION_TESTS = $(basename $(notdir $(wildcard src/*/tests/*.rs) $(patsubst %/main.rs,%,$(wildcard src/*/tests/*/main.rs))))
QUICK_TARGETS = --lib --bin barque $(addprefix --test ,$(sort it guard $(INTEGRATION_TESTS)))

test: packages ## Run the tests in the crates, and one real cluster (ARGS="failover" runs any tests by name, and fetches their tools)
	$(call compile,--bin barque)
	@$(call need,python3-aiosmtpd)
ifeq ($(ARGS),)
	$(call nextest,--profile quick $(QUICK_TARGETS))
	cargo test $(WORKSPACE) --doc -q
	@printf '\n%s\n%s\n' 'Left to `make test-all`: all other clusters, with kubectl, Helm, operators, the web console, separate hosts,' \
	  'upgrades and injected faults; and the simulation. `make test ARGS=NAME` runs one of them.'
else
	$(call nextest,$(ARGS),BARQUE_FETCH=1)
endif

# What CI leaves to `make check`. Add no test that guards data, compatibility or a promise.
LONG_TESTS := test(=operations::tutorial::the_tutorial_works_as_written) | test(=a_seed_that_fails_tells_the_faults_that_matter) \
  | test(=ingress::a_drill_measures_requests_while_a_host_is_powered_off) | test(=console::the_console_shows_the_cluster_live) \
  | test(=console::application::the_console_shows_an_application) | test(=console::hosts::the_console_outlasts_the_leaders_machine) \
  | test(=clients::fabric8_survives_the_leaders_death)

test-rest: clients previous ## Fetch all tools, build the last release, and run what CI runs after `make test`
	$(call compile,--bin barque)
	$(call nextest,--profile quick --ignore-default-filter -E 'not default() and not ($(LONG_TESTS))',BARQUE_PREVIOUS_BIN=$(PREVIOUS)/barque)

test-long: clients postgresql-image fabric8 packages ## Run the long tests that CI leaves out, among them the tutorial
	$(call compile,--bin barque)
	$(call nextest,-E '$(LONG_TESTS)')

# The long tests mostly wait, so they run beside the others.
test-all: ## Run all tests: those of test, test-rest and test-long
	$(MAKE) test PROFILE=$(PROFILE) CASES=$(CASES)
	$(MAKE) postgresql-image fabric8
	$(MAKE) test-rest CASES=$(CASES) LONG_TESTS='none()'

test-clusters: clients postgresql-image fabric8 packages ## Run the tests on clusters that `make test` leaves out (PART=2/6 for a share of them)
	$(call compile,--bin barque)
	$(call nextest,--profile quick --ignore-default-filter -E 'not default() and not package(barque-simulation)' $(PART:%=--partition count:%))

test-simulation: packages ## Run the scenarios, and a few seeds of the simulator
	$(call compile,--bin barque)
	$(call nextest,-E 'package(barque-simulation)')

test-mixed: previous ## Run the tests that mix this version with the last release (REV=tag or commit for another)
	$(call compile,--bin barque)
	$(call nextest,$(MIXED_TESTS),BARQUE_FETCH=1 BARQUE_PREVIOUS_BIN=$(PREVIOUS)/barque)

test-upgrade: MIXED_TESTS += operations::upgrade::
test-upgrade: test-mixed ## The same, and the test of `barque cluster upgrade`

# What CI runs: many commands, on simulated nodes.
QUICK_RELEASED_TESTS := cli::commands_print_json teams::one_command

test-released: previous ## Run the last release's own tests against this version (REV=commit, BARQUE_BIN=file, ARGS="names"; QUICK=1 for CI's)
ifndef BARQUE_BIN
	$(call compile,--bin barque)
endif
	$(prepare_nextest)
	RUSTC_WRAPPER=$(TEST_WRAPPER) RUSTC_WORKSPACE_WRAPPER=$(PREVIOUS)/env BARQUE_TEST_TIMES=$(TIMES)/$@.tsv sh tests/tools/not-run.sh \
	  python3 -B tests/tools/released_tests.py $(PREVIOUS) $(or $(BARQUE_BIN),$(BARQUE)) $(if $(QUICK),$(QUICK_RELEASED_TESTS)) $(ARGS) -- \
	  $(PACKAGE_FLAGS) --cargo-profile $(CARGO_PROFILE) --manifest-path $(PREVIOUS)/source/Cargo.toml --test it

# The agent's own tests use the default socket, so they run inside a test host.
test-docker-current: export BARQUE_DOCKERD = $(DOCKER_CURRENT)/bin/dockerd
test-docker-current: ## Run the node, network, fencing and agent tests on Debian sid's Docker with the containerd image store, as root
	sh tests/tools/docker-current.sh $(DOCKER_CURRENT)
	$(MAKE) test PROFILE=$(PROFILE) ARGS="-E 'package(barque-tests) & (test(/^node::/) | test(/^network::/))'"
	$(BARQUE) dev --dir $(DOCKER_CURRENT)/cluster --fresh --hosts 1 --masters 1 --disable ingress --base-port 25443 --run \
	  '$(BARQUE) dev exec h1 -- cargo nextest run --offline $(PACKAGE_FLAGS) --cargo-profile $(CARGO_PROFILE) --lib real_docker_tests::'

test-machines: clients $(if $(DIST),,dist) ## Install and test the packages on virtual machines, as root (DIST=dir tests those already built; DIST_ARM64=dir adds arm64; ARGS="--scenario node")
	@$(call need,e2fsprogs mmdebstrap openssh-client xz-utils)
ifeq ($(filter arm64 --scenario=arm64,$(ARGS)),)
	@$(call need,$(CEPH_PACKAGES) postgresql-client qemu-system-x86 tcpdump)
	$(SUDO) sh tests/tools/postgresql-image.sh
	$(SUDO) sh tests/tools/machines/image.sh $(MACHINES)/image
endif
ifdef DIST_ARM64
	@$(call need,arch-test qemu-system-arm qemu-user-static)
	$(SUDO) sh tests/tools/machines/image.sh $(MACHINES)/image-arm64 arm64
endif
	$(SUDO) env BARQUE_CLIENTS=$(BARQUE_CLIENTS) python3 -B tests/tools/machines/main.py $(MACHINES) "$(or $(DIST),dist)" \
	  $(if $(DIST_ARM64),--arm64 "$(DIST_ARM64)") $(ARGS)

# With CEPH_SUITE, the programs of that Debian suite come before the machine's.
CEPH_PROGRAMS = $(if $(CEPH_SUITE),$(CEPH)-$(CEPH_SUITE)/bin,/usr/bin)
CEPH_ENV = BARQUE_CLIENTS=$(BARQUE_CLIENTS) BARQUE_BIN=$(or $(BARQUE_BIN),$(BARQUE)) BARQUE_CEPH_PROGRAMS=$(CEPH_PROGRAMS) \
  PATH="$(CURDIR)/tests/tools/ceph/bin:$(if $(CEPH_SUITE),$(CEPH_PROGRAMS):)$$PATH:/usr/sbin"

test-ceph: clients ## Test volumes, failovers and the guides against a real Ceph, as root (CEPH_SUITE=forky; BARQUE_BIN=file; ARGS="--keep --steps grow")
	@$(call need,$(CEPH_PACKAGES) ceph-fuse e2fsprogs glusterfs-server mmdebstrap postgresql-client procps rbd-fuse xfsprogs)
	$(if $(BARQUE_BIN),,$(call compile,--bin barque))
	$(if $(CEPH_SUITE),$(SUDO) sh tests/tools/ceph/release.sh $(CEPH_SUITE) $(CEPH)-$(CEPH_SUITE))
	$(SUDO) sh tests/tools/postgresql-image.sh
	$(SUDO) env $(CEPH_ENV) python3 -B tests/tools/machines/ceph_hosts.py $(CEPH) $(or $(BARQUE_BIN),$(BARQUE)) $(ARGS)
ifndef ARGS
	$(call compile,--bin barque-jepsen)
	$(SUDO) env $(CEPH_ENV) $(OUT)/barque-jepsen fencing --ceph
	$(call nextest,--run-ignored only operations::ceph::,BARQUE_BIN=$(or $(BARQUE_BIN),$(BARQUE)) BARQUE_CEPH_PROGRAMS=$(CEPH_PROGRAMS))
endif

lint: lint-text clippy ## Check formatting and the links of the manual, and lint Rust, Python and shell

# The lints that compile nothing.
lint-text:
	cargo fmt --all --check
	bash tests/tools/lint.sh $(HOME)/.cache/barque/linters
	@if [ -n "$$CI" ] || command -v $(MDBOOK) >/dev/null || command -v micromamba >/dev/null; then $(MAKE) -s book; \
	  else echo "warning: the manual is not built, because mdBook and micromamba are missing" >&2; fi

clippy: packages
	cargo clippy --locked --workspace --all-targets -- -D warnings
	cargo clippy --locked --workspace --no-default-features --bin barque -- -D warnings

deny: ## Check the dependencies' licenses and sources, and that no further crate comes in two versions
	$(call conda,$(DENY),cargo-deny=$(DENY_VERSION),$(DENY_PREFIX),cargo-deny: DENY=PROGRAM)
	cargo fetch --locked
	$(DENY) --offline check --hide-inclusion-graph licenses bans sources

rustdoc: packages ## Build the Rust docs, and report the broken links of all crates
	RUSTDOCFLAGS="-D warnings" cargo doc --locked --workspace --no-deps --keep-going -q

check: lint deny rustdoc ## Check formatting, lints, dependencies and docs, run all tests, also with the last release, and count instructions; changes nothing
	$(MAKE) test-all
	$(MAKE) test-released
	$(MAKE) instructions PROFILE=release

fix: ## Format, and apply clippy's fixes
	cargo fmt --all
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged

# These targets start test hosts without nextest.
ON_HOSTS := jepsen game-day soak test-ceph conformance drill drill-power drill-distance drill-postgresql \
  bench-network bench-peers bench-node bench-pod-start bench-volume-backups bench-notifications bench-shipping bench-idle
$(ON_HOSTS): override SUDO += env BARQUE_DOCKERD=$(HOSTS_DOCKERD)
$(ON_HOSTS): dockerd

dockerd:
	@[ -n "$(BARQUE_DOCKERD)" ] || sh tests/tools/docker-current.sh $(DOCKER_CURRENT)

conformance-suite: ## Build Kubernetes' conformance tests and their images, as root
	@$(if $(SUITE),,$(call need,golang-1.19-go debootstrap busybox-static))
	@[ -z "$(IMAGES)" ] || $(SUDO) xargs -a $(IMAGES) docker image inspect >/dev/null
	$(SUDO) env SUITE=$(SUITE) python3 -B tests/tools/conformance.py $(CONFORMANCE) --prepare

conformance: HOSTS ?= 3
# The suite needs two nodes.
conformance: NODES = $(if $(filter 1,$(HOSTS)),2,$(HOSTS))
conformance: IMAGE_LISTS = $(if $(SUITE),/dev/null,$(CONFORMANCE)/images) $(IMAGES)
conformance: packages conformance-suite ## Run Kubernetes' own conformance tests on three hosts (FOCUS="sig-apps" SKIP="Serial" HOSTS=1 SUITE=e2e.test IMAGES=FILE), as root
	$(call compile,--bin barque)
	$(SUDO) $(BARQUE) dev --dir $(CONFORMANCE)/cluster --fresh --hosts $(HOSTS) --agents $(NODES) --disable ingress --base-port 27443 \
	  --run 'cat $(IMAGE_LISTS) | xargs -r $(BARQUE) dev load && SUITE=$(SUITE) NODES=$(NODES) python3 tests/tools/conformance.py $(CONFORMANCE) $$BARQUE_DEV_DIR/kubeconfig "$(FOCUS)" "$(SKIP)"'

commands: packages ## Run Kubernetes' own tests of kubectl against a cluster without nodes (FOCUS="apply|diff")
	$(call compile,--bin barque)
	@$(call need,curl file jq openssl)
	$(BARQUE) dev --dir $(COMMANDS) --fresh --agents 0 --base-port 29443 --config tests/data/commands/cluster.yaml \
	  --run 'python3 -B tests/tools/commands.py $(CONFORMANCE) $$BARQUE_DEV_DIR/kubeconfig "$(FOCUS)"'

kubernetes:
	$(call conda,$(KUBERNETES)/kube-apiserver,kubernetes-server=$(KUBERNETES_VERSION),$(KUBERNETES_PREFIX),a directory with Kubernetes' server programs: KUBERNETES=DIR)
	@$(call need,etcd-server openssl)

etcd:
	@[ $(ETCD) != $(ETCD_PREFIX)/usr/bin/etcd ] || $(ETCD) --version >/dev/null 2>&1 || \
	  sh tests/tools/unpack-debian.sh $(ETCD_PREFIX) etcd-server/trixie

differential: packages clients kubernetes ## Compare the responses of Barque and kube-apiserver (ARGS="--topics fields --focus v1/pods")
	$(call compile,--bin barque)
	BARQUE_BIN=$(BARQUE) PYTHONPATH=$(BARQUE_CLIENTS)/python python3 -B tests/tools/differential.py $(COMPARISONS) $(ARGS)

interoperability: packages kubernetes ## Run the upstream scheduler and controllers against Barque, on simulated nodes
	$(call compile,--bin barque)
	$(BARQUE) dev --dir $(COMPARISONS)/interoperability --fresh --agents 0 --simulated-nodes 3 --base-port 28443 \
	  --config tests/data/interoperability.yaml \
	  --run 'python3 -B tests/tools/interoperability.py $$BARQUE_DEV_DIR/kubeconfig'

jepsen: packages ## Inject faults into a cluster and check its consistency (ARGS="--seconds 600 --masters 5"; MIXED=1 with the last release), as root
	@$(call need,faketime)
	@($(call need,haproxy)) || echo "not installed: no client goes through a load balancer"
	$(call compile,--bin barque-jepsen)
	@# A binary of its own, which can be told to fail. The ordinary one comes back with the next build.
	cargo build $(WORKSPACE) --bin barque --features barque/faults
	@# An unchanged binary is a hard link to the last one, which mv would refuse to replace.
	@mkdir -p $(CARGO_TARGET_DIR)/faults && rm -f $(CARGO_TARGET_DIR)/faults/barque && mv $(BARQUE) $(CARGO_TARGET_DIR)/faults/barque
	$(SUDO) env BARQUE_BIN=$(CARGO_TARGET_DIR)/faults/barque BARQUE_PREVIOUS_BIN=$(BARQUE_PREVIOUS_BIN) $(OUT)/barque-jepsen \
	  $(if $(MIXED),--previous $(or $(BARQUE_PREVIOUS_BIN),$(PREVIOUS)/barque)) $(ARGS)

game-day: clients ## Overlap operations, power cuts and restores on hosts with systemd (SEEDS="1 2 3"; ARGS="--faults go-back"), as root
	$(call compile,--bin barque --bin barque-jepsen)
	@for seed in $(or $(SEEDS),$$(date +%s)); do \
	  $(SUDO) env BARQUE_BIN=$(BARQUE) BARQUE_CLIENTS=$(BARQUE_CLIENTS) $(OUT)/barque-jepsen game-day --seed $$seed $(ARGS) || exit; \
	done

soak: clients postgresql-image kubernetes previous ## Keep one cluster under deploys, maintenance and faults (ARGS="--minutes 480 --seed 7"; DIST=dir for packages already built), as root
	@$(call need,conntrack postgresql-client rpm tcpdump)
	$(call compile,--bin barque --bin barque-jepsen)
	$(if $(DIST),,rm -rf $(SOAK) && cluster-configs/packaging/package.sh --native --fast $(BARQUE) $(SOAK))
	$(SUDO) env BARQUE_BIN=$(BARQUE) BARQUE_CLIENTS=$(BARQUE_CLIENTS) $(OUT)/barque-jepsen soak --previous $(PREVIOUS)/barque \
	  --package "$(or $(DIST),$(SOAK))"/barque-*.tar.gz --scheduler $(KUBERNETES)/kube-scheduler \
	  --ingress-image "$$(sh tests/tools/traefik-image.sh $(BARQUE_CLIENTS))" $(ARGS)

drill: HOSTS ?= 5
# Fewer than three hosts survive neither a partition nor the loss of a zone.
drill: FAULTS = $(if $(filter 1 2,$(HOSTS)),$(PROCESS_FAULTS),$(DRILL_FAULTS))
drill: packages ## Drill five hosts in three zones, with real partitions and containers (ARGS="--faults cut-zone --rounds 10" HOSTS=3), as root
	$(call compile,--bin barque)
	@$(MAKE) -s ingress-image || echo "warning: the drill runs without an Ingress"
	$(SUDO) sh tests/tools/drill-hosts.sh $(BARQUE) $(DRILL) $(HOSTS) --pods 12 $(or $(ARGS),--rounds 3 --faults $(FAULTS) --html $(DRILL).html)

drill-docker: packages ## The same with masters in Docker containers, and simulated nodes
	$(call compile,--bin barque)
	$(SUDO) sh tests/tools/drill.sh $(BARQUE) --pods 12 $(or $(ARGS),--rounds 3 --faults $(DRILL_FAULTS))

drill-dev: packages ## The same in network namespaces, without Docker: zone faults include the zone's simulated nodes
	$(call compile,--bin barque)
	$(SUDO) $(BARQUE) dev --dir $(DRILL) --fresh --masters 5 --zones zone-a,zone-b,zone-c --isolated --agents 0 --simulated-nodes 6 \
	  --base-port 26443 --run '$(BARQUE) drill --dir $$BARQUE_DEV_DIR --pods 12 $(or $(ARGS),--rounds 3 --faults $(DRILL_FAULTS))'

drill-power: packages ingress-image ## Power off the leader's host of three, and measure requests, the virtual IP and Pod replacement (ROUNDS=10), as root
	$(call compile,--bin barque)
	$(SUDO) env VIRTUAL_IPS=1 sh tests/tools/drill-hosts.sh $(BARQUE) $(DRILL) 3 \
	  --faults power-off-leader --rounds $(or $(ROUNDS),10) --clients 3 --html $(DRILL).html $(ARGS)

drill-distance: packages ## Compare the loss of a zone on one site and at 30 ms with 1% packet loss (ARGS="--steady 60 --rounds 3"), as root
	$(call compile,--bin barque)
	@$(call need,python3)
	@$(MAKE) -s ingress-image || echo "warning: the drill runs without an Ingress"
	$(SUDO) python3 -B tests/tools/drill_distance.py $(BARQUE) $(DRILL)-distance $(ARGS)

drill-postgresql: packages clients ## Power off the primary's host under both manifests of docs/applications/postgresql.md (ROUNDS=5 ARGS="--only patroni"), as root
	$(call compile,--bin barque)
	@$(call need,mmdebstrap postgresql-client)
	$(SUDO) sh tests/tools/postgresql-image.sh
	$(SUDO) env BARQUE_CLIENTS=$(BARQUE_CLIENTS) $(BARQUE) dev --dir $(DRILL) --fresh --hosts 3 --disable ingress --base-port 26443 \
	  --run 'python3 -B tests/tools/machines/postgresql_hosts.py $(BARQUE) --rounds $(or $(ROUNDS),5) $(ARGS)'

# It shares the build directory for the sake of the dependencies. Its own target directory keeps today's binary in place.
previous: deps ## Build the version that upgrade tests start from, unless it is there (REV=tag or commit; by default the last release)
	@tests/tools/release-source.sh '$(REV)' $(PREVIOUS)
	@[ -x $(PREVIOUS)/barque ] && exit; \
	{ grep -A1 '^name = "librocksdb-sys"' $(PREVIOUS)/source/Cargo.lock | grep -qF '"$(ROCKSDB_VERSION)"' || export ROCKSDB_COMPILE=1; } && \
	RUSTC_WORKSPACE_WRAPPER=$(PREVIOUS)/env CARGO_BUILD_BUILD_DIR=$(CARGO_TARGET_DIR) \
	  cargo build $(WORKSPACE) --manifest-path $(PREVIOUS)/source/Cargo.toml --target-dir $(PREVIOUS)/target --bin barque && \
	mv $(PREVIOUS)/target/$(notdir $(OUT))/barque $(PREVIOUS)/barque && echo "$(PREVIOUS)/barque is $(REV)"

simulate: packages ## Run a cluster in one process under many seeds (SEEDS=1000, or 100..200; ARGS="--workloads")
	$(call compile,--bin barque-simulate $(if $(findstring --bug,$(ARGS)),--features barque/faults))
	$(OUT)/barque-simulate --seeds $(or $(SEEDS),100) $(ARGS)

scenarios: packages ## Run every controller scenario under all fault modes; `make test-all` uses one (ARGS="--jobs 2" or "--accept")
	$(call compile,--bin barque-simulate)
	$(OUT)/barque-simulate --scenarios tests/data/scenarios $(ARGS)

fuzz: deps ## Fuzz the decoders (TARGETS="json yaml" TIME=60, seconds for each)
	RUSTC_WORKSPACE_WRAPPER=$(CURDIR)/tests/fuzz/instrument.sh cargo build $(WORKSPACE) --bin fuzz --features barque-fuzz/driver
	@for target in $(or $(TARGETS),$(notdir $(wildcard tests/fuzz/corpus/*))); do \
	  mkdir -p $(FUZZ)/$$target && echo "== $$target" && \
	  BARQUE_FUZZ=$$target $(OUT)/fuzz -max_total_time=$(or $(TIME),60) \
	    $$([ $$target = large ] && echo -timeout=60 -rss_limit_mb=512 || echo -timeout=10 -rss_limit_mb=2048) \
	    -max_len=16384 -verbosity=0 -print_final_stats=1 -artifact_prefix=$(FUZZ)/found-$$target- \
	    $(FUZZ)/$$target tests/fuzz/corpus/$$target || exit 1; \
	done

bench: packages kubernetes etcd ## Measure against Kubernetes, and print the table of docs/performance.md (ARGS="--quick" or "--rows create,pods")
	$(call compile,--bin barque --bin barque-bench)
	BARQUE_BIN=$(BARQUE) ETCD=$(ETCD) python3 -B benches/kubernetes.py $(COMPARISONS) --profile $(PROFILE) $(ARGS)

bench-etcd: packages ## Measure against bare etcd and probes, in one run (ARGS="--quick" or "--full")
	@$(call need,etcd-server)
	$(call compile,--bin barque --bin barque-bench)
	BARQUE_BIN=$(BARQUE) $(BENCH) all $(ARGS)

bench-network: packages ## Measure the Pod network against hand-made VXLAN and WireGuard links, and endpoint changes, as root
	@$(call need,iperf3)
	$(call compile,--bin barque --bin barque-bench)
	$(SUDO) env BARQUE_BIN=$(BARQUE) BARQUE_CLIENTS=$(BARQUE_CLIENTS) $(BENCH) network $(ARGS)

bench-peers: packages kubernetes etcd ## Measure against Kubernetes, Swarm and Nomad on three test hosts, as root (ARGS="--systems barque --rounds 1")
	$(call conda,$(NOMAD),nomad=$(NOMAD_VERSION),$(NOMAD_PREFIX),Nomad: NOMAD=PROGRAM)
	@$(call need,containernetworking-plugins curl jq)
	$(call compile,--bin barque --bin barque-bench)
	$(SUDO) env BARQUE_BIN=$(BARQUE) BARQUE_CLIENTS=$(BARQUE_CLIENTS) BARQUE_FETCH=1 NOMAD=$(NOMAD) \
	  KUBERNETES=$(KUBERNETES) ETCD=$(ETCD) DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1 $(BENCH) peers $(ARGS)

bench-node: packages ## Measure an agent's Pod starts, idle cost and leaks, as root (ARGS="--pods 30 --churn 200" is shorter)
	$(call compile,--bin barque --bin barque-bench)
	$(SUDO) env BARQUE_BIN=$(BARQUE) BARQUE_CLIENTS=$(BARQUE_CLIENTS) $(BENCH) node $(ARGS)

bench-pod-start: packages clients ## Count the writes, Docker calls and programs of a Pod's start, as root (BARQUE_BIN=file, ARGS="--pods 40")
ifndef BARQUE_BIN
	$(call compile,--bin barque)
endif
	@$(call need,linux-perf procps)
	$(SUDO) env BARQUE_CLIENTS=$(BARQUE_CLIENTS) python3 -B benches/pod_start.py $(or $(BARQUE_BIN),$(BARQUE)) $(DRILL) $(ARGS)

bench-volume-backups: packages clients ## Measure a volume's backup against restic by hand, as root (ARGS="FILES ROUNDS")
	$(call compile,--bin barque)
	tar -C / --dereference -c bin/busybox | $(SUDO) docker import - barque-bench/busybox:1 >/dev/null
	$(SUDO) env BARQUE_CLIENTS=$(BARQUE_CLIENTS) $(BARQUE) dev --dir $(DRILL) --fresh --hosts 1 --masters 1 --disable ingress --base-port 26443 \
	  --run '$(BARQUE) dev load barque-bench/busybox:1 && $(BARQUE) dev exec h1 -- bash $(CURDIR)/benches/volume-backups.sh $(BARQUE) $$BARQUE_DEV_DIR $(ARGS)'

bench-notifications: packages clients ## Measure how soon a mail names each of nine faults, as root (ARGS="quorum" selects by name)
	$(call compile,--bin barque)
	@$(call need,python3-aiosmtpd)
	tar -C / --dereference -c bin/busybox | $(SUDO) docker import - barque-bench/busybox:1 >/dev/null
	$(SUDO) env BARQUE_CLIENTS=$(BARQUE_CLIENTS) $(BARQUE) dev --dir $(DRILL) --fresh --hosts 4 --masters 3 --disable ingress --base-port 26443 \
	  --run 'bash $(CURDIR)/benches/notifications.sh $(BARQUE) $$BARQUE_DEV_DIR $(ARGS)'

bench-shipping: packages clients ## Measure a one-line change against Docker Compose 2, as root (COMPOSE=PROGRAM names it; ARGS="ROUNDS")
	$(call compile,--bin barque)
	@$(call need,curl jq)
	$(SUDO) env BARQUE_CLIENTS=$(BARQUE_CLIENTS) COMPOSE='$(COMPOSE)' $(BARQUE) dev --dir $(DRILL) --fresh --hosts 3 --zones a,b,c --disable ingress --base-port 26443 \
	  --run 'bash $(CURDIR)/benches/shipping.sh $(BARQUE) $$BARQUE_DEV_DIR $(ARGS)'

bench-idle: packages clients ## Count the wake-ups and system calls of an idle cluster, as root (ARGS="SECONDS")
	$(call compile,--bin barque)
	@$(call need,linux-perf procps)
	tar -C / --dereference -c bin/busybox | $(SUDO) docker import - barque-bench/busybox:1 >/dev/null
	$(SUDO) env BARQUE_CLIENTS=$(BARQUE_CLIENTS) $(BARQUE) dev --dir $(DRILL) --fresh --hosts 3 --disable ingress --base-port 26443 \
	  --run 'bash $(CURDIR)/benches/idle.sh $(BARQUE) $$BARQUE_DEV_DIR $(ARGS)'

instructions: packages ## Count the instructions of the hot paths, and compare them with the baseline (ARGS="--accept" updates it)
	@$(call need,valgrind)
	@$(rocksdb)
	$(if $(findstring --accept,$(ARGS)),BARQUE_UPDATE_INSTRUCTIONS=1) cargo test $(WORKSPACE) --test instructions hot_paths -- --ignored --nocapture

# Thousands of watchers and nodes need as many open files.
bench-targets: packages ## Measure speed and size against fixed goals, and say which are met (ARGS="--only 2,4", "--quick" or "--large")
	@$(call need,etcd-server)
	$(call compile,--bin barque --bin barque-bench --bin barque-paths)
	ulimit -n $$(ulimit -Hn); BARQUE_BIN=$(BARQUE) $(BENCH) targets $(ARGS)

bench-kubernetes: bench

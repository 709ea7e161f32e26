# The everyday targets. Each suite keeps its recipes beside it, and `make help-all` lists them.
# One target directory serves all clones. See docs/internals/building-and-testing.md.
# macOS reads all these files with GNU make 3.81 and BSD tools, for `make client`.

.DEFAULT_GOAL := help

# An earlier version of the program: tests/tests/upgrade.rs upgrades from it.
REV := f5d49ed

# Where `make install` puts the program; the units in cluster-configs/ expect it there.
PREFIX ?= /usr/local
# Otherwise a crate that builds with CMake would install its library there.
unexport DESTDIR

include .config/build.mk .config/lint.mk
include tests/tests.mk tests/tools/machines/machines.mk tests/tools/conformance.mk tests/tools/drills.mk
include jepsen/jepsen.mk tests/simulation/simulation.mk tests/fuzz/fuzz.mk benches/benches.mk
include docs/docs.mk cluster-configs/packaging/packaging.mk tests/tools/tools.mk

# The targets that start test hosts without nextest.
$(ON_HOSTS): override SUDO += env BARQUE_DOCKERD=$(HOSTS_DOCKERD)
$(ON_HOSTS): dockerd

client: PROFILE := client
install: override PROFILE := release
# Unlike other builds, these also mark uncommitted changes in `barque --version`.
install dist dist-client: export BARQUE_COMMIT ?= $(shell [ ! -e .git ] || git describe --always --abbrev=12 --dirty --exclude '*')

##@ Everyday
.PHONY: dev test test-all build client install lint fix check clean help help-all

dev: dev-check packages ## Start a cluster on this machine (options: make dev ARGS="--masters 5")
	$(call compile,--bin barque)
	@image=$${BARQUE_INGRESS_IMAGE:-$$(sh tests/tools/traefik-image.sh --existing)}; \
	  exec env $${image:+BARQUE_INGRESS_IMAGE=$$image} $(BARQUE) dev $(ARGS)

test: packages ## Run the tests in the crates, and one real cluster (ARGS="failover" runs any tests by name, and fetches their tools)
	$(call compile,--bin barque)
	@$(call need,python3-aiosmtpd)
ifeq ($(ARGS),)
	$(call nextest,--profile quick $(QUICK_TARGETS))
	@printf '\n%s\n%s\n' 'Left to `make test-all`: all other clusters, with kubectl, Helm, operators, the web console, separate hosts,' \
	  'upgrades and injected faults; and the simulation. `make test ARGS=NAME` runs one of them.'
else
	$(call nextest,$(ARGS),BARQUE_FETCH=1)
endif

# The long tests mostly wait, so they run beside the others.
test-all: ## Run all tests: those of test, test-rest and test-long
	$(MAKE) test PROFILE=$(PROFILE) CASES=$(CASES)
	$(MAKE) postgresql-image fabric8
	$(MAKE) test-rest CASES=$(CASES) LONG_TESTS='none()'

build: packages ## Build the binary (PROFILE=release for a fast one, or ci for one in between; also for dev and all tests)
	$(call compile,--bin barque)

client: ## Build the client, which has the commands that talk to a cluster; also on macOS (TARGET=x86_64-apple-darwin)
	$(CLIENT_FLAG) $(CLIENT_BUILDER) --locked -p barque --no-default-features --profile $(CARGO_PROFILE) $(TARGET:%=--target %) \
	  --target-dir "$(CARGO_TARGET_DIR)/client"
	@echo "The client is $(CLIENT)"

install: packages ## Build and install the release binary (PREFIX=/usr/local)
	$(call compile,--bin barque)
	$(SUDO) install -D -m 755 $(BARQUE) $(DESTDIR)$(PREFIX)/bin/barque

lint: lint-text clippy ## Check formatting and the links of the manual, and lint Rust, Python and shell

fix: ## Format, and apply clippy's fixes
	cargo fmt --all
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged

check: lint deny rustdoc ## Check formatting, lints, dependencies and docs, run all tests, and count instructions; changes nothing
	$(MAKE) test-all
	$(MAKE) instructions PROFILE=release

clean: ## Remove the build output, which all clones share; downloaded tools and the data of `make dev` stay
	cargo clean

help:
	@awk -f tests/tools/help.awk Makefile
	@printf '\n%s\n' '`make help-all` also lists the longer suites, drills, benchmarks and releases.'

help-all:
	@awk -f tests/tools/help.awk $(MAKEFILE_LIST)

# How make runs nextest, and the parts of `make test-all`.

# Each run of tests writes their wall and CPU seconds to this directory.
TIMES ?= $(HOME)/.cache/barque/times

# One more than there are cores, because cluster tests wait much of the time. The limit leaves room in the
# 32 address ranges of test hosts, and in the machine's inotify instances.
SPARE_THREADS := 1
# A further one for the simulator. `test-all` exports the lower count, since its long tests leave no CPU time for more.
test-rest: SPARE_THREADS := 2
export NEXTEST_TEST_THREADS ?= $(shell cores=$$(nproc 2>/dev/null || getconf _NPROCESSORS_ONLN); echo $$((cores < 8 ? cores + $(SPARE_THREADS) : 9)))

# Unless you have a wrapper of your own.
TEST_WRAPPER = $(or $(RUSTC_WRAPPER),$(if $(DEBUG_BUILD),$(CURDIR)/tests/tools/unoptimized-tests.sh))

# How many cases the slowest property tests try: few or all.
CASES := few
test-all: CASES := all

MIXED_TESTS := upgrade::masters_and_agents network::migration:: reach::a_bridge_address node::namespaces:: releases::preflight::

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
INTEGRATION_TESTS = $(basename $(notdir $(wildcard src/*/*/tests/*.rs) $(patsubst %/main.rs,%,$(wildcard src/*/*/tests/*/main.rs))))
QUICK_TARGETS = --lib --bin barque $(addprefix --test ,$(sort it $(INTEGRATION_TESTS)))

# What CI leaves to `make check`. Add no test that guards data, compatibility or a promise.
LONG_TESTS := test(=operations::first_day::the_first_day_works_as_written) \
  | test(=operations::tutorial::the_tutorial_works_as_written) | test(=a_seed_that_fails_tells_the_faults_that_matter) \
  | test(=ingress::a_drill_measures_requests_while_a_host_is_powered_off) | test(=console::the_console_shows_the_cluster_live) \
  | test(=console::application::the_console_shows_an_application) | test(=console::hosts::the_console_outlasts_the_leaders_machine) \
  | test(=clients::fabric8_survives_the_leaders_death)

test-%: PROFILE := ci

##@ More tests
.PHONY: test-rest test-long test-clusters test-simulation test-mixed test-upgrade test-docker-current

test-rest: clients previous ## Fetch all tools, build the last release, and run what CI runs after `make test`
	$(call compile,--bin barque)
	$(call nextest,--profile quick --ignore-default-filter -E 'not default() and not ($(LONG_TESTS))',BARQUE_PREVIOUS_BIN=$(PREVIOUS)/barque)

test-long: clients postgresql-image fabric8 packages ## Run the long tests that CI leaves out, among them the guides of the first two days
	$(call compile,--bin barque)
	$(call nextest,-E '$(LONG_TESTS)')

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

# The agent's own tests use the default socket, so they run inside a test host.
test-docker-current: export BARQUE_DOCKERD = $(DOCKER_CURRENT)/bin/dockerd
test-docker-current: ## Run the node, network, fencing and agent tests on Debian sid's Docker with the containerd image store, as root
	sh tests/tools/docker-current.sh $(DOCKER_CURRENT)
	$(MAKE) test PROFILE=$(PROFILE) ARGS="-E 'package(barque-tests) & (test(/^node::/) | test(/^network::/))'"
	$(BARQUE) dev --dir $(DOCKER_CURRENT)/cluster --fresh --hosts 1 --masters 1 --disable ingress --base-port 25443 --run \
	  '$(BARQUE) dev exec h1 -- cargo nextest run --offline $(PACKAGE_FLAGS) --cargo-profile $(CARGO_PROFILE) --lib real_docker_tests::'

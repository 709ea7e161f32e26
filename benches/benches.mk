# The benchmarks. See README.md in this directory.

# The Nomad of `make bench-peers`: conda-forge's, or a program of yours.
NOMAD_VERSION := 1.11.3
NOMAD_PREFIX := $(HOME)/.cache/barque/nomad-$(NOMAD_VERSION)
NOMAD ?= $(NOMAD_PREFIX)/bin/nomad

instructions: PROFILE := release
bench: PROFILE := dist
bench-%: PROFILE := dist
ON_HOSTS += bench-network bench-peers bench-node bench-pod-start bench-volume-backups bench-notifications bench-shipping bench-idle

##@ Benchmarks
.PHONY: bench bench-kubernetes instructions bench-peers bench-etcd bench-targets bench-network bench-node bench-idle \
  bench-shipping bench-pod-start bench-volume-backups bench-notifications

bench: packages kubernetes etcd ## Measure against Kubernetes, and print the table of docs/performance.md (ARGS="--quick" or "--rows create,pods")
	$(call compile,--bin barque --bin barque-bench)
	BARQUE_BIN=$(BARQUE) ETCD=$(ETCD) python3 -B benches/kubernetes.py $(COMPARISONS) --profile $(PROFILE) $(ARGS)

bench-kubernetes: bench

instructions: packages ## Count the instructions of the hot paths, and compare them with the baseline (ARGS="--accept" updates it)
	@$(call need,valgrind)
	@$(rocksdb)
	$(if $(findstring --accept,$(ARGS)),BARQUE_UPDATE_INSTRUCTIONS=1) cargo test $(WORKSPACE) --test instructions hot_paths -- --ignored --nocapture

bench-peers: packages kubernetes etcd ## Measure against Kubernetes, Swarm and Nomad on three test hosts, as root (ARGS="--systems barque --rounds 1")
	$(call conda,$(NOMAD),nomad=$(NOMAD_VERSION),$(NOMAD_PREFIX),Nomad: NOMAD=PROGRAM)
	@$(call need,containernetworking-plugins curl jq)
	$(call compile,--bin barque --bin barque-bench)
	$(SUDO) env BARQUE_BIN=$(BARQUE) BARQUE_CLIENTS=$(BARQUE_CLIENTS) BARQUE_FETCH=1 NOMAD=$(NOMAD) \
	  KUBERNETES=$(KUBERNETES) ETCD=$(ETCD) DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1 $(BENCH) peers $(ARGS)

bench-etcd: packages ## Measure against bare etcd and probes, in one run (ARGS="--quick" or "--full")
	@$(call need,etcd-server)
	$(call compile,--bin barque --bin barque-bench)
	BARQUE_BIN=$(BARQUE) $(BENCH) all $(ARGS)

# Thousands of watchers and nodes need as many open files.
bench-targets: packages ## Measure speed and size against fixed goals, and say which are met (ARGS="--only 2,4", "--quick" or "--large")
	@$(call need,etcd-server)
	$(call compile,--bin barque --bin barque-bench --bin barque-paths)
	ulimit -n $$(ulimit -Hn); BARQUE_BIN=$(BARQUE) $(BENCH) targets $(ARGS)

bench-network: packages ## Measure the Pod network against hand-made VXLAN and WireGuard links, and endpoint changes, as root
	@$(call need,iperf3)
	$(call compile,--bin barque --bin barque-bench)
	$(SUDO) env BARQUE_BIN=$(BARQUE) BARQUE_CLIENTS=$(BARQUE_CLIENTS) $(BENCH) network $(ARGS)

bench-node: packages ## Measure an agent's Pod starts, idle cost and leaks, as root (ARGS="--pods 30 --churn 200" is shorter)
	$(call compile,--bin barque --bin barque-bench)
	$(SUDO) env BARQUE_BIN=$(BARQUE) BARQUE_CLIENTS=$(BARQUE_CLIENTS) $(BENCH) node $(ARGS)

bench-idle: packages clients ## Count the wake-ups and system calls of an idle cluster, as root (ARGS="SECONDS")
	$(call compile,--bin barque)
	@$(call need,linux-perf procps)
	tar -C / --dereference -c bin/busybox | $(SUDO) docker import - barque-bench/busybox:1 >/dev/null
	$(SUDO) env BARQUE_CLIENTS=$(BARQUE_CLIENTS) $(BARQUE) dev --dir $(DRILL) --fresh --hosts 3 --disable ingress --base-port 26443 \
	  --run 'bash $(CURDIR)/benches/idle.sh $(BARQUE) $$BARQUE_DEV_DIR $(ARGS)'

bench-shipping: packages clients ## Measure a one-line change against Docker Compose 2, as root (COMPOSE=PROGRAM names it; ARGS="ROUNDS")
	$(call compile,--bin barque)
	@$(call need,curl jq)
	$(SUDO) env BARQUE_CLIENTS=$(BARQUE_CLIENTS) COMPOSE='$(COMPOSE)' $(BARQUE) dev --dir $(DRILL) --fresh --hosts 3 --zones a,b,c --disable ingress --base-port 26443 \
	  --run 'bash $(CURDIR)/benches/shipping.sh $(BARQUE) $$BARQUE_DEV_DIR $(ARGS)'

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

# Real clusters under injected faults. See README.md in this directory.

SOAK := $(HOME)/.cache/barque/soak

jepsen game-day soak: PROFILE := ci
ON_HOSTS += jepsen game-day soak

##@ Faults
.PHONY: jepsen game-day soak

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

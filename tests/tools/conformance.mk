# Kubernetes' own tests and programs, run against Barque. See docs/internals/conformance.md.

CONFORMANCE := $(HOME)/.cache/barque/conformance
COMMANDS := $(HOME)/.cache/barque/commands
COMPARISONS := $(HOME)/.cache/barque/comparisons

conformance commands differential interoperability: PROFILE := ci
ON_HOSTS += conformance

##@ Compatibility with Kubernetes
.PHONY: conformance conformance-suite commands differential interoperability

conformance: HOSTS ?= 3
# The suite needs two nodes.
conformance: NODES = $(if $(filter 1,$(HOSTS)),2,$(HOSTS))
conformance: IMAGE_LISTS = $(if $(SUITE),/dev/null,$(CONFORMANCE)/images) $(IMAGES)
conformance: packages conformance-suite ## Run Kubernetes' own conformance tests on three hosts (FOCUS="sig-apps" SKIP="Serial" HOSTS=1 SUITE=e2e.test IMAGES=FILE), as root
	$(call compile,--bin barque)
	$(SUDO) $(BARQUE) dev --dir $(CONFORMANCE)/cluster --fresh --hosts $(HOSTS) --agents $(NODES) --disable ingress --base-port 27443 \
	  --run 'cat $(IMAGE_LISTS) | xargs -r $(BARQUE) dev load && SUITE=$(SUITE) NODES=$(NODES) python3 tests/tools/conformance.py $(CONFORMANCE) $$BARQUE_DEV_DIR/kubeconfig "$(FOCUS)" "$(SKIP)"'

conformance-suite: ## Build Kubernetes' conformance tests and their images, as root
	@$(if $(SUITE),,$(call need,golang-1.19-go debootstrap busybox-static))
	@[ -z "$(IMAGES)" ] || $(SUDO) xargs -a $(IMAGES) docker image inspect >/dev/null
	$(SUDO) env SUITE=$(SUITE) python3 -B tests/tools/conformance.py $(CONFORMANCE) --prepare

commands: packages ## Run Kubernetes' own tests of kubectl against a cluster without nodes (FOCUS="apply|diff")
	$(call compile,--bin barque)
	@$(call need,curl file jq openssl)
	$(BARQUE) dev --dir $(COMMANDS) --fresh --agents 0 --base-port 29443 --config tests/data/commands/cluster.yaml \
	  --run 'python3 -B tests/tools/commands.py $(CONFORMANCE) $$BARQUE_DEV_DIR/kubeconfig "$(FOCUS)"'

differential: packages clients kubernetes ## Compare the responses of Barque and kube-apiserver (ARGS="--topics fields --focus v1/pods")
	$(call compile,--bin barque)
	BARQUE_BIN=$(BARQUE) PYTHONPATH=$(BARQUE_CLIENTS)/python python3 -B tests/tools/differential.py $(COMPARISONS) $(ARGS)

interoperability: packages kubernetes ## Run the upstream scheduler and controllers against Barque, on simulated nodes
	$(call compile,--bin barque)
	$(BARQUE) dev --dir $(COMPARISONS)/interoperability --fresh --agents 0 --simulated-nodes 3 --base-port 28443 \
	  --config tests/data/interoperability.yaml \
	  --run 'python3 -B tests/tools/interoperability.py $$BARQUE_DEV_DIR/kubeconfig'

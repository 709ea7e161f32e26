# The programs and images that tests and benchmarks use.

export BARQUE_CLIENTS ?= $(HOME)/.cache/barque/clients
DOCKER_CURRENT := $(BARQUE_CLIENTS)/docker-current
# The engine of test hosts. BARQUE_DOCKERD=dockerd selects the machine's.
HOSTS_DOCKERD = $(or $(BARQUE_DOCKERD),$(DOCKER_CURRENT)/bin/dockerd)
# Kubernetes' own programs, to compare with: the newest that conda-forge has, or a directory of yours.
KUBERNETES_VERSION := 1.34.3
KUBERNETES_PREFIX := $(HOME)/.cache/barque/kubernetes-$(KUBERNETES_VERSION)
export KUBERNETES ?= $(KUBERNETES_PREFIX)/bin
# The etcd of `make bench` and `bench-peers`, 3.5.13 or newer: Debian trixie's, or a program of yours.
ETCD_PREFIX := $(HOME)/.cache/barque/etcd-trixie
ETCD ?= $(ETCD_PREFIX)/usr/bin/etcd
PREVIOUS := $(HOME)/.cache/barque/previous/$(shell git rev-parse --verify --short=7 '$(REV)^{commit}' 2>/dev/null)
export BARQUE_PREVIOUS_BIN ?= $(wildcard $(PREVIOUS)/barque)

previous: PROFILE := ci

##@ Set-up, which other targets run when they need it
.PHONY: deps clients previous ingress-image postgresql-image fabric8 dockerd kubernetes etcd dev-check

deps: packages ## Install what is missing (Debian packages, RocksDB)
	@$(rocksdb)

clients: packages ## Fetch what tests use: kubectl, Helm, a current Python with its client and Kopf, pkilint, Argo CD, OpenTofu, rclone, HAProxy, nginx, Knot, Pebble, promtool, Chromium, CNI plugins, a current Docker with Compose and buildx, the image of Traefik
	@$(call need,python3)
	@sh tests/tools/clients.sh $(BARQUE_CLIENTS)

# It shares the build directory for the sake of the dependencies. Its own target directory keeps today's binary in place.
previous: deps ## Build the version that upgrade tests start from, unless it is there (REV=tag or commit; by default the last release)
	@tests/tools/release-source.sh '$(REV)' $(PREVIOUS)
	@[ -x $(PREVIOUS)/barque ] && exit; \
	{ grep -A1 '^name = "librocksdb-sys"' $(PREVIOUS)/source/Cargo.lock | grep -qF '"$(ROCKSDB_VERSION)"' || export ROCKSDB_COMPILE=1; } && \
	RUSTC_WORKSPACE_WRAPPER=$(PREVIOUS)/env CARGO_BUILD_BUILD_DIR=$(CARGO_TARGET_DIR) \
	  cargo build $(WORKSPACE) --manifest-path $(PREVIOUS)/source/Cargo.toml --target-dir $(PREVIOUS)/target --bin barque && \
	mv $(PREVIOUS)/target/$(notdir $(OUT))/barque $(PREVIOUS)/barque && echo "$(PREVIOUS)/barque is $(REV)"

ingress-image: ## Make the ingress add-on's image from conda-forge's Traefik; `make dev` and drills then need no registry for it
	@sh tests/tools/traefik-image.sh $(BARQUE_CLIENTS)

postgresql-image: packages ## Make the PostgreSQL image that tests use
	@sh tests/tools/clients.sh $(BARQUE_CLIENTS) postgresql

fabric8: packages ## Download the Java client that one test uses
	@$(call need,python3)
	@sh tests/tools/clients.sh $(BARQUE_CLIENTS) fabric8

dockerd:
	@[ -n "$(BARQUE_DOCKERD)" ] || sh tests/tools/docker-current.sh $(DOCKER_CURRENT)

kubernetes:
	$(call conda,$(KUBERNETES)/kube-apiserver,kubernetes-server=$(KUBERNETES_VERSION),$(KUBERNETES_PREFIX),a directory with Kubernetes' server programs: KUBERNETES=DIR)
	@$(call need,etcd-server openssl)

etcd:
	@[ $(ETCD) != $(ETCD_PREFIX)/usr/bin/etcd ] || $(ETCD) --version >/dev/null 2>&1 || \
	  sh tests/tools/unpack-debian.sh $(ETCD_PREFIX) etcd-server/trixie

dev-check:
	@sh tests/tools/dev-check.sh $(findstring --agents,$(ARGS))

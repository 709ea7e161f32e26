# The suites on virtual machines, and against a real Ceph.

MACHINES := $(HOME)/.cache/barque/machines
CEPH := $(HOME)/.cache/barque/ceph
CEPH_PACKAGES := ceph-common ceph-mds ceph-mgr ceph-mon ceph-osd jq

# With CEPH_SUITE, the programs of that Debian suite come before the machine's.
CEPH_PROGRAMS = $(if $(CEPH_SUITE),$(CEPH)-$(CEPH_SUITE)/bin,/usr/bin)
CEPH_ENV = BARQUE_CLIENTS=$(BARQUE_CLIENTS) BARQUE_BIN=$(or $(BARQUE_BIN),$(BARQUE)) BARQUE_CEPH_PROGRAMS=$(CEPH_PROGRAMS) \
  PATH="$(CURDIR)/tests/tools/ceph/bin:$(if $(CEPH_SUITE),$(CEPH_PROGRAMS):)$$PATH:/usr/sbin"

ON_HOSTS += test-ceph

##@ Tests on machines
.PHONY: test-machines test-ceph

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

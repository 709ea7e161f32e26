# The packages of a release. See docs/internals/packaging.md.

dist-client: PROFILE := client
dist: override PROFILE := dist

##@ Releases
.PHONY: dist dist-client

dist: packages ## Build the release tarball, .deb and .rpm, with checksums (DIST=dist TARGET=aarch64-unknown-linux-gnu; see docs/internals/packaging.md)
	@$(call need,rpm qemu-user)
	$(call compile,--bin barque)
	cluster-configs/packaging/package.sh $(ARGS) $(BARQUE) "$(or $(DIST),dist)"

dist-client: client ## Build the client's tarball (DIST=dist/client TARGET=aarch64-apple-darwin)
	cluster-configs/packaging/package-client.sh "$(CLIENT)" "$(or $(DIST),dist/client)"

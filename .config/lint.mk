# The parts of `make lint` and `make check`.

# cargo-deny: yours, or conda-forge's.
DENY_VERSION := 0.19.0
DENY_PREFIX := $(HOME)/.cache/barque/cargo-deny-$(DENY_VERSION)
DENY ?= $(or $(shell command -v cargo-deny),$(DENY_PREFIX)/bin/cargo-deny)

##@ Lints
.PHONY: lint-text clippy deny rustdoc

lint-text: ## Run the lints that compile nothing
	cargo fmt --all --check
	bash tests/tools/lint.sh $(HOME)/.cache/barque/linters
	@if [ -n "$$CI" ] || command -v $(MDBOOK) >/dev/null || command -v micromamba >/dev/null; then $(MAKE) -s book; \
	  else echo "warning: the manual is not built, because mdBook and micromamba are missing" >&2; fi

clippy: packages ## Lint all Rust code
	cargo clippy --locked --workspace --all-targets -- -D warnings
	cargo clippy --locked --workspace --no-default-features --bin barque -- -D warnings

deny: ## Check the dependencies' licenses and sources, and that no further crate comes in two versions
	$(call conda,$(DENY),cargo-deny=$(DENY_VERSION),$(DENY_PREFIX),cargo-deny: DENY=PROGRAM)
	cargo fetch --locked
	$(DENY) --offline check --hide-inclusion-graph licenses bans sources

rustdoc: packages ## Build the Rust docs, and report the broken links of all crates
	RUSTDOCFLAGS="-D warnings" cargo doc --locked --workspace --no-deps --keep-going -q

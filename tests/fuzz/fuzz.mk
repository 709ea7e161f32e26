# Fuzzing. See docs/internals/correctness.md.

# What fuzzing found interesting, and what it found wrong.
FUZZ := $(HOME)/.cache/barque/fuzz

fuzz: PROFILE := ci

##@ Fuzzing
.PHONY: fuzz

fuzz: deps ## Fuzz the decoders (TARGETS="json yaml" TIME=60, seconds for each)
	RUSTC_WORKSPACE_WRAPPER=$(CURDIR)/tests/fuzz/instrument.sh cargo build $(WORKSPACE) --bin fuzz --features barque-fuzz/driver
	@for target in $(or $(TARGETS),$(notdir $(wildcard tests/fuzz/corpus/*))); do \
	  mkdir -p $(FUZZ)/$$target && echo "== $$target" && \
	  BARQUE_FUZZ=$$target $(OUT)/fuzz -max_total_time=$(or $(TIME),60) \
	    $$([ $$target = large ] && echo -timeout=60 -rss_limit_mb=512 || echo -timeout=10 -rss_limit_mb=2048) \
	    -max_len=16384 -verbosity=0 -print_final_stats=1 -artifact_prefix=$(FUZZ)/found-$$target- \
	    $(FUZZ)/$$target tests/fuzz/corpus/$$target || exit 1; \
	done

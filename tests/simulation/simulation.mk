# The seeded simulator. See docs/internals/correctness.md.

simulate scenarios: PROFILE := ci

##@ Simulation
.PHONY: simulate scenarios

simulate: packages ## Run a cluster in one process under many seeds (SEEDS=1000, or 100..200; ARGS="--workloads")
	$(call compile,--bin barque-simulate $(if $(findstring --bug,$(ARGS)),--features barque/faults))
	$(OUT)/barque-simulate --seeds $(or $(SEEDS),100) $(ARGS)

scenarios: packages ## Run every controller scenario under all fault modes; `make test-all` uses one (ARGS="--jobs 2" or "--accept")
	$(call compile,--bin barque-simulate)
	$(OUT)/barque-simulate --scenarios tests/data/scenarios $(ARGS)

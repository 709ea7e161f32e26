# Failover drills on local clusters. See docs/operate/drills.md.

DRILL := $(HOME)/.cache/barque/drill
PROCESS_FAULTS := kill-leader,kill-follower,pause-leader,pause-follower,slow-leader,slow-follower,stop-leader,transfer
DRILL_FAULTS := kill-leader,kill-follower,kill-zone,pause-leader,pause-follower,pause-zone,cut-leader,cut-follower,cut-zone,slow-leader,slow-follower,slow-zone,stop-leader,transfer

drill: PROFILE := ci
drill-%: PROFILE := ci
ON_HOSTS += drill drill-power drill-distance drill-postgresql

##@ Failover drills
.PHONY: drill drill-docker drill-dev drill-power drill-distance drill-postgresql

drill: HOSTS ?= 5
# Fewer than three hosts survive neither a partition nor the loss of a zone.
drill: FAULTS = $(if $(filter 1 2,$(HOSTS)),$(PROCESS_FAULTS),$(DRILL_FAULTS))
drill: packages ## Drill five hosts in three zones, with real partitions and containers (ARGS="--faults cut-zone --rounds 10" HOSTS=3), as root
	$(call compile,--bin barque)
	@$(MAKE) -s ingress-image || echo "warning: the drill runs without an Ingress"
	$(SUDO) sh tests/tools/drill-hosts.sh $(BARQUE) $(DRILL) $(HOSTS) --pods 12 $(or $(ARGS),--rounds 3 --faults $(FAULTS) --html $(DRILL).html)

drill-docker: packages ## The same with masters in Docker containers, and simulated nodes
	$(call compile,--bin barque)
	$(SUDO) sh tests/tools/drill.sh $(BARQUE) --pods 12 $(or $(ARGS),--rounds 3 --faults $(DRILL_FAULTS))

drill-dev: packages ## The same in network namespaces, without Docker: zone faults include the zone's simulated nodes
	$(call compile,--bin barque)
	$(SUDO) $(BARQUE) dev --dir $(DRILL) --fresh --masters 5 --zones zone-a,zone-b,zone-c --isolated --agents 0 --simulated-nodes 6 \
	  --base-port 26443 --run '$(BARQUE) drill --dir $$BARQUE_DEV_DIR --pods 12 $(or $(ARGS),--rounds 3 --faults $(DRILL_FAULTS))'

drill-power: packages ingress-image ## Power off the leader's host of three, and measure requests, the virtual IP and Pod replacement (ROUNDS=10), as root
	$(call compile,--bin barque)
	$(SUDO) env VIRTUAL_IPS=1 sh tests/tools/drill-hosts.sh $(BARQUE) $(DRILL) 3 \
	  --faults power-off-leader --rounds $(or $(ROUNDS),10) --clients 3 --html $(DRILL).html $(ARGS)

drill-distance: packages ## Compare the loss of a zone on one site and at 30 ms with 1% packet loss (ARGS="--steady 60 --rounds 3"), as root
	$(call compile,--bin barque)
	@$(call need,python3)
	@$(MAKE) -s ingress-image || echo "warning: the drill runs without an Ingress"
	$(SUDO) python3 -B tests/tools/drill_distance.py $(BARQUE) $(DRILL)-distance $(ARGS)

drill-postgresql: packages clients ## Power off the primary's host under both manifests of docs/applications/postgresql.md (ROUNDS=5 ARGS="--only patroni"), as root
	$(call compile,--bin barque)
	@$(call need,mmdebstrap postgresql-client)
	$(SUDO) sh tests/tools/postgresql-image.sh
	$(SUDO) env BARQUE_CLIENTS=$(BARQUE_CLIENTS) $(BARQUE) dev --dir $(DRILL) --fresh --hosts 3 --disable ingress --base-port 26443 \
	  --run 'python3 -B tests/tools/machines/postgresql_hosts.py $(BARQUE) --rounds $(or $(ROUNDS),5) $(ARGS)'

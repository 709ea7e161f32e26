#!/bin/sh
# Saves what may explain a failed request on this node, as NAME.tar.
#
# Usage: evidence.sh NAME
set -eu
mkdir "$1"
cd "$1"
conntrack -L >flows
nft list ruleset >rules
ip neighbour >neighbours
ip route >routes
# The kernel hands packets to tcpdump once a second.
sleep 2
cp /run/packets/* .
journalctl --unit recorder --since -1min --output short-iso-precise >rule-changes
# Docker may be what has failed.
for name in $(timeout 5 docker ps --format '{{.Names}}'); do
  timeout 5 docker logs --timestamps --tail 50 "$name" >"$name.log" 2>&1 || true
done
cd ..
tar --remove-files -cf "$1.tar" "$1"

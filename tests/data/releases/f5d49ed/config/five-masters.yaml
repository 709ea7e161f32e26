# One of five masters in three zones: the same file for all of them, told apart
# by `barque server --config five-masters.yaml --member mN` (or
# BARQUE_MEMBER=mN). Any one zone, and any two masters, may be lost. Every
# option is explained in docs/reference/configuration.md.
id: 1
name: m1
dataDir: /var/lib/barque
api:
  listen: 0.0.0.0:6443
cluster:
  listen: 0.0.0.0:6444
members:
  - { id: 1, name: m1, address: "10.0.1.1:6444", zone: zone-a }
  - { id: 2, name: m2, address: "10.0.1.2:6444", zone: zone-a }
  - { id: 3, name: m3, address: "10.0.2.1:6444", zone: zone-b }
  - { id: 4, name: m4, address: "10.0.2.2:6444", zone: zone-b }
  - { id: 5, name: m5, address: "10.0.3.1:6444", zone: zone-c }
# Made with `barque certs init` and `barque certs master`.
tls:
  ca: /etc/barque/pki/ca.crt
  certificate: /etc/barque/pki/master.crt
  key: /etc/barque/pki/master.key
duties: ["*"]
# Zones in which the leader shall stand, the best first.
leadership:
  preferredZones: [zone-a, zone-b]
# LoadBalancer Services, the ingress controller and fast Pod replacement.
defaults: 4
# Clients and Pods leave machines that half work, and replicas return to zones that recover.
failover: {drainUnfitMasters: true, replaceStuckPods: true, rebalance: true}
images: {copyBetweenNodes: true, pinComposeProjects: true, backUp: true, collectGarbage: true}
nodes: {mountNamespaces: true}
releases: {strict: true}
teams: {wildcardsOwnNames: true}
traefik: {strict: true, internalGuards: true}
ports: {allAddresses: true}
identities: {kubernetes: true}
# The range must not overlap the machines' networks. Nodes exchange UDP on port 8472.
podNetworks:
  backend: vxlan
  clusterCidrs: [10.244.0.0/16]

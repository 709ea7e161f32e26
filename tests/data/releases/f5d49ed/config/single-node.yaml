# One master alone: for trying things out, or for one machine that may fail.
# `barque server --config single-node.yaml`. `barque init` writes `members: []`
# instead, certificates that fit, and data that say who the only member is.
# Every option is explained in docs/reference/configuration.md.
id: 1
name: m1
dataDir: /var/lib/barque
api:
  listen: 0.0.0.0:6443
cluster:
  listen: 0.0.0.0:6444
members:
  - { id: 1, name: m1, address: "10.0.0.1:6444" }
# Made with `barque certs init` and `barque certs master`.
tls:
  ca: /etc/barque/pki/ca.crt
  certificate: /etc/barque/pki/master.crt
  key: /etc/barque/pki/master.key
duties: ["*"]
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

# One of three masters: the same file for all of them, told apart by
# `barque server --config three-masters.yaml --member mN --zone ... `
# (or BARQUE_MEMBER=mN). Every option is explained in docs/reference/configuration.md.
id: 1
name: m1
dataDir: /var/lib/barque
zone: ""
api:
  listen: 0.0.0.0:6443
cluster:
  listen: 0.0.0.0:6444
members:
  - { id: 1, name: m1, address: "10.0.0.1:6444" }
  - { id: 2, name: m2, address: "10.0.0.2:6444" }
  - { id: 3, name: m3, address: "10.0.0.3:6444" }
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

# Two data zones and a witness in a third place: either zone may be lost. The
# same file for all of them, told apart by
# `barque server --config two-zones-and-a-witness.yaml --member mN`
# (or BARQUE_MEMBER=mN). Every option is explained in docs/reference/configuration.md.
id: 1
name: m1
dataDir: /var/lib/barque
api:
  listen: 0.0.0.0:6443
cluster:
  listen: 0.0.0.0:6444
members:
  - { id: 1, name: m1, address: "10.0.1.1:6444", zone: east }
  - { id: 2, name: m2, address: "10.0.2.1:6444", zone: west }
  # Votes and keeps the log, but no objects; it serves neither clients (`api`
  # is not used there) nor agents, and needs little of everything.
  - { id: 3, name: m3, address: "10.0.3.1:6444", zone: south, role: witness }
# Made with `barque certs init` and `barque certs master`.
tls:
  ca: /etc/barque/pki/ca.crt
  certificate: /etc/barque/pki/master.crt
  key: /etc/barque/pki/master.key
duties: ["*"]
# The zone in which the leader shall stand as long as it can.
leadership:
  preferredZones: [east]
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

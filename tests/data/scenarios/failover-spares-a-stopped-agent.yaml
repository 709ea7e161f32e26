about: A stopped agent causes no early eviction while its machine answers, nor behind a firewall that drops the probes.
nodes: {count: 3, zones: [a, b, c], replaceAfterSeconds: 15}
show: [nodes, pods]
dependsOnTime: true
steps:
- apply: {apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 3, selector: {matchLabels: {app: web}},
    template: {metadata: {labels: {app: web}}, spec: {terminationGracePeriodSeconds: 2, containers: [{name: c, image: 'app:v1'}]}}}}
- wait: 10s
- stopAgent: node-0
- wait: 1m
- changeLeader: {}
- wait: 1m
- start: node-0
- dropProbes: node-1
- wait: 2m
- stopAgent: node-1
- wait: 2m
- start: node-1
- wait: 10s

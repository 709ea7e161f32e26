about: Ten minutes without a control plane evict nothing, not even from a machine that returns just after it.
nodes: {count: 3, zones: [a, b, c], replaceAfterSeconds: 15}
show: [nodes, pods]
dependsOnTime: true
steps:
- apply: {apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 3, selector: {matchLabels: {app: web}},
    template: {metadata: {labels: {app: web}}, spec: {terminationGracePeriodSeconds: 2, containers: [{name: c, image: 'app:v1'}]}}}}
- wait: 10s
- loseQuorum: {}
- wait: 9m
- lose: node-0
- wait: 1m
- changeLeader: {}
- wait: 7s
- start: node-0
- wait: 1m

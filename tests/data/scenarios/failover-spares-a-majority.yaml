about: Nothing is evicted early while most nodes are away, nor while they return one by one. A single failure after that is handled in seconds.
nodes: {count: 3, zones: [a, b, c], replaceAfterSeconds: 15}
show: [nodes, pods]
dependsOnTime: true
steps:
- apply: {apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 3, selector: {matchLabels: {app: web}},
    template: {metadata: {labels: {app: web}}, spec: {terminationGracePeriodSeconds: 2, containers: [{name: c, image: 'app:v1'}]}}}}
- wait: 10s
- lose: node-0
- wait: 2s
- lose: node-1
- wait: 1m
- start: node-0
- wait: 1m
- start: node-1
- wait: 30s
- lose: node-1
- wait: 1m

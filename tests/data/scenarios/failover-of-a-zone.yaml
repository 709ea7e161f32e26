about: The Pods of a zone that loses power with the leader are replaced in seconds.
nodes: {count: 9, zones: [a, b, c], replaceAfterSeconds: 15}
show: [nodes, pods]
dependsOnTime: true
steps:
- apply: {apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 9, selector: {matchLabels: {app: web}},
    template: {metadata: {labels: {app: web}}, spec: {terminationGracePeriodSeconds: 2, containers: [{name: c, image: 'app:v1'}]}}}}
- wait: 10s
- lose: node-0
- lose: node-3
- lose: node-6
- changeLeader: {}
- wait: 1m

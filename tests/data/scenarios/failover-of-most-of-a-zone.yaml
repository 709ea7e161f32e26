about: The brake of a zone does not cover its dead machines.
nodes: {count: 7, zones: [a, b], replaceAfterSeconds: 15}
show: [nodes, pods]
dependsOnTime: true
steps:
- apply: {apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 7, selector: {matchLabels: {app: web}},
    template: {metadata: {labels: {app: web}}, spec: {terminationGracePeriodSeconds: 2, containers: [{name: c, image: 'app:v1'}]}}}}
- wait: 20s
- lose: node-0
- lose: node-2
- lose: node-4
- wait: 40s

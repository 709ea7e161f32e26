about: Replicas spread over a zone that has returned, one at a time and new Pod first, and then stay.
duties: [pod-moves]
nodes: {count: 2, zones: [a, b], rebalance: true}
show: [pods]
minAvailable: 4
steps:
- patch: {object: nodes/node-1, merge: {spec: {unschedulable: true}}}
- wait: 10s
- apply: {apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 4, selector: {matchLabels: {app: web}},
    template: {metadata: {labels: {app: web}}, spec: {terminationGracePeriodSeconds: 2, containers: [{name: c, image: 'app:v1'}]}}}}
- apply: {apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web}, spec: {minAvailable: 4, selector: {matchLabels: {app: web}}}}
- wait: 20s
- patch: {object: nodes/node-1, merge: {spec: {unschedulable: false}}}
- wait: 5m

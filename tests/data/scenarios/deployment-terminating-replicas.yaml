about: Pods that were deleted and have not ended, because their node does not hear of it, are counted apart until they have.
nodes: {count: 1}
show: [deployments, pods]
end: [{object: deployments/web, field: /status/terminatingReplicas}]
steps:
- apply: {apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 3,
    selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: 'app:v1'}]}}}}
- wait: 5s
- lose: node-0
- patch: {object: deployments/web, merge: {spec: {replicas: 1}}}
- wait: 5s
- read: {object: replicasets/web-*, field: /status/terminatingReplicas}
- read: {object: deployments/web, field: /status/terminatingReplicas}
- start: node-0
- wait: 30s
- read: {object: deployments/web, field: /status/terminatingReplicas}

about: Rollbacks in the midst of rollouts never take more Pods away than maxUnavailable allows, however late controllers see and write.
show: [deployments]
minAvailable: 5
steps:
- apply: {apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 6, strategy: {rollingUpdate: {maxSurge: 2, maxUnavailable: 1}},
    selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: 'app:v1'}]}}}}
- wait: 30s
- patch: {object: deployments/web, merge: {spec: {template: {spec: {containers: [{name: c, image: 'app:v2'}]}}}}}
- wait: 6s
- patch: {object: deployments/web, merge: {spec: {template: {spec: {containers: [{name: c, image: 'app:v1'}]}}}}}
- wait: 12s
- patch: {object: deployments/web, merge: {spec: {template: {spec: {containers: [{name: c, image: 'app:v2'}]}}}}}
- wait: 8s
- patch: {object: deployments/web, merge: {spec: {template: {spec: {containers: [{name: c, image: 'app:v1'}]}}}}}
- wait: 4s
- patch: {object: deployments/web, merge: {spec: {template: {spec: {containers: [{name: c, image: 'app:v2'}]}}}}}
- wait: 10s
- patch: {object: deployments/web, merge: {spec: {template: {spec: {containers: [{name: c, image: 'app:v1'}]}}}}}
- wait: 7s
- patch: {object: deployments/web, merge: {spec: {template: {spec: {containers: [{name: c, image: 'app:v2'}]}}}}}
- wait: 14s
- patch: {object: deployments/web, merge: {spec: {template: {spec: {containers: [{name: c, image: 'app:v1'}]}}}}}
- wait: 5s
- patch: {object: deployments/web, merge: {spec: {template: {spec: {containers: [{name: c, image: 'app:v2'}]}}}}}
- wait: 9s
- patch: {object: deployments/web, merge: {spec: {template: {spec: {containers: [{name: c, image: 'app:v1'}]}}}}}
- wait: 11s
- patch: {object: deployments/web, merge: {spec: {template: {spec: {containers: [{name: c, image: 'app:v2'}]}}}}}
- wait: 13s
- patch: {object: deployments/web, merge: {spec: {template: {spec: {containers: [{name: c, image: 'app:v1'}]}}}}}
- wait: 30s

about: A Pod of a new version that fails its readiness probe is not advertised and holds up the rollout, until a version comes that passes it.
duties: [endpointslice]
show: [deployments, replicasets, pods, endpoints]
steps:
- apply: {apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}}
- apply: {apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 2,
    selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: 'app:v1', readinessProbe: {tcpSocket: {port: 8080}}}]}}}}
- wait: 5s
- read: {object: endpointslices/web-*, field: /endpoints/*/conditions/ready}
- patch: {object: deployments/web, merge: {spec: {template: {metadata: {annotations: {simulated.barque.io/ready: 'false'}}}}}}
- wait: 2m
- read: {object: endpointslices/web-*, field: /endpoints/*/conditions/ready}
- patch: {object: deployments/web, merge: {spec: {template: {metadata: {annotations: {simulated.barque.io/ready: 'true'}}}}}}
- wait: 10s
- read: {object: endpointslices/web-*, field: /endpoints/*/conditions/ready}

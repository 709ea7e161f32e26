about: The name that a Deployment wants for its ReplicaSet is somebody else's; it counts a collision and takes another one.
show: [deployments, replicasets]
end: [{object: deployments/web, field: /status/collisionCount}]
steps:
- apply: {apiVersion: apps/v1, kind: ReplicaSet, metadata: {name: web-68668b7887}, spec: {replicas: 1,
    selector: {matchLabels: {app: other}}, template: {metadata: {labels: {app: other}}, spec: {containers: [{name: c, image: 'other:v1'}]}}}}
- wait: 3s
- apply: {apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 2,
    selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: 'app:v1'}]}}}}
- wait: 5s
- read: {object: deployments/web, field: /status/collisionCount}

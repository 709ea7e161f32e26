about: A Pod that cannot run elsewhere waits for its toleration, and so does its replacement. One that tolerates the dead node is replaced once, on another.
nodes: {count: 3, zones: [a, b, c], replaceAfterSeconds: 15}
show: [nodes, pods]
dependsOnTime: true
steps:
- apply: {apiVersion: apps/v1, kind: Deployment, metadata: {name: named}, spec: {replicas: 1, selector: {matchLabels: {app: named}},
    template: {metadata: {labels: {app: named}}, spec: {terminationGracePeriodSeconds: 2, containers: [{name: c, image: 'app:v1'}],
      nodeName: node-0}}}}
- apply: {apiVersion: apps/v1, kind: Deployment, metadata: {name: selected}, spec: {replicas: 1, selector: {matchLabels: {app: selected}},
    template: {metadata: {labels: {app: selected}}, spec: {terminationGracePeriodSeconds: 2, containers: [{name: c, image: 'app:v1'}],
      nodeSelector: {kubernetes.io/hostname: node-0}}}}}
- apply: {apiVersion: apps/v1, kind: Deployment, metadata: {name: tolerant}, spec: {replicas: 1, selector: {matchLabels: {app: tolerant}},
    template: {metadata: {labels: {app: tolerant}}, spec: {terminationGracePeriodSeconds: 2, containers: [{name: c, image: 'app:v1'}],
      tolerations: [{operator: Exists, effect: NoSchedule}],
      affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100,
        preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node-0]}]}}]}}}}}}
- wait: 10s
- lose: node-0
- wait: 11m

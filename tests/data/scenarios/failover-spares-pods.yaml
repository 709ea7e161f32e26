about: A Pod's own toleration counts, even if it equals the default. Pods without an owner, with an identity or with an exclusive volume keep the default, and an identity never exists twice.
nodes: {count: 3, zones: [a, b, c], replaceAfterSeconds: 15}
show: [nodes, pods]
dependsOnTime: true
steps:
- patch: {object: nodes/node-1, merge: {spec: {unschedulable: true}}}
- patch: {object: nodes/node-2, merge: {spec: {unschedulable: true}}}
- wait: 10s
- apply: {apiVersion: apps/v1, kind: Deployment, metadata: {name: plain}, spec: {replicas: 1, selector: {matchLabels: {app: plain}},
    template: {metadata: {labels: {app: plain}}, spec: {terminationGracePeriodSeconds: 2, containers: [{name: c, image: 'app:v1'}]}}}}
- apply: {apiVersion: apps/v1, kind: Deployment, metadata: {name: minute}, spec: {replicas: 1, selector: {matchLabels: {app: minute}},
    template: {metadata: {labels: {app: minute}}, spec: {terminationGracePeriodSeconds: 2, containers: [{name: c, image: 'app:v1'}],
      tolerations: [{key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 60}]}}}}
- apply: {apiVersion: apps/v1, kind: Deployment, metadata: {name: five-minutes}, spec: {replicas: 1, selector: {matchLabels: {app: five-minutes}},
    template: {metadata: {labels: {app: five-minutes}}, spec: {terminationGracePeriodSeconds: 2, containers: [{name: c, image: 'app:v1'}],
      tolerations: [{key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 300}]}}}}
- apply: {apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {replicas: 1, selector: {matchLabels: {app: db}},
    template: {metadata: {labels: {app: db}}, spec: {terminationGracePeriodSeconds: 2, containers: [{name: c, image: 'app:v1'}]}}}}
- apply: {apiVersion: v1, kind: PersistentVolume, metadata: {name: data}, spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /data}}}
- apply: {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {storageClassName: '', accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
- apply: {apiVersion: apps/v1, kind: Deployment, metadata: {name: volume}, spec: {replicas: 1, selector: {matchLabels: {app: volume}},
    template: {metadata: {labels: {app: volume}}, spec: {terminationGracePeriodSeconds: 2, containers: [{name: c, image: 'app:v1'}],
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]}}}}
- apply: {apiVersion: v1, kind: Pod, metadata: {name: bare}, spec: {nodeName: node-0, containers: [{name: c, image: 'app:v1'}]}}
- wait: 10s
- patch: {object: nodes/node-1, merge: {spec: {unschedulable: false}}}
- patch: {object: nodes/node-2, merge: {spec: {unschedulable: false}}}
- wait: 10s
- lose: node-0
- wait: 6m

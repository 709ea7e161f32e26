about: A node takes as many volumes of a driver as its CSINode says. Pods that share one count once; a Pod with another one waits until the last of them is gone.
nodes: {count: 1}
show: [pods]
steps:
- apply: {apiVersion: storage.k8s.io/v1, kind: CSINode, metadata: {name: node-0}, spec: {drivers: [{name: boats.example.com, nodeID: node-0, allocatable: {count: 1}}]}}
- apply: {apiVersion: v1, kind: PersistentVolume, metadata: {name: one}, spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi},
    storageClassName: '', csi: {driver: boats.example.com, volumeHandle: one}}}
- apply: {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: one}, spec: {accessModes: [ReadWriteOnce], storageClassName: '', volumeName: one, resources: {requests: {storage: 1Gi}}}}
- apply: {apiVersion: v1, kind: PersistentVolume, metadata: {name: two}, spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi},
    storageClassName: '', csi: {driver: boats.example.com, volumeHandle: two}}}
- apply: {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: two}, spec: {accessModes: [ReadWriteOnce], storageClassName: '', volumeName: two, resources: {requests: {storage: 1Gi}}}}
- wait: 1m
- apply: {apiVersion: v1, kind: Pod, metadata: {name: first}, spec: {volumes: [{name: d, persistentVolumeClaim: {claimName: one}}], containers: [{name: c, image: 'app:v1'}]}}
- wait: 5m
- apply: {apiVersion: v1, kind: Pod, metadata: {name: sharing}, spec: {volumes: [{name: d, persistentVolumeClaim: {claimName: one}}], containers: [{name: c, image: 'app:v1'}]}}
- apply: {apiVersion: v1, kind: Pod, metadata: {name: other}, spec: {volumes: [{name: d, persistentVolumeClaim: {claimName: two}}], containers: [{name: c, image: 'app:v1'}]}}
- wait: 2m
- read: {object: pods/other, field: /status/conditions/*/message}
- delete: {object: pods/first}
# Not a whole minute, when the scheduler retries by itself and then backs off.
- wait: 30s
- delete: {object: pods/sharing}
- wait: 15s

about: A claim of an NFS class gets its volume at once, Pods on two nodes share it, and it grows.
duties: [nfs-volumes]
show: [persistentvolumeclaims, pods]
steps:
- apply: {apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: shared}, provisioner: barque.dev/nfs, allowVolumeExpansion: true,
    parameters: {server: 192.0.2.1, path: /export}}
- apply: {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
    spec: {storageClassName: shared, accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}}
- wait: 5s
- apply: {apiVersion: v1, kind: Pod, metadata: {name: first}, spec: {nodeSelector: {kubernetes.io/hostname: node-0},
    volumes: [{name: d, persistentVolumeClaim: {claimName: data}}], containers: [{name: c, image: 'app:v1', volumeMounts: [{name: d, mountPath: /data}]}]}}
- apply: {apiVersion: v1, kind: Pod, metadata: {name: second}, spec: {nodeSelector: {kubernetes.io/hostname: node-1},
    volumes: [{name: d, persistentVolumeClaim: {claimName: data}}], containers: [{name: c, image: 'app:v1', volumeMounts: [{name: d, mountPath: /data}]}]}}
- wait: 5m
- patch: {object: persistentvolumeclaims/data, merge: {spec: {resources: {requests: {storage: 2Gi}}}}}
- wait: 5s

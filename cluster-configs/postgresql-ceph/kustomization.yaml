# ../postgresql/fenced.yaml on the StorageClass `ceph`, for `kubectl apply -k`. See docs/applications/ceph.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../postgresql]
patches:
  - target: {kind: StatefulSet, name: postgresql}
    patch: |
      - {op: replace, path: /spec/volumeClaimTemplates/0/spec/storageClassName, value: ceph}
      # A new file system belongs to root. Only the first mount changes that, before there is a data directory.
      - {op: add, path: /spec/template/spec/securityContext/fsGroup, value: 999}
      - {op: add, path: /spec/template/spec/securityContext/fsGroupChangePolicy, value: OnRootMismatch}

# ../postgresql/fenced.yaml on the StorageClass `ceph`. See docs/applications/ceph.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../postgresql]
patches:
  - target: {kind: StatefulSet, name: postgresql}
    patch: |
      - {op: replace, path: /spec/volumeClaimTemplates/0/spec/storageClassName, value: ceph}

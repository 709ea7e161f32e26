# The base of ../postgresql-ceph.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [fenced.yaml]

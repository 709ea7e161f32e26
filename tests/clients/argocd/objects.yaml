apiVersion: v1
kind: ConfigMap
metadata: {name: argocd-cm, labels: {app.kubernetes.io/part-of: argocd}}
---
apiVersion: v1
kind: Secret
metadata: {name: argocd-secret, labels: {app.kubernetes.io/part-of: argocd}}
stringData: {server.secretkey: unused}
---
apiVersion: argoproj.io/v1alpha1
kind: AppProject
metadata: {name: default}
spec: {}
---
apiVersion: argoproj.io/v1alpha1
kind: ApplicationSet
metadata: {name: harbours}
spec:
  generators:
  - list: {elements: [{harbour: kiel}, {harbour: riga}]}
  # No finalizers: who would take them away does not run here.
  syncPolicy: {preserveResourcesOnDeletion: true}
  template:
    metadata: {name: "{{harbour}}"}
    spec:
      project: default
      source: {repoURL: "https://example.com/harbours.git", path: "{{harbour}}"}
      destination: {server: "https://kubernetes.default.svc", namespace: "{{harbour}}"}

# Test hosts have no NFS client, so PostgreSQL's claim gets a directory that all of them share.
apiVersion: v1
kind: PersistentVolume
metadata:
  name: shared
  annotations: {barque.dev/shared-paths: "@SHARE@"}
spec:
  storageClassName: nfs
  accessModes: [ReadWriteOnce]
  capacity: {storage: 10Gi}
  hostPath: {path: "@SHARE@", type: Directory}
---
apiVersion: v1
kind: Secret
metadata: {name: postgresql}
stringData: {password: secret}
---
apiVersion: v1
kind: Service
metadata: {name: postgresql-outside}
spec:
  type: NodePort
  selector: {app: postgresql}
  ports: [{port: 5432, nodePort: 30432}]
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: controller}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: controller}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, namespace: default, name: controller}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: controller}
data:
  config.yaml: |
    apiVersion: kubescheduler.config.k8s.io/v1
    kind: KubeSchedulerConfiguration
    leaderElection: {resourceNamespace: default, resourceName: controller}
    profiles: [{schedulerName: upstream}]
---
# The controller with a Lease is Kubernetes' own scheduler. The CronJob runs only while that works.
apiVersion: apps/v1
kind: Deployment
metadata: {name: controller}
spec:
  replicas: 2
  selector:
    matchLabels: {app: controller}
  template:
    metadata:
      labels: {app: controller}
    spec:
      serviceAccountName: controller
      containers:
        - name: controller
          # For its C library.
          image: localhost/barque/postgresql:17
          command: [/kube-scheduler, --config=/config/config.yaml, --secure-port=0]
          volumeMounts:
            - {name: program, mountPath: /kube-scheduler, readOnly: true}
            - {name: config, mountPath: /config}
      volumes:
        - {name: program, hostPath: {path: "@SCHEDULER@", type: File}}
        - {name: config, configMap: {name: controller}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: report}
spec:
  schedule: "* * * * *"
  jobTemplate:
    spec:
      template:
        spec:
          schedulerName: upstream
          restartPolicy: OnFailure
          containers:
            - {name: report, image: "barque-test/busybox:1", command: [timeout, "10", wget, -qO-, "http://site/"]}

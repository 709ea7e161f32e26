# PostgreSQL as three replicas under Patroni, each on a node-local volume. See docs/applications/postgresql.md.
apiVersion: v1
kind: ServiceAccount
metadata: {name: patroni}
---
# Patroni keeps its leader lock and settings in Endpoints, and each member's state on its Pod.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: patroni}
rules:
  - apiGroups: [""]
    resources: [endpoints, pods]
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [endpoints]
    verbs: [create]
  - apiGroups: [""]
    resources: [endpoints]
    resourceNames: [patroni, patroni-config, patroni-failover, patroni-failsafe, patroni-sync]
    verbs: [patch, update, delete]
  - apiGroups: [""]
    resources: [pods]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: patroni}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: patroni}
subjects: [{kind: ServiceAccount, name: patroni}]
---
# The primary. It has no selector: Patroni writes its Endpoints together with the leader lock.
apiVersion: v1
kind: Service
metadata: {name: patroni}
spec:
  ports: [{name: postgresql, port: 5432}]
---
# The standbys, for reads that may lag.
apiVersion: v1
kind: Service
metadata: {name: patroni-replicas}
spec:
  selector: {app: patroni, role: replica}
  ports: [{name: postgresql, port: 5432}]
---
# Patroni expects a Service beside the Endpoints that hold its settings.
apiVersion: v1
kind: Service
metadata: {name: patroni-config}
spec: {clusterIP: None}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: patroni}
data:
  patroni.yaml: |
    scope: patroni
    kubernetes:
      use_endpoints: true
      labels: {app: patroni}
      ports: [{name: postgresql, port: 5432}]
    restapi: {listen: "0.0.0.0:8008"}
    watchdog: {mode: "off"}
    postgresql:
      listen: 0.0.0.0:5432
      data_dir: /data/postgresql
      pgpass: /tmp/pgpass
      pg_hba:
        - local all all peer
        - host all all all scram-sha-256
        - host replication replicator all scram-sha-256
      # Or the primary's vacuum would cancel a standby's dump.
      parameters: {hot_standby_feedback: "on"}
    # Read only once. Change these later with `patronictl edit-config`.
    bootstrap:
      method: script
      script: {command: bash /config/bootstrap.sh, no_params: true}
      dcs:
        # The primary's lock lasts 20 s, the least that Patroni allows.
        ttl: 20
        loop_wait: 4
        retry_timeout: 8
        # A commit waits for one standby, and only that standby can be promoted.
        synchronous_mode: true
        synchronous_mode_strict: true
        # Without the control plane, the primary stays as long as it reaches both standbys.
        failsafe_mode: true
        postgresql:
          use_pg_rewind: true
          parameters:
            # Limits the WAL that is kept for an absent standby.
            max_slot_wal_keep_size: 4GB
  # Creates the database, with the contents of a dump if Barque has restored one into the volume.
  # The directory gets its name only when it is complete, so half a database is never served.
  bootstrap.sh: |
    set -euo pipefail
    new=/data/postgresql.new
    rm -rf $new
    initdb --pgdata=$new --data-checksums --auth-local=peer --auth-host=scram-sha-256
    if [ -e /data/dump.sql ]; then
      pg_ctl --pgdata=$new --timeout=3600 --options="-c listen_addresses= -c unix_socket_directories=/tmp" start
      trap 'pg_ctl --pgdata=$new --mode=immediate stop' ERR
      sed '0,/^CREATE ROLE postgres;$/{//d}' /data/dump.sql | psql --host=/tmp --quiet --set=ON_ERROR_STOP=1 --output=/dev/null
      pg_ctl --pgdata=$new --timeout=3600 stop
    fi
    mv -T $new /data/postgresql
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: patroni}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: patroni}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: patroni}
spec:
  replicas: 3
  serviceName: patroni-config
  # Or a Pod on a dead node would keep the later ones from being replaced.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: patroni}
  template:
    metadata:
      labels: {app: patroni, cluster-name: patroni}
      annotations:
        # A standby that has lost its primary would dump old data as new.
        # A replica that is ready has the database, and no longer needs a dump that was restored.
        barque.dev/backup-command: curl -fsS -o /dev/null localhost:8008/readiness && rm -f /data/dump.sql && pg_dumpall
        barque.dev/backup-file: dump.sql
    spec:
      serviceAccountName: patroni
      # The variables of the Service `patroni` would begin like Patroni's own.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext: {runAsUser: 999, runAsGroup: 999, runAsNonRoot: true}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: patroni}
      containers:
        - name: patroni
          image: localhost/barque/postgresql:17
          command: [patroni, /config/patroni.yaml]
          env:
            - {name: PATRONICTL_CONFIG_FILE, value: /config/patroni.yaml}
            - name: PATRONI_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: PATRONI_KUBERNETES_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - name: PATRONI_KUBERNETES_POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            - {name: PATRONI_POSTGRESQL_CONNECT_ADDRESS, value: "$(PATRONI_KUBERNETES_POD_IP):5432"}
            - {name: PATRONI_RESTAPI_CONNECT_ADDRESS, value: "$(PATRONI_KUBERNETES_POD_IP):8008"}
            - {name: PATRONI_SUPERUSER_USERNAME, value: postgres}
            - name: PATRONI_SUPERUSER_PASSWORD
              valueFrom:
                secretKeyRef: {name: postgresql, key: password}
            - {name: PATRONI_REPLICATION_USERNAME, value: replicator}
            - name: PATRONI_REPLICATION_PASSWORD
              valueFrom:
                secretKeyRef: {name: postgresql, key: replication-password}
            - {name: PATRONI_RESTAPI_USERNAME, value: patroni}
            - name: PATRONI_RESTAPI_PASSWORD
              valueFrom:
                secretKeyRef: {name: postgresql, key: patroni-password}
          ports:
            - {name: postgresql, containerPort: 5432}
            - {name: patroni, containerPort: 8008}
          readinessProbe:
            httpGet: {path: /readiness, port: patroni}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /config}
            - {name: shm, mountPath: /dev/shm}
      volumes:
        - name: config
          configMap: {name: patroni}
        # Parallel queries need more than a container's default of 64 MiB.
        - name: shm
          emptyDir: {medium: Memory, sizeLimit: 256Mi}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        storageClassName: node-local
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}

# PostgreSQL as one Pod on NFS, which moves to another node when its own dies. See docs/applications/postgresql.md.
apiVersion: v1
kind: Service
metadata: {name: postgresql}
spec:
  selector: {app: postgresql}
  ports: [{name: postgresql, port: 5432}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: postgresql}
spec:
  # Never more: a second Pod would be a second, unrelated database behind the same Service.
  replicas: 1
  serviceName: postgresql
  selector:
    matchLabels: {app: postgresql}
  template:
    metadata:
      labels: {app: postgresql}
      annotations:
        barque.dev/failover: fence
        barque.dev/backup-command: pg_dumpall
        barque.dev/backup-file: dump.sql
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      # No fsGroup: PostgreSQL refuses a data directory that its group can write to.
      securityContext: {runAsUser: 999, runAsGroup: 999, runAsNonRoot: true}
      containers:
        - name: postgresql
          image: localhost/barque/postgresql:17
          command:
            - bash
            - -euc
            - |
              # The directory gets its name only when it is complete, so an interrupted first start is repeated.
              if [ ! -e "$PGDATA" ]; then
                rm -rf "$PGDATA.new"
                initdb --pgdata="$PGDATA.new" --data-checksums --auth-local=peer --auth-host=scram-sha-256 \
                  --pwfile=<(printenv PASSWORD)
                echo 'host all all all scram-sha-256' >>"$PGDATA.new/pg_hba.conf"
                sync "$PGDATA.new/pg_hba.conf"
                mv -T "$PGDATA.new" "$PGDATA"
              fi
              # PostgreSQL replaces the lock file that a crash has left, unless it is empty.
              [ -s "$PGDATA/postmaster.pid" ] || rm -f "$PGDATA/postmaster.pid"
              # By default, crash recovery begins by syncing each file, which is slow on NFS.
              exec postgres -c listen_addresses='*' -c recovery_init_sync_method=syncfs
          env:
            # Below the volume's root, which this user does not own.
            - {name: PGDATA, value: /data/postgresql}
            - name: PASSWORD
              valueFrom:
                secretKeyRef: {name: postgresql, key: password}
          ports: [{name: postgresql, containerPort: 5432}]
          # No liveness probe: it would interrupt a long crash recovery.
          readinessProbe:
            exec:
              command: [pg_isready, --quiet]
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: shm, mountPath: /dev/shm}
      volumes:
        # Parallel queries need more than a container's default of 64 MiB.
        - name: shm
          emptyDir: {medium: Memory, sizeLimit: 256Mi}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        storageClassName: nfs
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}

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
  # For restore.py.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list]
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
      # Or a clone would wait minutes for the primary's checkpoint.
      basebackup: {checkpoint: fast}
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
  # Creates an empty database. The directory gets its name only when it is complete.
  bootstrap.sh: |
    set -eu
    new=/data/postgresql.new
    rm -rf $new
    initdb --pgdata=$new --data-checksums --auth-local=peer --auth-host=scram-sha-256
    date +%s >$new/created-empty
    sync $new/created-empty
    mv -T $new /data/postgresql
  # Loads the dump on standard input into a directory that no client reaches.
  load.sh: |
    set -euo pipefail
    export PGDATA=/data/restore/postgresql PGHOST=/tmp PGCTLTIMEOUT=3600
    dump=/data/restore/dump.sql
    # An interrupted run may have left its server.
    while pkill -QUIT --full "postgres -D $PGDATA"; do sleep 1; done
    rm -rf /data/restore /tmp/.s.PGSQL.*
    mkdir -m 700 /data/restore
    cat >$dump
    tail -n 5 $dump | grep -x -e '-- PostgreSQL database cluster dump complete' ||
      { echo 'the dump is truncated' >&2; exit 1; }
    initdb --data-checksums --auth-local=peer --auth-host=scram-sha-256
    pg_ctl start -D $PGDATA --log=/data/restore/log --options='-c listen_addresses= -k /tmp'
    trap 'pg_ctl stop --mode=immediate' ERR
    sql() { psql --quiet --set=ON_ERROR_STOP=1 --output=/dev/null; }
    sed '0,/^CREATE ROLE postgres;$/{//d}' $dump | sql
    # Patroni logs in with the Secret's passwords, which may differ from the dump's.
    sql <<'END'
    \getenv superuser PATRONI_SUPERUSER_PASSWORD
    \getenv replication PATRONI_REPLICATION_PASSWORD
    SELECT 'CREATE ROLE replicator' WHERE to_regrole('replicator') IS NULL \gexec
    ALTER ROLE postgres PASSWORD :'superuser';
    ALTER ROLE replicator LOGIN REPLICATION PASSWORD :'replication';
    END
    pg_ctl stop
  restore.py: |
    """Waits until this replica has the database. If all are empty, the one with the newest dump loads it.

    Each replica offers its dump's time on a port: unlike an annotation, that cannot outlive the command.
    """
    import json, math, os, re, shutil, ssl, subprocess, sys, threading, time
    from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
    from pathlib import Path
    from urllib.error import HTTPError
    from urllib.request import Request, urlopen

    NAME, NAMESPACE = os.environ["PATRONI_NAME"], os.environ["PATRONI_KUBERNETES_NAMESPACE"]
    TAKEN = int(os.environ["BARQUE_BACKUP_TIME"])
    DATA, NEW, FORCE = Path("/data/postgresql"), Path("/data/restore/postgresql"), Path("/tmp/force-restore")
    ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
    STATUS = "http://127.0.0.1:8008/patroni"
    PORT = 8009

    def fetch(request, context=None):
        with urlopen(request, timeout=10, context=context) as response:
            return json.load(response)

    def api(method, path, body=None):
        url = f"https://{os.environ['KUBERNETES_PORT'].removeprefix('tcp://')}/api/v1/namespaces/{NAMESPACE}/{path}"
        request = Request(url, method=method, headers={"Authorization": "Bearer " + (ACCOUNT / "token").read_text()})
        if body:
            request.data = json.dumps(body).encode()
            request.add_header("Content-Type", "application/merge-patch+json")
        # Verifies the CA and the address. Python's default context also demands an Authority Key Identifier.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(ACCOUNT / "ca.crt")
        try:
            return fetch(request, context)
        except HTTPError as error:
            if (method, error.code) != ("DELETE", 404):
                raise

    def own_offer():
        """None if there is data, a primary, or a clone in progress, whose failure would delete DATA."""
        try:
            patroni = fetch(STATUS)
        except OSError:
            return None
        if any(DATA.glob("*")) or not patroni.get("cluster_unlocked") or patroni["state"] == "creating replica":
            return None
        return math.inf if FORCE.exists() else TAKEN

    class Offer(BaseHTTPRequestHandler):
        def do_GET(self):
            # A lost Pod's address may belong to another by now.
            offer = own_offer() if self.path == f"/{NAMESPACE}/{NAME}" else None
            self.send_response_only(200)
            self.end_headers()
            self.wfile.write(json.dumps(offer).encode())

    def offer_of(name):
        try:
            return fetch(f"http://{api('GET', f'pods/{name}')['status']['podIP']}:{PORT}/{NAMESPACE}/{name}")
        except (OSError, KeyError, ValueError):
            return None

    def reason_to_wait():
        # Claims, because a replica without a Pod may have the database too.
        claims = api("GET", "persistentvolumeclaims?labelSelector=app%3Dpatroni")["items"]
        names = {NAME} | {claim["metadata"]["name"].removeprefix("data-") for claim in claims}
        offers = {name: offer_of(name) for name in sorted(names)}
        unknown = [name for name in offers if offers[name] is None]
        if NAME in unknown or (unknown and not FORCE.exists()):
            return f"{', '.join(unknown)} may have the database"
        newest = max(offers, key=lambda name: offers[name] or 0)
        return None if newest == NAME else f"{newest} loads its dump"

    def commit():
        # These name who may be promoted, and from what WAL position.
        for name in ("patroni", "patroni-sync", "patroni-failover"):
            api("DELETE", f"endpoints/{name}")
        # Never removed: without `initialize`, any replica would create an empty database.
        identifier = re.search(r"system identifier: +(\d+)", subprocess.check_output(["pg_controldata", NEW], text=True))[1]
        api("PATCH", "endpoints/patroni-config", {"metadata": {"annotations": {"initialize": identifier, "history": None}}})
        NEW.rename(DATA)
        subprocess.check_call(["sync", DATA.parent])

    def log(message):
        Path("/proc/1/fd/1").write_text(f"restore: {message}\n")

    threading.Thread(target=ThreadingHTTPServer(("", PORT), Offer).serve_forever, daemon=True).start()
    loaded = False
    while True:
        try:
            if fetch(STATUS)["state"] == "running":
                break
            if reason := reason_to_wait():
                log(f"waiting: {reason}")
            elif loaded:
                commit()
            else:
                log("loading the dump")
                load = ["flock", "--close", "/tmp/load.lock", "bash", "/config/load.sh"]
                if status := subprocess.call(load, stdout=subprocess.DEVNULL):
                    sys.exit(status)
                # That may have taken hours, so the others are checked again before the commit.
                loaded = True
        except OSError as error:
            log(f"retrying: {error}")
        time.sleep(3)
    shutil.rmtree(NEW.parent, ignore_errors=True)
    FORCE.unlink(missing_ok=True)
    created = DATA / "created-empty"
    if created.exists() and int(created.read_text()) > TAKEN:
        sys.exit("Patroni created a new database after this backup; to replace it, restore all replicas together")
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
        barque.dev/backup-command: curl -fsS -o /dev/null localhost:8008/readiness && pg_dumpall
        barque.dev/backup-file: dump.sql
        barque.dev/restore-command: flock /tmp/restore.lock python3 /config/restore.py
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
            - {name: restore, containerPort: 8009}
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

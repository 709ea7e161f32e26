"""Who writes what: the audit logs of both systems while their controllers and schedulers work.

Admission sees the same user and subresource as the audit log. There is no kubelet, so nodes' writes are not compared.
With --control both servers share one log, so that only checks that Kubernetes makes all of WRITES.
"""

import collections
import json
import pathlib
import time

from pair import Pair, Server
from systems import Kubernetes, upstream

NAMESPACE = "/api/v1/namespaces/actors"
APPS = "/apis/apps/v1/namespaces/actors"
BATCH = "/apis/batch/v1/namespaces/actors"
# What follows from `work` in any order of events, as USER RESOURCE...; the accounts are those of kube-system.
WRITES = """
    clusterrole-aggregation-controller clusterroles
    daemon-set-controller controllerrevisions daemonsets/status pods
    deployment-controller deployments/status replicasets
    disruption-controller poddisruptionbudgets/status
    endpoint-controller endpoints
    endpointslice-controller endpointslices
    generic-garbage-collector pods replicasets
    horizontal-pod-autoscaler deployments/scale horizontalpodautoscalers/status
    job-controller jobs/status pods
    namespace-controller namespaces/finalize
    persistent-volume-binder persistentvolumeclaims persistentvolumeclaims/status persistentvolumes persistentvolumes/status
    pvc-protection-controller persistentvolumeclaims
    replicaset-controller pods replicasets/status
    resourcequota-controller resourcequotas/status
    root-ca-cert-publisher configmaps
    service-account-controller serviceaccounts
    statefulset-controller controllerrevisions pods statefulsets/status
    system:kube-scheduler pods/binding pods/status
    ttl-controller nodes
"""
# A write that Barque has not made by then is a difference.
TIMEOUT_SECONDS = 30


def configure(place: pathlib.Path, config: dict, options: dict) -> None:
    rule = {"level": "Metadata", "verbs": ["create", "update", "patch", "delete", "deletecollection"]}
    policy = place / "audit-policy.json"
    policy.write_text(json.dumps({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": ["RequestReceived"], "rules": [rule]}))
    del config["duties"]
    config["identities"] = {"kubernetes": True}
    config["audit"] = {"policyFile": str(policy), "logFile": str(place / "barque.audit")}
    options |= {"audit-policy-file": policy, "audit-log-path": place / "kubernetes.audit"}


def start_controllers(system: Kubernetes) -> None:
    """With the credentials that kubeadm gives them."""
    programs = {
        "kube-scheduler": [],
        "kube-controller-manager": [
            "--use-service-account-credentials",
            f"--root-ca-file={system.pki}/ca.crt",
            f"--service-account-private-key-file={system.pki}/accounts.key",
            f"--flex-volume-plugin-dir={system.directory}/volume-plugins",
        ],
    }
    for program, options in programs.items():
        common = [f"--kubeconfig={system.kubeconfig_of(program)}", "--secure-port=0", "--leader-elect=false", "--kube-api-qps=1000", "--kube-api-burst=1000"]
        system.launch(program, upstream(program), *common, *options)


def writes(server: Server) -> dict[str, dict[str, list[str]]]:
    """The verbs and groups of successful writes, by user and resource."""
    found: dict = collections.defaultdict(lambda: {"verbs": [], "groups": []})
    log = server.system.directory.parent / f"{server.system.name.lower()}.audit"
    # The last line may be unfinished.
    for entry in map(json.loads, log.read_text().split("\n")[:-1]):
        if "objectRef" in entry and entry["responseStatus"]["code"] < 300:
            user, about = entry["user"], entry["objectRef"]
            resource = "/".join(filter(None, (about["resource"], about.get("subresource"))))
            seen = found[f"{user['username'].removeprefix('system:serviceaccount:kube-system:')} {resource}"]
            seen["verbs"] = sorted({*seen["verbs"], entry["verb"]})
            seen["groups"] = user["groups"]
    return dict(found)


def workload(name: str, **spec: object) -> dict:
    pod = {"containers": [{"name": "a", "image": "a"}], "tolerations": [{"operator": "Exists"}]}
    template = {"metadata": {"labels": {"app": name}}, "spec": pod}
    return {"metadata": {"name": name}, "spec": {"selector": {"matchLabels": {"app": name}}, "template": template, **spec}}


def work(pair: Pair) -> None:
    room = {"cpu": "4", "memory": "4Gi", "pods": "100"}
    pair.prepare("POST", "/api/v1/nodes", {"metadata": {"name": "n1"}, "status": {"capacity": room, "allocatable": room}})
    pair.prepare("POST", "/api/v1/namespaces", {"metadata": {"name": "actors"}})
    pair.until("the default account", lambda server: server.send("GET", f"{NAMESPACE}/serviceaccounts/default").ok)
    storage = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
    volume = storage | {"capacity": {"storage": "1Gi"}, "hostPath": {"path": "/data"}}
    claim = storage | {"resources": {"requests": {"storage": "1Gi"}}}
    job = workload("job")["spec"]["template"]
    job["spec"] |= {"restartPolicy": "Never", "nodeSelector": {"no": "node"}}
    scaler = {"minReplicas": 2, "maxReplicas": 3, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}}
    for path, name, spec in [
        (f"{NAMESPACE}/resourcequotas", "quota", {"hard": {"secrets": "10"}}),
        ("/api/v1/persistentvolumes", "data", volume),
        (f"{NAMESPACE}/persistentvolumeclaims", "data", claim),
        (f"{NAMESPACE}/services", "web", {"selector": {"app": "web"}, "ports": [{"port": 80}]}),
        (f"{APPS}/deployments", "web", workload("web")["spec"]),
        (f"{APPS}/statefulsets", "db", workload("db")["spec"]),
        (f"{APPS}/daemonsets", "agent", workload("agent")["spec"]),
        (f"{BATCH}/jobs", "job", {"template": job}),
        ("/apis/autoscaling/v2/namespaces/actors/horizontalpodautoscalers", "web", scaler),
        ("/apis/policy/v1/namespaces/actors/poddisruptionbudgets", "web", {"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}}),
    ]:
        pair.prepare("POST", path, {"metadata": {"name": name}, "spec": spec})
    pair.until("the autoscaler", lambda server: server.get(f"{APPS}/deployments/web").get("status", {}).get("replicas") == 2)
    pair.prepare("DELETE", f"{APPS}/deployments/web")
    pair.prepare("DELETE", f"{NAMESPACE}/persistentvolumeclaims/data")
    pair.prepare("POST", "/api/v1/namespaces", {"metadata": {"name": "gone"}})
    pair.prepare("DELETE", "/api/v1/namespaces/gone")
    pair.until("the namespace's end", lambda server: server.send("GET", "/api/v1/namespaces/gone").status == 404)


def ask(pair: Pair) -> None:
    for server in pair.servers:
        if isinstance(server.system, Kubernetes):
            start_controllers(server.system)
    work(pair)
    wanted = [f"{user} {resource}" for user, *resources in map(str.split, WRITES.strip().splitlines()) for resource in resources]
    deadline = time.monotonic() + TIMEOUT_SECONDS
    pair.until("all writes", lambda server: set(wanted) <= set(writes(server)) or (server is pair.barque and time.monotonic() > deadline))
    ours, theirs = map(writes, pair.servers)
    for write in wanted:
        pair.report.add(f"writes: {write}", {}, ours.get(write), theirs[write])
    # Both API servers write as system:apiserver.
    masters = [
        sorted(write for write, seen in found.items() if "system:masters" in seen["groups"] and write.startswith("system:") and not write.startswith("system:apiserver "))
        for found in (ours, theirs)
    ]
    pair.report.add("writes: built-in members of system:masters", {}, *masters)

"""Starts either system with equivalent settings and the same nodes."""

import concurrent.futures
import contextlib
import http.client
import json
import os
import pathlib
import re
import sys
import time

from systems import Barque, Kubernetes, System

BARQUE = Barque.name
KUBERNETES = Kubernetes.name
NAMES = [BARQUE, KUBERNETES]
# The cluster of an `--against` without a label, and the bare servers.
OTHER = "other Barque"
FLOOR = "floor"
MEMBERS = 3
NODE_CLIENTS = 12
# Ten times the default seats, so that API Priority and Fairness queues no request of any row.
KUBERNETES_SEATS = {"max-requests-inflight": 4000, "max-mutating-requests-inflight": 2000}
# A system is idle when it stays below both for a second.
IDLE_CORES = 0.3
IDLE_WRITES = 5
SETTLE_SECONDS = 30


class MeasurementError(Exception):
    """A measurement has no valid result."""


def slug(name: str) -> str:
    """The name of a system's directory. It has no dot, since systems.py replaces a suffix."""
    return re.sub(r"\W", "-", name)


def start(name: str, directory: pathlib.Path, stack: contextlib.ExitStack, program: str | None) -> System:
    """Node lifecycle is off, since nodes send no heartbeats. Pod CIDRs and GOAWAY are off by default in Kubernetes."""
    if name != KUBERNETES:
        os.environ["BARQUE_DISABLE"] = "ingress"
        duties = ["*", "-nodelifecycle", "-node-lease", "-taint-eviction-controller", "-nodeipam"]
        config = {"duties": duties, "connections": {"goawayChance": 0.0}}
        barque = Barque(directory, stack, MEMBERS, config, program)
        barque.name = name
        return barque
    system = Kubernetes(directory, stack, MEMBERS, KUBERNETES_SEATS)
    system.start_controllers("*,-node-lifecycle-controller,-taint-eviction-controller")
    return system


def connect(system: System) -> contextlib.closing[http.client.HTTPSConnection]:
    return contextlib.closing(http.client.HTTPSConnection(system.urls()[0].removeprefix("https://"), context=system.tls, timeout=60))


def request(connection: http.client.HTTPSConnection, method: str, path: str, body: dict | None = None) -> dict:
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    connection.request(method, path, json.dumps(body).encode() if body else None, {"Content-Type": kind})
    response = connection.getresponse()
    text = response.read().decode()
    if response.status not in (200, 201):
        raise MeasurementError(f"{method} {path}: {response.status} {text}")
    return json.loads(text)


def node(name: str, max_pods: int) -> dict:
    resources = {"cpu": "32", "memory": "128Gi", "pods": str(max_pods)}
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux"}},
        "status": {"capacity": resources, "allocatable": resources, "conditions": [{"type": "Ready", "status": "True"}]},
    }


def add_nodes(system: System, count: int, pods: int) -> None:
    """Creates Ready nodes that have no kubelet, with room for `pods` in all."""

    def add(first: int) -> None:
        with connect(system) as connection:
            for number in range(first, count, NODE_CLIENTS):
                name = f"node-{number}"
                request(connection, "POST", "/api/v1/nodes", node(name, max(110, pods // count + 1)))
                # Admission taints a new node, and only the node lifecycle controller would undo that.
                stored = request(connection, "PATCH", f"/api/v1/nodes/{name}", {"spec": {"taints": None}})
                if stored.get("spec", {}).get("taints") or not stored["status"].get("allocatable"):
                    raise MeasurementError(f"{name} is not schedulable: {stored}")

    with concurrent.futures.ThreadPoolExecutor(NODE_CLIENTS) as pool:
        list(pool.map(add, range(NODE_CLIENTS)))


def process_usage(pid: int) -> tuple[float, float]:
    """CPU seconds and resident MiB; fails if it has exited."""
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()
    if fields[0] == "Z":
        raise MeasurementError(f"process {pid} has exited")
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK"), int(fields[21]) * os.sysconf("SC_PAGE_SIZE") / 2**20


def usage(system: System) -> tuple[float, float]:
    """The same of all server processes."""
    seconds, mib = zip(*map(process_usage, system.pids()), strict=True)
    return sum(seconds), sum(mib)


def settle(system: System) -> None:
    """Waits until earlier work has ended, so that it is not charged to the next measurement."""
    with connect(system) as connection:

        def progress() -> tuple[float, int]:
            return usage(system)[0], int(request(connection, "GET", "/api/v1/namespaces?limit=1")["metadata"]["resourceVersion"])

        before = progress()
        for _ in range(SETTLE_SECONDS):
            time.sleep(1)
            now = progress()
            if now[0] - before[0] < IDLE_CORES and now[1] - before[1] < IDLE_WRITES:
                return
            before = now
    print(f"warning: {system.name} is still busy after {SETTLE_SECONDS} s", file=sys.stderr)


def stable_leader(system: System) -> tuple[str, int]:
    """Name and pid of the Raft leader, once the system is idle and leadership has stopped moving."""
    for _ in range(10):
        system.wait(system.ready)
        leader = system.leader()
        settle(system)
        if leader is not None and leader == system.leader():
            return leader
    raise MeasurementError("no stable leader")

"""Powers off the primary's host under both manifests of docs/applications/postgresql.md, and times the outage.

Run it as root, with `barque dev --hosts 3 --run`, as `make drill-postgresql` does.
"""

import argparse
import dataclasses
import functools
import itertools
import json
import os
import pathlib
import signal
import sys
import time

from cluster import Cluster, Json, condition, resource
from database import IMAGE, Database
from lab import Failure, eventually, expect, run

# For a connection or an insert. After a failover, the client can be this much later than the database.
CLIENT_TIMEOUT_SECONDS = 2
# A fence that a restart has set off comes at most this much later.
LEASE_WAIT_SECONDS = 40


@dataclasses.dataclass
class Hosts(Cluster):
    """The cluster of `barque dev --hosts`. `dist` is its binary."""

    def api_url(self) -> str:
        """None, so kubectl takes the kubeconfig's load balancer."""
        return ""

    def barque(self, *arguments: str) -> str:
        return run(self.dist, *arguments)

    def members(self) -> list[Json]:
        """The masters, and then the agents."""
        found: list[Json] = json.loads((self.kubeconfig.parent / "cluster.json").read_text())
        return found

    def power(self, state: str, node: str) -> None:
        (host,) = [member["host"] for member in self.members() if member["name"] == node]
        self.barque("dev", f"power-{state}", host)

    def stop(self, member: Json) -> None:
        """Stops a master or an agent as systemd does."""
        os.kill(member["pid"], signal.SIGTERM)
        eventually(lambda: expect(f"{member['name']} runs", pathlib.Path(f"/proc/{member['pid']}").exists(), False))

    def restart(self, member: Json) -> None:
        self.stop(member)
        eventually(lambda: self.barque("dev", "restart", member["name"]))
        self.wait_healthy()

    def address(self, avoided: str = "") -> str:
        """Of a node other than `avoided`."""
        node = next(node for node in self.get("nodes")["items"] if node["metadata"]["name"] != avoided)
        return str(next(entry["address"] for entry in node["status"]["addresses"] if entry["type"] == "InternalIP"))

    def wait_healthy(self) -> None:
        def healthy() -> None:
            expect("masters that may fail", json.loads(self.kubectl("get", "--raw=/barque/v1/cluster"))["tolerates"], 1)
            ready = [condition(node["status"], "Ready") for node in self.get("nodes")["items"]]
            expect("ready nodes", ready, ["True"] * 3)

        eventually(healthy)


def fenced(hosts: Hosts, rounds: int) -> None:
    """Test hosts have no NFS client, so the claim gets a directory that all of them share."""
    directory = hosts.kubeconfig.parent / "hosts/shared/postgresql"
    directory.mkdir(parents=True)
    directory.chmod(0o777)
    volume: Json = {"storageClassName": "nfs", "hostPath": {"path": str(directory), "type": "Directory"}}
    volume |= {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "10Gi"}}
    metadata = {"name": "shared", "annotations": {"barque.dev/shared-paths": str(directory)}}
    hosts.apply(resource("PersistentVolume", "shared", metadata=metadata, spec=volume))
    database = Database(hosts, "fenced.yaml", "postgresql", CLIENT_TIMEOUT_SECONDS)
    database.create(hosts.address())
    rolling_restart(hosts, database)
    power_cuts(hosts, database, rounds)


def power_cuts(hosts: Hosts, database: Database, rounds: int) -> None:
    """Times the failovers of a fenced database, and deletes it."""
    seconds = []
    for _ in range(rounds):
        node = hosts.get("pod", "postgresql-0")["spec"]["nodeName"]
        seconds.append(database.survive(functools.partial(hosts.power, "off", node), hosts.address(node)))
        hosts.power("on", node)
        hosts.wait_healthy()
    database.report(seconds)
    database.delete()


def rolling_restart(hosts: Hosts, database: Database) -> None:
    """The restarts of an upgrade must leave the fenced database running."""
    address, started = hosts.address(), "SELECT pg_postmaster_start_time()"
    before = database.query(address, started)
    with database.client(address) as sent:
        for member in hosts.members():
            hosts.restart(member)
        time.sleep(LEASE_WAIT_SECONDS)
        end = time.monotonic()
    expect("PostgreSQL's start after a rolling restart", database.query(address, started), before)
    gap = max(later - earlier for earlier, later in itertools.pairwise([*sent, end]))
    print(f"{database.name}: a rolling restart left it running; longest time between writes: {gap:.1f} s", flush=True)


def patroni(hosts: Hosts, rounds: int) -> None:
    database = Database(hosts, "patroni.yaml", "patroni", CLIENT_TIMEOUT_SECONDS)
    database.create(hosts.address())

    def standbys() -> None:
        states = database.query(hosts.address(), "SELECT sync_state FROM pg_stat_replication WHERE state = 'streaming'")
        expect("the standbys", sorted(states.split()), ["async", "sync"])

    eventually(standbys)
    seconds = []
    for remaining in reversed(range(rounds)):
        primary = hosts.get("endpoints", "patroni")["metadata"]["annotations"]["leader"]
        node = hosts.get("pod", primary)["spec"]["nodeName"]
        seconds.append(database.survive(functools.partial(hosts.power, "off", node), hosts.address(node)))
        if not remaining:
            abandon(hosts, node, f"data-{primary}")
        # After `abandon`, this stands for a new machine: the anti-affinity keeps the replica off the other two.
        hosts.power("on", node)
        hosts.wait_healthy()
        eventually(standbys)
    database.report(seconds)
    print("patroni: the third replica streams again, from a new volume", flush=True)
    database.delete()


def abandon(hosts: Hosts, node: str, claim: str) -> None:
    old = hosts.get("pvc", claim)["metadata"]["uid"]
    eventually(lambda: expect("Ready", condition(hosts.get("node", node)["status"], "Ready"), "Unknown"))
    print(hosts.barque("volume", "abandon", f"--node={node}", "--yes"), flush=True)
    eventually(lambda: expect("a new claim", hosts.get("pvc", claim)["metadata"]["uid"] != old, True))


def main() -> int:
    drills = {"fenced": fenced, "patroni": patroni}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("barque", type=pathlib.Path, help="the binary")
    parser.add_argument("--rounds", type=int, default=5, help="power cuts for each manifest")
    parser.add_argument("--only", choices=drills, help="run only this manifest")
    arguments = parser.parse_args()
    if arguments.rounds < 1:
        parser.error("--rounds must be at least 1")
    if "BARQUE_DEV_DIR" not in os.environ:
        parser.error("BARQUE_DEV_DIR is not set: use `make drill-postgresql`")
    hosts = Hosts([], arguments.barque.resolve(), pathlib.Path(os.environ["BARQUE_DEV_DIR"], "kubeconfig").resolve())
    try:
        hosts.barque("dev", "load", IMAGE)
        hosts.wait_healthy()
        for name in [arguments.only] if arguments.only else drills:
            drills[name](hosts, arguments.rounds)
    except Failure as failure:
        print(f"error: {failure}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())

"""The `storage` scenario: two nodes, a storage server without Barque, and a master that needs no virtual machine.

A step is a function that gets a `Storage`, raises `lab.Failure` if a result is wrong, and is listed in `main.py`'s
STORAGE_CHECKS. `--steps` knows it by the function's name. cluster.py has kubectl and builders of objects.

A step must work after the set-up alone, and again on machines that were kept. So it begins by removing what an
earlier run left, and ends with its objects deleted and all machines on.
"""

import contextlib
import dataclasses
import json
import shutil
from collections.abc import Iterator

from cluster import Json, prepare
from lab import GATEWAY, KVM, TIMEOUT_SECONDS, Machine, expect, in_parallel, run
from outside_master import OutsideMaster

# The directory on the server behind the StorageClass `nfs`.
EXPORT = "/srv/nfs"
AGENT_ENVIRONMENT = "/etc/barque-agent/environment"
# Emulated machines that share a CPU pause for seconds.
MASTER_OPTIONS: dict[str, object] = {} if KVM else {"timings.nodeGraceMs": 30000}


class TwoNodes(OutsideMaster):
    """Two machines as nodes, and a master outside them."""

    def all_machines(self) -> list[Machine]:
        return self.machines

    def master_options(self) -> dict[str, object]:
        return MASTER_OPTIONS

    def node_of(self, pod: str) -> Machine:
        name = self.get("pod", pod)["spec"].get("nodeName")
        found = [machine for machine in self.machines if machine.name == name]
        expect(f"nodes of Pod {pod}", len(found), 1)
        return found[0]

    def other(self, node: Machine) -> Machine:
        return next(machine for machine in self.machines if machine is not node)

    def events(self, name: str) -> list[Json]:
        """The events of the objects with this name in the default namespace."""
        found: list[Json] = self.get("events", f"--field-selector=involvedObject.name={name}")["items"]
        return found

    def configure_agent(self, node: Machine, options: dict[str, object]) -> None:
        """Restarts the agent with these options instead of those of an earlier call."""
        line = ",".join(f"{option}={value}" for option, value in options.items())
        node.write(AGENT_ENVIRONMENT, f"BARQUE_SET={line}\n" if options else "")
        node.run("sync; systemctl restart barque-agent")

    @contextlib.contextmanager
    def partitioned(self, node: Machine) -> Iterator[None]:
        """The node and the master lose each other's packets. SSH and the storage server stay reachable."""
        rules = f"""table inet partition {{
            chain input {{
                type filter hook input priority 0
                tcp sport 22 accept
                ip saddr {node.address} drop
            }}
            chain output {{
                type filter hook output priority 0
                tcp dport 22 accept
                ip daddr {node.address} drop
            }}
        }}
        """
        run("nft", "--file", "-", stdin=rules.encode())
        try:
            yield
        finally:
            run("nft", "delete table inet partition")

    def copy_binary(self, node: Machine) -> None:
        path = "/usr/local/bin/barque"
        node.feed(self.home / "barque", f"cat >{path}.new; chmod 755 {path}.new; mv {path}.new {path}; sync")


@dataclasses.dataclass
class Storage(TwoNodes):
    """`machines` are the two nodes. Each has `cluster.IMAGE`, and the tools of NFS, iSCSI, ext4, XFS and quotas."""

    # Runs nfs-server, which exports EXPORT. tgt is installed, but not started.
    server: Machine
    # How often a step that measures repeats its fault.
    rounds: int

    def all_machines(self) -> list[Machine]:
        return [*self.machines, self.server]

    def master_options(self) -> dict[str, object]:
        return MASTER_OPTIONS | {"volumes.nfs": f"{self.server.address}:{EXPORT}"}


def boot(storage: TwoNodes) -> None:
    storage.stop_master()
    in_parallel(Machine.create, storage.all_machines())
    in_parallel(lambda machine: prepare(machine, {}), storage.machines)
    if isinstance(storage, Storage):
        export(storage.server)


def export(server: Machine) -> None:
    server.write("/etc/exports", f"{EXPORT} {GATEWAY}/24(rw,sync,no_root_squash,no_subtree_check)\n")
    # As in docs/applications/postgresql.md. The files that a dead client had open are blocked until its lease ends.
    server.write("/etc/nfs.conf.d/tests.conf", "[nfsd]\nlease-time=20\ngrace-time=20\n")
    server.run(f"""systemctl disable --now docker.socket docker containerd
        mkdir -p {EXPORT}; systemctl enable --now nfs-server; sync""")


def install(storage: TwoNodes) -> None:
    storage.configure("init", "--name=master", "--disable=ingress")
    shutil.copy(storage.home / "etc/kubeconfig", storage.kubeconfig)
    storage.start_master()

    def join(node: Machine) -> None:
        storage.copy_binary(node)
        token = json.loads(storage.barque("cluster", "--output=json", "token", "create", "--role=node"))["token"]
        options = f"--role node --server {storage.api_url()} --wait-seconds {TIMEOUT_SECONDS}"
        node.run(f"barque install {options} {token}; sync", timeout=3 * TIMEOUT_SECONDS)

    in_parallel(join, storage.machines)
    storage.wait_nodes()


def replace_binary(storage: TwoNodes) -> None:
    """Gives kept machines a new build, and starts whatever a failed step left off."""
    storage.stop_master()
    storage.unpack_binary()
    storage.start_master()

    def replace(machine: Machine) -> None:
        if not machine.pid():
            machine.power_on()
        if machine in storage.machines:
            storage.copy_binary(machine)
            storage.configure_agent(machine, {})

    in_parallel(replace, storage.all_machines())
    storage.wait_nodes()


SET_UP = [boot, install]
# These run only when `--steps` names them.
ON_REQUEST = [replace_binary]

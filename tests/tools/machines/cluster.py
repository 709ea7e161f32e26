"""Barque on the machines: its packages, its commands, and kubectl from outside."""

import dataclasses
import json
import os
import pathlib
import shutil
from typing import Any

from lab import TIMEOUT_SECONDS, Failure, Machine, eventually, expect, expect_in, run

Json = dict[str, Any]

IMAGE = "busybox:test"
IMPORT_IMAGE = f"""root=$(mktemp -d); chmod 755 $root; mkdir $root/bin $root/etc; mkdir -m 1777 $root/tmp
    cp /bin/busybox $root/bin; chroot $root /bin/busybox --install -s /bin
    tar -C $root -c . | docker import --change 'ENV PATH=/bin' - {IMAGE}; rm -r $root"""
# The ingress controller's image is in no reachable registry.
INSTALL = f"barque install --disable ingress --wait-seconds {TIMEOUT_SECONDS}"
# Emulated machines that share a CPU pause for seconds.
EMULATED_TIMINGS: dict[str, object] = {
    "timings.heartbeatMs": 1000,
    "timings.electionMinMs": 5000,
    "timings.electionMaxMs": 10000,
    "timings.nodeGraceMs": 60000,
    "timings.requestTimeoutMs": 60000,
}


@dataclasses.dataclass
class Cluster:
    machines: list[Machine]
    # What `make dist` wrote.
    dist: pathlib.Path
    kubeconfig: pathlib.Path

    def copy_package(self, machine: Machine, suffix: str) -> str:
        """Puts a package of SHA256SUMS into root's home, verifies it there, and returns its name."""
        sums = (self.dist / "SHA256SUMS").read_text()
        (name,) = [name for name in sums.split() if name.endswith(suffix)]
        machine.write(f"/root/{name}", (self.dist / name).read_bytes())
        machine.run("sha256sum --check --ignore-missing", stdin=sums.encode())
        return name

    def initialize(self) -> str:
        """Installs the first machine, and returns the output."""
        output = self.machines[0].run(INSTALL, timeout=3 * TIMEOUT_SECONDS)
        self.kubeconfig.touch(mode=0o600)
        self.kubeconfig.write_text(self.machines[0].run("cat /etc/barque/kubeconfig"))
        return output

    def api_url(self) -> str:
        """Of the first machine that is on."""
        return next(f"https://{machine.address}:6443" for machine in self.machines if machine.pid())

    def kubectl(self, *arguments: str, stdin: bytes = b"") -> str:
        program = shutil.which("kubectl", path=os.environ.get("BARQUE_CLIENTS")) or "kubectl"
        connection = [f"--kubeconfig={self.kubeconfig}", f"--server={self.api_url()}"]
        return run(program, *connection, f"--cache-dir={self.kubeconfig.parent / 'cache'}", *arguments, stdin=stdin)

    def get(self, *what: str) -> Json:
        found: Json = json.loads(self.kubectl("get", "--output=json", "--request-timeout=60s", *what))
        return found

    def apply(self, *objects: Json) -> None:
        listed = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}).encode()
        eventually(lambda: self.kubectl("apply", "--server-side", "--validate=false", "--filename=-", stdin=listed))

    def start(self, *pods: Json) -> None:
        self.apply(*pods)
        for started in pods:
            self.wait_ready(started["metadata"]["name"])

    def delete(self, *pods: str) -> None:
        self.kubectl("delete", "pod", "--ignore-not-found", *pods)

    def wait_ready(self, name: str) -> None:
        def ready() -> None:
            status = self.get("pod", name)["status"]
            if condition(status, "Ready") != "True":
                raise Failure(f"Pod {name} is not ready: {status.get('containerStatuses')}")

        eventually(ready)

    def wait_ended(self, name: str) -> Json:
        """Returns the Pod's last status."""

        def ended() -> Json:
            status: Json = self.get("pod", name)["status"]
            expect_in(f"the phase of {name}", "Succeeded Failed", status["phase"])
            return status

        return eventually(ended)

    def wait_nodes(self) -> None:
        def ready() -> None:
            seen = {node["metadata"]["name"]: condition(node["status"], "Ready") for node in self.get("nodes")["items"]}
            expect("ready nodes", seen, {machine.name: "True" for machine in self.machines})

        eventually(ready)

    def execute(self, name: str, script: str, container: str = "main") -> str:
        return self.kubectl("exec", name, f"--container={container}", "--", "sh", "-ec", script)


def prepare(machine: Machine, agent_options: dict[str, object]) -> None:
    """Gives a new machine the test image, and options for the services that it will get."""
    machine.run(IMPORT_IMAGE)
    master_options = EMULATED_TIMINGS if machine.emulated else {}
    for unit, options in {"barque": master_options, "barque-agent": agent_options}.items():
        if options:
            line = ",".join(f"{option}={value}" for option, value in options.items())
            machine.write(
                f"/etc/systemd/system/{unit}.service.d/tests.conf",
                f"[Service]\nEnvironment=BARQUE_SET={line}\nTimeoutStopSec=300\n",
            )


def reset(machine: Machine) -> None:
    """Resets a machine, and checks that only the package and the tests' own files remain."""
    expect_in("barque reset", machine.run("barque reset --yes --delete-volumes"), "This machine is reset.")
    left = machine.run("""set +e
        find /etc /run /usr/local/sbin /var/lib /var/log /sys/fs/cgroup -ignore_readdir_race \\
          \\( -path /var/lib/dpkg -o -path /var/lib/docker -o -path '/etc/systemd/system/barque*.service.d' \\) -prune -o \\
          \\( -ipath '*barque*' -o -path '*kubepods*' -o -path '/var/lib/kubelet/*' -o -path '/var/log/pods/*' \\
            -o -path '/var/log/containers/*' \\) -print
        grep -E 'barque|kubelet' /proc/mounts
        docker ps --all --format 'container {{.Names}}'
        docker volume ls --format 'volume {{.Name}}'
        nft list tables | grep barque
        ip -oneline link | grep -vE ': (lo|eth0|docker0):'
        systemctl list-units --plain --no-legend 'barque*' 'kubepods*'
        pgrep --list-full --exact barque
        true""").splitlines()
    packaged = machine.run("dpkg-query --listfiles barque 2>/dev/null || true").splitlines()
    # The last master keeps its backups, and their encryption keys.
    backups = [line for line in left if line.startswith("/var/lib/barque/backups")]
    kept = [*packaged, *backups, "/etc/barque", "/etc/barque/saved-1-encryption.keys"]
    if backups:
        kept.append("/var/lib/barque")
    expect(f"left on {machine.name}", [line for line in left if line not in kept], [])


def condition(status: Json, kind: str) -> str | None:
    return next((entry["status"] for entry in status.get("conditions", []) if entry["type"] == kind), None)


def resource(kind: str, name: str, api_version: str = "v1", **fields: object) -> Json:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}


def container(script: str = "exec sleep 86400", name: str = "main", **fields: object) -> Json:
    return {"name": name, "image": IMAGE, "command": ["sh", "-c", script], **fields}


def pod(name: str, *containers: Json, **spec: object) -> Json:
    return resource("Pod", name, spec={"terminationGracePeriodSeconds": 1, "containers": containers, **spec})


def claim(name: str) -> Json:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    return resource("PersistentVolumeClaim", name, spec=spec)

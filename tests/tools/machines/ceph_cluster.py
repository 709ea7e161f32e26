"""The Ceph of ../ceph/cluster.sh, and what the tests on hosts and on virtual machines both do with it."""

import dataclasses
import json
import pathlib

from cluster import Cluster, Json, claim, container, pod, resource
from lab import eventually, expect, run

TOOLS = pathlib.Path(__file__).resolve().parents[1] / "ceph"


@dataclasses.dataclass
class Ceph:
    directory: pathlib.Path

    def script(self, *arguments: str) -> list[str]:
        return [str(TOOLS / "cluster.sh"), str(self.directory), *arguments]

    def admin(self, script: str) -> str:
        """Runs a shell script as Ceph's administrator."""
        return run("env", f"CEPH_CONF={self.directory / 'ceph.conf'}", "bash", "-o", "pipefail", "-ec", script)

    def wait_clean(self) -> None:
        eventually(lambda: run(*self.script("clean")))

    def monitors(self) -> list[str]:
        return (self.directory / "addresses").read_text().split()

    def key(self, user: str) -> str:
        return (self.directory / f"{user}.key").read_text().strip()

    def setting(self) -> list[str]:
        """The arguments of the `barque` command that connects a cluster to it."""
        values = {"monitors": json.dumps(self.monitors()), "pool": "rbd", "keyFile": self.directory / "barque.key"}
        return ["cluster", "config", "set", *(f"volumes.ceph.{name}={value}" for name, value in values.items())]

    def source(self, cluster: Cluster, name: str, **fields: object) -> Json:
        """Creates a user's Secret, and returns an inline `rbd` or `cephfs` source with it."""
        cluster.apply(resource("Secret", name, stringData={"key": self.key(name)}))
        return {"monitors": self.monitors(), "user": name, "secretRef": {"name": name}, **fields}

    def has(self, image: str) -> bool:
        return image in self.admin("rbd ls").split()


def ceph_claim(name: str, mebibytes: int = 64, storage_class: str = "ceph") -> Json:
    item = claim(name)
    item["spec"] |= {"storageClassName": storage_class, "resources": {"requests": {"storage": f"{mebibytes}Mi"}}}
    return item


def user(name: str, node: str, volume: str | Json) -> Json:
    """A Pod with a claim or an inline volume at /data."""
    source = {"persistentVolumeClaim": {"claimName": volume}} if isinstance(volume, str) else volume
    main = container(volumeMounts=[{"name": "data", "mountPath": "/data"}])
    return pod(name, main, nodeSelector={"kubernetes.io/hostname": node}, volumes=[{"name": "data", **source}])


def image_of(cluster: Cluster, name: str) -> str:
    """Of a bound claim."""
    return str(cluster.get("pv", cluster.get("pvc", name)["spec"]["volumeName"])["spec"]["rbd"]["image"])


def check_growth(cluster: Cluster, name: str, pod_name: str) -> None:
    """Grows a claim to 1 GiB while a Pod uses it."""
    cluster.kubectl("patch", "pvc", name, '--patch={"spec": {"resources": {"requests": {"storage": "1Gi"}}}}')
    eventually(lambda: expect("the capacity", cluster.get("pvc", name)["status"]["capacity"]["storage"], "1Gi"))
    mebibytes = int(cluster.execute(pod_name, "df -Pm /data").splitlines()[1].split()[1])
    expect(f"a file system of {mebibytes} MiB has grown", mebibytes > 850, True)


def check_share(cluster: Cluster, nodes: list[str], volume: Json) -> str:
    """Pods on two nodes see each other's files. Returns the type of the file system."""
    cluster.start(user("left", nodes[0], volume), user("right", nodes[1], volume))
    written = cluster.execute("left", "tee /data/file </proc/sys/kernel/random/uuid; sync /data/file")
    eventually(lambda: expect("the file on the other node", cluster.execute("right", "cat /data/file"), written))
    file_system = cluster.execute("right", "grep ' /data ' /proc/mounts").split()[2]
    cluster.delete("left", "right")
    return file_system

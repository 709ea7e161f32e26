"""Node-local volumes under project quotas: XFS on the first node and ext4 on the second, each on a loop device."""

import json

from cluster import Json, container, pod, resource
from lab import Failure, Machine, eventually, expect
from storage import Storage

NAME = "quota"
VOLUMES = "/var/lib/barque-agent/volumes"
DISK = "/var/tmp/quota.img"
MIB = 1 << 20
FORMAT = ["mkfs.xfs -q", "mkfs.ext4 -q -O quota,project"]


def quota(cluster: Storage) -> None:
    """The size is a limit, which grows with the claim, moves with it, survives a remount and is freed with it."""
    first, second = cluster.machines
    clean_up(cluster)
    try:
        for node, mkfs in zip(cluster.machines, FORMAT, strict=True):
            node.run(f"truncate -s 400M {DISK}; {mkfs} {DISK}; mkdir -p {VOLUMES}")
            node.run(f"mount -o loop,prjquota {DISK} {VOLUMES}")
        cluster.apply(sized_claim(16))
        start_on(cluster, first)
        expect_limit(cluster, 16)

        cluster.apply(sized_claim(32))
        eventually(lambda: expect_limit(cluster, 32))
        cluster.execute(NAME, "dd if=/dev/urandom of=/data/kept bs=1M count=8")

        cluster.delete(NAME)
        cluster.barque("volume", "move", NAME, "--to", second.name)
        expect("limits left on the source", limits(first), [])
        second.run(f"umount {VOLUMES}; mount -o loop,prjquota {DISK} {VOLUMES}; systemctl restart barque-agent")
        start_on(cluster, second)
        expect_limit(cluster, 32)
        expect("limits on the target, in KiB", limits(second), [str(32 * 1024)])
        if not 8 * MIB <= listed(cluster)["usedBytes"] <= 32 * MIB:
            raise Failure(f"wrong usage: {listed(cluster)}")

        delete_objects(cluster)
        expect("limits after the deletion", limits(second), [])
    finally:
        clean_up(cluster)


def sized_claim(mib: int) -> Json:
    resources = {"requests": {"storage": f"{mib}Mi"}}
    spec = {"storageClassName": "node-local", "accessModes": ["ReadWriteOnce"], "resources": resources}
    return resource("PersistentVolumeClaim", NAME, spec=spec)


def start_on(cluster: Storage, node: Machine) -> None:
    main = container(volumeMounts=[{"name": "data", "mountPath": "/data"}])
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": NAME}}]
    cluster.start(pod(NAME, main, volumes=volumes, nodeSelector={"kubernetes.io/hostname": node.name}))


def listed(cluster: Storage) -> Json:
    items: list[Json] = json.loads(cluster.barque("volume", "list", "--output=json"))["items"]
    return next((item for item in items if item["claim"] == NAME), {})


def expect_limit(cluster: Storage, mib: int) -> None:
    """A container that writes without end fills the volume to just below its size."""
    fill = "dd if=/dev/zero of=/data/fill bs=1M count=100 conv=fsync || true; du -sk /data; rm /data/fill"
    kib = int(cluster.execute(NAME, fill).split()[0])
    if not (mib - 4) * 1024 <= kib <= mib * 1024:
        raise Failure(f"a volume of {mib} MiB took {kib} KiB")
    eventually(lambda: expect("enforced", listed(cluster).get("enforced"), True))


def limits(node: Machine) -> list[str]:
    """The hard block limits of all projects that have one."""
    rows = [line.split() for line in node.run(f"repquota -P -n -v {VOLUMES}").splitlines() if line.startswith("#")]
    return [row[4] for row in rows if row[4] != "0"]


def delete_objects(cluster: Storage) -> None:
    cluster.delete(NAME)
    cluster.kubectl("delete", "pvc", "--ignore-not-found", NAME)
    eventually(lambda: expect("the volume", listed(cluster), {}))


def clean_up(cluster: Storage) -> None:
    delete_objects(cluster)
    for node in cluster.machines:
        node.run(f"if [ -e {DISK} ] && mountpoint -q {VOLUMES}; then umount {VOLUMES}; fi; rm -f {DISK}")

"""Requests, limits and pressure on cgroup v2 with Docker's systemd driver. Each check deletes its Pods."""

import json
import posixpath
import re

from cluster import Cluster, Json, condition, container, pod
from lab import Failure, eventually, expect, expect_in

MIB = 1 << 20
POD_PIDS = 100
RESERVED_MIB, EVICTION_MIB = 200, 700
AGENT_OPTIONS: dict[str, object] = {
    "reservedCpu": "500m",
    "reservedMemory": f"{RESERVED_MIB}Mi",
    "runtime.docker.podPidsLimit": POD_PIDS,
    "eviction.hard.memoryAvailable": f"{EVICTION_MIB}Mi",
    "eviction.pressureTransitionPeriodSeconds": 30,
    "shutdown.gracePeriodSeconds": 135,
}


def limits(cluster: Cluster) -> None:
    """Each level of the tree has its values, and systemd does not replace them with others."""
    (machine,) = cluster.machines
    cluster.start(
        pod("guaranteed", container(resources={"limits": {"cpu": "500m", "memory": "64Mi"}})),
        pod("burstable", container(resources={"requests": {"cpu": "250m"}, "limits": {"memory": "48Mi"}})),
        pod("besteffort", container()),
    )
    scope = container_cgroup(cluster, "guaranteed")
    guaranteed, burstable, besteffort = (
        pod_cgroup(cluster, name) for name in ("guaranteed", "burstable", "besteffort")
    )
    root = posixpath.dirname(guaranteed)
    expect(
        "the classes' parents",
        {posixpath.dirname(posixpath.dirname(group)) for group in (burstable, besteffort)},
        {root},
    )
    memory = int(machine.run("awk '/^MemTotal/ { print $2 }' /proc/meminfo")) * 1024
    # The kubelet's weights for 1500m, 500m, 250m and no request.
    expected = {
        root: {"cpu.weight": "59", "memory.max": str(memory - RESERVED_MIB * MIB), "memory.swap.max": "0"},
        posixpath.dirname(burstable): {"cpu.weight": "10"},
        posixpath.dirname(besteffort): {"cpu.weight": "1"},
        guaranteed: {
            "cpu.weight": "20",
            "cpu.max": "50000 100000",
            "memory.max": str(64 * MIB),
            "pids.max": str(POD_PIDS),
        },
        scope: {"cpu.max": "50000 100000", "memory.max": str(64 * MIB)},
        burstable: {"cpu.weight": "10", "cpu.max": "max 100000", "memory.max": str(48 * MIB)},
        besteffort: {"cpu.weight": "1", "memory.max": "max", "pids.max": str(POD_PIDS)},
    }
    eventually(lambda: expect_files(cluster, expected), timeout=60)
    machine.run("systemctl daemon-reload")
    expect_files(cluster, expected)
    eventually(lambda: expect_files(cluster, {scope: {"memory.oom.group": "1"}}))
    script = "cat /proc/1/oom_score_adj; ulimit -Sn; ulimit -Hn"
    expect(
        "the OOM score and open files", cluster.execute("guaranteed", script).split(), ["-997", "1048576", "1048576"]
    )

    forks = cluster.execute(
        "besteffort", f"sh -c 'for i in $(seq {POD_PIDS}); do sleep 600 >/dev/null 2>&1 & done' 2>&1 || true"
    )
    expect_in("forks beyond the limit", forks, "can't fork")
    cluster.delete("guaranteed", "burstable", "besteffort")
    eventually(lambda: machine.run(f"test ! -e {guaranteed} -a ! -e {burstable} -a ! -e {besteffort}"))


def resize(cluster: Cluster) -> None:
    cluster.start(pod("resized", container(resources={"limits": {"cpu": "200m", "memory": "64Mi"}})))
    scope = container_cgroup(cluster, "resized")
    for millicores, mib in [(400, 128), (300, 32)]:
        amounts = {"cpu": f"{millicores}m", "memory": f"{mib}Mi"}
        patch = {"spec": {"containers": [{"name": "main", "resources": {"requests": amounts, "limits": amounts}}]}}
        cluster.kubectl("patch", "pod", "resized", "--subresource=resize", "--patch", json.dumps(patch))
        files = {"cpu.max": f"{millicores * 100} 100000", "memory.max": str(mib * MIB)}

        def resized(amounts: Json = amounts, files: Json = files) -> None:
            (status,) = cluster.get("pod", "resized")["status"]["containerStatuses"]
            expect("limits and restarts", (status["resources"]["limits"], status["restartCount"]), (amounts, 0))
            expect_files(cluster, {scope: files, posixpath.dirname(scope): files})

        eventually(resized)
    cluster.delete("resized")


def top(cluster: Cluster) -> None:
    """A busy loop shows its CPU limit, and the memory that it holds."""
    cluster.start(pod("busy", container(f"{hold(40)} & while :; do :; done", resources={"limits": {"cpu": "200m"}})))

    def measured() -> None:
        line = cluster.kubectl("top", "pod", "busy", "--no-headers")
        millicores, mib = map(int, re.findall(r"\d+", line))
        if not (150 <= millicores <= 250 and 40 <= mib <= 50):
            raise Failure(f"expected about 200m and 40Mi, saw {line}")

    eventually(measured)
    line = cluster.kubectl("top", "node", "--no-headers")
    millicores, mib = map(int, re.findall(r" (\d+)(?:m|Mi) ", line))
    expect(f"the node uses more than the Pod in {line!r}", millicores > 150 and 100 < mib < 2048, True)
    cluster.delete("busy")


def oom_kills(cluster: Cluster) -> None:
    """Twelve kills at about one time are all named, and no other death by SIGKILL is."""
    limit = {"limits": {"memory": "32Mi"}}
    gate: Json = {"resources": limit, "volumeMounts": [{"name": "gate", "mountPath": "/gate"}]}
    wait, allocate = "until [ -e /gate/open ]; do sleep 3; done", "dd if=/dev/zero of=/dev/null bs=100M count=1"
    greedy = [container(f"{wait}; {allocate}; true", f"greedy-{number}", **gate) for number in range(12)]
    others = [container(f"{wait}; exit 137", "exits", **gate), container(name="killed", **gate)]
    cluster.start(pod("greedy", *greedy, *others, restartPolicy="Never", volumes=[{"name": "gate", "emptyDir": {}}]))
    killed = container_cgroup(cluster, "greedy", "killed")
    cluster.execute("greedy", "touch /gate/open", "killed")
    cluster.machines[0].run(f"sleep 3; echo 1 >{killed}/cgroup.kill")
    expected = {each["name"]: "OOMKilled 137" for each in greedy} | {"exits": "Error 137", "killed": "Error 137"}
    expect("the containers' ends", ends(cluster.wait_ended("greedy")), expected)

    cluster.apply(pod("at-once", container(f"exec {allocate}", resources=limit), restartPolicy="Never"))
    expect("a kill in the first instant", ends(cluster.wait_ended("at-once")), {"main": "OOMKilled 137"})
    cluster.delete("greedy", "at-once")


def no_swap(cluster: Cluster) -> None:
    """Reclaim moves a plain container's memory to swap, but not that of a Pod without a limit."""
    (machine,) = cluster.machines
    cluster.start(pod("holder", container(hold(30))))
    plain = machine.run(f"docker run --detach --rm --network none {container()['image']} sh -c '{hold(30)}'")

    def swapped(group: str) -> int:
        eventually(lambda: machine.run(f"test $(cat {group}/memory.current) -gt {30 * MIB}"))
        return int(machine.run(f"cd {group}; echo 20M >memory.reclaim || true; cat memory.swap.current"))

    expect("a plain container swaps", swapped(f"/sys/fs/cgroup/system.slice/docker-{plain}.scope") > 0, True)
    expect("the Pod's bytes in swap", swapped(container_cgroup(cluster, "holder")), 0)
    machine.run(f"docker kill {plain}")
    cluster.delete("holder")


def eviction(cluster: Cluster) -> None:
    """Although the machine has swap, the Pod that takes its memory is evicted, and only that one."""
    (machine,) = cluster.machines
    available = int(machine.run("awk '/^MemAvailable/ { print $2 }' /proc/meminfo")) // 1024
    cluster.start(pod("bystander", container(resources={"requests": {"memory": "32Mi"}})))
    cluster.apply(pod("hog", container(hold(available - EVICTION_MIB // 2))))

    def pressure(status: str) -> None:
        eventually(
            lambda: expect(
                "MemoryPressure", condition(cluster.get("node", machine.name)["status"], "MemoryPressure"), status
            )
        )

    pressure("True")
    status = cluster.wait_ended("hog")
    expect("the reason", status.get("reason"), "Evicted")
    expect_in("the message", status["message"], "memory")
    pressure("False")
    expect("the other Pod", condition(cluster.get("pod", "bystander")["status"], "Ready"), "True")

    filler = container(
        "head -c 8000000 /dev/zero >/tmp/file; exec sleep 86400", resources={"limits": {"ephemeral-storage": "4Mi"}}
    )
    cluster.apply(pod("filler", filler))
    expect("a Pod above its storage limit", cluster.wait_ended("filler").get("reason"), "Evicted")
    cluster.delete("bystander", "hog", "filler")


CHECKS = [limits, resize, top, oom_kills, no_swap, eviction]


def hold(mib: int) -> str:
    """A command that fills a buffer, and then blocks on writing it."""
    return f"dd if=/dev/zero bs={mib}M count=1 iflag=fullblock | sleep 86400"


def ends(status: Json) -> dict[str, str]:
    return {
        each["name"]: "{reason} {exitCode}".format(**each["state"]["terminated"])
        for each in status["containerStatuses"]
    }


def container_id(cluster: Cluster, name: str, container_name: str = "main") -> str:
    statuses = cluster.get("pod", name)["status"]["containerStatuses"]
    identifier: str = next(each["containerID"] for each in statuses if each["name"] == container_name)
    return identifier.removeprefix("docker://")


def container_cgroup(cluster: Cluster, name: str, container_name: str = "main") -> str:
    scope = f"docker-{container_id(cluster, name, container_name)}.scope"
    return cluster.machines[0].run(f"find /sys/fs/cgroup/kubepods* -name {scope} | grep .")


def pod_cgroup(cluster: Cluster, name: str) -> str:
    return posixpath.dirname(container_cgroup(cluster, name))


def expect_files(cluster: Cluster, expected: dict[str, dict[str, str]]) -> None:
    paths = {f"{group}/{file}": value for group, files in expected.items() for file, value in files.items()}
    for (path, value), seen in zip(
        paths.items(), cluster.machines[0].run(f"cat {' '.join(paths)}").splitlines(), strict=True
    ):
        expect(path, seen, value)

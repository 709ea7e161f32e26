"""Pods without a sandbox container (RFD 0028), under Docker's systemd driver and with containerd as its own unit."""

import json
import re

from cluster import Cluster, container, pod
from lab import KVM, Machine, eventually, expect, expect_in
from node_resources import container_id, pod_cgroup

PAIR, SINGLE = "pair", "single"
DAEMON_JSON = "/etc/docker/daemon.json"
# It handles SIGTERM, so Docker's restart does not wait for it.
IDLE = "trap exit TERM; sleep 86400 & wait"
# Prints what the containers of a Pod share.
SHARED = "hostname; cat /dev/shm/file; ls /dev/mqueue; readlink /proc/self/ns/ipc; readlink /proc/self/ns/net"


def namespaces(cluster: Cluster) -> None:
    (machine,) = cluster.machines
    # A failed run leaves them.
    cluster.delete(PAIR, SINGLE)
    expect_trial_passed(machine)
    cluster.start(
        pod(PAIR, container(f"httpd -h /etc; {IDLE}"), container(IDLE, "side")),
        pod(SINGLE, container(IDLE), restartPolicy="Never", automountServiceAccountToken=False),
    )
    single = container_id(cluster, SINGLE)
    listed = machine.run(f"docker ps --all --quiet --no-trunc --filter label=barque.io/pod={SINGLE}")
    expect("the containers of a Pod", listed, single)
    expect_in("the container's slice", pod_cgroup(cluster, SINGLE), uid(cluster, SINGLE).replace("-", "_"))

    shared = cluster.execute(PAIR, f"echo kept >/dev/shm/file; touch /dev/mqueue/queue; {SHARED}")
    expect("the host name, /dev/shm and the queues", shared.split()[:3], [PAIR, "kept", "queue"])
    expect_shared(cluster, "side", shared)
    ephemeral_container_joins(cluster, shared)
    try:
        restarts_keep_the_sandbox(cluster, shared)
    finally:
        set_live_restore(machine, False)
        machine.run(f"rm {DAEMON_JSON}")
    eventually(lambda: expect_network_metrics(cluster))
    dockers_restart_replaces_the_sandbox(cluster)
    start_by_hand_fails(cluster, single)
    deletion_leaves_nothing(cluster)


def expect_trial_passed(machine: Machine) -> None:
    def finding() -> str:
        return machine.run("barque doctor | grep -o 'new sandboxes are .*'")

    seen = eventually(finding)
    if not KVM and "timed out" in seen:
        # The first trial shares emulated CPUs with the installation, and the next is ten minutes later.
        print(f"restarting the agent: {seen}", flush=True)
        machine.run("rm /var/lib/barque-agent/namespaces/verdict; systemctl restart barque-agent")
        seen = eventually(finding)
    expect_in("doctor", seen, "new sandboxes are mounted namespaces")


def ephemeral_container_joins(cluster: Cluster, shared: str) -> None:
    patch = {"spec": {"ephemeralContainers": [container(SHARED, "debug", targetContainerName="main")]}}
    cluster.kubectl("patch", "pod", PAIR, "--subresource=ephemeralcontainers", "--patch", json.dumps(patch))
    eventually(lambda: expect("what debug shares", cluster.kubectl("logs", PAIR, "--container=debug"), shared))


def restarts_keep_the_sandbox(cluster: Cluster, shared: str) -> None:
    """A container is killed after each daemon's restart: its next attempt shows that the agent kept the sandbox."""
    (machine,) = cluster.machines
    before = serving_address(cluster), sandboxes(cluster, PAIR)
    restarts = {"main": 0, "side": 0}
    set_live_restore(machine, True)
    for unit, member in [("barque-agent", "main"), ("docker", "side")]:
        machine.run(f"systemctl restart {unit}; docker kill {container_id(cluster, PAIR, member)}")
        restarts[member] += 1
        wait_restarts(cluster, restarts)
        expect_shared(cluster, member, shared)
        after = serving_address(cluster), sandboxes(cluster, PAIR)
        expect(f"the address and the sandbox after a restart of {unit}", after, before)
    expect("the other Pod", cluster.get("pod", SINGLE)["status"]["phase"], "Running")


def expect_network_metrics(cluster: Cluster) -> None:
    metrics = cluster.kubectl("get", "--raw", f"/api/v1/nodes/{cluster.machines[0].name}/proxy/metrics/cadvisor")
    values = re.findall(rf'^container_network_receive_bytes_total{{.*pod="{PAIR}".*}} (\S+)', metrics, re.MULTILINE)
    expect(f"received bytes in {values}", any(float(value) > 0 for value in values), True)


def dockers_restart_replaces_the_sandbox(cluster: Cluster) -> None:
    before = sandboxes(cluster, PAIR)
    cluster.machines[0].run("systemctl restart docker")
    wait_restarts(cluster, {"main": 2, "side": 2})
    after = sandboxes(cluster, PAIR)
    expect(f"one new sandbox in {after}", len(after) == 1 and after != before, True)
    serving_address(cluster)
    expect("files of the old sandbox", cluster.execute(PAIR, "ls /dev/shm; ls /dev/mqueue"), "")
    eventually(lambda: cluster.execute(PAIR, "nslookup -type=a kubernetes.default.svc.cluster.local."))


def start_by_hand_fails(cluster: Cluster, identifier: str) -> None:
    cluster.wait_ended(SINGLE)
    eventually(lambda: expect("the sandboxes of an ended Pod", sandboxes(cluster, SINGLE), []))
    # Docker or the script names what is missing in the Pod's directory.
    expect_in("the error", cluster.machines[0].run(f"! docker start {identifier} 2>&1"), uid(cluster, SINGLE))


def deletion_leaves_nothing(cluster: Cluster) -> None:
    # The name of a slice has underscores for hyphens.
    uids = "|".join(uid(cluster, name).replace("-", "[-_]") for name in (PAIR, SINGLE))
    cluster.delete(PAIR, SINGLE)
    left = f"""all=$(cat /proc/mounts && ls /var/lib/barque-agent/pods && find /sys/fs/cgroup -name '*.slice' &&
        systemctl list-units --full --plain --no-legend 'kubepods*'); echo "$all" | grep -E '{uids}' || true"""
    eventually(lambda: expect("mounts, directories and slices", cluster.machines[0].run(left), ""))


def set_live_restore(machine: Machine, enabled: bool) -> None:
    machine.write(DAEMON_JSON, json.dumps({"live-restore": enabled}))
    machine.run("systemctl reload docker")
    setting = "docker info --format '{{.LiveRestoreEnabled}}'"
    eventually(lambda: expect("live-restore", machine.run(setting), json.dumps(enabled)))


def expect_shared(cluster: Cluster, member: str, shared: str) -> None:
    expect(f"what {member} shares", eventually(lambda: cluster.execute(PAIR, SHARED, member)), shared)


def wait_restarts(cluster: Cluster, expected: dict[str, int]) -> None:
    def restarts() -> dict[str, int]:
        statuses = cluster.get("pod", PAIR)["status"]["containerStatuses"]
        return {each["name"]: each["restartCount"] for each in statuses if "running" in each["state"]}

    eventually(lambda: expect("restarts of the running containers", restarts(), expected))


def serving_address(cluster: Cluster) -> str:
    """Waits until the Pod responds to the host at the address in its status, and returns that."""

    def served() -> str:
        address = cluster.kubectl("get", "pod", PAIR, "--output=jsonpath={.status.podIP}")
        expect("the Pod has an address", bool(address), True)
        expect("the response", cluster.machines[0].run(f"timeout 20 busybox wget -qO- http://{address}/hostname"), PAIR)
        return address

    return eventually(served)


def sandboxes(cluster: Cluster, name: str) -> list[str]:
    """The ids of a Pod's sandboxes whose network namespace is mounted."""
    return re.findall(rf"/{uid(cluster, name)}/sandboxes/(\S+)/net ", cluster.machines[0].run("cat /proc/mounts"))


def uid(cluster: Cluster, name: str) -> str:
    return cluster.kubectl("get", "pod", name, "--output=jsonpath={.metadata.uid}")

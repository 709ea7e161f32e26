"""Fencing with the kernel's softdog: planned stops, a hung agent and a partition."""

import itertools
import time

from cluster import Json, condition, container, pod, resource
from lab import KVM, TIMEOUT_SECONDS, Failure, Machine, eventually, expect, expect_in
from storage import EXPORT, Storage

WRITER = "writer-0"
# On the export. Each copy of the writer appends its Pod's UID.
LOG = "watchdog.log"
# Longer than a node's grace period, and than the wait of a lease with the default options.
STOP_SECONDS = 60
# An emulated Docker needs more than the default to remove a Pod, and the machine would be reset.
EMULATED_WATCHDOG_SECONDS = 60


def watchdog(storage: Storage) -> None:
    clean_up(storage)
    storage.server.run(f"rm -f {EXPORT}/{LOG}")
    storage.apply(writer(storage))
    storage.wait_ready(WRITER)
    for node in storage.machines:
        expect_available(storage, node)
    planned_stops(storage)
    hung_agent(storage)
    partition(storage)
    clean_up(storage)
    turns = [uid for uid, _ in itertools.groupby(storage.server.run(f"cat {EXPORT}/{LOG}").split())]
    expect(f"turns and writers in {turns}", (len(turns), len(set(turns))), (3, 3))


def expect_available(storage: Storage, node: Machine) -> None:
    def available() -> None:
        expect("WatchdogAvailable", condition(storage.get("node", node.name)["status"], "WatchdogAvailable"), "True")

    eventually(available)
    # Its other findings are not this step's concern.
    expect_in("doctor", node.run("barque doctor || true"), "softdog is usable")


def planned_stops(storage: Storage) -> None:
    node = storage.node_of(WRITER)
    eventually(lambda: expect("the watchdog", watchdog_state(node), "active"))
    expect("its kind", node.run("cat /sys/class/watchdog/watchdog0/identity"), "Software Watchdog")
    before = node.boot_id(), writer_uid(storage), processes(node, LOG)
    node.run("systemctl restart barque-agent")
    eventually(lambda: expect("the watchdog after a restart", watchdog_state(node), "active"))
    node.run("systemctl stop barque-agent")
    expect("the watchdog without the agent", watchdog_state(node), "inactive")
    time.sleep(STOP_SECONDS)
    node.run("systemctl start barque-agent")
    storage.wait_nodes()
    eventually(lambda: expect("the watchdog after a start", watchdog_state(node), "active"))
    expect("the boot, the Pod and its process", (node.boot_id(), writer_uid(storage), processes(node, LOG)), before)


def hung_agent(storage: Storage) -> None:
    node = storage.node_of(WRITER)
    boot, uid, console = node.boot_id(), writer_uid(storage), node.home / "console.log"
    offset = console.stat().st_size
    node.run("systemctl kill --kill-whom=main --signal=STOP barque-agent")
    node.disconnect()
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while writer_uid(storage) == uid:
        if time.monotonic() > deadline:
            raise Failure("the Pod of a hung agent was not released")
        time.sleep(1)
    seen = console.read_bytes()[offset:].decode(errors="replace")
    expect_in("the console when the Pod was released", seen, "softdog: Initiating system reboot")
    wait_moved(storage, node)
    expect("a new boot", eventually(node.boot_id) != boot, True)
    storage.wait_nodes()
    expect("writers after the reset", processes(node, LOG), [])


def partition(storage: Storage) -> None:
    node = storage.node_of(WRITER)
    if not KVM:
        node.run("systemctl stop barque-agent")
        node.run(f"modprobe softdog; wdctl --settimeout {EMULATED_WATCHDOG_SECONDS} /dev/watchdog")
        options = {"fencing.watchdog": "/dev/watchdog", "fencing.watchdogTimeoutSeconds": EMULATED_WATCHDOG_SECONDS}
        storage.configure_agent(node, options)
    storage.start(pod("bystander", container("exec sleep 86399"), nodeName=node.name))
    eventually(lambda: expect("the watchdog", watchdog_state(node), "active"))
    before, uid = (node.boot_id(), processes(node, "86399")), writer_uid(storage)
    expect("the bystander's processes", len(before[1]), 1)
    with storage.partitioned(node):
        eventually(lambda: expect("the Pod is released", writer_uid(storage) != uid, True))
        expect("writers on the partitioned node", processes(node, LOG), [])
        wait_moved(storage, node)
        expect("the boot and the bystander", (node.boot_id(), processes(node, "86399")), before)
    storage.configure_agent(node, {})
    storage.wait_nodes()
    reasons = [event["reason"] for event in storage.events(WRITER) if event["involvedObject"].get("uid") == uid]
    expect_in("the Pod's events", " ".join(reasons), "Fenced")


def writer(storage: Storage) -> Json:
    labels = {"app": "writer"}
    main = container(
        f"while :; do echo $UID >>/shared/{LOG}; sleep 1; done",
        env=[{"name": "UID", "valueFrom": {"fieldRef": {"fieldPath": "metadata.uid"}}}],
        volumeMounts=[{"name": "shared", "mountPath": "/shared"}],
    )
    volume = {"name": "shared", "nfs": {"server": storage.server.address, "path": EXPORT}}
    template = {
        "metadata": {"labels": labels, "annotations": {"barque.dev/failover": "fence"}},
        "spec": {"terminationGracePeriodSeconds": 1, "containers": [main], "volumes": [volume]},
    }
    spec = {"replicas": 1, "selector": {"matchLabels": labels}, "template": template}
    return resource("StatefulSet", "writer", "apps/v1", spec=spec)


def writer_uid(storage: Storage) -> str:
    """Empty between two Pods."""
    return storage.kubectl("get", "pod", WRITER, "--ignore-not-found", "--output=jsonpath={.metadata.uid}")


def wait_moved(storage: Storage, node: Machine) -> None:
    storage.wait_ready(WRITER)
    expect("the replacement's node", storage.node_of(WRITER).name, storage.other(node).name)
    last = f"tail -n 1 {EXPORT}/{LOG}"
    eventually(lambda: expect("the last writer", storage.server.run(last), writer_uid(storage)))


def watchdog_state(node: Machine) -> str:
    return node.run("cat /sys/class/watchdog/watchdog0/state")


def processes(node: Machine, word: str) -> list[str]:
    """The oldest process with the word in its command line, if any. The brackets keep this command from matching."""
    return node.run(f"pgrep --oldest --full '[{word[0]}]{word[1:]}' || true").split()


def clean_up(storage: Storage) -> None:
    storage.kubectl("delete", "statefulset", "writer", "--ignore-not-found")
    storage.delete(WRITER, "bystander")

"""The `arm64` scenario: one emulated machine with 16 KiB pages, alone and with two x86-64 masters.

Each step needs those before it.
"""

import dataclasses
import json
import pathlib
import re
import shutil
import time

from cluster import EMULATED_TIMINGS, Cluster, Json, container, pod, prepare, reset, resource
from lab import TIMEOUT_SECONDS, Failure, Machine, eventually, expect, expect_in
from outside_master import OutsideMaster
from three_machines import PASSWORD, WEB_PORT, application, expect_page, install_package, status

# So low that a few writes compact the log.
SNAPSHOT_ENTRIES = 40
# Of the objects that must be the same on both architectures.
LABEL = "compared"
PI_COMMAND_LINE = "/boot/firmware/cmdline.txt"
CLOCK_BEHIND_SECONDS = 3 * 24 * 3600


class Arm64Machine(Machine):
    emulated = True
    # The CPU of a Raspberry Pi 5. Unlike `max`, it has no pointer authentication, which is slow to emulate.
    qemu = "qemu-system-aarch64 -machine virt -accel tcg -cpu cortex-a76"
    console = "ttyAMA0"
    image_name = "image-arm64"


@dataclasses.dataclass
class Amd64Master(OutsideMaster):
    name: str
    port: int

    @property
    def home(self) -> pathlib.Path:
        return self.kubeconfig.parent / self.name

    def master_options(self) -> dict[str, object]:
        return EMULATED_TIMINGS | {"storage.snapshotEntries": SNAPSHOT_ENTRIES}

    def token(self) -> str:
        return str(json.loads(self.barque("cluster", "--output=json", "token", "create"))["token"])


@dataclasses.dataclass
class Mixed(Cluster):
    """The cluster as seen through the arm64 machine. `dist` has its packages."""

    # The packages or the binary of the other masters.
    amd64: pathlib.Path

    @property
    def machine(self) -> Machine:
        return self.machines[0]

    @property
    def masters(self) -> list[Amd64Master]:
        ports = {"x1": 7443, "x2": 8443}
        return [Amd64Master([], self.amd64, self.kubeconfig, name, port) for name, port in ports.items()]

    def stop_masters(self) -> None:
        for master in self.masters:
            master.stop_master()


def boot(mixed: Mixed) -> None:
    mixed.stop_masters()
    mixed.machine.create()
    expect("architecture and page size", mixed.machine.run("uname -m; getconf PAGESIZE").split(), ["aarch64", "16384"])
    prepare(mixed.machine, {})


def install(mixed: Mixed) -> None:
    mixed.initialize()
    mixed.wait_nodes()
    node = mixed.get("node", mixed.machine.name)
    expect("the Node's architecture", node["status"]["nodeInfo"]["architecture"], "arm64")


def serve(mixed: Mixed) -> None:
    mixed.apply(*website())
    expect_page(mixed.machine, WEB_PORT, "secret/password", PASSWORD)


def resident_memory(mixed: Mixed) -> None:
    reported = metric(mixed, "process_resident_memory_bytes")
    line = mixed.machine.run("grep VmRSS /proc/$(systemctl show --value --property MainPID barque)/status")
    actual = int(line.split()[1]) * 1024
    # They are read at different moments. Counting pages of 4 KiB would give a quarter.
    if not 0.9 < reported / actual < 1.1:
        raise Failure(f"process_resident_memory_bytes is {reported:.0f}, but VmRSS is {actual}")


def reset_machine(mixed: Mixed) -> None:
    reset(mixed.machine)


def compact_amd64_log(mixed: Mixed) -> None:
    first, second = mixed.masters
    mixed.stop_masters()
    first.configure("init", f"--name={first.name}", "--disable=ingress")
    shutil.copy(first.home / "etc/kubeconfig", mixed.kubeconfig)
    first.start_master()
    second.configure("join", f"--name={second.name}", f"--server={first.api_url()}", first.token())
    second.start_master()
    first.apply(*website())
    write(first, "before", 3 * SNAPSHOT_ENTRIES)
    for master in mixed.masters:
        wait_compacted(master)


def join_by_snapshot(mixed: Mixed) -> None:
    first = mixed.masters[0]
    since = mixed.machine.run("date +%s")
    options = f"--role master --server {first.api_url()} --wait-seconds {TIMEOUT_SECONDS}"
    mixed.machine.run(f"barque install {options} {first.token()}", timeout=3 * TIMEOUT_SECONDS)
    wait_three_voters(mixed)
    log = mixed.machine.run(f"journalctl --unit barque --since @{since} --output cat | grep snapshot || true")
    expect_in("the master's log", log, "installed a snapshot")
    expect_same(mixed, objects(first))


def lead_and_fail(mixed: Mixed) -> None:
    first, second = mixed.masters
    first.barque("cluster", "transfer-leader", mixed.machine.name)
    write(mixed, "led-by-arm64", 10)
    expect("the leader", status(mixed)["leader"], mixed.machine.name)
    acknowledged = objects(mixed)
    # A power cut, because systemd would restart a killed master before an election.
    mixed.machine.power_off()
    eventually(lambda: expect("an x86-64 leader", status(first).get("leader") in (first.name, second.name), True))
    for master in mixed.masters:
        expect_same(master, acknowledged)
    write(second, "without-arm64", 10)
    mixed.machine.power_on()
    wait_three_voters(mixed)
    expect_same(mixed, objects(first))


def restore_amd64_backup(mixed: Mixed) -> None:
    first, machine = mixed.masters[0], mixed.machine
    expect_in("barque reset", machine.run("barque reset --yes"), "This machine is reset.")
    # Or the restore would take keys and settings from what earlier resets kept.
    machine.run("rm -rf /etc/barque /var/lib/barque")
    machine.write("/root/recovery.key", first.barque("cluster", "recovery-key"))
    backup = first.home / "cluster.backup"
    first.barque("cluster", "backup", f"--to={backup}")
    machine.write("/root/cluster.backup", backup.read_bytes())
    saved = objects(first)
    mixed.stop_masters()
    machine.run(
        f"barque install --restore cluster.backup --recovery-key recovery.key --wait-seconds {TIMEOUT_SECONDS}",
        timeout=3 * TIMEOUT_SECONDS,
    )
    expect_same(mixed, saved)
    expect_page(machine, WEB_PORT, "secret/password", PASSWORD)


def raspberry_pi_defaults(mixed: Mixed) -> None:
    """What docs/operate/arm64.md says of a machine without the memory cgroup, with swap, and with a slow clock."""
    machine = mixed.machine
    mixed.start(pod("limited", container(resources={"limits": {"memory": "64Mi"}})))
    machine.write(PI_COMMAND_LINE, "console=tty1 rootwait\n")
    machine.run("""fallocate --length 256M /swap; chmod 600 /swap; mkswap /swap
        grep -q swap /etc/fstab || echo '/swap none swap sw' >>/etc/fstab; sync""")
    machine.power_off()
    machine.power_on("cgroup_disable=memory", f"systemd.clock_usec={int(time.time() - CLOCK_BEHIND_SECONDS)}000000")
    expect("swap", machine.run("swapon --noheadings --show=NAME"), "/swap")
    expect("days behind", round((time.time() - int(machine.run("date +%s"))) / 86400), 3)

    doctor = machine.run("barque doctor 2>&1 || true")
    expect_in("doctor", doctor, f"add cgroup_enable=memory to the end of the line in {PI_COMMAND_LINE}")
    expect_in("doctor", doctor, "not synchronized by NTP")
    # As when NTP responds.
    machine.run(f"date --set @{time.time():.0f}")
    eventually(lambda: expect_in("barque status", machine.run("barque status -o json"), "NodeLimitsNotEnforced"))
    expect_in("barque status", machine.run("barque status"), f"{machine.name} cannot enforce memory limits")
    expect_page(machine, WEB_PORT, "secret/password", PASSWORD)
    eventually(lambda: mixed.execute("limited", "test ! -e /sys/fs/cgroup/memory.max"))


def enable_memory_cgroup(mixed: Mixed) -> None:
    """After the page's remedy the warning is gone, and a Pod has its limit and no swap."""
    mixed.machine.run("sync")
    mixed.machine.power_off()
    mixed.machine.power_on()

    def enforced() -> None:
        limits = mixed.execute("limited", "cd /sys/fs/cgroup; cat memory.max memory.swap.max")
        expect("memory.max and memory.swap.max", limits.split(), [str(64 << 20), "0"])
        expect("the warning", "NodeLimitsNotEnforced" in mixed.machine.run("barque status -o json"), False)

    eventually(enforced)


SET_UP = [
    boot,
    install_package,
    install,
    serve,
    resident_memory,
    reset_machine,
    compact_amd64_log,
    join_by_snapshot,
    lead_and_fail,
    restore_amd64_backup,
    raspberry_pi_defaults,
]
CHECKS = [enable_memory_cgroup]


def compared(content: Json) -> Json:
    content["metadata"]["labels"] = {LABEL: "true"}
    return content


def website() -> list[Json]:
    secret = {"name": "secret", "secret": {"secretName": "password"}}
    password = resource("Secret", "password", stringData={"password": PASSWORD})
    return [compared(password), *application("web", 1, WEB_PORT, [secret])]


def write(cluster: Cluster, prefix: str, count: int) -> None:
    """Each ConfigMap is a log entry. Their sizes go past a page."""
    names = [f"{prefix}-{number}" for number in range(count)]
    data = [{"text": f"{name} é " * (1 << number % 12)} for number, name in enumerate(names)]
    cluster.apply(*(compared(resource("ConfigMap", name, data=text)) for name, text in zip(names, data, strict=True)))


def objects(cluster: Cluster) -> dict[str, Json]:
    """With their UIDs and resource versions, as the master that is asked has them."""
    listed = eventually(lambda: cluster.get("configmaps,secrets", f"--selector={LABEL}", "--show-managed-fields"))
    expect("more objects than a snapshot's entries", len(listed["items"]) > SNAPSHOT_ENTRIES, True)
    return {item["metadata"]["name"]: item for item in listed["items"]}


def expect_same(cluster: Cluster, expected: dict[str, Json]) -> None:
    seen = objects(cluster)
    different = sorted(name for name in seen | expected if seen.get(name) != expected.get(name))
    expect(f"objects that differ at {cluster.api_url()}", different, [])


def metric(cluster: Cluster, name: str) -> float:
    sample = re.search(rf"^{name} (\S+)$", cluster.kubectl("get", "--raw=/metrics"), re.MULTILINE)
    if not sample:
        raise Failure(f"{cluster.api_url()} has no metric {name}")
    return float(sample[1])


def wait_compacted(master: Amd64Master) -> None:
    eventually(lambda: expect("a compacted log", metric(master, "barque_raft_next_purged_index") > 0, True))


def wait_three_voters(mixed: Mixed) -> None:
    eventually(lambda: expect("masters that may fail", status(mixed)["tolerates"], 1))

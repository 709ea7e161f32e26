"""`iscsi` volumes against Debian's tgt: CHAP, formatting, moving between nodes, and reservations."""

from cluster import Json, container, pod, resource
from lab import KVM, Failure, Machine, eventually, expect, expect_in
from storage import Storage

IQN = "iqn.2026-01.org.example:disks"
DISKS = "/srv/iscsi"
USER, PASSWORD, WRONG_PASSWORD = "barque", "right-password-1", "wrong-password-2"
BLANK, FOREIGN, OTHER_FILE_SYSTEM, RAW = 1, 2, 3, 4
LABELS = {"step": "iscsi"}
OUT_OF_SERVICE = "node.kubernetes.io/out-of-service"
STAGING = "/var/lib/kubelet/plugins/kubernetes.io/iscsi/*/globalmount"


def iscsi(storage: Storage) -> None:
    # The reservation alone must shut a node out.
    clean_up(storage, {"fencing.watchdog": "off"})
    if not KVM:
        # An emulated machine pauses for longer than these timeouts, and tgt refuses the writes of a new connection.
        for node in storage.machines:
            node.run(r"""sed -i -E 's/(noop_out_(interval|timeout)) = .*/\1 = 0/
                s/(log(in|out)_timeout) = .*/\1 = 60/' /etc/iscsi/iscsid.conf; sync""")
    export_disks(storage.server)
    storage.apply(secret("chap", PASSWORD), secret("wrong-chap", WRONG_PASSWORD))
    storage.apply(*claimed_disk(storage, "disk", BLANK, mountOptions=["noatime"]))
    refusals(storage)
    raw_device(storage)
    data_moves(storage)
    reservation(storage)
    for node in storage.machines:
        journal = node.run("journalctl --boot --unit=barque-agent --output=cat")
        expect(f"a password in the log of {node.name}", PASSWORD in journal or WRONG_PASSWORD in journal, False)
    clean_up(storage, {})


def clean_up(storage: Storage, agent_options: dict[str, object]) -> None:
    for node in storage.machines:
        storage.configure_agent(node, agent_options)
        if any(taint["key"] == OUT_OF_SERVICE for taint in storage.get("node", node.name)["spec"].get("taints", [])):
            storage.kubectl("taint", "node", node.name, f"{OUT_OF_SERVICE}-")
    for kind in ["pods", "persistentvolumeclaims", "persistentvolumes", "secrets"]:
        storage.kubectl("delete", kind, "--selector=step=iscsi")
    for node in storage.machines:
        wait_released(node)
    storage.server.run(f"systemctl stop tgt; rm -rf {DISKS}")


def export_disks(server: Machine) -> None:
    """The account that is bound to no target protects discovery."""
    server.run(f"""mkdir -p {DISKS}; cd {DISKS}; truncate -s 64M {BLANK} {FOREIGN} {OTHER_FILE_SYSTEM} {RAW}
        echo precious | dd of={FOREIGN} bs=1M seek=37 conv=notrunc status=none
        mkfs.ext2 -q {OTHER_FILE_SYSTEM}
        systemctl start tgt
        admin='tgtadm --lld iscsi'
        $admin --mode target --op new --tid 1 --targetname {IQN}
        for lun in *; do $admin --mode logicalunit --op new --tid 1 --lun $lun --backing-store {DISKS}/$lun; done
        $admin --mode account --op new --user {USER} --password {PASSWORD}
        $admin --mode account --op bind --tid 1 --user {USER}
        $admin --mode account --op bind --user {USER}
        $admin --mode target --op bind --tid 1 --initiator-address ALL""")


def labelled(item: Json) -> Json:
    item["metadata"]["labels"] = LABELS
    return item


def secret(name: str, password: str) -> Json:
    data: Json = {}
    for prefix in ["node.session", "discovery.sendtargets"]:
        data |= {f"{prefix}.auth.username": USER, f"{prefix}.auth.password": password}
    return labelled(resource("Secret", name, type="kubernetes.io/iscsi-chap", stringData=data))


def source(storage: Storage, lun: int, **fields: object) -> Json:
    chap = {"chapAuthSession": True, "chapAuthDiscovery": True, "secretRef": {"name": "chap"}}
    return {"targetPortal": storage.server.address, "iqn": IQN, "lun": lun, **chap, **fields}


def claimed_disk(storage: Storage, name: str, lun: int, mode: str = "Filesystem", **fields: object) -> list[Json]:
    size = {"storage": "64Mi"}
    both = {"accessModes": ["ReadWriteOnce"], "storageClassName": "", "volumeMode": mode}
    volume = {**both, "capacity": size, "iscsi": source(storage, lun), **fields}
    claim = {**both, "volumeName": name, "resources": {"requests": size}}
    return [
        labelled(resource("PersistentVolume", name, spec=volume)),
        labelled(resource("PersistentVolumeClaim", name, spec=claim)),
    ]


def user(name: str, node: Machine, inline: Json | None = None, sub_path: str = "", **spec: object) -> Json:
    """A Pod with the claim `disk`, or an inline volume, at /data."""
    volume = {"iscsi": inline} if inline else {"persistentVolumeClaim": {"claimName": "disk"}}
    main = container(volumeMounts=[{"name": "data", "mountPath": "/data", "subPath": sub_path}])
    return labelled(pod(name, main, nodeName=node.name, volumes=[{"name": "data", **volume}], **spec))


def fenced(item: Json) -> Json:
    item["metadata"]["annotations"] = {"barque.dev/failover": "fence"}
    return item


def wait_event(storage: Storage, name: str, part: str) -> None:
    uid = storage.get("pod", name)["metadata"]["uid"]

    def reported() -> str:
        text = "\n".join(event["message"] for event in storage.events(name) if event["involvedObject"]["uid"] == uid)
        expect_in(f"the events of {name}", text, part)
        return text

    text = eventually(reported)
    expect("a password in an event", PASSWORD in text or WRONG_PASSWORD in text, False)


def sessions(node: Machine) -> int:
    return len(node.run("ls /sys/class/iscsi_session 2>/dev/null || true").split())


def wait_released(node: Machine) -> None:
    """No session, mount or record is left."""
    left = """set +e; ls /sys/class/iscsi_session 2>/dev/null; grep iscsi /proc/mounts
        grep -rlE 'barque-|-password-' /etc/iscsi /var/lib/iscsi 2>/dev/null; true"""
    eventually(lambda: expect(f"left on {node.name}", node.run(left), ""))


def refusals(storage: Storage) -> None:
    node = storage.machines[0]
    before = storage.server.run(f"sha256sum {DISKS}/*")
    wrong = {"name": "wrong-chap"}
    for name, inline, reason in [
        ("wrong-discovery", source(storage, BLANK, secretRef=wrong), "cannot log in"),
        ("wrong-session", source(storage, BLANK, secretRef=wrong, chapAuthDiscovery=False), "exit status 24"),
        ("read-only", source(storage, BLANK, readOnly=True), "a read-only volume is not formatted"),
        ("foreign", source(storage, FOREIGN), f"holds data at byte {37 << 20}"),
        ("other-file-system", source(storage, OTHER_FILE_SYSTEM), "holds ext2, but fsType is ext4"),
    ]:
        storage.apply(user(name, node, inline))
        wait_event(storage, name, reason)
        storage.delete(name)
    expect("the disks' checksums", storage.server.run(f"sha256sum {DISKS}/*"), before)
    wait_released(node)


def data_moves(storage: Storage) -> None:
    """Leaves the Pod `old` on the second node."""
    first, second = storage.machines
    storage.start(user("one", first, securityContext={"fsGroup": 2000}))
    storage.execute("one", "mkdir /data/part; echo kept >/data/part/file")
    expect("the volume's group", storage.execute("one", "stat -c %g /data"), "2000")
    expect_in("the mount", first.run(f"findmnt --noheadings --output OPTIONS {STAGING}"), "noatime")

    first.run("systemctl restart barque-agent")
    storage.start(user("two", first, sub_path="part"))
    expect("sessions of two Pods", sessions(first), 1)
    # It must not be evicted while its node boots.
    patient = [{"key": f"node.kubernetes.io/{key}", "operator": "Exists"} for key in ["not-ready", "unreachable"]]
    storage.apply(fenced(user("old", second, tolerations=patient)))
    wait_event(storage, "old", "Multi-Attach")
    storage.delete("one")
    expect("the file in the subPath", storage.execute("two", "cat /data/file"), "kept")
    expect("sessions of the waiting node", sessions(second), 0)

    storage.delete("two")
    expect("sessions once the last Pod is gone", sessions(first), 0)
    storage.wait_ready("old")
    expect("the file on the other node", storage.execute("old", "cat /data/part/file; sync"), "kept")

    second.power_off()
    second.power_on()
    eventually(lambda: expect("the file after a power cut", storage.execute("old", "cat /data/part/file"), "kept"))


def raw_device(storage: Storage) -> None:
    storage.apply(*claimed_disk(storage, "raw", RAW, "Block"))
    main = container(volumeDevices=[{"name": "raw", "devicePath": "/dev/disk"}])
    volumes = [{"name": "raw", "persistentVolumeClaim": {"claimName": "raw"}}]
    storage.start(labelled(pod("raw", main, nodeName=storage.machines[0].name, volumes=volumes)))
    storage.execute("raw", "echo written | dd of=/dev/disk conv=notrunc")
    storage.delete("raw")
    wait_released(storage.machines[0])
    expect("the raw disk", storage.server.run(f"head -c 7 {DISKS}/{RAW}"), "written")


def reservation(storage: Storage) -> None:
    """A node without a watchdog and an agent keeps its Pod and its mount, as a frozen machine does."""
    new, old = storage.machines
    storage.execute("old", "yes before | head -c 4096 >/data/block; sync")
    block = old.run(f"echo {STAGING}/block")
    # Now, because a write of the file system itself may be the first to fail, and make it read-only.
    conflicts = "dmesg | grep -ci 'reservation conflict' || true"
    before = int(old.run(conflicts))

    old.run("systemctl stop barque-agent")
    storage.kubectl("delete", "pod", "old", "--force", "--grace-period=0")
    storage.kubectl("taint", "node", old.name, f"{OUT_OF_SERVICE}=nodeshutdown:NoExecute")
    storage.start(fenced(user("new", new)))
    expect("the cache mode after a takeover", new.run("cat /sys/block/sd*/queue/write_cache"), "write back")
    overwrite = f"dd if=/dev/zero of={block} bs=4096 count=1 oflag=direct conv=notrunc,nocreat,fsync"
    expect("the old node's write", old.run(f"if {overwrite}; then echo accepted; else echo refused; fi"), "refused")
    if int(old.run(conflicts)) <= before:
        raise Failure("the old node's write failed, but not by a reservation conflict")

    storage.kubectl("taint", "node", old.name, f"{OUT_OF_SERVICE}-")
    old.run("systemctl start barque-agent")
    wait_released(old)
    storage.execute("new", "date | dd of=/data/new conv=fsync")
    expect("the block that the old node tried to overwrite", storage.execute("new", "head -n1 /data/block"), "before")

    # The reservation of a dead node does not lock out a Pod that has not opted in.
    new.power_off()
    storage.kubectl("delete", "pod", "new", "--force", "--grace-period=0", "--ignore-not-found")
    storage.kubectl("taint", "node", new.name, f"{OUT_OF_SERVICE}=nodeshutdown:NoExecute")
    storage.start(user("plain", old))
    storage.execute("plain", "test -s /data/new; dd if=/dev/zero of=/data/plain bs=4096 count=1 conv=fsync")
    new.power_on()

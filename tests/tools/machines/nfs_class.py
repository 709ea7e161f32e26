"""The StorageClass `nfs` against Debian's NFS server: a step of the `storage` scenario."""

from cluster import Json, claim, container, pod, resource
from lab import GATEWAY, TIMEOUT_SECONDS, Machine, eventually, expect, expect_in
from storage import EXPORT, Storage

# A second export, with root_squash, behind the class RETAINING.
SQUASHED = "/srv/nfs-squashed"
RETAINING = "nfs-retain"
PODS = ["nfs-first", "nfs-second"]
CLAIMS = ["nfs-shared", "nfs-kept"]
USER = 999


def nfs_class(storage: Storage) -> None:
    """Two nodes share a claim, Delete removes its directory, Retain keeps it, and a lost one is not created again."""
    clean_up(storage)
    share_and_delete(storage)
    retain_with_root_squash(storage)
    clean_up(storage)
    eventually(lambda: expect("mounts of whole exports", [export_mounts(node) for node in storage.machines], ["", ""]))


def share_and_delete(storage: Storage) -> None:
    server = storage.server
    volume, directory = provision(storage, "nfs-shared", "nfs")
    expect("the directory", directory, f"{EXPORT}/default_nfs-shared_{volume}")
    # Both nodes race to create it.
    storage.start(*(user_of("nfs-shared", name, node) for name, node in zip(PODS, storage.machines, strict=True)))
    expect("its mode", server.run(f"stat --format=%a {directory}"), "777")
    # Like a database, it has a private directory. The link leads out of the volume.
    storage.execute(PODS[0], "mkdir -m 700 /data/db; echo first >/data/db/rows; ln -s ../../bystander /data/db/link")
    eventually(lambda: storage.execute(PODS[1], "grep first /data/db/rows"))
    storage.execute(PODS[1], "echo second >>/data/db/rows; for n in $(seq 100); do touch /data/db/$n; done")
    expect("the rows on the server", server.run(f"cat {directory}/db/rows").split(), ["first", "second"])
    server.write(f"{EXPORT}/bystander/file", "kept")
    storage.delete(*PODS)
    storage.kubectl("delete", "pvc", "nfs-shared")
    wait_gone(storage, volume)
    server.run(f"test ! -e {directory}")
    expect("the link's target", server.run(f"cat {EXPORT}/bystander/file"), "kept")


def retain_with_root_squash(storage: Storage) -> None:
    server = storage.server
    server.write("/etc/exports.d/squashed.exports", f"{SQUASHED} {GATEWAY}/24(rw,sync,root_squash,no_subtree_check)\n")
    server.run(f"mkdir -p {SQUASHED}; chown nobody {SQUASHED}; exportfs -ra")
    fields = {
        "provisioner": "barque.dev/nfs",
        "parameters": {"server": server.address, "path": SQUASHED},
        "reclaimPolicy": "Retain",
        "mountOptions": ["hard", "nfsvers=4.1"],
    }
    storage.apply(resource("StorageClass", RETAINING, "storage.k8s.io/v1", **fields))
    volume, directory = provision(storage, "nfs-kept", RETAINING)
    storage.start(user_of("nfs-kept", PODS[0], storage.machines[0]))
    expect_in("the mount", storage.execute(PODS[0], "echo kept >/data/rows; grep /data /proc/mounts"), ",vers=4.1,")
    lose_directory(storage, volume, directory)
    storage.delete(PODS[1])
    storage.kubectl("delete", "pvc", "nfs-kept")
    eventually(lambda: expect("the phase", storage.get("pv", volume)["status"]["phase"], "Released"))
    storage.kubectl("delete", "pv", volume)
    expect("the retained file", server.run(f"cat {directory}/rows"), "kept")


def lose_directory(storage: Storage, volume: str, directory: str) -> None:
    """Replaces the first Pod by the second while the directory is missing."""
    server, second = storage.server, storage.machines[1]

    def is_used() -> None:
        annotations = storage.get("pv", volume)["metadata"]["annotations"]
        expect("barque.dev/unused", annotations.get("barque.dev/unused"), None)

    eventually(is_used)
    storage.delete(PODS[0])
    server.run(f"mv {directory} {directory}.moved")
    storage.apply(user_of("nfs-kept", PODS[1], second))
    uid = storage.get("pod", PODS[1])["metadata"]["uid"]

    def is_refused() -> None:
        events = [event for event in storage.events(PODS[1]) if event["involvedObject"]["uid"] == uid]
        messages = [event["message"] for event in events if event["reason"] == "FailedMount"]
        expect_in("FailedMount events", "\n".join(messages), "its directory is not created again")

    eventually(is_refused)
    server.run(f"test ! -e {directory}; mv {directory}.moved {directory}")
    storage.wait_ready(PODS[1])
    expect("the restored file", storage.execute(PODS[1], "cat /data/rows"), "kept")


def provision(storage: Storage, name: str, storage_class: str) -> tuple[str, str]:
    """Returns the name of the claim's volume, and its directory on the server."""
    wanted = claim(name)
    wanted["spec"] |= {"storageClassName": storage_class, "accessModes": ["ReadWriteMany"]}
    storage.apply(wanted)
    eventually(lambda: expect(f"the phase of {name}", storage.get("pvc", name)["status"]["phase"], "Bound"))
    volume = storage.get("pvc", name)["spec"]["volumeName"]
    return volume, storage.get("pv", volume)["spec"]["nfs"]["path"]


def user_of(claim_name: str, name: str, node: Machine) -> Json:
    return pod(
        name,
        container(volumeMounts=[{"name": "data", "mountPath": "/data"}]),
        nodeName=node.name,
        securityContext={"runAsUser": USER, "runAsGroup": USER},
        volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": claim_name}}],
    )


def wait_gone(storage: Storage, volume: str) -> None:
    def left() -> str:
        return storage.kubectl("get", "pv", volume, "--ignore-not-found", "--output=name")

    eventually(lambda: expect("the volume", left(), ""))


def export_mounts(node: Machine) -> str:
    """The agent's mounts of whole exports, which must be brief."""
    return node.run("grep -E '/nfs-(creations|removals)/' /proc/mounts || true")


def clean_up(storage: Storage) -> None:
    storage.delete(*PODS)
    storage.kubectl("delete", "pvc", "--ignore-not-found", *CLAIMS)
    for volume in storage.get("pv")["items"]:
        if volume["spec"].get("claimRef", {}).get("name") in CLAIMS:
            name = volume["metadata"]["name"]
            storage.kubectl("delete", "pv", name, "--ignore-not-found", f"--timeout={TIMEOUT_SECONDS}s")
    storage.kubectl("delete", "storageclass", "--ignore-not-found", RETAINING)
    storage.server.run(f"""rm -f /etc/exports.d/squashed.exports; exportfs -ra
        rm -rf {SQUASHED} {EXPORT}/bystander""")

"""What a node promises, on one machine that is installed from the tarball. Each check deletes its Pods."""

import json

import node_resources
import pod_namespaces
from cluster import Cluster, claim, container, pod, prepare, reset, resource
from lab import GATEWAY, OUTSIDE_ADDRESS, OUTSIDE_NAME, eventually, expect, expect_in

DENY_TMP = """abi <abi/3.0>,
profile deny-tmp flags=(attach_disconnected) {
  file, network, capability, signal, unix,
  deny /tmp/** w,
}
"""
DENY_MKDIR = {
    "defaultAction": "SCMP_ACT_ALLOW",
    "syscalls": [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO"}],
}


def boot(cluster: Cluster) -> None:
    (machine,) = cluster.machines
    machine.create()
    prepare(machine, node_resources.AGENT_OPTIONS)
    machine.run("fallocate -l 1G /swapfile; chmod 600 /swapfile; mkswap -q /swapfile; swapon /swapfile")
    expect("Docker's cgroups", machine.run("docker info --format '{{.CgroupDriver}} {{.CgroupVersion}}'"), "systemd 2")


def install_tarball(cluster: Cluster) -> None:
    (machine,) = cluster.machines
    machine.run(
        f"tar -xzf {cluster.copy_package(machine, '.tar.gz')} -C /usr/local --strip-components=1 --no-overwrite-dir"
    )
    cluster.initialize()
    cluster.wait_nodes()


def apparmor(cluster: Cluster) -> None:
    cluster.machines[0].run("apparmor_parser --replace", stdin=DENY_TMP.encode())

    def profile(name: str) -> dict[str, object]:
        return {"appArmorProfile": {"type": "Localhost", "localhostProfile": name}}

    cluster.apply(pod("no-profile", container(securityContext=profile("missing"))))
    cluster.start(pod("confined", container(), container(name="own", securityContext=profile("deny-tmp"))))
    script = "cat /proc/self/attr/current; touch /tmp/file 2>&1 || true"
    expect("the default profile", cluster.execute("confined", script), "docker-default (enforce)")
    expect(
        "a profile of the node",
        cluster.execute("confined", script, "own"),
        "deny-tmp (enforce)\ntouch: /tmp/file: Permission denied",
    )

    def refused() -> str:
        status = json.dumps(cluster.get("pod", "no-profile")["status"]).lower()
        expect_in("the status with a missing profile", status, "apparmor")
        return status

    status = eventually(refused)
    expect("it runs, or has a zero time", [word for word in ('"running": {', "1970-", "0001-") if word in status], [])
    cluster.delete("confined", "no-profile")


def seccomp_and_privileges(cluster: Cluster) -> None:
    cluster.machines[0].write("/var/lib/kubelet/seccomp/no-mkdir.json", json.dumps(DENY_MKDIR))
    contexts = {
        "default": {"seccompProfile": {"type": "RuntimeDefault"}},
        "own": {"seccompProfile": {"type": "Localhost", "localhostProfile": "no-mkdir.json"}},
        "privileged": {"privileged": True},
    }
    cluster.start(
        pod("filtered", *(container(name=name, securityContext=context) for name, context in contexts.items()))
    )
    script = """exec 2>/dev/null; set +e; awk '/^Seccomp:/ { print "filter", $2 }' /proc/self/status
        mkdir /tmp/d && echo mkdir; mount -t tmpfs tmpfs /tmp && echo mount; test -b /dev/vda && echo disk; true"""
    seen = {name: cluster.execute("filtered", script, name).splitlines() for name in contexts}
    allowed = {
        "default": ["filter 2", "mkdir"],
        "own": ["filter 2"],
        "privileged": ["filter 0", "mkdir", "mount", "disk"],
    }
    expect("what the containers may do", seen, allowed)
    cluster.delete("filtered")
    cluster.machines[0].run("rm -r /var/lib/kubelet/seccomp")


def dns_behind_resolved(cluster: Cluster) -> None:
    expect_in("the host's resolv.conf", cluster.machines[0].run("cat /etc/resolv.conf"), "nameserver 127.0.0.53")
    cluster.start(pod("cluster-first", container()), pod("host-dns", container(), dnsPolicy="Default"))
    expect(
        "the host's servers", cluster.execute("host-dns", "grep nameserver /etc/resolv.conf"), f"nameserver {GATEWAY}"
    )
    expect_address(cluster, "host-dns", OUTSIDE_NAME, OUTSIDE_ADDRESS)
    expect_address(cluster, "cluster-first", OUTSIDE_NAME, OUTSIDE_ADDRESS)
    expect_address(cluster, "cluster-first", "kubernetes.default.svc.cluster.local", "10.96.0.1")
    cluster.delete("cluster-first", "host-dns")


def nfs(cluster: Cluster) -> None:
    """The highest version that the server offers, unless the PersistentVolume names one."""
    (machine,) = cluster.machines
    export = {"server": machine.address, "path": "/srv/nfs"}
    machine.write("/etc/exports", f"/srv/nfs {machine.address}(rw,no_root_squash,no_subtree_check)\n")
    pinned = claim("pinned")
    pinned["spec"] |= {"storageClassName": "", "volumeName": "pinned"}
    volume = {
        "nfs": export,
        "mountOptions": ["nfsvers=4.1"],
        "capacity": {"storage": "1Mi"},
        "accessModes": ["ReadWriteOnce"],
    }
    cluster.apply(pinned, resource("PersistentVolume", "pinned", spec=volume))
    for offered, source, version in [
        ("vers4.0=n", {"nfs": export}, "4.2"),
        ("vers4.0=n", {"persistentVolumeClaim": {"claimName": "pinned"}}, "4.1"),
        ("vers4=n", {"nfs": export}, "3"),
    ]:
        machine.write("/etc/nfs.conf.d/tests.conf", f"[nfsd]\ngrace-time=10\nlease-time=10\n{offered}\n")
        machine.run("mkdir -p /srv/nfs; systemctl restart nfs-server")
        mounts = [{"name": "shared", "mountPath": "/shared"}]
        cluster.start(pod("shared", container(volumeMounts=mounts), volumes=[{"name": "shared", **source}]))
        mounted = cluster.execute("shared", f"echo {version} >/shared/version; grep /shared /proc/mounts")
        expect_in("the mount", mounted, f",vers={version},")
        expect("the file on the server", machine.run("cat /srv/nfs/version"), version)
        expect(
            "the file for backup tools",
            machine.run("cat /var/lib/kubelet/pods/*/volumes/kubernetes.io~nfs/*/version"),
            version,
        )
        cluster.delete("shared")
        eventually(lambda: expect("NFS mounts", machine.run("findmnt --noheadings --types nfs,nfs4 || true"), ""))
    machine.run("systemctl stop nfs-server")


def volumes_for_backup_tools(cluster: Cluster) -> None:
    """Velero's node agent reads and restores UID/volumes/*/NAME, in a mount of the kubelet's directory."""
    volumes = [{"name": "scratch", "emptyDir": {}}, {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    mounts = [{"name": name, "mountPath": f"/{name}"} for name in ("scratch", "data")]
    tool = container(volumeMounts=[{"name": "pods", "mountPath": "/pods", "mountPropagation": "HostToContainer"}])
    cluster.start(
        pod(
            "backup",
            tool,
            volumes=[{"name": "pods", "hostPath": {"path": "/var/lib/kubelet/pods", "type": "DirectoryOrCreate"}}],
        )
    )
    cluster.apply(claim("data"))
    cluster.start(pod("writer", container(volumeMounts=mounts), volumes=volumes))
    cluster.execute("writer", "echo one >/scratch/file; echo two >/data/file")
    below = f"/pods/{cluster.get('pod', 'writer')['metadata']['uid']}"
    name = cluster.get("pvc", "data")["spec"]["volumeName"]
    files = f"{below}/volumes/*/scratch/file {below}/volumes/*/{name}/file"
    expect("the volumes' files", cluster.execute("backup", f"cat {files}"), "one\ntwo")
    cluster.delete("writer")
    eventually(lambda: cluster.execute("backup", f"test ! -e {below}"))
    expect("the claim's data", cluster.machines[0].run(f"cat /var/lib/barque-agent/volumes/{name}/file"), "two")
    cluster.delete("backup")


def restarts(cluster: Cluster) -> None:
    """Barque's services stop without an error or a lost container. Pods come back after Docker's restart."""
    (machine,) = cluster.machines
    cluster.start(pod("steady", container()))
    main = node_resources.container_id(cluster, "steady")
    # The filter leaves out the trial container of a starting agent.
    containers = "docker ps --quiet --no-trunc --filter label=barque.io/uid"
    before, cursor = machine.run(containers), machine.run("journalctl --quiet --lines=0 --show-cursor").split()[-1]
    machine.run("systemctl stop barque-agent barque")
    expect_in(
        "DNS without the agent", machine.run(f"docker exec {main} nslookup -type=a {OUTSIDE_NAME}."), OUTSIDE_ADDRESS
    )
    machine.run("systemctl start barque barque-agent")
    expect_address(cluster, "steady", "kubernetes.default.svc.cluster.local", "10.96.0.1")
    expect("the containers", machine.run(containers), before)
    log = machine.run(f"journalctl --output=cat --after-cursor='{cursor}'").splitlines()
    expect(
        "complaints",
        [line for line in log if " ERROR " in line or "left-over" in line or "remains running" in line],
        [],
    )

    machine.run("systemctl restart docker")
    eventually(
        lambda: expect("restarts", cluster.get("pod", "steady")["status"]["containerStatuses"][0]["restartCount"], 1)
    )
    cluster.wait_ready("steady")
    expect_address(cluster, "steady", OUTSIDE_NAME, OUTSIDE_ADDRESS)
    expect_in("the new container's cgroup", node_resources.container_cgroup(cluster, "steady"), "besteffort-pod")
    cluster.delete("steady")


def graceful_shutdown(cluster: Cluster) -> None:
    """On `reboot` the agent ends the Pods of each QoS class: first the hook, with network and DNS, then SIGTERM."""
    (machine,) = cluster.machines
    classes = {
        "guaranteed": {"limits": {"cpu": "500m", "memory": "64Mi"}},
        "burstable": {"requests": {"cpu": "10m"}},
        "besteffort": {},
    }
    pods = []
    for name, resources in classes.items():
        hook = f"sleep 3; nslookup -type=a kubernetes.default.svc.cluster.local. && echo preStop >>/log/{name}"
        hooked = container(
            f"trap 'echo SIGTERM >>/log/{name}; exit' TERM; sleep 86400 & wait",
            lifecycle={"preStop": {"exec": {"command": ["sh", "-c", hook]}}},
            volumeMounts=[{"name": "log", "mountPath": "/log"}],
            resources=resources,
        )
        volume = {"name": "log", "hostPath": {"path": "/srv/shutdown", "type": "DirectoryOrCreate"}}
        pods.append(pod(name, hooked, volumes=[volume], terminationGracePeriodSeconds=120))
    machine.run("rm -rf /srv/shutdown")
    cluster.start(*pods)
    machine.run("systemctl daemon-reload")
    machine.reboot()
    for name in classes:
        expect(f"the end of {name}", machine.run(f"cat /srv/shutdown/{name} || true"), "preStop\nSIGTERM")
        expect(f"the status of {name}", cluster.wait_ended(name).get("reason"), "Terminated")
    cluster.wait_nodes()
    cluster.delete(*classes)


def reset_with_pods(cluster: Cluster) -> None:
    mounts = [{"name": "scratch", "mountPath": "/scratch"}]
    cluster.start(pod("last", container(volumeMounts=mounts), volumes=[{"name": "scratch", "emptyDir": {}}]))
    reset(cluster.machines[0])


def doctor_refuses_userns_remap(cluster: Cluster) -> None:
    (machine,) = cluster.machines
    machine.write("/etc/docker/daemon.json", json.dumps({"userns-remap": "nobody:nogroup"}))
    machine.run(
        "for file in /etc/subuid /etc/subgid; do printf '%s:100000:65536\\n' nobody nogroup >$file; done; systemctl restart docker"
    )
    report = machine.run("barque doctor || echo refused")
    expect_in("doctor", report, "userns-remap")
    expect("its verdict", report.splitlines()[-1], "refused")


SET_UP = [boot, install_tarball]
CHECKS = [
    pod_namespaces.namespaces,
    *node_resources.CHECKS,
    apparmor,
    seccomp_and_privileges,
    dns_behind_resolved,
    nfs,
    volumes_for_backup_tools,
    restarts,
    graceful_shutdown,
    reset_with_pods,
    doctor_refuses_userns_remap,
]


def expect_address(cluster: Cluster, name: str, host: str, address: str) -> None:
    eventually(
        lambda: expect_in(
            f"{host} in {name}", cluster.execute(name, f"nslookup -type=a {host}."), f"Address: {address}"
        )
    )

"""The life of a cluster of three machines, from the .deb to `barque reset`. Each step needs those before it."""

import http.client
import json
import re
import urllib.request

from cluster import Cluster, Json, claim, condition, container, prepare, reset, resource
from lab import TIMEOUT_SECONDS, Failure, Machine, eventually, expect, expect_in, in_parallel

PASSWORD = "correct horse"
NOTE = "written before the power cut"
WEB_PORT, NOTES_PORT = 30080, 30081
REPLICAS = 3


def boot(cluster: Cluster) -> None:
    in_parallel(Machine.create, cluster.machines)
    in_parallel(lambda machine: prepare(machine, {}), cluster.machines)


def install_package(cluster: Cluster) -> None:
    def install(machine: Machine) -> None:
        name = cluster.copy_package(machine, ".deb")
        machine.run(f"DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 apt-get install --yes ./{name}")
        expect_in("the version", machine.run("barque --version"), f"barque {name.split('_')[1].replace('~', '-')} (")
        expect("processes that the package started", machine.run("pgrep --exact barque || true"), "")

    in_parallel(install, cluster.machines)


def install_cluster(cluster: Cluster) -> None:
    line = re.search(r"sudo (barque install --server \S+ \S+)$", cluster.initialize(), re.MULTILINE)
    if not line:
        raise Failure("the first machine printed no command for another master")
    for machine in cluster.machines[1:]:
        output = machine.run(f"{line[1]} --wait-seconds {TIMEOUT_SECONDS}", timeout=3 * TIMEOUT_SECONDS)
    expect_in("the last installation", output, "Voting masters: 3, of which 1 may fail.")
    cluster.wait_nodes()
    eventually(lambda: expect_in("doctor", cluster.machines[2].run("barque doctor"), "reaches m1, m2"))


def deploy(cluster: Cluster) -> None:
    """`web` runs everywhere. `notes` has its claim on the leader's machine, which is about to lose power."""
    secret = {"name": "secret", "secret": {"secretName": "password"}}
    spread = {"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "ScheduleAnyway"}
    spread["labelSelector"] = {"matchLabels": {"app": "web"}}
    data = {"name": "data", "persistentVolumeClaim": {"claimName": "notes"}}
    cluster.apply(
        resource("Secret", "password", stringData={"password": PASSWORD}),
        claim("notes"),
        *application("web", REPLICAS, WEB_PORT, [secret], topologySpreadConstraints=[spread]),
        *application(
            "notes", 1, NOTES_PORT, [secret, data], nodeSelector={"kubernetes.io/hostname": leader(cluster).name}
        ),
    )
    (notes,) = eventually(lambda: ready_pods(cluster, "notes", 1, cluster.machines))
    cluster.execute(notes["metadata"]["name"], f"echo {NOTE} >/www/data/note; sync")
    expect_serving(cluster)


def power_off_leader(cluster: Cluster) -> None:
    victim = leader(cluster)
    survivors = [machine for machine in cluster.machines if machine is not victim]
    victim.power_off()
    cluster.apply(resource("ConfigMap", "without-leader", data={"victim": victim.name}))
    eventually(lambda: ready_pods(cluster, "web", REPLICAS, survivors))
    for machine in survivors:
        expect_page(machine, WEB_PORT, "secret/password", PASSWORD)
    victim.power_on()
    expect_serving(cluster)


def reboot_all(cluster: Cluster) -> None:
    in_parallel(Machine.reboot, cluster.machines)
    expect_serving(cluster)
    expect("the ConfigMap", list(cluster.get("configmap", "without-leader")["data"]), ["victim"])


def upgrade_package(cluster: Cluster) -> None:
    """needrestart, in the mode that Ubuntu uses, sees the replaced binary and still restarts nothing."""
    machine = cluster.machines[0]
    processes = "systemctl show --value --property MainPID barque barque-agent docker"
    before = machine.run(processes)
    output = machine.run(
        "DEBIAN_FRONTEND=noninteractive NEEDRESTART_MODE=a apt-get install --yes --reinstall ./barque_*.deb 2>&1"
    )
    expect_in("needrestart", output.partition("Service restarts being deferred")[2], "barque.service")
    expect("the services' processes", machine.run(processes), before)


def reset_all(cluster: Cluster) -> None:
    # Or the Pods of each machine would start again on the next.
    cluster.kubectl("cordon", *(machine.name for machine in cluster.machines))
    for machine in reversed(cluster.machines):
        reset(machine)
    in_parallel(lambda machine: machine.run("dpkg --purge barque; test ! -e /usr/bin/barque"), cluster.machines)


SET_UP = [boot, install_package, install_cluster, deploy, power_off_leader, reboot_all]
CHECKS = [upgrade_package, reset_all]


def application(name: str, replicas: int, node_port: int, volumes: list[Json], **spec: object) -> list[Json]:
    """A Deployment that serves each volume as a directory, and its Service."""
    labels = {"app": name}
    server = container(
        "exec httpd -f -p 8080 -h /www",
        volumeMounts=[{"name": volume["name"], "mountPath": f"/www/{volume['name']}"} for volume in volumes],
        readinessProbe={"tcpSocket": {"port": 8080}, "periodSeconds": 5, "timeoutSeconds": 10},
    )
    template = {
        "metadata": {"labels": labels},
        "spec": {"terminationGracePeriodSeconds": 1, "containers": [server], "volumes": volumes, **spec},
    }
    deployment = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    service = {"type": "NodePort", "selector": labels, "ports": [{"port": 8080, "nodePort": node_port}]}
    return [resource("Deployment", name, "apps/v1", spec=deployment), resource("Service", name, spec=service)]


def status(cluster: Cluster) -> Json:
    found: Json = json.loads(cluster.kubectl("get", "--raw", "/barque/v1/cluster"))
    return found


def leader(cluster: Cluster) -> Machine:
    def find() -> Machine:
        name = status(cluster).get("leader")
        leaders = [machine for machine in cluster.machines if machine.name == name and machine.pid()]
        expect("running leaders", len(leaders), 1)
        return leaders[0]

    return eventually(find)


def ready_pods(cluster: Cluster, name: str, count: int, machines: list[Machine]) -> list[Json]:
    nodes = [machine.name for machine in machines]
    pods = [
        pod
        for pod in cluster.get("pods", f"--selector=app={name}")["items"]
        if condition(pod["status"], "Ready") == "True" and pod["spec"]["nodeName"] in nodes
        if "deletionTimestamp" not in pod["metadata"]
    ]
    expect(f"ready Pods of {name}", len(pods), count)
    return pods


def expect_page(machine: Machine, port: int, path: str, text: str) -> None:
    url = f"http://{machine.address}:{port}/{path}"

    def fetch() -> None:
        try:
            with urllib.request.urlopen(url, timeout=20) as response:
                expect(url, response.read().decode().strip(), text)
        except (OSError, http.client.HTTPException) as error:
            raise Failure(f"{url}: {error}") from error

    eventually(fetch)


def expect_serving(cluster: Cluster) -> None:
    """All members vote, and the Secret and the claim's data are served at each machine and inside the cluster."""
    eventually(lambda: expect("masters that may fail", status(cluster)["tolerates"], 1))
    cluster.wait_nodes()
    for machine in cluster.machines:
        expect_page(machine, WEB_PORT, "secret/password", PASSWORD)
        expect_page(machine, NOTES_PORT, "data/note", NOTE)

    def by_name() -> None:
        for pod in ready_pods(cluster, "web", REPLICAS, cluster.machines):
            expect(
                "the note, by DNS",
                cluster.execute(pod["metadata"]["name"], "timeout 30 wget -qO- notes:8080/data/note"),
                NOTE,
            )

    eventually(by_name)

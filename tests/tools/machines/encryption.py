"""Pod encryption with the kernel's WireGuard: what a capture between the nodes shows, and what it costs."""

import contextlib
import dataclasses
import ipaddress
import json
import statistics
import subprocess
import time
from collections.abc import Iterator

from cluster import Json, container, resource
from lab import BRIDGE, TIMEOUT_SECONDS, Machine, eventually, expect, expect_in, run
from storage import Storage

NAME = "encryption"
# The payload of responses and of pings, whose pattern is a single byte.
MARKER = "Z" * 32
PORT, IPERF_PORT = 8080, 5301
REQUEST_SECONDS = 20
# The hand-made link: its device, and the addresses of its ends.
LINK, LINK_ADDRESSES = "handmade", ["192.168.250.1", "192.168.250.2"]
IPERF_UNITS = ["iperf-pod", "iperf-link"]
RUNS, RUN_SECONDS = 5, 10


@dataclasses.dataclass
class App:
    """A Deployment with one Pod. It is entered from its node, which needs no master."""

    name: str
    node: Machine

    def enter(self) -> str:
        """The prefix that runs a program of the node in the Pod's network."""
        pid = self.node.run(f"pgrep --oldest --full '^httpd .* /tmp/{self.name}$'")
        return f"nsenter --target {pid} --net"

    def address(self) -> str:
        shown = self.node.run(f"{self.enter()} ip -4 -json address show eth0")
        return str(json.loads(shown)[0]["addr_info"][0]["local"])

    def fetch(self, address: str) -> str:
        """Empty if there is no response."""
        url = f"http://{address}:{PORT}/cgi-bin/client"
        return self.node.run(f"{self.enter()} sh -c 'timeout {REQUEST_SECONDS} busybox wget -qO- {url} || true'")

    def reaches(self, address: str) -> None:
        expect(f"the response to {self.name} from {address}", self.fetch(address), f"{self.address()} {MARKER}")


def encryption(storage: Storage) -> None:
    first, second = storage.machines
    client, stranger, server = App("client", first), App("stranger", first), App("server", second)
    clean_up(storage)
    storage.apply(*(deployment(storage, app) for app in [client, stranger, server]), service(server))
    cluster_ip = storage.get("service", NAME)["spec"]["clusterIP"]
    eventually(lambda: stranger.reaches(server.address()))
    storage.apply(policy(client, server))

    def works() -> None:
        """Both ways and through the Service, with the Pod's address as the source, and only as the policy allows."""
        client.reaches(server.address())
        client.reaches(cluster_ip)
        server.reaches(client.address())
        expect("the response to a Pod that the policy excludes", stranger.fetch(server.address()), "")

    eventually(works)
    with capture(storage, "before", encrypted=False):
        works()

    before = eventually(lambda: containers(storage)), client.enter(), server.enter()
    switch(storage, enabled=True)
    expect("the containers", (containers(storage), client.enter(), server.enter()), before)
    for node in storage.machines:
        # A device of wireguard-go has the type `tun`.
        expect(f"the kernel's WireGuard devices on {node.name}", devices(node, "wireguard"), 2)
        expect(f"VXLAN devices on {node.name}", devices(node, "vxlan"), 0)
    with capture(storage, "switched", encrypted=True):
        works()

    with capture(storage, "no-master", encrypted=True):
        storage.stop_master()
        try:
            works()
            second.run("systemctl stop barque-agent")
            works()
            # Traffic returns only once the agent has restored these from its disk.
            second.run("for device in $(wg show interfaces); do ip link delete $device; done")
            second.run("systemctl start barque-agent")
            eventually(works)
        finally:
            storage.start_master()
    with capture(storage, "agent-restart", encrypted=True):
        first.run("systemctl restart barque-agent")
        eventually(lambda: storage.execute(f"deployment/{client.name}", "true"))
        eventually(works)
    with capture(storage, "reboot", encrypted=True):
        second.reboot()
        storage.wait_nodes()
        eventually(works)

    compare_throughput(client, server)

    switch(storage, enabled=False)
    eventually(works)
    with capture(storage, "after", encrypted=False):
        works()
    for node in storage.machines:
        expect(f"WireGuard devices left on {node.name}", devices(node, "wireguard"), 0)
    delete_objects(storage)


def switch(storage: Storage, enabled: bool) -> None:
    storage.barque("cluster", "config", "set", f"wireguard.enabled={json.dumps(enabled)}")

    def reported() -> None:
        conditions = [entry for node in storage.get("nodes")["items"] for entry in node["status"]["conditions"]]
        found = [entry for entry in conditions if entry["type"] == "PodTrafficUnencrypted"]
        expected = ["Encrypted" if enabled else "Disabled"] * len(storage.machines)
        expect(f"the reasons in {found}", [entry["reason"] for entry in found], expected)

    eventually(reported)


@contextlib.contextmanager
def capture(storage: Storage, phase: str, encrypted: bool) -> Iterator[None]:
    """Checks all that crosses the bridge meanwhile, also towards the nodes' default gateway. The file stays."""
    path = storage.kubeconfig.parent / f"{NAME}-{phase}.pcap"
    pods = " or ".join(f"net {pod_range(storage, node)}" for node in storage.machines)
    command = ["tcpdump", "-n", "-i", BRIDGE, "-B", "65536", "-w", "-", "not tcp port 22"]
    with path.open("wb") as file, subprocess.Popen(command, stdout=file, stderr=subprocess.PIPE, text=True) as tcpdump:
        assert tcpdump.stderr
        try:
            expect_in("tcpdump", tcpdump.stderr.readline(), "listening on")
            yield
            # The kernel hands packets over once a second.
            time.sleep(2)
        finally:
            tcpdump.terminate()
        expect_in("tcpdump", tcpdump.stderr.read(), "\n0 packets dropped by kernel")

    def packets(selected: str) -> list[str]:
        return run("tcpdump", "-n", "-c", "5", "-r", path, f"ip and ({selected})").splitlines()

    if encrypted:
        expect(f"VXLAN or bare Pod packets in {path}", packets(f"udp port 8472 or {pods}"), [])
    expect(f"the payload is readable in {path}", MARKER.encode() in path.read_bytes(), not encrypted)
    expect(f"{path} has WireGuard packets", bool(packets("udp dst portrange 8473-8474")), encrypted)


def compare_throughput(client: App, server: App) -> None:
    """Prints the figure without judging it: it depends on the host's load."""
    nodes = [client.node, server.node]
    create = f"""ip link add {LINK} type wireguard
        wg genkey | wg set {LINK} listen-port 51820 private-key /dev/stdin; wg show {LINK} public-key"""
    keys = [node.run(create) for node in nodes]
    for own, peer in [(0, 1), (1, 0)]:
        nodes[own].run(f"""ip address add {LINK_ADDRESSES[own]}/30 dev {LINK}; ip link set {LINK} up
            wg set {LINK} peer {keys[peer]} endpoint {nodes[peer].address}:51820 allowed-ips {LINK_ADDRESSES[peer]}""")
    for unit, prefix in zip(IPERF_UNITS, [server.enter(), ""], strict=True):
        server.node.run(f"systemd-run --quiet --collect --unit={unit} {prefix} iperf3 --server --port {IPERF_PORT}")

    def megabits(prefix: str, address: str) -> float:
        command = f"{prefix} iperf3 --json --client {address} --port {IPERF_PORT} --time {RUN_SECONDS}"

        def measure() -> float:
            report = json.loads(client.node.run(command))
            expect("the error of iperf3", report.get("error"), None)
            return float(report["end"]["sum_received"]["bits_per_second"]) / 1e6

        # The server listens anew after each run.
        return eventually(measure)

    runs = [(megabits(client.enter(), server.address()), megabits("", LINK_ADDRESSES[1])) for _ in range(RUNS)]
    ratio = statistics.median(pods / link for pods, link in runs)
    pairs = ", ".join(f"{pods:.0f}/{link:.0f}" for pods, link in runs)
    print(f"encrypted Pod throughput: {ratio:.2f} of a hand-made link (median of {pairs} Mbit/s)", flush=True)
    for node in nodes:
        remove_link(node)


def devices(node: Machine, kind: str) -> int:
    return len(node.run(f"ip -oneline link show type {kind}").splitlines())


def pod_range(storage: Storage, node: Machine) -> ipaddress.IPv4Network:
    return ipaddress.IPv4Network(storage.get("node", node.name)["spec"]["podCIDR"])


def containers(storage: Storage) -> list[str]:
    pods = storage.get("pods", f"--selector={NAME}")["items"]
    statuses = [status for pod in pods for status in pod["status"].get("containerStatuses", [])]
    expect("ready containers", [status["ready"] for status in statuses], [True] * 3)
    return sorted(status["containerID"] for status in statuses)


def labelled(found: Json) -> Json:
    found["metadata"]["labels"] = {NAME: "true"}
    return found


def deployment(storage: Storage, app: App) -> Json:
    """Its Pod tells clients their address. It also pings the other node's address in the Pod network, which
    sends the marker even while that node is down."""
    target = pod_range(storage, storage.other(app.node))[1]
    script = f"""mkdir -p /tmp/{app.name}/cgi-bin; cd /tmp/{app.name}/cgi-bin
        printf '#!/bin/sh\\necho Content-Type: text/plain; echo; echo $REMOTE_ADDR {MARKER}\\n' >client; chmod +x client
        while true; do ping -q -p {ord(MARKER[0]):x} {target}; sleep 1; done &
        exec httpd -f -p 0.0.0.0:{PORT} -h /tmp/{app.name}"""
    spec = {
        "terminationGracePeriodSeconds": 1,
        "nodeSelector": {"kubernetes.io/hostname": app.node.name},
        "containers": [container(script, securityContext={"capabilities": {"add": ["NET_RAW"]}})],
    }
    template = {"metadata": {"labels": {NAME: app.name}}, "spec": spec}
    selector = {"matchLabels": {NAME: app.name}}
    return labelled(resource("Deployment", app.name, "apps/v1", spec={"selector": selector, "template": template}))


def service(server: App) -> Json:
    return labelled(resource("Service", NAME, spec={"selector": {NAME: server.name}, "ports": [{"port": PORT}]}))


def policy(client: App, server: App) -> Json:
    ingress = [{"from": [{"podSelector": {"matchLabels": {NAME: client.name}}}]}]
    spec = {"podSelector": {"matchLabels": {NAME: server.name}}, "ingress": ingress}
    return labelled(resource("NetworkPolicy", NAME, "networking.k8s.io/v1", spec=spec))


def remove_link(node: Machine) -> None:
    node.run(f"systemctl stop {' '.join(IPERF_UNITS)} || true; ip link delete {LINK} || true")


def delete_objects(storage: Storage) -> None:
    kinds = "deployments,services,networkpolicies"
    storage.kubectl("delete", kinds, f"--selector={NAME}", f"--timeout={TIMEOUT_SECONDS}s")
    eventually(lambda: expect("Pods", len(storage.get("pods", f"--selector={NAME}")["items"]), 0))


def clean_up(storage: Storage) -> None:
    for node in storage.machines:
        remove_link(node)
        node.run("systemctl start barque-agent")
    delete_objects(storage)
    if any(devices(node, "wireguard") for node in storage.machines):
        switch(storage, enabled=False)

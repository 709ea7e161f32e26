"""Virtual machines on a bridge without an uplink.

The program runs in the lab's own network namespace, so it reaches the machines and nothing else.
"""

import base64
import os
import pathlib
import select
import shlex
import signal
import socket
import struct
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

T = TypeVar("T")
U = TypeVar("U")

NAMESPACE = "barque-machines"
BRIDGE = "lab"
GATEWAY = "10.78.0.254"
# The only record of the lab's DNS server.
OUTSIDE_NAME, OUTSIDE_ADDRESS = "outside.example.org", "192.0.2.7"
# Some virtual machines have the device without the CPU's support, and a guest of theirs hangs before its first line.
KVM = os.access("/dev/kvm", os.R_OK | os.W_OK) and bool(
    {"vmx", "svm"} & set(pathlib.Path("/proc/cpuinfo").read_text().split())
)
# For any one command or condition. An emulated CPU is some twenty times slower than a real one.
TIMEOUT_SECONDS = 600
POLL_SECONDS = 5


class Failure(Exception):
    """A command failed, or a result is not the expected one."""


def run(*command: str | pathlib.Path, stdin: bytes = b"", timeout: float = TIMEOUT_SECONDS) -> str:
    """Returns the standard output of a command that must succeed."""
    try:
        done = subprocess.run(command, input=stdin, capture_output=True, timeout=timeout, check=False)
    except subprocess.TimeoutExpired as error:
        raise Failure(f"no result in {timeout} s: {command[-1]}") from error
    if done.returncode != 0:
        output = (done.stdout + done.stderr).decode(errors="replace").strip()
        raise Failure(f"exit status {done.returncode} of `{command[-1]}`: {output}")
    return done.stdout.decode(errors="replace").strip()


def expect(what: str, seen: object, expected: object) -> None:
    if seen != expected:
        raise Failure(f"{what}: expected {expected!r}, saw {seen!r}")


def expect_in(what: str, seen: str, part: str) -> None:
    if part not in seen:
        raise Failure(f"{what}: expected {part!r} in {seen!r}")


def eventually(attempt: Callable[[], T], timeout: float = TIMEOUT_SECONDS) -> T:
    """Repeats `attempt` until it raises no Failure."""
    deadline = time.monotonic() + timeout
    while True:
        try:
            return attempt()
        except Failure as failure:
            if time.monotonic() > deadline:
                raise Failure(f"after {timeout} s: {failure}") from failure
        time.sleep(POLL_SECONDS)


def run_step(scenario: str, step: Callable[[T], None], subject: T) -> bool:
    """Prints and returns whether it passed."""
    start, problem = time.monotonic(), ""
    try:
        step(subject)
    except Failure as failure:
        problem = f": {failure}"
    except (LookupError, ValueError):
        # A response had another shape than the step expects.
        problem = f": {traceback.format_exc()}"
    seconds = time.monotonic() - start
    print(f"{'FAIL' if problem else 'PASS'} [{seconds:4.0f} s] {scenario} {step.__name__}{problem}", flush=True)
    return not problem


def live_pid(file: pathlib.Path, argument: pathlib.Path) -> int | None:
    """The PID in a file, if that process runs and has `argument` in its command line."""
    try:
        pid = int(file.read_text())
        return pid if bytes(argument) in pathlib.Path(f"/proc/{pid}/cmdline").read_bytes() else None
    except (OSError, ValueError):
        return None


def in_parallel(work: Callable[[T], U], items: Iterable[T]) -> list[U]:
    with ThreadPoolExecutor() as pool:
        return list(pool.map(work, items))


def enter_namespace() -> None:
    """Starts this program again in the lab's namespace, which is created if it is missing."""
    if run("ip", "netns", "identify", str(os.getpid())) == NAMESPACE:
        return
    if not pathlib.Path("/run/netns", NAMESPACE).exists():
        run("ip", "netns", "add", NAMESPACE)
        links = (
            f"link add {BRIDGE} type bridge\naddr add {GATEWAY}/24 dev {BRIDGE}\nlink set {BRIDGE} up\nlink set lo up\n"
        )
        run("ip", "-n", NAMESPACE, "-batch", "-", stdin=links.encode())
    direct = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    os.execvpe("ip", ["ip", "netns", "exec", NAMESPACE, sys.executable, "-B", *sys.argv], direct)


def remove_namespace() -> None:
    run("ip", "netns", "delete", NAMESPACE)


def dns_response(query: bytes) -> bytes:
    """The response to a query with one question (RFC 1035, section 4.1)."""
    name = b"".join(bytes([len(label)]) + label.encode() for label in OUTSIDE_NAME.split(".")) + b"\0"
    question = query[12 : query.index(b"\0", 12) + 5]
    known = question[:-4].lower() == name
    answers = []
    if known and question[-4:-2] == b"\0\1":
        answers.append(struct.pack("!HHHIH", 0xC00C, 1, 1, 5, 4) + socket.inet_aton(OUTSIDE_ADDRESS))
    return (
        query[:2]
        + struct.pack("!5H", 0x8180 if known else 0x8183, 1, len(answers), 0, 0)
        + question
        + b"".join(answers)
    )


def serve_dns() -> None:
    """Serves the machines' upstream DNS until the program ends."""
    server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    # Scenarios may run at once.
    server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
    server.bind((GATEWAY, 53))

    def serve() -> None:
        while True:
            query, client = server.recvfrom(4096)
            server.sendto(dns_response(query), client)

    threading.Thread(target=serve, daemon=True).start()


class Machine:
    """One QEMU process, with a disk of its own that starts as a copy of the image."""

    emulated = not KVM
    qemu = "qemu-system-x86_64 -machine q35,sata=off,smbus=off,i8042=off " + (
        "-accel kvm -cpu host" if KVM else "-accel tcg -cpu qemu64,-svm"
    )
    console = "ttyS0"
    image_name = "image"

    def __init__(self, directory: pathlib.Path, number: int, cpus: int) -> None:
        self.number, self.cpus = number, cpus
        self.name, self.address = f"m{number}", f"10.78.0.{number}"
        self.image, self.home = directory / self.image_name, directory / self.name

    def run(self, script: str, stdin: bytes = b"", timeout: float = TIMEOUT_SECONDS) -> str:
        """Runs a shell script as root. It ends at the first command that fails."""
        options = ["BatchMode=yes", "LogLevel=error", "StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null"]
        options += ["ConnectTimeout=60", "ServerAliveInterval=20", "ControlMaster=auto", "ControlPersist=300"]
        ssh: list[str | pathlib.Path] = ["ssh", "-F", "none", "-i", self.image / "key", "-S", self.home / "ssh"]
        ssh += [f"-o{option}" for option in options]
        return run(*ssh, f"root@{self.address}", f"set -e; {script}", stdin=stdin, timeout=timeout)

    def write(self, path: str, content: str | bytes) -> None:
        data = content.encode() if isinstance(content, str) else content
        self.run(f"mkdir -p {shlex.quote(os.path.dirname(path))}; cat >{shlex.quote(path)}", stdin=data)

    def feed(self, file: pathlib.Path, script: str) -> str:
        """Runs a script that reads a large public file. It bypasses SSH, because an emulated CPU decrypts slowly."""
        with socket.create_server((GATEWAY, 0)) as listener, ThreadPoolExecutor() as pool:
            listener.settimeout(TIMEOUT_SECONDS)

            def send() -> None:
                with listener.accept()[0] as connection, file.open("rb") as content:
                    connection.sendfile(content)

            sent = pool.submit(send)
            output = self.run(f"exec </dev/tcp/{GATEWAY}/{listener.getsockname()[1]}; {script}")
            sent.result()
            return output

    def create(self) -> None:
        """Starts it with a new disk."""
        self.destroy()
        self.home.mkdir(exist_ok=True)
        (self.home / "console.log").unlink(missing_ok=True)
        run("cp", "--reflink=auto", "--sparse=always", self.image / "disk", self.home / "disk")
        self.power_on()

    def destroy(self) -> None:
        """Logs stay."""
        self.power_off()
        (self.home / "disk").unlink(missing_ok=True)

    def power_on(self, *kernel_options: str) -> None:
        if not pathlib.Path("/sys/class/net", self.name).exists():
            links = f"tuntap add {self.name} mode tap\nlink set {self.name} master {BRIDGE} up\n"
            run("ip", "-batch", "-", stdin=links.encode())
        network = f"[Match]\nName=eth0\n[Network]\nAddress={self.address}/24\nGateway={GATEWAY}\nDNS={GATEWAY}\n"
        kernel = [
            f"root=/dev/vda rw console={self.console} quiet net.ifnames=0 modprobe.blacklist=cfg80211,lpc_ich,pcspkr",
            f"systemd.hostname={self.name}",
            f"systemd.set_credential_binary=network.network.10-lab:{base64.b64encode(network.encode()).decode()}",
            *kernel_options,
        ]
        if self.emulated:
            # With fixed addresses, QEMU translates a program only once.
            kernel.append("mitigations=off norandmaps init_on_alloc=0 cryptomgr.notests")
        devices = f"""{self.qemu} -nodefaults -display none -daemonize -smp {self.cpus} -m 2G -device virtio-rng-pci
            -netdev tap,id=lab,ifname={self.name},script=no,downscript=no
            -device virtio-net-pci,netdev=lab,romfile=,mac=02:78:00:00:00:{self.number:02x} -serial chardev:console"""
        run(
            *devices.split(),
            *("-kernel", self.image / "kernel", "-initrd", self.image / "initrd", "-append", " ".join(kernel)),
            # What the guest has flushed is in the host's page cache, and so survives `power_off`.
            *("-drive", f"file={self.home / 'disk'},format=raw,if=virtio,cache=unsafe"),
            *("-chardev", f"file,id=console,path={self.home / 'console.log'},append=on"),
            *("-pidfile", self.home / "pid"),
        )
        eventually(self.boot_id)

    def power_off(self) -> None:
        """Without warning: what the guest has not written to its disk is lost."""
        self.disconnect()
        if pid := self.pid():
            # A dying process loses its command line before it releases the PID file and the tap device.
            with os.fdopen(os.pidfd_open(pid)) as process:
                os.kill(pid, signal.SIGKILL)
                expect("QEMU's end", select.select([process], [], [], TIMEOUT_SECONDS)[0], [process])

    def reboot(self) -> None:
        before = self.boot_id()
        # In the background, or the end of sshd could cut this command off.
        self.run("systemd-run --quiet --on-active=1 --timer-property=AccuracySec=1 systemctl reboot")

        def rebooted() -> None:
            self.disconnect()
            expect("a new boot", self.run("cat /proc/sys/kernel/random/boot_id", timeout=30) != before, True)

        # Each attempt costs the machine an SSH handshake, so the first waits until the port has closed.
        eventually(lambda: expect("sshd listens", self.listens(22), False))
        eventually(rebooted)
        eventually(self.boot_id)

    def listens(self, port: int) -> bool:
        with socket.socket() as probe:
            probe.settimeout(POLL_SECONDS)
            return probe.connect_ex((self.address, port)) == 0

    def boot_id(self) -> str:
        """Waits until systemd has started everything."""
        return self.run("systemctl --quiet --wait is-system-running || true; cat /proc/sys/kernel/random/boot_id")

    def pid(self) -> int | None:
        return live_pid(self.home / "pid", self.home / "disk")

    def disconnect(self) -> None:
        subprocess.run(
            ["ssh", "-F", "none", "-O", "exit", "-S", self.home / "ssh", "any"], capture_output=True, check=False
        )

    def save_journal(self) -> None:
        (self.home / "journal.log").write_text(self.run("journalctl --no-pager --output=short-precise", timeout=120))

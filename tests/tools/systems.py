"""Barque and Kubernetes itself, started on this machine to be compared.

$BARQUE_BIN is Barque's program; $KUBERNETES is a directory with Kubernetes' own
(`make kubernetes` fetches them). Needs openssl, and etcd: $ETCD, or the one in PATH.
"""

import collections.abc
import contextlib
import functools
import json
import os
import pathlib
import random
import signal
import socket
import ssl
import subprocess
import sys
import time
import urllib.request

READY_SECONDS = 300
# Of one system.
PORTS = 30


def upstream(program: str) -> pathlib.Path:
    """One of Kubernetes' programs."""
    return pathlib.Path(os.environ["KUBERNETES"], program)


def etcd() -> str:
    return os.environ.get("ETCD", "etcd")


def free_ports() -> int:
    """The first of PORTS that nobody listens on, below those that the kernel hands out."""
    for first in random.sample(range(10_000, 20_000, PORTS), 100):
        with contextlib.suppress(OSError):
            for port in range(first, first + PORTS):
                socket.create_server(("127.0.0.1", port)).close()
            return first
    sys.exit(f"there are no {PORTS} free ports in a row")


def answer(url: str, tls: ssl.SSLContext | None = None) -> str:
    """What a server of this machine says; nothing when it does not."""
    handlers = [urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls)]
    try:
        with urllib.request.build_opener(*handlers).open(url, timeout=5) as response:
            return response.read().decode()
    except OSError:
        return ""


def end(process: subprocess.Popen, how: signal.Signals) -> None:
    process.send_signal(how)
    process.wait()


class System:
    """Servers, what is behind them, and an administrator's certificate. `stack` ends them."""

    name: str
    # How its programs are ended.
    ending: signal.Signals

    def __init__(self, directory: pathlib.Path, stack: contextlib.ExitStack) -> None:
        self.directory, self.stack = directory, stack
        self.pki = directory / "pki"
        self.port = free_ports()
        directory.mkdir()

    def urls(self) -> list[str]:
        raise NotImplementedError

    def pids(self) -> list[int]:
        raise NotImplementedError

    def leader(self) -> tuple[str, int] | None:
        """Name and process of who takes the writes of all."""
        raise NotImplementedError

    def url_of(self, name: str) -> str:
        """The API server of a Raft member."""
        raise NotImplementedError

    def restart(self, name: str) -> None:
        raise NotImplementedError

    def launch(self, name: str, *command: str | pathlib.Path) -> subprocess.Popen:
        with open(self.directory / f"{name}.log", "ab") as log:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.stack.callback(end, process, self.ending)
        return process

    @functools.cached_property
    def tls(self) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.pki / "ca.crt")
        context.load_cert_chain(self.pki / "admin.crt", self.pki / "admin.key")
        return context

    @functools.cached_property
    def anonymous_tls(self) -> ssl.SSLContext:
        return ssl.create_default_context(cafile=self.pki / "ca.crt")

    def wait(self, condition: collections.abc.Callable[[], bool]) -> None:
        deadline = time.monotonic() + READY_SECONDS
        while not condition():
            if time.monotonic() > deadline:
                ends = (f"{path.name}: {path.read_text(errors='replace')[-1000:]}" for path in sorted(self.directory.glob("*.log")))
                sys.exit("\n".join([f"{self.name} is not ready after {READY_SECONDS} s", *ends]))
            time.sleep(0.1)

    def ready(self) -> bool:
        return self.leader() is not None and all(answer(f"{url}/readyz", self.tls) == "ok" for url in self.urls())

    def kubeconfig(self) -> pathlib.Path:
        """With a context for each server: barque-bench spreads its clients over them."""
        user = {"client-certificate": f"{self.pki}/admin.crt", "client-key": f"{self.pki}/admin.key"}
        clusters = [{"server": url, "certificate-authority": f"{self.pki}/ca.crt"} for url in self.urls()]
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": self.urls()[0],
            "clusters": [{"name": cluster["server"], "cluster": cluster} for cluster in clusters],
            "contexts": [{"name": cluster["server"], "context": {"cluster": cluster["server"], "user": "admin"}} for cluster in clusters],
            "users": [{"name": "admin", "user": user}],
        }
        path = self.directory / "servers.kubeconfig"
        path.write_text(json.dumps(config))
        return path


class Barque(System):
    name = "Barque"
    # `barque dev` ends the masters.
    ending = signal.SIGTERM

    def __init__(self, directory: pathlib.Path, stack: contextlib.ExitStack, size: int, config: dict | None = None, program: str | None = None) -> None:
        """`size` masters of `program`, or of $BARQUE_BIN; `config` is what `barque dev --config` takes."""
        super().__init__(directory, stack)
        self.program = program or os.environ["BARQUE_BIN"]
        settings = directory.with_suffix(".yaml")
        settings.write_text(json.dumps(config or {}))
        options = ["--masters", str(size), "--agents", "0", "--base-port", str(self.port), "--config", settings]
        self.launch("dev", self.program, "dev", "--dir", directory, *options)
        self.wait(lambda: (directory / "cluster.json").exists() and self.ready())

    def masters(self) -> list[dict]:
        return json.loads((self.directory / "cluster.json").read_text())

    def urls(self) -> list[str]:
        return [master["url"] for master in self.masters()]

    def url_of(self, name: str) -> str:
        return next(master["url"] for master in self.masters() if master["name"] == name)

    def pids(self) -> list[int]:
        return [master["pid"] for master in self.masters()]

    def leader(self) -> tuple[str, int] | None:
        return next(((master["name"], master["pid"]) for master in self.masters() if master["role"] == "leader"), None)

    def restart(self, name: str) -> None:
        subprocess.run([self.program, "dev", "restart", name, "--dir", self.directory], stdout=sys.stderr, check=True)


class Kubernetes(System):
    name = "Kubernetes"
    # Nobody needs what they keep.
    ending = signal.SIGKILL

    def __init__(self, directory: pathlib.Path, stack: contextlib.ExitStack, size: int, options: dict | None = None) -> None:
        """`size` kube-apiservers, each in front of its own member of etcd; `options` are theirs."""
        super().__init__(directory, stack)
        self.size, self.options = size, options or {}
        self.controllers: list[subprocess.Popen] = []
        self.certificates()
        self.ports = {f"etcd-{number}": self.port + number for number in range(size)}
        self.members: dict[str, subprocess.Popen] = {}
        for name in self.ports:
            self.restart(name)
        self.wait(lambda: self.leader() is not None)
        self.servers = [self.serve(number) for number in range(size)]
        self.wait(self.ready)

    def certificates(self) -> None:
        self.pki.mkdir()
        signed = ("-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=critical,CA:FALSE")
        certificates = {
            "ca": ("/CN=authority", "-addext", "keyUsage=critical,keyCertSign"),
            "admin": ("/O=system:masters/CN=admin", *signed, "-addext", "extendedKeyUsage=clientAuth"),
            **{name: (f"/CN=system:{name}", *signed, "-addext", "extendedKeyUsage=clientAuth") for name in ("kube-scheduler", "kube-controller-manager")},
            "server": ("/CN=kube-apiserver", *signed, "-addext", "extendedKeyUsage=serverAuth", "-addext", "subjectAltName=IP:127.0.0.1"),
        }
        new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "2"]
        for name, (subject, *options) in certificates.items():
            command = [*new, "-keyout", f"{name}.key", "-out", f"{name}.crt", "-subj", subject, *options]
            subprocess.run(command, cwd=self.pki, stderr=subprocess.DEVNULL, check=True)
        subprocess.run(["openssl", "genrsa", "-out", "accounts.key", "2048"], cwd=self.pki, stderr=subprocess.DEVNULL, check=True)

    def serve(self, number: int) -> subprocess.Popen:
        options = {
            "etcd-servers": f"http://127.0.0.1:{self.ports[f'etcd-{number}']}",
            "bind-address": "127.0.0.1",
            "secure-port": self.port + 20 + number,
            # Endpoints may not have addresses of the loopback interface; nobody uses these.
            "advertise-address": f"192.0.2.{number + 1}",
            "service-cluster-ip-range": "10.96.0.0/16",
            "authorization-mode": "RBAC",
            "client-ca-file": self.pki / "ca.crt",
            "tls-cert-file": self.pki / "server.crt",
            "tls-private-key-file": self.pki / "server.key",
            "service-account-issuer": "https://kubernetes.default.svc",
            "service-account-signing-key-file": self.pki / "accounts.key",
            "service-account-key-file": self.pki / "accounts.key",
            **self.options,
        }
        return self.launch(f"kube-apiserver-{number}", upstream("kube-apiserver"), *(f"--{name}={value}" for name, value in options.items()))

    def kubeconfig_of(self, program: str) -> pathlib.Path:
        """With the certificate of kube-scheduler or kube-controller-manager."""
        path = self.directory / f"{program}.kubeconfig"
        path.write_text(self.kubeconfig().read_text().replace(f"{self.pki}/admin.", f"{self.pki}/{program}."))
        return path

    def start_controllers(self, controllers: str) -> None:
        """Starts one kube-scheduler and one kube-controller-manager as administrators, without client rate limits."""
        common = [f"--kubeconfig={self.kubeconfig()}", "--secure-port=0", "--leader-elect=false", "--kube-api-qps=1000000", "--kube-api-burst=1000000"]
        programs = {
            "kube-scheduler": [],
            "kube-controller-manager": [
                f"--controllers={controllers}",
                f"--root-ca-file={self.pki}/ca.crt",
                f"--service-account-private-key-file={self.pki}/accounts.key",
                f"--flex-volume-plugin-dir={self.directory}/volume-plugins",
            ],
        }
        self.controllers = [self.launch(program, upstream(program), *common, *options) for program, options in programs.items()]
        self.wait(lambda: bool(answer(f"{self.urls()[0]}/api/v1/namespaces/default/serviceaccounts/default", self.tls)))

    def url_of(self, name: str) -> str:
        return self.urls()[list(self.ports).index(name)]

    def urls(self) -> list[str]:
        return [f"https://127.0.0.1:{self.port + 20 + number}" for number in range(self.size)]

    def pids(self) -> list[int]:
        return [process.pid for process in [*self.members.values(), *self.servers, *self.controllers]]

    def leader(self) -> tuple[str, int] | None:
        for name, port in self.ports.items():
            if "\netcd_server_is_leader 1\n" in answer(f"http://127.0.0.1:{port}/metrics"):
                return name, self.members[name].pid
        return None

    def restart(self, name: str) -> None:
        """The same options as in benches/src/etcd.rs; they serve for a first start as well."""
        client = f"http://127.0.0.1:{self.ports[name]}"
        peers = {member: f"http://127.0.0.1:{port + 10}" for member, port in self.ports.items()}
        options = {
            "name": name,
            "data-dir": self.directory / name,
            "listen-client-urls": client,
            "advertise-client-urls": client,
            "listen-peer-urls": peers[name],
            "initial-advertise-peer-urls": peers[name],
            "initial-cluster": ",".join(f"{member}={url}" for member, url in peers.items()),
            "quota-backend-bytes": 8 << 30,
            "logger": "zap",
            "log-level": "error",
        }
        self.members[name] = self.launch(name, etcd(), *(f"--{option}={value}" for option, value in options.items()))

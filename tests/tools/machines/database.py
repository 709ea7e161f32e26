"""The manifests of docs/applications/postgresql.md, and a client that measures what a power cut does to its writes."""

import contextlib
import json
import os
import pathlib
import secrets
import select
import statistics
import subprocess
import threading
import time
from collections.abc import Callable, Iterator

from cluster import Cluster, Json, resource
from lab import TIMEOUT_SECONDS, Failure, eventually, expect, run

IMAGE = "localhost/barque/postgresql:17"
MANIFESTS = pathlib.Path(__file__).resolve().parents[3] / "cluster-configs/postgresql"
NODE_PORT = 30432
PAUSE_SECONDS = 0.1
# Rows that must be acknowledged before each fault.
ROWS = 50


class Database:
    """One of the manifests in a cluster, with its primary's Service on a node port."""

    def __init__(self, cluster: Cluster, manifest: str, name: str, timeout: int) -> None:
        """`name` is that of the StatefulSet and the Service. `timeout` is in seconds, for a connection or an insert."""
        self.cluster, self.name, self.timeout = cluster, name, timeout
        option = "--kustomize" if (MANIFESTS / manifest).is_dir() else "--filename"
        listed = cluster.kubectl("create", "--dry-run=client", "--output=json", f"{option}={MANIFESTS / manifest}")
        self.objects: list[Json] = json.loads("[" + listed.replace("\n}\n{", "\n},\n{") + "]")
        service = self.spec("Service")
        service["type"], service["ports"][0]["nodePort"] = "NodePort", NODE_PORT
        self.password = secrets.token_hex(16)
        self.acknowledged: set[int] = set()
        self.attempts = 0

    def spec(self, kind: str) -> Json:
        """May be changed before `create`."""
        found: Json = next(o["spec"] for o in self.objects if (o["kind"], o["metadata"]["name"]) == (kind, self.name))
        return found

    def create(self, address: str) -> None:
        passwords = {key: secrets.token_hex(16) for key in ("replication-password", "patroni-password")}
        secret = resource("Secret", "postgresql", stringData=passwords | {"password": self.password})
        self.cluster.apply(secret, *self.objects)
        # On an emulated machine, this waits for the Pod's start and for initdb.
        table = "CREATE TABLE IF NOT EXISTS rows (id bigint PRIMARY KEY)"
        eventually(lambda: self.query(address, table), timeout=3 * TIMEOUT_SECONDS)

    def delete(self) -> None:
        """With its data."""
        names = [f"{found['kind']}/{found['metadata']['name']}" for found in self.objects]
        self.cluster.kubectl("delete", "--ignore-not-found", "secret/postgresql", *names)
        self.cluster.kubectl("delete", "pods,persistentvolumeclaims,endpoints", f"--selector=app={self.name}")

    def psql(self, address: str) -> list[str]:
        server = f"host={address} port={NODE_PORT} user=postgres sslmode=disable connect_timeout={self.timeout}"
        options = ["--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1"]
        # The password is random, and protects only this test's rows.
        return ["psql", *options, f"--dbname={server} password={self.password}"]

    def query(self, address: str, statement: str) -> str:
        return run(*self.psql(address), f"--command={statement}", timeout=60 + self.timeout)

    def insert_until(self, stop: threading.Event, address: str, sent: list[float]) -> None:
        """Inserts rows on one connection until it fails, and notes when each acknowledged one was sent."""
        pipe = subprocess.PIPE
        with subprocess.Popen(self.psql(address), stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL) as psql:
            assert psql.stdin and psql.stdout
            try:
                while not stop.wait(PAUSE_SECONDS):
                    self.attempts += 1
                    start = time.monotonic()
                    # psql prints the result only after the commit.
                    os.write(psql.stdin.fileno(), b"INSERT INTO rows VALUES (%d) RETURNING id;\n" % self.attempts)
                    ready, _, _ = select.select([psql.stdout], [], [], self.timeout)
                    if not ready or psql.stdout.readline() != b"%d\n" % self.attempts:
                        return
                    self.acknowledged.add(self.attempts)
                    sent.append(start)
            except BrokenPipeError:
                return
            finally:
                psql.kill()

    @contextlib.contextmanager
    def client(self, address: str) -> Iterator[list[float]]:
        """Inserts rows meanwhile, and then checks that none is lost. Yields when each acknowledged one was sent."""
        stop = threading.Event()
        sent: list[float] = []

        def write() -> None:
            while not stop.wait(PAUSE_SECONDS):
                self.insert_until(stop, address, sent)

        thread = threading.Thread(target=write)
        thread.start()
        try:
            eventually(lambda: expect("enough rows before the fault", len(sent) >= ROWS, True))
            yield sent
        finally:
            stop.set()
            thread.join()
        stored = {int(row) for row in eventually(lambda: self.query(address, "SELECT id FROM rows")).split()}
        expect("acknowledged rows that are lost", sorted(self.acknowledged - stored), [])

    def survive(self, power_off: Callable[[], object], address: str) -> float:
        """Cuts the power under a client of `address`, and returns the seconds until its next write."""
        with self.client(address) as sent:
            start = time.monotonic()
            power_off()
            off = time.monotonic()
            # Not `eventually`, whose pauses would be measured.
            while sent[-1] <= off:
                if time.monotonic() > off + 600:
                    raise Failure("no write was acknowledged for ten minutes")
                time.sleep(PAUSE_SECONDS)
            seconds = time.monotonic() - start
        print(f"{self.name}: writes returned after {seconds:.1f} s", flush=True)
        return seconds

    def report(self, rounds: list[float]) -> None:
        median, rows = statistics.median(rounds), len(self.acknowledged)
        print(
            f"{self.name}: median of {len(rounds)}: {median:.1f} s; all {rows} acknowledged rows are kept", flush=True
        )

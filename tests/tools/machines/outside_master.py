"""A master that needs no virtual machine: a process in the lab's namespace, at the bridge's address."""

import os
import pathlib
import shutil
import signal
import subprocess
import tarfile

from cluster import Cluster
from lab import GATEWAY, Failure, eventually, expect, live_pid, run


class OutsideMaster(Cluster):
    """A cluster as seen through such a master."""

    # Of the API. Peers and agents connect to the next one.
    port = 6443

    def master_options(self) -> dict[str, object]:
        return {}

    @property
    def home(self) -> pathlib.Path:
        """The master's binary, configuration, data and log."""
        return self.kubeconfig.parent / "master"

    def api_url(self) -> str:
        return f"https://{GATEWAY}:{self.port}"

    def barque(self, *arguments: str) -> str:
        """Runs a command of Barque as the cluster's administrator, outside the machines."""
        return run("env", f"KUBECONFIG={self.kubeconfig}", self.home / "barque", *arguments)

    def configure(self, *command: str) -> None:
        """Replaces an earlier master with a new one, by `barque init` or `barque join`. It does not start it."""
        self.stop_master()
        shutil.rmtree(self.home, ignore_errors=True)
        self.home.mkdir()
        self.unpack_binary()
        self.barque(
            *command,
            *(f"--address={GATEWAY}", f"--api-listen=0.0.0.0:{self.port}", f"--cluster-listen=0.0.0.0:{self.port + 1}"),
            *(f"--dir={self.home / 'etc'}", f"--data-dir={self.home / 'data'}", "--skip-checks"),
        )

    def start_master(self, options: dict[str, object] | None = None) -> None:
        """Starts or restarts it, with these options besides the scenario's. It outlives this program."""
        self.stop_master()
        settings = self.master_options() | (options or {})
        command = [str(self.home / "barque"), "server", f"--config={self.home / 'etc/server.yaml'}"]
        command += [f"--set={option}={value}" for option, value in settings.items()]
        with (self.home / "master.log").open("ab") as log:
            master = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
        (self.home / "pid").write_text(str(master.pid))

        def ready_or_ended() -> None:
            if master.poll() is None:
                self.kubectl("get", "--raw=/readyz")

        eventually(ready_or_ended)
        if master.poll() is not None:
            raise Failure(f"the master ended: {(self.home / 'master.log').read_text()[-1000:]}")

    def stop_master(self) -> None:
        if pid := self.master_pid():
            os.kill(pid, signal.SIGTERM)
            eventually(lambda: expect("the master's process", self.master_pid(), None))

    def master_pid(self) -> int | None:
        return live_pid(self.home / "pid", self.home / "barque")

    def unpack_binary(self) -> None:
        """`dist` is a binary, or a directory with the release tarball."""
        binary = self.home / "barque"
        binary.unlink(missing_ok=True)
        if self.dist.is_file():
            run("strip", "-o", binary, self.dist)
            return
        (name,) = [name for name in (self.dist / "SHA256SUMS").read_text().split() if name.endswith(".tar.gz")]
        with tarfile.open(self.dist / name) as archive:
            packaged = archive.extractfile(f"{name.removesuffix('.tar.gz')}/bin/barque")
            if not packaged:
                raise Failure(f"{name} has no binary")
            binary.write_bytes(packaged.read())
        binary.chmod(0o755)

"""The hardware and versions that a report names; a superset of barque-bench's keys."""

import os
import pathlib
import platform
import re
import subprocess

from systems import etcd, upstream

from .clusters import MeasurementError

# From this version on, kube-apiserver serves consistent lists from its cache.
MIN_ETCD = (3, 5, 13)


def first_line(*command: str | pathlib.Path) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout.partition("\n")[0]


def field(path: str, name: str) -> str:
    found = re.search(rf"^{name}\s*:\s*(.*)", pathlib.Path(path).read_text(), re.MULTILINE)
    return found[1] if found else "unknown"


def barque_version(program: str) -> str:
    """Fails if the build has failpoints."""
    version = first_line(program, "--version")
    if "with faults" in version:
        raise MeasurementError(f"{program} has failpoints compiled in: build it without the feature `faults`")
    return version


def describe(profile: str | None) -> dict:
    """Fails if Barque has failpoints, or etcd is too old for a fair comparison."""
    barque = barque_version(os.environ["BARQUE_BIN"])
    kubernetes = version = None
    if "KUBERNETES" in os.environ:
        kubernetes, version = first_line(upstream("kube-apiserver"), "--version"), first_line(etcd(), "--version")
        if tuple(map(int, re.findall(r"\d+", version))) < MIN_ETCD:
            raise MeasurementError(f"{etcd()} reports {version!r}: set ETCD to {'.'.join(map(str, MIN_ETCD))} or newer (`make etcd` fetches one)")
    return {
        "cpus": len(os.sched_getaffinity(0)),
        "cpu": field("/proc/cpuinfo", "model name"),
        "memory": field("/proc/meminfo", "MemTotal"),
        "kernel": platform.release(),
        "binary": os.environ["BARQUE_BIN"],
        "commit": first_line("git", "-C", pathlib.Path(__file__).parent, "rev-parse", "--short", "HEAD") or None,
        "barque": barque,
        "profile": profile,
        "kubernetes": kubernetes,
        "etcd": version,
    }

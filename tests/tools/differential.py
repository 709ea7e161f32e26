"""Asks Barque and Kubernetes' own API server the same, and compares the answers.

    python3 tests/tools/differential.py DIRECTORY [--topics fields,writes] [--focus REGEX] [--control]

A topic is a module of questions/ with a function `ask(pair)`; each gets servers of
its own, without scheduler and controllers. Differences go to DIRECTORY/TOPIC.jsonl
whole, and are printed by kind. tests/data/differential/TOPIC.yaml lists those that
are known, each with a `kind` and a reason; `--waivers` only checks and counts
them. What Kubernetes says to questions that change
nothing is kept in DIRECTORY for the next time.

Needs PyYAML, and what systems.py needs. The exit code is 1 when a difference is
not known, or a known one has not shown although nothing was left out.
"""

import argparse
import collections
import contextlib
import importlib
import pathlib
import pkgutil
import re
import signal
import sys
import tempfile

import yaml

import questions
from pair import KNOWN, Pair, Report
from systems import Barque, Kubernetes

# What Barque has of 1.36, and the version at hand has only when it is switched on.
GATES = """
    ComponentFlagz ComponentStatusz ContainerRestartRules DRAConsumableCapacity DRADeviceBindingConditions DRADeviceTaints
    DRAExtendedResource DRAPartitionableDevices DeploymentReplicaSetTerminatingReplicas EnvFiles HPAConfigurableTolerance
    HostnameOverride ImageVolume MaxUnavailableStatefulSet MutableCSINodeAllocatableCount PodTopologyLabelsAdmission
    RelaxedServiceNameValidation ResourceHealthStatus StrictIPCIDRValidation
""".split()
# What is the API server's own work in Kubernetes.
DUTIES = ["bootstrap", "customresourcedefinition", "flowschema", "apiservice", "apiserver-endpoints"]
SERVICES = "10.96.0.0/16"
# Why a difference may stay; docs/internals/conformance.md defines them.
KINDS = ("wording", "upstream-500", "version", "promise")


def count_waivers() -> None:
    """Prints how many waivers there are of each kind. Exits at one that is malformed."""
    counts: dict[str, collections.Counter[str]] = collections.defaultdict(collections.Counter)
    for path in sorted(KNOWN.glob("*.yaml")):
        for number, waiver in enumerate(yaml.safe_load(path.read_text()) or [], 1):
            if set(waiver) != {"match", "kind", "why"} or not all(waiver.values()) or waiver["kind"] not in KINDS:
                sys.exit(f"{path}: waiver {number} needs exactly match, why and kind ({', '.join(KINDS)})")
            try:
                re.compile(waiver["match"])
            except re.error as error:
                sys.exit(f"{path}: waiver {number}: {error}")
            counts[path.name][waiver["kind"]] += 1
    counts["total"] = sum(counts.values(), collections.Counter())
    for name, kinds in counts.items():
        print(f"{name}: {kinds.total()} waivers, {', '.join(f'{kinds[kind]} {kind}' for kind in KINDS)}", flush=True)


def compare(topic: str, directory: pathlib.Path, focus: str, control: bool) -> bool:
    """Whether the answers to one topic are as expected."""
    module = importlib.import_module(f"questions.{topic}")
    with tempfile.TemporaryDirectory(dir=directory, prefix=f"{topic}-") as scratch, contextlib.ExitStack() as stack:
        place = pathlib.Path(scratch)
        config = {"duties": DUTIES, "services": {"clusterIpRange": SERVICES}}
        options = {
            "service-cluster-ip-range": SERVICES,
            "allow-privileged": "true",
            "authorization-mode": "Node,RBAC",
            "enable-admission-plugins": "NodeRestriction",
            "anonymous-auth": "false",
            "feature-gates": ",".join(f"{gate}=true" for gate in GATES),
        }
        # A topic may set its servers up in a way of its own.
        if hasattr(module, "configure"):
            module.configure(place, config, options)
        ours = Kubernetes(place / "control", stack, 1, options) if control else Barque(place / "barque", stack, 1, config)
        theirs = Kubernetes(place / "kubernetes", stack, 1, options)
        report = Report(topic, stack.enter_context(open(directory / f"{topic}.jsonl", "w")))
        memory = directory / f"{topic}.answers"
        module.ask(stack.enter_context(contextlib.closing(Pair(ours, theirs, report, memory, focus))))
    return report.tell(whole=not (focus or control))


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("directory", type=lambda path: pathlib.Path(path).absolute())
    parser.add_argument("--topics", default=",".join(module.name for module in pkgutil.iter_modules(questions.__path__)))
    parser.add_argument("--focus", default="", help="only the sections of a topic whose names have this")
    parser.add_argument("--control", action="store_true", help="Kubernetes against itself: what differs then is the questions' fault")
    parser.add_argument("--waivers", action="store_true", help="only check and count the waivers; starts no server")
    arguments = parser.parse_args()
    count_waivers()
    if arguments.waivers:
        return
    arguments.directory.mkdir(parents=True, exist_ok=True)
    # Whoever stops this stops everything.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
    topics = arguments.topics.split(",")
    failed = [topic for topic in topics if not compare(topic, arguments.directory, arguments.focus, arguments.control)]
    if failed:
        sys.exit(f"answers are not as expected: {', '.join(failed)}")


if __name__ == "__main__":
    main()

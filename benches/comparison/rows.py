"""The rows of the table. The same code measures all systems, which run side by side and take turns."""

import argparse
import collections.abc
import contextlib
import dataclasses
import os
import signal
import time
import typing

from systems import System

from .clusters import BARQUE, FLOOR, KUBERNETES, add_nodes, settle, stable_leader, usage
from .generator import MEDIA_TYPES, Generator, once

# Each group gets fresh clusters. Failover precedes the load, so that members restart with little data.
GROUPS = [
    ["memory", "failover", "get", "list", "watch", "patch", "create"],
    ["memory", "pod-get", "pod-list", "informers", "pod-watch", "pod-create"],
]
# Each of these gets fresh clusters several times, since it gives one figure for memory.
DEPLOYMENT_ROWS = ["pods", "large-pods"]
DEPLOYMENTS = 5
# Of the measurements that take long.
FEW_ROUNDS = 3
TRIAL_SECONDS = 1
INFORMERS = 200
WATCHERS = 100
WATCH_WRITERS = 16
# Low enough that latency is measured below saturation.
WATCH_RATE = 50
LATENCY_WRITES = 100
LARGE_POD_SIZE = 10
# For so long after its start, a master of Barque uses longer election timeouts.
RECOVERY_SECONDS = 10

# A system's name, a row's name, the label of its line in the table, and one round's figures.
Samples = collections.abc.Iterator[tuple[str, str, str, dict]]
T = typing.TypeVar("T")


def groups(wanted: list[str]) -> list[list[str]]:
    everything = [*GROUPS, *(["memory", row] for row in DEPLOYMENT_ROWS for _ in range(FEW_ROUNDS))]
    chosen = [[row for row in group if row in wanted] for group in everything]
    # Idle memory takes clusters of its own only if there are too few others.
    spare = [group for group in chosen if group == ["memory"]]
    others = [group for group in chosen if group and group != ["memory"]]
    return others + spare[: max(0, FEW_ROUNDS - len(others))]


def in_turn(contenders: list[T], rounds: int) -> collections.abc.Iterator[T]:
    """Each round begins with another one."""
    for number in range(rounds):
        first = number % len(contenders)
        yield from contenders[first:] + contenders[:first]


@dataclasses.dataclass
class Load:
    """What a generator does to one system, and what its samples shall say about that."""

    arguments: list[str]
    encoding: str = "protobuf"
    notes: dict = dataclasses.field(default_factory=dict)


def followers(system: System, leader: str) -> str:
    """The option that keeps clients off the leader's API server."""
    return "--context=" + ",".join(url for url in system.urls() if url != system.url_of(leader))


def clients_label(clients: int) -> str:
    return f"{clients} client{'' if clients == 1 else 's'}"


def write_gap(system: System, pause: bool) -> dict:
    """Injects one fault, and brings the member back."""
    leader, pid = stable_leader(system)
    try:
        sample = once(system, followers(system, leader), "failover", f"--pid={pid}", *(["--pause"] if pause else []))
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGCONT)
    if not pause:
        system.restart(leader)
        system.wait(lambda: all(other not in (pid, None) for other in system.pids()))
    system.wait(system.ready)
    settle(system)
    return {"ms": sample["gap_ms"], "failed_probes": sample["failed_probes"], "encoding": sample["encoding"]}


@dataclasses.dataclass
class Row:
    """One row on running systems."""

    name: str
    systems: list[System]
    plan: argparse.Namespace

    def turns(self, label: str, load: collections.abc.Callable[[System], Load], has_floor: bool = True) -> Samples:
        """The first turn of each is a warm-up, and Barque's gives the floor its sizes."""
        with contextlib.ExitStack() as stack:
            generators, notes = [], {}
            for system in self.systems:
                chosen = load(system)
                generators.append(Generator(system.name, system, stack, *chosen.arguments, encoding=chosen.encoding))
                notes[system.name], warm_up = chosen.notes, generators[-1].turn()
                if has_floor and system.name == BARQUE and KUBERNETES in self.plan.peers:
                    sizes = [f"--sent-bytes={warm_up['sent_bytes']}", f"--received-bytes={round(warm_up['received_bytes'])}"]
                    floor = [f"--floor-directory={self.plan.directory}", *sizes, *chosen.arguments]
                    generators.append(Generator(FLOOR, system, stack, *floor, encoding=chosen.encoding))
                    generators[-1].turn()
            for generator in in_turn(generators, self.plan.rounds):
                yield generator.name, self.name, label, {**generator.turn(), **notes.get(generator.name, {})}

    def cheaper(self, arguments: list[str], trial: list[str]) -> collections.abc.Callable[[System], Load]:
        """Tries both encodings once, and takes the one that costs a system's servers less. Builds of Barque get the same."""
        chosen: dict[type, str] = {}

        def load(system: System) -> Load:
            if not self.plan.protobuf_only and type(system) not in chosen:
                chosen[type(system)] = min(MEDIA_TYPES, key=lambda encoding: once(system, *trial, encoding=encoding)["cpu_us"])
            return Load(arguments, chosen.get(type(system), "protobuf"))

        return load

    def requests(self) -> Samples:
        for clients in self.plan.clients:
            label = f"{'list of 500' if self.name == 'list' else self.name}, {clients_label(clients)}"
            command = ["requests", self.name, f"--clients={clients}"]
            trial = [*command, f"--seconds={min(self.plan.seconds, TRIAL_SECONDS)}"]
            yield from self.turns(label, self.cheaper([*command, f"--seconds={self.plan.seconds}"], trial))

    def in_protobuf(self, label: str, *arguments: str) -> Samples:
        return self.turns(f"protobuf: {label}", lambda _: Load(list(arguments)))

    def pod_requests(self) -> Samples:
        """As in client-go, a get is linearizable and an informer's list is not."""
        verb = self.name.removeprefix("pod-")
        what, options = ("list of 500 Pods", ["--cached"]) if verb == "list" else (f"{verb} of a Pod", [])
        for clients in self.plan.clients:
            command = ["requests", verb, "--kind=pods", f"--clients={clients}", f"--seconds={self.plan.seconds}", *options]
            yield from self.in_protobuf(f"{what}, {clients_label(clients)}", *command)

    def fan_out(self) -> list[str]:
        return ["watch", f"--watchers={WATCHERS}", f"--writers={WATCH_WRITERS}", f"--writes={self.plan.watch_writes}"]

    def watch(self) -> Samples:
        load = self.cheaper(self.fan_out(), self.fan_out())
        yield from self.turns(f"watch, events to {WATCHERS} watchers", load)
        paced = ["watch", f"--watchers={WATCHERS}", "--writers=1", f"--writes={LATENCY_WRITES}", f"--interval-ms={1000 // WATCH_RATE}"]
        label = f"watch, p99 latency at {WATCH_RATE} writes/s"
        for name, _, _, sample in self.turns(label, lambda system: Load(paced, load(system).encoding), has_floor=False):
            yield name, self.name, label, {**sample, "ms": sample["p99_ms"]}

    def informers(self) -> Samples:
        """An empty informer can sync in two ways. Both are tried once, and the one that costs a system less is measured."""

        def sync(system: System) -> Load:
            trials = {mode: once(system, "informers", mode, f"--informers={INFORMERS}")["cpu_us"] for mode in ("list", "stream")}
            return Load(["informers", min(trials, key=trials.__getitem__), f"--informers={INFORMERS}"], notes={"trial_cpu_us": trials})

        yield from self.turns(f"protobuf: {INFORMERS} informers sync 500 Pods", sync)
        yield from self.in_protobuf(f"{INFORMERS} informers resume after 500 updates", "informers", "resume", f"--informers={INFORMERS}")

    def deployments(self) -> Samples:
        pods, size = (self.plan.pods, 1) if self.name == "pods" else (self.plan.large_pods, LARGE_POD_SIZE)
        each, larger = max(1, pods // DEPLOYMENTS), f" of {size} times the size" if size > 1 else ""
        label = f"Deployment of {each:,} Pods{larger}, until bound on {self.plan.nodes:,} nodes"
        for system in self.systems:
            add_nodes(system, self.plan.nodes, pods)
        clients = {system.name: followers(system, stable_leader(system)[0]) for system in self.systems}
        for system in in_turn(self.systems, DEPLOYMENTS):
            yield system.name, self.name, label, once(system, clients[system.name], "deployment", f"--pods={each}", f"--pod-size={size}")
            settle(system)
        yield from self.memory(f"memory with {each * DEPLOYMENTS:,} Pods{larger}")

    def memory(self, label: str) -> Samples:
        for system in self.systems:
            yield system.name, "memory", label, {"mib": usage(system)[1]}

    def failover(self) -> Samples:
        for fault, pause in (("`kill -9`", False), ("SIGSTOP", True)):
            for system in in_turn(self.systems, min(self.plan.rounds, FEW_ROUNDS)):
                if pause:
                    time.sleep(RECOVERY_SECONDS)
                yield system.name, self.name, f"write gap after {fault} of the Raft leader", write_gap(system, pause)

    def measure(self) -> Samples:
        for system in self.systems:
            settle(system)
        if self.name == "memory":
            return self.memory("memory, idle")
        if self.name == "pod-watch":
            return self.in_protobuf(f"watch, Pod events to {WATCHERS} watchers", *self.fan_out(), "--kind=pods")
        if self.name in DEPLOYMENT_ROWS:
            return self.deployments()
        special = {"failover": self.failover, "watch": self.watch, "informers": self.informers}
        return special.get(self.name, self.pod_requests if self.name.startswith("pod-") else self.requests)()

"""Pods and what makes them, where fields depend on each other: what `fields`, which changes one at a time, does not reach.

The questions are in pods.yaml. Each section names a resource, and has `new`: lists of changes to the plainest object of
that resource. Every combination of one change from each list is tried, in a dry run. A section that also has `changes`
stores these objects instead, with their status, deletes those that have a finalizer, and tries every combination of
`changes` on each, through each of its `doors`. What Kubernetes takes is also shown as a table.

A change is merged into an object: null removes a field, and a number stands for that item of a list.
"""

import collections.abc
import functools
import itertools
import json
import pathlib
import typing

import yaml

from pair import Pair

from . import merged
from .fields import same_causes

QUESTIONS = pathlib.Path(__file__).with_suffix(".yaml")
SPACE = "pods"
TABLE = {"Accept": "application/json;as=Table;v=v1;g=meta.k8s.io"}
DRY = "?dryRun=All"
WITHOUT_TABLES = ("/resize", "/ephemeralcontainers")


def configure(place: pathlib.Path, config: dict, options: dict) -> None:
    """The first is on in 1.36; Barque keeps and checks the fields of the others, too."""
    options["feature-gates"] += ",ClearingNominatedNodeNameAfterBinding=true,ContainerStopSignals=true,ClusterTrustBundleProjection=true"


def combinations(lists: list[dict | list], places: dict[str, list]) -> collections.abc.Iterator[tuple[str, typing.Callable[[dict], dict]]]:
    """The name of each, and what it does to an object. A list may stand under the name of the place that it changes."""
    axes = []
    for one in lists:
        place, changes = next(iter(one.items())) if isinstance(one, dict) else ("object", one)
        axes.append([(change, functools.reduce(lambda inner, key: {key: inner}, reversed(places[place]), change)) for change in changes])
    for chosen in itertools.product(*axes):
        name = " ".join(json.dumps(told).replace('"', "")[:200] for told, _ in chosen)
        yield name, functools.partial(functools.reduce, merged, [change for told, change in chosen if told != {}])


def rows(table: dict) -> list:
    return [[row["cells"], row.get("conditions")] for row in table["rows"]]


def attempt(pair: Pair, name: str, method: str, path: str, body: typing.Any) -> None:
    taken = all(answer.ok for answer in pair.ask(name, method, path + DRY, body, align=same_causes))
    if taken and not path.endswith(WITHOUT_TABLES):
        pair.ask(f"{name}, as a table", method, f"{path}{DRY}&includeObject=None", body, TABLE, part=rows)


def store(pair: Pair, collection: str, new: dict) -> str:
    """Gives its path, and leaves it in the notes of each server."""
    path = f"{collection}/{new['metadata']['name']}"
    pair.prepare("POST", collection, new)
    if "status" in new:
        pair.prepare("PATCH", f"{path}/status", {"status": new["status"]})
    if "finalizers" in new["metadata"]:
        pair.prepare("DELETE", path)
    for server in pair.servers:
        server.notes["stored"] = server.get(path)
    return path


def ask(pair: Pair) -> None:
    pair.namespace(SPACE)
    questions = yaml.safe_load(QUESTIONS.read_text())
    numbers = itertools.count()
    for section, one in questions["sections"].items():
        if not pair.wants(section):
            continue
        resource = questions["resources"][one["of"]]
        collection = f"{resource['at']}/namespaces/{SPACE}/{one['of']}"
        places = {"object": [], "spec": ["spec"], "status": ["status"], "metadata": ["metadata"], "pod": resource["pod"]}
        places |= {"container": [*resource["pod"], "containers", 0], "init": [*resource["pod"], "initContainers", 0]}
        for name, make in combinations(one["new"], places):
            new = make({"metadata": {"name": f"n{next(numbers)}"}} | resource["object"])
            if "changes" not in one:
                attempt(pair, f"{section}: {name}", "POST", collection, new)
                continue
            path = store(pair, collection, new)
            for door, (what, change) in itertools.product(one.get("doors", [""]), combinations(one["changes"], places)):
                attempt(pair, f"{section}: {name}, then {door} {what}", "PUT", path + door, lambda server: change(server.notes["stored"]))

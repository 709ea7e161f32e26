"""The kinds that govern a cluster, where fields depend on each other or on what was before: what `fields` does not reach.

Each section of governance.yaml has a collection and an object. Each of `new` is merged into that object, as in pods.py,
and tried in a dry run. If there is `then`, the object is stored and really changed, step by step: a step is the rest of a
path and a merge patch. `also` is the collection in another version, through which each result is read as well.
"""

import json
import pathlib

import yaml

from pair import Pair

from . import merged
from .fields import DRY, TABLE, rows, with_papers

QUESTIONS = pathlib.Path(__file__).with_suffix(".yaml")
SPACE = "governance"


def told(change: dict) -> str:
    return json.dumps(change).replace('"', "")[:200]


def ask(pair: Pair) -> None:
    pair.namespace(SPACE)
    for section, one in yaml.safe_load(with_papers(QUESTIONS.read_text()).replace("{ns}", SPACE)).items():
        if not pair.wants(section):
            continue
        collection, whole = one["at"], {"metadata": {"name": "a"}} | one["object"]
        for change in one.get("new", []):
            name, body = f"{section}: {told(change)}", merged(whole, change)
            if all(answer.ok for answer in pair.ask(name, "POST", collection + DRY, body)):
                pair.ask(f"{name}, as a table", "POST", f"{collection}{DRY}&includeObject=None", body, TABLE, part=rows)
        if "then" not in one:
            continue
        pair.prepare("POST", collection, whole)
        own = whole["metadata"]["name"]
        for door, change in one["then"]:
            name = f"{section}: then {door} {told(change)}"
            if all(answer.ok for answer in pair.ask(name, "PATCH", f"{collection}/{own}{door}", change)):
                pair.ask(f"{name}, as a table", "GET", f"{collection}/{own}", headers=TABLE, part=rows)
                if "also" in one:
                    pair.ask(f"{name}, in the other version", "GET", f"{one['also']}/{own}")
        pair.prepare("DELETE", f"{collection}/{own}")

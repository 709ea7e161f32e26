"""Two API servers that are asked the same, and what differs in their answers."""

import collections
import collections.abc
import dataclasses
import hashlib
import http.client
import json
import pathlib
import re
import sqlite3
import sys
import time
import typing
import urllib.parse

import yaml

from systems import System

KNOWN = pathlib.Path(__file__).parent.parent / "data/differential"
PATIENCE_SECONDS = 120
ABSENT = "<absent>"

# What no two servers have in common, wherever it stands in a text.
VARYING = [
    (re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"), "<uid>"),
    (re.compile(r"kube-api-access-[a-z0-9]{5}"), "kube-api-access-<random>"),
    (re.compile(r"generated-[a-z0-9]{5}"), "generated-<random>"),
    # Questions have times of the year 2020.
    (re.compile(r"(?!2020)2\d{3}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z"), "<now>"),
    (re.compile(r'(resourceVersion\\?": ?\\?")\d+'), r"\1<version>"),
    (re.compile(r"(ResourceVersion in (?:record \(|object meta: ))\d+"), r"\1<version>"),
    (re.compile(r'("continue": ?")[^"]+'), r"\1<token>"),
    (re.compile(r"\b10\.96\.\d+\.\d+"), "<cluster IP>"),
    (re.compile(r'((?:nodePort|NodePort)": ?)3[012]\d{3}\b'), r'\1"<node port>"'),
    (re.compile(r"\b3[012]\d{3}/(?=TCP|UDP|SCTP)"), "<node port>/"),
    (re.compile(r'(?<!":)(?<!": )"(\d+s|\d+m(\d+s)?)( ago)?"(?=[,\]])'), '"<age>"'),
]

# What is asked may depend on who is asked: a version, a token, a uid.
Each = typing.Callable[["Server"], typing.Any]


class JsonLoader(yaml.SafeLoader):
    """Reads YAML with JSON's types, so that `null` differs from `"null"`."""


for tag in ("timestamp", "value", "merge"):
    JsonLoader.add_constructor(f"tag:yaml.org,2002:{tag}", JsonLoader.construct_yaml_str)


@dataclasses.dataclass
class Answer:
    status: int
    # Content-Type.
    form: str
    warnings: list[str]
    text: str

    @property
    def ok(self) -> bool:
        return self.status < 300

    def json(self) -> typing.Any:
        return json.loads(self.text)

    def comparable(self) -> dict:
        """Without what varies, and with errors in no particular order. The events of a watch are a list."""
        text = self.text
        if "yaml" in self.form:
            text = json.dumps(yaml.load(text, JsonLoader))
        for pattern, replacement in VARYING:
            text = pattern.sub(replacement, text)
        try:
            body = json.loads(text)
        except ValueError:
            try:
                body = [json.loads(line) for line in text.splitlines()]
            except ValueError:
                body = text
        # Only Barque warns of fields that its nodes cannot run.
        warnings = [text for text in self.warnings if "is not supported by Docker nodes" not in text]
        return {"status": self.status, "form": self.form, "warnings": sorted(warnings), "body": orderly(body)}


def orderly(value: typing.Any) -> typing.Any:
    """Upstream walks through maps in any order, and sorts managers by the second in which they wrote."""
    if isinstance(value, list):
        return [orderly(item) for item in value]
    if not isinstance(value, dict):
        return value
    value = {name: item if name == "fieldsV1" else orderly(item) for name, item in value.items()}
    if isinstance(value.get("managedFields"), list) and all(isinstance(entry, dict) for entry in value["managedFields"]):
        value["managedFields"].sort(key=lambda entry: [entry.get(name, "") for name in ("manager", "operation", "subresource", "apiVersion")])
    if value.get("kind") == "Status" and len(causes := value.get("details", {}).get("causes", [])) > 0 and value.get("reason") == "Invalid":
        value["details"]["causes"] = sorted({f"{cause.get('field')}: {cause.get('message')} ({cause.get('reason')})" for cause in causes})
        # The rest of it is the causes once more.
        value["message"] = value["message"].partition(" is invalid")[0]
    return value


def differences(ours: typing.Any, theirs: typing.Any, at: str = "") -> collections.abc.Iterator[tuple[str, typing.Any, typing.Any]]:
    """Where two values differ, and what each has there."""
    if at.endswith(("/causes", "/warnings")) and isinstance(ours, list) and isinstance(theirs, list):
        only = [item for item in ours if item not in theirs], [item for item in theirs if item not in ours]
        if any(only):
            yield at, *only
    elif isinstance(ours, dict) and isinstance(theirs, dict):
        for name in ours | theirs:
            yield from differences(ours.get(name, ABSENT), theirs.get(name, ABSENT), f"{at}/{name}")
    elif isinstance(ours, list) and isinstance(theirs, list) and len(ours) == len(theirs):
        for index, both in enumerate(zip(ours, theirs)):
            yield from differences(*both, f"{at}/{index}")
    elif ours != theirs or isinstance(ours, bool) != isinstance(theirs, bool):
        yield at, ours, theirs


class Server:
    """One connection, as an administrator unless a request has a token."""

    def __init__(self, system: System) -> None:
        self.system = system
        address = urllib.parse.urlsplit(system.urls()[0]).netloc
        self.connections = {
            with_token: http.client.HTTPSConnection(address, context=tls, timeout=PATIENCE_SECONDS)
            for with_token, tls in ((False, system.tls), (True, system.anonymous_tls))
        }
        # What `Pair.ask` has last been answered.
        self.last: Answer | None = None
        # For questions to keep what later ones need.
        self.notes: dict[str, typing.Any] = {}

    def send(self, method: str, path: str, body: typing.Any = None, headers: dict[str, str] | None = None) -> Answer:
        """A body that is neither text nor bytes is sent as JSON."""
        headers = {"User-Agent": "differential", "Accept": "application/json"} | (headers or {})
        if body is not None:
            headers.setdefault("Content-Type", "application/merge-patch+json" if method == "PATCH" else "application/json")
            body = body if isinstance(body, bytes) else (body if isinstance(body, str) else json.dumps(body)).encode()
        connection = self.connections["Authorization" in headers]
        try:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            text = response.read().decode(errors="replace")
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            return Answer(599, "", [], f"no answer: {type(error).__name__}")
        return Answer(response.status, response.getheader("Content-Type", ""), response.headers.get_all("Warning", []), text)

    def get(self, path: str) -> typing.Any:
        answer = self.send("GET", path)
        if not answer.ok:
            sys.exit(f"{self.system.name}: GET {path}: {answer.text}")
        return answer.json()


class Report:
    """Differences of one topic. A known one is a `match` and a `why`; the first is searched for in
    `NAME | PLACE | Barque: VALUE | Kubernetes: VALUE`."""

    # Of the differences at one place in one section so many are printed.
    SHOWN = 2

    def __init__(self, topic: str, file: typing.TextIO) -> None:
        self.topic, self.file = topic, file
        lists = (KNOWN / "all.yaml", KNOWN / f"{topic}.yaml")
        shared, own = ([entry["match"] for entry in yaml.safe_load(path.read_text())] if path.exists() else [] for path in lists)
        self.known = [re.compile(match) for match in own + shared]
        self.unseen = set(own)
        self.counts: collections.Counter[str] = collections.Counter()
        self.unknown: dict[tuple[str, str], list[str]] = collections.defaultdict(list)

    def add(self, name: str, request: dict, ours: typing.Any, theirs: typing.Any) -> None:
        found = list(differences(ours, theirs))
        # With another verdict everything else differs, too.
        if any(at == "/status" for at, _, _ in found):
            found = [("/status", *(verdict(answer) for answer in (ours, theirs)))]
        unknown = []
        for at, mine, other in found:
            line = f"{name} | {at} | Barque: {json.dumps(mine)} | Kubernetes: {json.dumps(other)}"
            excuses = {match.pattern for match in self.known if match.search(line)}
            self.unseen -= excuses
            if not excuses:
                unknown.append(line)
                self.unknown[name.partition(":")[0], re.sub(r"/\d+", "/N", at)].append(line)
        self.counts["different" if unknown else "known to differ" if found else "the same"] += 1
        if unknown:
            print(json.dumps({"name": name, "differences": unknown, "request": request, "barque": ours, "kubernetes": theirs}), file=self.file)

    def tell(self, whole: bool) -> bool:
        """Prints the outcome; whether it is the expected one."""
        for lines in self.unknown.values():
            for line in lines[: self.SHOWN]:
                print(line[:600])
            if len(lines) > self.SHOWN:
                print(f"  and {len(lines) - self.SHOWN} more at this place")
        stale = sorted(self.unseen) if whole else []
        for match in stale:
            print(f"known, but not seen: {match}")
        print(f"{self.topic}: {self.counts.total()} answers, {', '.join(f'{count} {what}' for what, count in self.counts.most_common())}", flush=True)
        return self.counts.total() > 0 and not self.unknown and not stale


def verdict(answer: dict) -> list:
    body = answer["body"]
    said = (body.get("details", {}).get("causes") or body.get("message")) if isinstance(body, dict) else body
    return [answer["status"], said if answer["status"] >= 300 else None]


class Pair:
    """Barque and Kubernetes. Names of questions are `SECTION: what is asked`."""

    def __init__(self, ours: System, theirs: System, report: Report, memory: pathlib.Path, focus: str) -> None:
        self.barque, self.kubernetes = self.servers = Server(ours), Server(theirs)
        self.report, self.focus = report, re.compile(focus)
        self.memory = sqlite3.connect(memory)
        self.memory.execute("create table if not exists answers (question primary key, answer)")
        # Another version, or other options, may say something else.
        self.version = [self.kubernetes.get("/version")["gitVersion"], theirs.options.get("feature-gates")]

    def close(self) -> None:
        self.memory.commit()
        self.memory.close()

    def wants(self, section: str) -> bool:
        return self.focus.search(section) is not None

    def ask(
        self,
        name: str,
        method: str,
        path: str | Each,
        body: typing.Any = None,
        headers: dict[str, str] | Each | None = None,
        *,
        part: typing.Callable[[typing.Any], typing.Any] | None = None,
        given: typing.Any = None,
        align: typing.Callable[[dict, dict], None] | None = None,
    ) -> tuple[Answer, Answer]:
        """Asks both and compares; of good answers only `part` of the body, if there is one.

        Path, body and headers may be functions of the server. With `given` the question changes
        nothing, and its answer depends only on it and on that value: Kubernetes is asked once.
        `align` gets both answers, to take out a difference of versions that would hide others.
        """
        requests = [[method, *(one(server) if callable(one) else one for one in (path, body, headers))] for server in self.servers]
        self.barque.last = self.barque.send(*requests[0])
        self.kubernetes.last = self.kubernetes.send(*requests[1]) if given is None else self.recall(requests[1], [name, given])
        both = [server.last.comparable() for server in self.servers]
        for answer in both:
            if part and answer["status"] < 300:
                answer["body"] = part(answer["body"])
        if align:
            align(*both)
        shown = dict(zip(("method", "path", "body", "headers"), (repr(one) if isinstance(one, bytes) else one for one in requests[0])))
        self.report.add(name, shown, *both)
        return self.barque.last, self.kubernetes.last

    def recall(self, request: list, given: typing.Any) -> Answer:
        question = json.dumps([self.version, request, given])
        key = hashlib.sha256(re.sub(r'"resourceVersion": "\d+"', "", question).encode()).digest()
        for (kept,) in self.memory.execute("select answer from answers where question = ?", [key]):
            return Answer(*json.loads(kept))
        answer = self.kubernetes.send(*request)
        if answer.status == 599:
            # It closes a connection that has been idle while its answers came from memory.
            answer = self.kubernetes.send(*request)
        if answer.status not in (409, 429, 504, 599):
            self.memory.execute("insert into answers values (?, ?)", [key, json.dumps(dataclasses.astuple(answer))])
        return answer

    def prepare(self, method: str, path: str, body: typing.Any = None) -> None:
        """What questions take for granted: both must do it."""
        for server in self.servers:
            answer = server.send(method, path, body)
            if not answer.ok:
                sys.exit(f"{server.system.name}: {method} {path}: {answer.text}")

    def namespace(self, name: str, labels: dict[str, str] | None = None) -> str:
        """A new one, with the account that a controller would make."""
        self.prepare("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
        self.prepare("POST", f"/api/v1/namespaces/{name}/serviceaccounts", {"metadata": {"name": "default"}})
        return name

    def until(self, what: str, condition: Each) -> None:
        """Waits for what follows from a write, on both."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        for server in self.servers:
            while not condition(server):
                if time.monotonic() > deadline:
                    sys.exit(f"{server.system.name}: not after {PATIENCE_SECONDS} s: {what}")
                time.sleep(0.05)

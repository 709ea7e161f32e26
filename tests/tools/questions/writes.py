"""What becomes of an object under patches, server-side apply, replacements, deletions and subresources.

Plain patches are tried in dry runs on one object each. The rest are stories: steps on an object of their own,
written by hand or drawn with a seed. Beside each answer it is compared whether the object got a new version, and
when it is to go. A drawn story ends where the servers part: all that follows would differ, too.
"""

import base64
import datetime
import json
import pathlib
import random
import typing

import yaml

from pair import Answer, Pair, Server

from . import merged
from .fields import LIVES

TABLES = pathlib.Path(__file__).with_suffix(".d")
SPACE = "writes"
TYPES = {
    "json": "application/json-patch+json",
    "merge": "application/merge-patch+json",
    "strategic": "application/strategic-merge-patch+json",
    "apply": "application/apply-patch+yaml",
}
# How many patches of each type, and how many stories of each kind with how many steps, are drawn.
PATCHES, STORIES, STEPS = 120, 12, 10
# Grace periods are multiples of this many seconds, so that the time between two steps does not show.
GRAIN_SECONDS = 1000
OTHER_UID = "00000000-0000-0000-0000-000000000001"
PORTS, FINALIZERS = [80, 81, 82], ["x/a", "x/b", "x/c", "x/d"]
# The lists that a drawn strategic merge patch merges: by which key, and the values that it may have.
MERGED_LISTS = {
    "containers": ("name", "abcd"),
    "env": ("name", "ABCD"),
    "volumes": ("name", "uvw"),
    "ports": ("containerPort", PORTS),
    "ownerReferences": ("uid", "uv"),
    "finalizers": ("", FINALIZERS),
}


def impersonal(body: typing.Any) -> typing.Any:
    """An answer with what its token says in place of the token, and without who has asked for a certificate."""
    if isinstance(body, dict) and body.get("kind") == "CertificateSigningRequest":
        body["spec"] |= {"username": "", "extra": sorted(body["spec"].get("extra", {}))}
    token = body.get("status", {}).get("token") if isinstance(body, dict) and body.get("kind") == "TokenRequest" else None
    if token:
        said = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
        private = {name: value["name"] if isinstance(value, dict) else value for name, value in said["kubernetes.io"].items() if name != "warnafter"}
        body["status"]["token"] = [sorted(said), said["aud"], said["sub"], said["exp"] - said["iat"], private]
    return body


class Thing:
    """An object of one name on both servers, and the steps that it is led through."""

    def __init__(self, pair: Pair, title: str, kinds: dict, kind: str, name: str) -> None:
        self.pair, self.title, self.kinds, self.kind, self.name = pair, title, kinds, kind, name
        self.count = 0
        # The version and the object that each server has last answered with.
        self.seen: dict[Server, tuple] = dict.fromkeys(pair.servers, (None, None))
        self.parted = False

    def step(self, do: str, body: typing.Any = None) -> None:
        """`do` is a verb, and then in any order: `/subresource`, `@manager`, `?query`, `=name` of another object, `:kind` of another
        kind. writes.d/stories.yaml explains the verbs."""
        verb, *rest = do.split()
        options = {word[0]: word[1:] for word in rest}
        kind, name = self.kinds[options.get(":", self.kind)], options.get("=", self.name)
        collection = kind["path"].replace("{ns}", SPACE)
        own = f"{collection}/{name}"
        head = {"apiVersion": kind["apiVersion"], "kind": kind["kind"], "metadata": {"name": name}}
        if options.get("/") == "scale":
            head |= {"apiVersion": "autoscaling/v1", "kind": "Scale"}
        whole = merged(kind.get("object", {}), head)
        path = own + (f"/{options['/']}" if "/" in options else "")

        def filled(server: Server, text: str) -> str:
            text = text.replace("{name}", name).replace("{ns}", SPACE).replace("{other}", OTHER_UID)
            for field in ("uid", "resourceVersion"):
                if f"{{{field}}}" in text:
                    text = text.replace(f"{{{field}}}", server.get(own)["metadata"][field])
            return text

        method, path, make = {
            "create": ("POST", collection, lambda _: merged(whole, body or {})),
            "replace": ("PUT", path, lambda _: merged(whole, body or {})),
            "edit": ("PUT", path, lambda server: merged(self.read(server, path, own), body or {})),
            "put": ("PUT", path, lambda _: body),
            "apply": ("PATCH", path, lambda _: head | (body or {}) | {"metadata": head["metadata"] | (body or {}).get("metadata", {})}),
            "applyall": ("PATCH", path, lambda _: merged(whole, body or {})),
            "applyraw": ("PATCH", path, lambda _: body),
            "post": ("POST", path, lambda _: body),
            "postall": ("POST", collection, lambda _: body),
            "get": ("GET", path, lambda _: None),
            "list": ("GET", collection, lambda _: None),
            "delete": ("DELETE", path, lambda _: body),
            "deleteall": ("DELETE", collection, lambda _: body),
        }.get(verb) or ("PATCH", path, lambda _: body)
        query = "&".join(filter(None, [f"fieldManager={options['@']}" if "@" in options else "", options.get("?")]))
        headers = {"Content-Type": TYPES["apply" if verb.startswith("apply") else verb]} if method == "PATCH" else None
        self.count += 1
        title = f"{self.title}, {self.count}. {do}"
        answers = self.pair.ask(
            title,
            method,
            path + (f"?{query}" if query else ""),
            lambda server: None if (made := make(server)) is None else filled(server, made if isinstance(made, str) else json.dumps(made)),
            headers,
            part=impersonal,
        )
        self.parted = len({json.dumps(answer.comparable()["body"], sort_keys=True) if answer.ok else "" for answer in answers}) > 1
        if all(answer.ok for answer in answers) and "=" not in options and "dryRun" not in query and method != "POST" or verb == "create":
            facts = [self.facts(server, answer, method) for server, answer in zip(self.pair.servers, answers)]
            self.pair.report.add(f"{title} (besides)", {}, *facts)

    @staticmethod
    def read(server: Server, path: str, own: str) -> dict:
        """What a client would read before it writes; not every subresource can be read."""
        answer = server.send("GET", path)
        return (answer if answer.ok or path == own else server.send("GET", own)).json()

    def facts(self, server: Server, answer: Answer, method: str) -> dict:
        """What does not show in comparable answers."""
        metadata = answer.json().get("metadata", {}) if answer.ok else {}
        if metadata.get("name") != self.name:
            return {}
        before, now = self.seen[server], (metadata.get("resourceVersion"), answer.comparable()["body"])
        self.seen[server] = now
        # A Scale does not show why its object has changed.
        if now[1]["kind"] == "Scale":
            return {}
        # When a second has passed, Kubernetes may write an object again for nothing but a manager's time. Barque must not.
        idle = server is self.pair.kubernetes and method != "DELETE" and before[1] == now[1]
        facts: dict[str, typing.Any] = {"new version": before[0] != now[0] and not idle}
        if "deletionTimestamp" in metadata:
            times = (metadata[field].replace("Z", "+00:00") for field in ("creationTimestamp", "deletionTimestamp"))
            created, gone = map(datetime.datetime.fromisoformat, times)
            facts["lifetime"] = round((gone - created).total_seconds() / GRAIN_SECONDS)
        return facts


class Dice(random.Random):
    """Parts of objects, drawn from few values so that writers meet."""

    def some(self, items: typing.Iterable, most: int = 3) -> list:
        items = list(items)
        return self.sample(items, self.randint(1, min(most, len(items))))

    def struct(self, chance: float = 0.5, **fields: typing.Any) -> dict:
        return {name: value for name, value in fields.items() if self.random() < chance}

    def texts(self) -> dict:
        return {key: self.choice("12") for key in self.some("abc")}

    def metadata(self) -> dict:
        owners = [{"apiVersion": "v1", "kind": "Node", "name": self.choice("mn"), "uid": uid} for uid in self.some("uv")]
        return self.struct(0.35, labels=self.texts(), annotations=self.texts(), finalizers=self.some(FINALIZERS), ownerReferences=owners)

    def containers(self) -> list:
        def container(name: str) -> dict:
            env = [{"name": one} | self.struct(0.8, value=self.choice("12")) for one in self.some("ABCD")]
            ports = [{"containerPort": port} | self.struct(0.3, protocol=self.choice(["TCP", "UDP"]), name=f"p{port}") for port in self.some(PORTS)]
            limits = {one: self.choice(["1", "2", "1000m"]) for one in self.some(["cpu", "memory"])}
            resources = self.struct(0.8, limits=limits)
            rest = self.struct(0.35, env=env, ports=ports, args=self.some("xyz"), resources=resources, tty=self.choice([True, False]))
            return {"name": name} | self.struct(0.85, image=self.choice(["i:1", "i:1", "i:2"])) | rest

        return [container(name) for name in self.some("abcd")]

    def conditions(self) -> list:
        times = {"lastTransitionTime": "2020-01-02T03:04:05Z", "reason": "R", "message": "m"}
        return [{"type": name, "status": self.choice(["True", "False"])} | times for name in self.some("ABC")]

    def deployment(self) -> dict:
        volumes = [{"name": name} | self.choice([{"emptyDir": {}}, {"emptyDir": {"medium": "Memory"}}, {}]) for name in self.some("uvw")]
        security = self.struct(runAsUser=self.randint(1, 2), fsGroup=self.randint(1, 2))
        pod = self.struct(0.8, containers=self.containers()) | self.struct(0.3, volumes=volumes, nodeSelector=self.texts(), securityContext=security)
        strategy = self.choice([{}, {"type": "RollingUpdate"}, {"rollingUpdate": {"maxSurge": self.randint(1, 2)}}])
        spec = self.struct(0.3, replicas=self.randint(0, 2), strategy=strategy, minReadySeconds=self.randint(0, 1), paused=self.choice([True, False]))
        return self.struct(0.8, metadata=self.metadata(), spec=spec | self.struct(0.8, template={"spec": pod}))

    def service(self) -> dict:
        target = self.choice([8080, "web"])
        ports = [{"port": port, "name": f"p{port}"} | self.struct(0.4, protocol="TCP", targetPort=target) for port in self.some(PORTS)]
        rest = self.struct(0.3, selector=self.texts(), sessionAffinity=self.choice(["None", "ClientIP"]), type=self.choice(["ClusterIP", "NodePort"]))
        return self.struct(0.8, metadata=self.metadata(), spec=self.struct(0.7, ports=ports) | rest)

    def configmap(self) -> dict:
        return self.struct(0.7, metadata=self.metadata(), data=self.choice([{}, self.texts(), self.texts(), self.texts()]))

    def pod(self) -> dict:
        containers = [{"name": "a"} | self.struct(0.8, image=self.choice(["i:1", "i:2"]))]
        return self.struct(0.8, metadata=self.metadata(), spec=self.struct(0.6, containers=containers) | self.struct(0.1, activeDeadlineSeconds=100))

    def with_nulls(self, value: typing.Any, chance: float = 0.1) -> typing.Any:
        if isinstance(value, dict):
            return {name: None if self.random() < chance else self.with_nulls(item, chance) for name, item in value.items()}
        return value

    def with_directives(self, value: typing.Any) -> typing.Any:
        """A strategic merge patch. What it says does not depend on the order in which a map is gone through."""
        if not isinstance(value, dict):
            return value
        patch = {}
        for name, item in value.items():
            key, known = MERGED_LISTS.get(name, (None, ()))
            luck = self.random()
            if key is None:
                patch[name] = None if luck < 0.05 and name not in ("name", "containerPort", "uid") else self.with_directives(item)
            elif luck < 0.15 and not key:
                patch[f"$deleteFromPrimitiveList/{name}"] = item
            elif luck < 0.1:
                patch[name] = [*item, {"$patch": "replace"}]
            else:
                patch[name] = [{key: one[key], "$patch": "delete"} if key and self.random() < 0.15 else self.with_directives(one) for one in item]
                if luck > 0.6:
                    order = [one[key] if key else one for one in patch[name] if not key or "$patch" not in one]
                    for other in self.some(known):
                        if other not in order:
                            order.insert(self.randint(0, len(order)), other)
                    patch[f"$setElementOrder/{name}"] = [{key: one} if key else one for one in order]
        return patch

    def operations(self, document: dict) -> list:
        """A JSON patch near to what a document has."""

        def places(value: typing.Any, path: str) -> typing.Iterator[tuple[str, typing.Any]]:
            yield path, value
            items = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
            for name, item in items:
                yield from places(item, f"{path}/{name}")

        found = [*places(document["metadata"]["labels"], "/metadata/labels"), *places(document["metadata"]["finalizers"], "/metadata/finalizers")]
        found += places(document["spec"]["template"]["spec"]["containers"][0]["env"], "/spec/template/spec/containers/0/env")

        def operation() -> dict:
            path, value = self.choice(found)
            source = self.choice([other for other, held in found if type(held) is type(value)])
            if self.random() < 0.4 and path[-1].isdigit():
                path = f"{path[:-1]}{self.choice(['-', '-1', '-2', '-9', '2', '3', '9', '01'])}"
            elif self.random() < 0.3 and path.startswith("/metadata/labels/"):
                path = "/metadata/labels/new"
            verb = self.choice(["add", "remove", "replace", "move", "copy", "test"])
            return {"op": verb, "path": path} | ({"from": source} if verb in ("move", "copy") else {} if verb == "remove" else {"value": value})

        return [operation() for _ in range(self.randint(1, 2))]


def patches(pair: Pair, kinds: dict) -> None:
    """Patches by hand, and drawn ones, in dry runs."""
    for number, group in enumerate(yaml.safe_load((TABLES / "patches.yaml").read_text())):
        kind = kinds[group["kind"]]
        seed = merged(merged(kind["object"], group["object"]), {"metadata": {"name": f"patched-{number}"}})
        collection = kind["path"].replace("{ns}", SPACE)
        pair.prepare("POST", collection, seed)
        tries = [(form, json.dumps(patch), patch) for forms, given in group["patches"].items() for form in forms.split() for patch in given]
        if group.get("drawn"):
            for index in range(PATCHES):
                dice = Dice(index)
                drawn = {"json": dice.operations(seed), "strategic": dice.with_directives(dice.deployment())}
                drawn |= {"merge": dice.with_nulls(dice.deployment())} if index % 4 == 0 else {}
                tries += [(form, f"drawn {index}", patch) for form, patch in drawn.items()]
        for form, told, patch in tries:
            path = f"{collection}/patched-{number}?dryRun=All&fieldManager=patcher"
            pair.ask(f"patches: {form} {told}", "PATCH", path, patch, {"Content-Type": TYPES[form]}, given=seed)


def drawn_story(thing: Thing, dice: Dice) -> None:
    """Three appliers, among others who write."""
    draw = getattr(dice, thing.kind)
    base = thing.kinds[thing.kind]["object"]
    last: dict[str, dict] = {}
    thing.step(dice.choice(["create @maker", "applyall @base", "applyall @one"]))
    for _ in range(STEPS):
        if thing.parted:
            return
        manager, luck = dice.choice(["one", "two", "three"]), dice.random()
        force = dice.choice(["", " ?force=true"])
        if luck < 0.6:
            last[manager] = last[manager] if manager in last and luck < 0.1 else draw()
            thing.step(f"apply @{manager}{force}", merged(base, last[manager]) if manager == "one" else last[manager])
        elif luck < 0.7:
            thing.step(f"strategic @{manager}", dice.with_nulls(draw()))
        elif luck < 0.8:
            thing.step(f"{dice.choice(['edit', 'replace'])} @{manager}", draw())
        elif luck < 0.93 and thing.kind != "configmap":
            status = dice.struct(0.8, status={"conditions": dice.conditions()}) | dice.struct(0.2, metadata=dice.metadata())
            thing.step(dice.choice([f"apply /status @{manager}{force}"] * 2 + [f"strategic /status @{manager}"]), status)
        elif thing.kind == "deployment":
            thing.step(f"apply /scale @{manager}{force}", {"spec": {"replicas": dice.randint(1, 3)}})


def configure(place: pathlib.Path, config: dict, options: dict) -> None:
    """Tokens are for their issuer, unless they are asked for somebody else."""
    options["service-account-issuer"] = "https://kubernetes.default.svc.cluster.local"


def ask(pair: Pair) -> None:
    pair.namespace(SPACE)
    kinds = yaml.safe_load((TABLES / "kinds.yaml").read_text())
    if pair.wants("patches"):
        patches(pair, kinds)
    for section, stories in yaml.safe_load((TABLES / "stories.yaml").read_text()).items():
        for number, (title, steps) in enumerate(stories.items() if pair.wants(section) else ()):
            kind, _, title = title.partition(", ")
            thing = Thing(pair, f"{section}: {kind}, {title}", kinds, kind, f"{section}-{number}")
            for step in steps:
                thing.step(*([step] if isinstance(step, str) else next(iter(step.items()))))
    for kind in ("configmap", "deployment", "service", "pod") if pair.wants("drawn") else ():
        for seed in range(STORIES * (2 if kind == "deployment" else 1)):
            drawn_story(Thing(pair, f"drawn: {kind} {seed}", kinds, kind, f"drawn-{seed}"), Dice(f"{kind} {seed}"))
    if pair.wants("lives"):
        lives(pair)


def lives(pair: Pair) -> None:
    """What differs from kind to kind: whether a PUT creates or needs a version, what counts as a generation, what a DELETE answers."""
    for life in yaml.safe_load(LIVES.read_text().replace("{ns}", SPACE)):
        prefix, _, resource = life["path"].replace(f"/namespaces/{SPACE}/", "/").rpartition("/")
        served = pair.kubernetes.send("GET", prefix)
        names = {one["name"]: one["kind"] for one in served.json()["resources"]} if served.ok else {}
        # Some kinds are newer than the version at hand, and some are worked on by the API server itself.
        if resource not in names or resource in ("certificatesigningrequests", "customresourcedefinitions", "apiservices", "flowschemas"):
            continue
        version = prefix.split("/", 2)[2]
        kind = {"path": life["path"], "apiVersion": version, "kind": names[resource], "object": life["object"]}
        thing = Thing(pair, f"lives: {version}/{resource}", {"": kind}, "", life.get("name", f"life-{len(prefix)}"))
        thing.step("replace ?dryRun=All")
        thing.step("applyall @one")
        thing.step("applyall @one")
        thing.step("edit ?dryRun=All", {"metadata": {"resourceVersion": None}})
        thing.step("merge @two", {"metadata": {"labels": {"a": "1"}}})
        thing.step("merge @two", {"metadata": {"annotations": {"a": "1"}}})
        thing.step("merge @two", life["change"])
        if f"{resource}/status" in names:
            thing.step("apply /status @three ?dryRun=All", {"metadata": {"labels": {"z": "1"}, "annotations": {"z": "1"}}, "status": life["status"]})
        thing.step("delete ?dryRun=All&propagationPolicy=Foreground")
        thing.step("delete ?propagationPolicy=Background")

"""Definitions of custom resources, good and bad, and the objects under them.

The tables are in custom.d/: `definitions` are tried in dry runs, `values` are given to fields
with all that a schema can say, `operators` are schemas as they are met in the field, `documents` is published, and
`lives` are requests that build on each other. In these files `x-` stands for `x-kubernetes-`, and the name of a type for
a schema that says no more.
"""

import json
import pathlib
import re
import typing

import yaml

from pair import Pair, Server

from . import merged

TABLES = pathlib.Path(__file__).with_suffix(".d")
DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
GROUP = "example.com"
SPACE = "custom"
DRY = "?dryRun=All"
FORMS = {
    "apply": {"Content-Type": "application/apply-patch+yaml"},
    "json": {"Content-Type": "application/json-patch+json"},
    "strategic": {"Content-Type": "application/strategic-merge-patch+json"},
    "table": {"Accept": "application/json;as=Table;v=v1;g=meta.k8s.io"},
    "metadata": {"Accept": "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io"},
    "protobuf": {"Accept": "application/vnd.kubernetes.protobuf"},
}
AGGREGATED = {"Accept": "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"}


def load(text: str) -> typing.Any:
    return yaml.safe_load(re.sub(r"(?<=[ {])x-(?=[a-z-]+:)", "x-kubernetes-", text))


def table(name: str) -> typing.Any:
    return load((TABLES / f"{name}.yaml").read_text())


def spelled(schema: typing.Any) -> typing.Any:
    """With schemas in place of the names of types."""
    if isinstance(schema, str):
        return {"type": schema}
    if not isinstance(schema, dict):
        return schema
    inner = {name: spelled(schema[name]) for name in ("items", "additionalProperties") if name in schema}
    if "properties" in schema:
        inner["properties"] = {name: spelled(field) for name, field in schema["properties"].items()}
    return schema | inner


def definition(kind: str, spec: typing.Any = "object", root: dict | None = None, versions: list[dict] | None = None, **rest: typing.Any) -> dict:
    """The schema is that of `spec`, or the whole `root`; each of `versions` tells how it differs from the usual one."""
    schema = {"type": "object", "properties": {"spec": spec}} if root is None else root
    usual = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": spelled(schema)}}
    own = lambda version: {"schema": {"openAPIV3Schema": spelled(version["root"])}, "root": None} if "root" in version else {}
    listed = [merged({}, usual | version | own(version), verbatim=True) for version in ([{}] if versions is None else versions)]
    plural = f"{kind.lower()}s"
    whole = merged({"group": GROUP, "scope": "Namespaced", "names": {"plural": plural, "kind": kind}, "versions": listed}, rest, verbatim=True)
    metadata = {"name": f"{whole.get('names', {}).get('plural')}.{whole.get('group')}"} | whole.pop("metadata", {})
    return {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": metadata, "spec": whole}


def collection(whole: dict, version: str | None = None) -> str:
    spec = whole["spec"]
    space = f"/namespaces/{SPACE}" if spec["scope"] == "Namespaced" else ""
    return f"/apis/{spec['group']}/{version or spec['versions'][0]['name']}{space}/{spec['names']['plural']}"


def define(pair: Pair, whole: dict) -> str:
    """Has it served; where its objects are."""
    pair.prepare("POST", DEFINITIONS, whole)
    pair.until(whole["metadata"]["name"], lambda server: server.send("GET", collection(whole)).ok)
    return collection(whole)


def thing(kind: str, spec: typing.Any, name: str = "a") -> dict:
    return {"apiVersion": f"{GROUP}/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def brief(value: typing.Any) -> str:
    return json.dumps(value, ensure_ascii=False).replace('"', "").replace("x-kubernetes-", "x-")[:200]


def shown_values(ours: dict, theirs: dict) -> None:
    """Where a rule fails, 1.34 shows the name of the value's type; later versions the value, if it is a simple one."""
    causes = lambda answer: answer["body"].get("details", {}).get("causes", []) if answer["status"] == 422 else []
    for mine, others in (causes(ours), causes(theirs)), (ours["warnings"], theirs["warnings"]):
        for index, text in enumerate(others):
            parts = re.fullmatch(r'(.*?(?:Invalid|Duplicate) value): \\?"(?:object|array|string|integer|number|boolean|)\\?"(.*)', text, re.S)
            if parts and " in body " not in text and text not in mine:
                others[index] = next((one for one in mine if one.startswith(parts[1]) and one.endswith(parts[2])), text)


def definitions(pair: Pair) -> None:
    for part, rows in table("definitions").items():
        for row in rows:
            changes = {"fields": {"spec": row}, "roots": {"root": row}, "versions": {"versions": [row]}, "rest": row}.get(part)
            if part == "rules":
                fields = load("{a: integer, l: {type: array, items: integer}, m: {type: object, additionalProperties: integer}, a.b: integer}")
                changes = {"spec": {"type": "object", "properties": fields, "x-kubernetes-validations": [row]}}
            if part == "patterns":
                changes = {"spec": {"type": "string", "pattern": row}}
            if part == "conversions":
                changes = {"conversion": row}
            pair.ask(f"definitions: {part} {brief(row)}", "POST", DEFINITIONS + DRY, definition("Tried", **changes), given="", align=shown_values)


def values(pair: Pair) -> None:
    """Each row is a schema and its values. A schema of only a format gets its texts at once, in a list."""
    rows = table("values")
    fields = {f"f{index}": row[0] for index, row in enumerate(rows["fields"])}
    fields |= {name: {"type": "array", "items": {"type": "string", "format": name}} for name in rows["formats"]}
    path = define(pair, definition("Value", {"type": "object", "properties": fields})) + DRY
    for index, (schema, *given) in enumerate(rows["fields"]):
        for value in given:
            pair.ask(f"values: {brief(schema)} = {brief(value)}", "POST", path, thing("Value", {f"f{index}": value}), given=schema, align=shown_values)
    for name, texts in rows["formats"].items():
        pair.ask(f"values: format {name}", "POST", path, thing("Value", {name: texts}), given="")


def changes(pair: Pair) -> None:
    """Each row is a schema, an old value and new ones. The old one was stored when anything was allowed."""
    rows = table("values")["changes"]
    path = define(pair, definition("Change", {"x-kubernetes-preserve-unknown-fields": True}))
    for index, (_, old, *_) in enumerate(rows):
        pair.prepare("POST", path, thing("Change", {f"f{index}": old}, f"a{index}"))
    strict = definition("Change", {"type": "object", "properties": {f"f{index}": row[0] for index, row in enumerate(rows)}})
    pair.prepare("PATCH", f"{DEFINITIONS}/changes.{GROUP}", strict)
    pair.until("the new schema", lambda server: server.send("POST", path + DRY, thing("Change", 1)).status == 422)
    for index, (schema, old, *given) in enumerate(rows):
        for new in (old, *given):
            patch = [{"op": "add", "path": f"/spec/f{index}", "value": new}, {"op": "add", "path": "/metadata/labels", "value": {"a": "b"}}]
            name = f"changes: {brief(schema)} from {brief(old)} to {brief(new)}"
            pair.ask(name, "PATCH", f"{path}/a{index}{DRY}", patch, FORMS["json"], part=lambda body: body["spec"], align=shown_values)


def operators(pair: Pair) -> None:
    for kind, row in table("operators").items():
        whole = definition(kind, row["spec"])
        if all(answer.ok for answer in pair.ask(f"operators: {kind}", "POST", DEFINITIONS + DRY, whole, given="")):
            path = define(pair, whole) + DRY
            for value in row["values"]:
                pair.ask(f"operators: {kind} {brief(value)}", "POST", path, thing(kind, value), given=row["spec"], align=shown_values)


def cells(body: typing.Any) -> typing.Any:
    """Barque describes the columns that every kind has in words of its own."""
    if isinstance(body, dict) and body.get("kind") == "Table":
        for column in body["columnDefinitions"]:
            if column["name"] in ("Name", "Age"):
                del column["description"]
    return body


def lives(pair: Pair) -> None:
    """A step is a request and its body. The request is a method, a path below the collection that may begin with
    another version, and a form. Objects get their kind and name, and for an update the version that the server has."""
    for kind, life in table("lives").items():
        whole = definition(kind, **life["definition"])
        define(pair, whole)
        for request, *rest in life["steps"]:
            method, version, below, form = re.fullmatch(r"(\w+) ?(v\w+)?(\S*) ?(\w*)", request).groups()
            path, body = collection(whole, version) + below, rest[0] if rest else None
            name = re.match(r"/?([^/?]*)", below)[1]
            if isinstance(body, dict) and (method in ("POST", "PUT") or form == "apply"):
                head = {"apiVersion": "autoscaling/v1", "kind": "Scale"} if "/scale" in below else {"apiVersion": f"{GROUP}/{version or 'v1'}", "kind": kind}
                body = merged(head | {"metadata": {"name": name or "a"}}, body, verbatim=True)

            def current(server: Server) -> typing.Any:
                stored = server.send("GET", f"{collection(whole, version)}/{name}") if method == "PUT" else None
                known = {"resourceVersion": stored.json()["metadata"]["resourceVersion"]} if stored and stored.ok else None
                return body | {"metadata": known | body["metadata"]} if known else body

            pair.ask(f"lives: {kind} {request} {brief(rest)}", method, path, current, FORMS.get(form), part=cells, align=shown_values)


def settled(pair: Pair, name: str, what: str, condition: typing.Callable[[dict], typing.Any]) -> None:
    """Compares the status of a definition once its conditions, by type, are as awaited."""
    path = f"{DEFINITIONS}/{name}"
    conditions = lambda body: {one["type"]: one for one in body["status"].get("conditions") or []}
    pair.until(what, lambda server: condition({name: one["status"] == "True" for name, one in conditions(server.get(path)).items()}))
    pair.ask(f"names: {what}", "GET", path, part=lambda body: [body["status"] | {"conditions": conditions(body)}, body["metadata"].get("finalizers")])


def names(pair: Pair) -> None:
    group = "names.example.com"
    pair.prepare("POST", DEFINITIONS, definition("First", group=group, names={"shortNames": ["f", "g"], "categories": ["all"]}))
    settled(pair, f"firsts.{group}", "established", lambda has: has.get("Established"))
    clashes = load("[{kind: First, singular: s, listKind: L}, {singular: first}, {shortNames: [f, g, h]}, {listKind: First}, {plural: f}]")
    for index, clash in enumerate(clashes):
        whole = definition(f"Second{index}", group=group, names=clash)
        pair.prepare("POST", DEFINITIONS, whole)
        settled(pair, whole["metadata"]["name"], f"conflict {brief(clash)}", lambda has: has.get("NamesAccepted") is False)
        pair.ask(f"names: not served {brief(clash)}", "GET", collection(whole))
    for index, text in enumerate(["unapproved, a test", "https://example.com/1"]):
        pair.prepare("POST", DEFINITIONS, definition(f"Own{index}", group="a.k8s.io", metadata={"annotations": {"api-approved.kubernetes.io": text}}))
        settled(pair, f"own{index}s.a.k8s.io", f"approval {text}", lambda has: has.get("Established") and len(has) == 3)
    first = f"{DEFINITIONS}/firsts.{group}"
    own = lambda body: [body["spec"], body["metadata"]["generation"], body["status"].get("storedVersions") or [], body["status"]["acceptedNames"]]
    second = definition("First", versions=[{"storage": False}, {"name": "v2"}])["spec"]["versions"]
    for spec in [{"scope": "Cluster"}, {"group": "b.com"}, {"names": {"kind": "Other"}}, {"names": {"plural": "others"}}, {"names": {"singular": "one"}},
                 {"versions": second}, {"versions": second[1:]}, {"preserveUnknownFields": True}, {"conversion": None}]:
        pair.ask(f"names: update {brief(spec)}", "PATCH", first + DRY, {"spec": spec}, part=own)
    for status in [{"storedVersions": []}, {"storedVersions": ["v9"]}, {"acceptedNames": {"plural": "No!"}}]:
        pair.ask(f"names: status {brief(status)}", "PATCH", f"{first}/status{DRY}", {"status": status}, part=own)
    pair.ask("names: table", "GET", first + "?includeObject=None", headers=FORMS["table"], part=lambda body: body["rows"])
    things = f"/apis/{group}/v1/namespaces/{SPACE}/firsts"
    held = {"apiVersion": f"{group}/v1", "kind": "First", "metadata": {"name": "held", "finalizers": ["example.com/a"]}}
    pair.prepare("POST", things, held)
    pair.ask("names: delete", "DELETE", first, part=lambda body: [body["metadata"].get("finalizers"), body["status"]["conditions"][-1]])
    pair.until("deletion of objects", lambda server: "deletionTimestamp" in server.get(f"{things}/held")["metadata"])
    settled(pair, f"firsts.{group}", "terminating", lambda has: has.get("Terminating"))
    pair.ask("names: create while terminating", "POST", things, held | {"metadata": {"name": "late"}})


def documents(pair: Pair) -> None:
    group = "documents.example.com"
    whole = definition("Shown", group=group, **table("documents"))
    define(pair, whole)
    define(pair, definition("Open", root={"type": "object", "x-kubernetes-preserve-unknown-fields": True}, group=group, scope="Cluster"))
    told = lambda server, path: all(kind in server.send("GET", path).text for kind in ("Shown", "Open"))
    for path in f"/apis/{group}/v1", f"/openapi/v3/apis/{group}/v1", "/openapi/v2":
        pair.until(path, lambda server: told(server, path))
    by_name = lambda body: body | {"resources": {one["name"]: one for one in body["resources"]}}
    pair.ask("documents: group", "GET", f"/apis/{group}")
    pair.ask("documents: groups", "GET", "/apis", part=lambda body: [one for one in body["groups"] if one["name"] == group])
    for version in "v1", "v2beta1", "v3":
        pair.ask(f"documents: resources of {version}", "GET", f"/apis/{group}/{version}", part=by_name)

    def aggregated(body: dict) -> dict:
        """Upstream has subresources in one order here, and in another above."""
        (item,) = [one for one in body["items"] if one["metadata"]["name"] == group]
        for resource in (resource for version in item["versions"] for resource in version["resources"]):
            resource.get("subresources", []).sort(key=lambda one: one["subresource"])
        return item

    pair.ask("documents: aggregated", "GET", "/apis", headers=AGGREGATED, part=aggregated)

    def own(schemas: dict, paths: dict) -> dict:
        """The kinds' schemas, and of their operations what clients go by."""
        marks = ("operationId", "x-kubernetes-action", "x-kubernetes-group-version-kind")
        patches = lambda one: sorted(form for form in one.get("consumes") or one.get("requestBody", {}).get("content", {}) if "patch" in form)
        operation = lambda one: {mark: one.get(mark) for mark in marks} | {"patches": patches(one)}
        return {
            "schemas": {name: schema for name, schema in schemas.items() if name.startswith("com.example.documents.")},
            "paths": {path: {verb: operation(one) for verb, one in item.items() if verb != "parameters"} for path, item in paths.items() if group in path},
        }

    pair.ask("documents: v3", "GET", f"/openapi/v3/apis/{group}/v1", part=lambda body: own(body["components"]["schemas"], body["paths"]))
    pair.ask("documents: v2", "GET", "/openapi/v2", part=lambda body: own(body["definitions"], body["paths"]))


def ask(pair: Pair) -> None:
    pair.namespace(SPACE)
    for section in definitions, values, changes, operators, lives, documents, names:
        if pair.wants(section.__name__):
            section(pair)

#!/usr/bin/env python3
"""Writes data/protobuf.txt: the field numbers of Kubernetes' protobuf messages.

Run by hand when the API level changes:

    tools/protobuf.py path/to/k8s-pb/src path/to/model/data/schema.txt

k8s-pb (a crate) has the numbers, schema.txt the JSON names and what Go holds by
pointer. Only facts are taken over. The format is read by
src/http/protobuf/table.rs, one message a line:

    <type> <json field>=<number>[!][+<form>] ... ^<number>=<type of an inlined struct> ...

`!` marks fields that Go holds by pointer: they are written when they are set,
zeros included. All others are always written, and a zero there means "not
set". Lists, maps and bytes need no mark. Forms that the schema does not tell:
`+list` a list wrapped in a message of its own; `+OrArray`, `+OrBool` and
`+OrStrings` the unions of JSON schemas.
"""

import pathlib
import re
import sys

PREFIXES = {
    "~": "io.k8s.api.",
    "meta.": "io.k8s.apimachinery.pkg.apis.meta.",
    "x.": "io.k8s.apiextensions-apiserver.pkg.apis.",
    "agg.": "io.k8s.kube-aggregator.pkg.apis.",
}
FOLDERS = [
    ("io.k8s.apimachinery.pkg.apis.", "apimachinery/pkg/apis/"),
    ("io.k8s.apiextensions-apiserver.pkg.apis.", "apiextensions_apiserver/pkg/apis/"),
    ("io.k8s.kube-aggregator.pkg.apis.", "kube_aggregator/pkg/apis/"),
    ("io.k8s.api.", "api/"),
]
FORMS = {
    "APIResource.verbs": "list", "JSONSchemaProps.items": "OrArray", "JSONSchemaProps.additionalItems": "OrBool",
    "JSONSchemaProps.additionalProperties": "OrBool", "JSONSchemaProps.dependencies": "OrStrings",
}
# Newer than the crate: type -> fields.
NEWER = {
    "PodSpec": {"schedulingGroup": 43},
    "PodSchedulingGroup": {"podGroupName": 1},
    "PodStatus": {"nodeAllocatableResourceClaimStatuses": 21},
    "NodeAllocatableResourceClaimStatus": {"resourceClaimName": 1, "containers": 2, "resources": 3},
    "ResourceHealth": {"message": 6},
    "VolumeMountStatus": {"volumeStatus": 5},
    "VolumeStatus": {"image": 1},
    "ImageVolumeStatus": {"imageRef": 1},
    "CSIDriverSpec": {"preventPodSchedulingIfMissing": 11},
    "DeviceAttribute": {"ints": 6, "bools": 7, "strings": 8, "versions": 9},
    "Device": {"nodeAllocatableResourceMappings": 13},
    "NodeAllocatableResourceMapping": {"capacityKey": 1, "allocationMultiplier": 2},
    "CustomResourceSubresourceStatus": {},
    "ListMeta": {"shardInfo": 5},
    "ShardInfo": {"selector": 1},
    "PodGroup": {"metadata": 1, "spec": 2, "status": 3},
    "PodGroupList": {"metadata": 1, "items": 2},
    "PodGroupSpec": {
        "podGroupTemplateRef": 1, "schedulingPolicy": 2, "schedulingConstraints": 3, "resourceClaims": 4,
        "disruptionMode": 5, "priorityClassName": 6, "priority": 7,
    },
    "PodGroupStatus": {"conditions": 1, "resourceClaimStatuses": 2},
    "PodGroupTemplateReference": {"workload": 1},
    "WorkloadPodGroupTemplateReference": {"workloadName": 1, "podGroupTemplateName": 2},
    "PodGroupSchedulingPolicy": {"basic": 1, "gang": 2},
    "BasicSchedulingPolicy": {},
    "GangSchedulingPolicy": {"minCount": 1},
    "PodGroupSchedulingConstraints": {"topology": 1},
    "TopologyConstraint": {"key": 1},
    "PodGroupResourceClaim": {"name": 1, "resourceClaimName": 2, "resourceClaimTemplateName": 3},
    "PodGroupResourceClaimStatus": {"name": 1, "resourceClaimName": 2},
    "Workload": {"metadata": 1, "spec": 2},
    "WorkloadList": {"metadata": 1, "items": 2},
    "WorkloadSpec": {"controllerRef": 1, "podGroupTemplates": 2},
    "PodGroupTemplate": {
        "name": 1, "schedulingPolicy": 2, "schedulingConstraints": 3, "resourceClaims": 4,
        "disruptionMode": 5, "priorityClassName": 6, "priority": 7,
    },
    # Others of this name have their numbers from the crate.
    "scheduling.v1alpha2.TypedLocalObjectReference": {"apiGroup": 1, "kind": 2, "name": 3},
}


def read_messages(folder):
    """folder of the crate -> {struct in lower case: (struct, [(field, number, is message, type)])}"""
    messages = {}
    for path in folder.rglob("mod.rs"):
        found = {}
        text = re.sub(r"^\s*///.*\n", "", path.read_text(), flags=re.M)
        for struct, body in re.findall(r"pub struct (\w+) \{\n(.*?)\n\}", text, flags=re.S):
            fields = []
            for attributes, name, kind in re.findall(
                r"#\[prost\((.*?)\)\]\s*pub (?:r#)?(\w+):\s*(.*?),\s*(?=#\[prost|$)", body, flags=re.S
            ):
                number = re.search(r'tag\s*=\s*"(\d+)"', attributes).group(1)
                fields.append((name, number, attributes.startswith("message"), kind))
            found[struct.lower()] = (struct, fields)
        messages[path.parent.relative_to(folder).as_posix()] = found
    # What became stable after the crate was made has the numbers of its beta.
    for module, found in messages.items():
        for beta in ("v1beta2", "v1beta1"):
            if module.endswith("/v1"):
                for name, message in messages.get(module[:-2] + beta, {}).items():
                    found.setdefault(name, message)
    return messages


def plain(name):
    return re.sub(r"[_$-]", "", name).lower()


def main():
    source, schema = map(pathlib.Path, sys.argv[1:3])
    messages = read_messages(source)
    # full type -> {plain field: (field, token, marks)}
    types, current = {}, None
    for line in schema.read_text().splitlines():
        if line.startswith("= "):
            short = line.split()[1]
            full = next((PREFIXES[p] + short[len(p):] for p in PREFIXES if short.startswith(p)), short)
            current = types.setdefault(full, {})
        elif current is not None and line and not line.startswith("#"):
            field, token, *marks = line.split()
            current[plain(field)] = (field, token, marks)

    lines, missing, inlined, unused = {}, [], {}, set(FORMS)

    def word(full, json, token, marks, number):
        struct = full.rsplit(".", 1)[1]
        name = f"{struct}.{json}"
        unused.discard(name)
        pointer = "v" not in marks if token.startswith("@") else "*" in marks
        form = "+" + FORMS[name] if name in FORMS else ""
        return f"{json}={number}{'!' if pointer else ''}{form}"

    def emit(full, fields, module, struct):
        out, seen = [], set()
        for rust, number, is_message, rust_type in messages[module].get(struct.lower(), (struct, []))[1]:
            json = fields.get(plain(rust))
            if json is None and plain(rust) == "rtype":
                json = fields.get("type")
            if json:
                seen.add(json[0])
                out.append(word(full, *json, number))
            elif is_message and (m := re.search(r"Option<\s*(?:super::)*(?:\w+::)*(\w+),?\s*>", rust_type)):
                inner = f"{full.rsplit('.', 1)[0]}.{m.group(1)}"
                names = messages[module].get(m.group(1).lower(), ("", []))[1]
                if inner not in types and not any(plain(name) in fields for name, *_ in names):
                    continue  # a field that the newer API has dropped
                seen |= emit_inlined(inner, fields, module, m.group(1))
                out.append(f"^{number}={inner}")
        newer = NEWER.get(full.removeprefix("io.k8s.api."), NEWER.get(struct, {}))
        for json, number in newer.items():
            if plain(json) in fields:
                out.append(word(full, *fields[plain(json)], number))
                seen.add(json)
        lines[full] = " ".join([full, *out])
        return seen

    def emit_inlined(inner, fields, module, struct):
        if inner in types:
            return {field for field, *_ in types[inner].values()}
        merged = inlined.setdefault(inner, {})
        merged.update(fields)
        return emit(inner, merged, module, struct)

    for full, fields in types.items():
        for prefix, folder in FOLDERS:
            if full.startswith(prefix):
                *package, struct = full[len(prefix):].split(".")
                module = folder + "/".join(package)
                break
        else:
            continue
        known = struct in NEWER or full.removeprefix("io.k8s.api.") in NEWER
        if struct.lower() not in messages.get(module, {}) and not known:
            missing.append(full)
            continue
        seen = emit(full, fields, module, struct)
        for json, *_ in fields.values():
            if json not in seen and json not in ("apiVersion", "kind"):
                missing.append(f"{full}.{json}")
    print("without a number:", *missing, sep="\n  ", file=sys.stderr)
    print("named here, not found:", *sorted(unused), sep="\n  ", file=sys.stderr)
    header = "# Written by tools/protobuf.py. Field numbers of Kubernetes' protobuf messages; see there for the format.\n"
    out = pathlib.Path(__file__).parent.parent / "data/protobuf.txt"
    out.write_text(header + "".join(lines[name] + "\n" for name in sorted(lines)))


main()

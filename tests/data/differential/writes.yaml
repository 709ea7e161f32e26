# Known differences of the topic `writes`; see all.yaml.

- match: '^binding: pod, bound, .* \| /body/status/nominatedNodeName \| Barque: "<absent>"'
  kind: version
  why: Since 1.35 a Pod that is bound is no longer nominated (ClearingNominatedNodeNameAfterBinding).
- match: '^eviction: .* \| /body/details/causes \| Barque: .*because it failed sync'
  kind: version
  why: Newer versions than the one at hand say that a budget could not be worked out.

- match: '^lives: apps/v1/controllerrevisions, 4\. edit.* \| Kubernetes: \[422, \["data: .*field is immutable'
  kind: promise
  why: >
    Upstream compares the data of a revision byte by byte, so that the same JSON with other blanks is a change. Compatibility promise: releases
    accepted this.
- match: '^patches: strategic .*"port\\": 80\.0.* \| /status \| Barque: \[200'
  kind: promise
  why: >
    80.0 is the key of port 80. Upstream takes it for another key, and then refuses a second port 80. Compatibility promise: releases accepted this.
- match: '^patches: (json .*"remove", "path": "/apiVersion"|merge \{"apiVersion": null\}).* \| /status \| Barque: \[200'
  kind: promise
  why: >
    A version that a patch takes out is that of the address. Upstream then reads the object as its internal struct, which has no metadata.
    Compatibility promise: releases accepted this.
- match: '^drawn: deployment .* \| Kubernetes: .*before-first-apply.*scale'
  kind: promise
  why: >
    Replicas that nobody owns are free for whoever applies a Scale. Upstream takes such a Scale for one that was never tracked. Compatibility promise:
    releases accepted this.
- match: '^versions: oldautoscaler, applied in both, 5\. .* \| /body/spec/metrics/0/resource/target/averageUtilization \|'
  kind: promise
  why: >
    What an applier has said in autoscaling/v1 and no longer says in v2 goes. Upstream keeps the target, as its conversion puts in a default where it
    looks for what is missing. Compatibility promise: it does the same as in releases.
- match: '^delete: namespace, held by nothing, [345]\. '
  kind: promise
  why: >
    A namespace without any finalizer goes at once. Upstream marks it, and keeps it until somebody writes it again. Compatibility promise: it does the
    same as in releases.

- match: '^patches: strategic \{"spec": \{"\$setElementOrder/ports".* \| Barque: \[200, null\] \| Kubernetes: \[500'
  kind: upstream-500
  why: What names no element in an order orders nothing. Upstream says 500.
- match: '^patches: strategic .* \| Barque: \[4(00|22), .* \| Kubernetes: \[500, "(map: |unknown patch type|list element|merging lists|The order in|expected a|value for key)'
  kind: upstream-500
  why: A strategic merge patch that makes no sense is the client's fault. Upstream says 500, for want of a Status.
- match: 'Barque: \[422, \["metadata.resourceVersion: .*must be an unsigned integer.* \| Kubernetes: \[500, "strconv.ParseUint'
  kind: upstream-500
  why: A version that is no number is the client's fault. Upstream says 500, for want of a Status.
- match: '^patches: json \[\{"op": "test", "path": "/data/c"\}\] \| /status \| .* \| Kubernetes: \[599'
  kind: upstream-500
  why: Upstream panics at a test without a value.
- match: '^patches: strategic .*(\$deleteFromPrimitiveList/finalizers": \[1\]|\$setElementOrder/unknown).* \| /status \| Barque: \[200.* \| Kubernetes: \[500'
  kind: upstream-500
  why: Deleting or ordering what is not there changes nothing. Upstream says 500.
- match: '^apply: .* \| Barque: \[400, ".*cannot unmarshal number 2.5.* \| Kubernetes: \[500'
  kind: upstream-500
  why: A fraction for an integer is the client's fault. Upstream says 500, for want of a Status.
- match: '^binding: .* \| Barque: \[422, \["target\.(name|kind): .* \| Kubernetes: \[500, "target\.'
  kind: upstream-500
  why: A Binding without a node is the client's fault. Upstream says 500, for want of a Status.

- match: '\| /body/details/causes \| Barque: \["spec.ports\[1\]: Duplicate value: .* \| Kubernetes: .*AppProtocol'
  kind: wording
  why: Upstream shows its internal struct of a port.
- match: '^drawn: pod .* \| /body/details/causes \| Barque: \["spec: Forbidden: pod updates may not change.* \| Kubernetes: \["spec: Forbidden: pod updates'
  kind: wording
  why: Upstream shows the difference of its internal structs of a Pod's spec.
- match: '^patches: strategic drawn 2 \| /(warnings|body/details/causes) \|'
  kind: promise
  why: >
    Compatibility (the same input does the same). Where one patch deletes an element, adds one and gives an order, upstream puts the new one in the place of the deleted one, as both lists share
    their memory in Go. Barque puts it before the elements that the order does not name, as in every other case.
- match: '^patches: json .* \| /body/details/causes \| Barque: \["None: operation \d+ at .* \| Kubernetes: "<absent>"$'
  kind: promise
  why: Compatibility (released JSON stays). Barque says which operation of a JSON patch has failed, and why. Upstream says only that one has.
- match: '^patches: .* \| /body/details/causes \| Barque: \["patch: Invalid value: .* \| Kubernetes: \["patch: Invalid value: '
  kind: wording
  why: Of a value of the wrong type Barque shows the patch. Upstream shows the whole patched object, or Go's form of the patch.
- match: '^patches: \w+ "(|\{|\{\} \{\}|data: \{a: b\})" \| /body/message \|'
  kind: wording
  why: What is no JSON is described by another parser.
- match: '^apply: configmap, what cannot be applied, 1[78]\. .* \| /body/message \|'
  kind: wording
  why: A body that is no object is described in Barque's words.
- match: '\. apply /scale .* \| /body/(message|details/causes) \| Barque: .*using apps/v1.* \| Kubernetes: .*using autoscaling/v1'
  kind: wording
  why: A conflict names the version that stands in the manager's entry. Upstream names that of the Scale.
- match: '\| /body/message \| Barque: "Operation cannot be fulfilled on [^:]*: Precondition failed.* \| Kubernetes: ".*StorageError: invalid object'
  kind: wording
  why: Upstream puts the key in etcd before the same words.

- match: '^patches: json .*"path": ("data/c"|"x/data/c"|"", "value": 1).* \| /status \| Barque: \[422'
  kind: promise
  why: Input rule. Upstream silently skips what precedes the first slash of a path, and ignores the replacement of a document by a number.
- match: '^patches: json .*"path": "", "value": \[\].* \| /body/details/causes \| Barque: \["patch: Invalid value'
  kind: wording
  why: Upstream quotes its decoder's error.
- match: '\| /body/metadata/selfLink \| Barque: "<absent>" \| Kubernetes: "a"$'
  kind: promise
  why: Apply a manifest that has a selfLink, then run kubectl diff on it. Against 0.4.0 it finds nothing. Upstream returns the link in dry runs although it never stores it, which is a permanent difference.
- match: '^apply: configmap, forging managers, (8|13)\. .* \| /body/metadata/managedFields'
  kind: promise
  why: Apply two keys, patch an unknown apiVersion or path element into that manager's entry, then apply one key. 0.4.0 prunes the other. Upstream has dropped or replaced the entry, and keeps the key.
- match: '^drawn: deployment 13, .* \| /body/metadata/managedFields/\d/fieldsV1/f:spec/f:replicas \| Barque: \{\}'
  kind: promise
  why: Create a Deployment with 2 replicas, write a Scale of 2, apply it with 2 replicas and then without any. 0.4.0 keeps 2. Upstream has forgotten the creator's ownership, and scales down to 1.
- match: '^update: service, created by update, 1\. replace /status.* \| /status \| Barque: \[404'
  kind: promise
  why: Compatibility (a released guard stays). A late write of a status gets 404, and never recreates a deleted Service. Upstream creates one that has no address.
- match: '(servicecidrs|resourceclaims), 8\. .* \| /body/metadata/managedFields/\d/fieldsV1/f:metadata \|'
  kind: promise
  why: Apply a label to a ServiceCIDR's status, which drops it, then apply that label to the object as another manager. 0.4.0 accepts that. Upstream has made the first writer its owner, and returns 409.
- match: 'ExternalName.*/fieldsV1/f:spec/f:internalTrafficPolicy \| Barque: "<absent>"'
  kind: promise
  why: Create a Service, patch it to ExternalName, then apply internalTrafficPolicy Local as another manager. 0.4.0 accepts that. Upstream keeps an owner of the dropped field, and returns 409.
- match: '^lives: batch/v1/cronjobs, .* \| /body/metadata/annotations/barque.dev/schedule-changed \| Barque: "<now>" \| Kubernetes: "<absent>"$'
  kind: promise
  why: Compatibility (the same input does the same). Barque records when a schedule was edited, so that no Job starts for an earlier time.

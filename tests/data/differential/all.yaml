# Differences that any topic may meet. `match` is searched for in
# `NAME | PLACE | Barque: VALUE | Kubernetes: VALUE`; see tests/tools/pair.py.
# docs/internals/conformance.md defines each `kind`.

- match: 'Barque: \[400, "failed to create typed patch object.* \| Kubernetes: \[500, "failed to create typed patch object'
  kind: upstream-500
  why: A configuration that does not fit its kind is the client's fault. Upstream says 500, for want of a Status.
- match: 'Barque: \[400, "resourceVersion should not be set on objects to be created"\] \| Kubernetes: \[500, ".*resourceVersion should not be set'
  kind: upstream-500
  why: A new object with a version is the client's fault. Upstream says 500, for want of a Status.
- match: '\| /body/reason \| Barque: "InternalError" \| Kubernetes: "<absent>"$'
  kind: upstream-500
  why: Every Status of Barque has a reason. Upstream has none where an error of Go comes through as it is.

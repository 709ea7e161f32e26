# Known differences of the topic `admission`; see tests/tools/pair.py.

# 1.36 is not as 1.34.
- match: '^levels: (baseline-latest, unmasked|restricted-latest, root in a user namespace) \| /status \| Barque: \[201'
  kind: version
  why: Since 1.35 the rules of Pod security are relaxed for Pods in a user namespace.

# Choices.
- match: '^quota: again, used after create what exists \| /body/0/used/secrets \| Barque: "1" \| Kubernetes: "2"'
  kind: promise
  why: Compatibility (accepted requests stay accepted). A failed create costs no quota. Upstream charges it, and may refuse the next one.
- match: '^scheduling: scheduling, runtime \w+ \{.overhead.: \{\}\} \| /status \| Barque: \[201'
  kind: promise
  why: Compatibility (accepted requests stay accepted). An empty overhead is none, as in protobuf, which cannot tell them apart.
- match: '^scheduling: scheduling, runtime weightless .* \| /body/message \| Barque: ".*without corresponding RuntimeClass defined Overhead" \|'
  kind: wording
  why: The empty overhead of a class is none. Both refuse.
- match: '^(classes: classes, grow .* unbound|scheduling: scheduling, update to a priority) \| /body/details/causes \| .* \| Kubernetes: \["spec: Forbidden: .*\\n@@ '
  kind: wording
  why: Go's difference of both values is not shown.

# Accidents of upstream's.
- match: '^accounts: accounts, debug with .* \| /status \| Barque: \[403, "pods \\"p\\" is forbidden: (.*)"\] \| Kubernetes: \[500, "\1"\]'
  kind: upstream-500
  why: A Secret that the account does not list is the client's fault. Upstream says 500, for want of a Status.
- match: '^scheduling: scheduling, runtime .. \| /status \| Barque: \[403, .* \| Kubernetes: \[500, "resource name may not be empty"'
  kind: upstream-500
  why: Upstream passes on the error of its own client, which cannot ask for a class without a name.

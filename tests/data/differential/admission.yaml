# Known differences of the topic `admission`; see tests/tools/pair.py.

# 1.36 is not as 1.34.
- match: '^levels: (baseline-latest, unmasked|restricted-latest, root in a user namespace) \| /status \| Barque: \[201'
  why: Since 1.35 the rules of Pod security are relaxed for Pods in a user namespace.

# Choices.
- match: '^quota: again, used after create what exists \| /body/0/used/secrets \| Barque: "1" \| Kubernetes: "2"'
  why: A quota is charged in the transaction of the object, so what is not created costs nothing.
- match: '^quota: pods, the whole quota \| /body/metadata/managedFields \| .* \| Kubernetes: .*"kube-apiserver"'
  why: A charge is no request of its own, and leaves the managers of a quota as they are.
- match: '^scheduling: scheduling, runtime \w+ \{.overhead.: \{\}\} \| /status \| Barque: \[201'
  why: An empty overhead is none, as in protobuf, which cannot tell them apart.
- match: '^scheduling: scheduling, runtime weightless .* \| /body/message \| Barque: ".*without corresponding RuntimeClass defined Overhead" \|'
  why: The same for the overhead of a class. Both refuse.
- match: '^(classes: classes, grow .* unbound|scheduling: scheduling, update to a priority) \| /body/details/causes \| .* \| Kubernetes: \["spec: Forbidden: .*\\n@@ '
  why: Go's difference of both values is not shown.

# Accidents of upstream's.
- match: '^accounts: accounts, debug with .* \| /status \| Barque: \[403, "pods \\"p\\" is forbidden: (.*)"\] \| Kubernetes: \[500, "\1"\]'
  why: A Secret that the account does not list is the client's fault. Upstream says 500, for want of a Status.
- match: '^scheduling: scheduling, runtime .. \| /status \| Barque: \[403, .* \| Kubernetes: \[500, "resource name may not be empty"'
  why: Upstream passes on the error of its own client, which cannot ask for a class without a name.

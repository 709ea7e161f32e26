# Known differences of the topic `access`; see tests/tools/pair.py.

# 1.36 is not as 1.34.
- match: '^impersonation: limited, .* \| /body/(details/(group|kind|name)|message) \| Barque: "(<absent>|authentication.k8s.io|selfsubjectreviews|.* cannot impersonate-on:.*)" \|'
  kind: version
  why: Since 1.36 the constrained modes of impersonation are tried first, and a refusal is told in the words of the first mode.
- match: '^impersonation: \{.Impersonate-User.: .system:node:n1.\} \| /body/userInfo/groups \| Barque: \["system:nodes", '
  kind: version
  why: The constrained mode for nodes, new in 1.36, gives a node its group.
- match: '^roles: system:serviceaccount:kube-system:persistent-volume-binder get services \| /body \| Barque: false'
  kind: version
  why: The default role of 1.36 no longer has this rule.
- match: '^nodes: (create|update|patch) events.events.k8s.io nodes/ \| /body/allowed \| Barque: true'
  kind: version
  why: In 1.36 the role `system:node` has events of both groups.

# Choices.
- match: '^reviews: .* \| /body/details/causes \| Barque: \["metadata: Invalid value: .*: must be empty.* \| Kubernetes: \["metadata: Invalid value: .*managedFields'
  kind: wording
  why: Upstream shows managers in the metadata of a refused review.
- match: '^forged: (endless|another subject), (reviewed|used) \|'
  kind: promise
  why: Compatibility (a released guard stays). A token is refused if it never expires or its subject is not its account. No server issues such tokens.
- match: '^forged: unknown key, (reviewed|used) \|'
  kind: promise
  why: Compatibility (accepted requests stay accepted). A token that names no known key is tried with all of them, and is good if one of them has signed it.
- match: '^forged: header Bearer ( \{\}|\{\} a) \| /status \|'
  kind: promise
  why: Compatibility (accepted requests stay accepted). The token is all that follows `Bearer`, trimmed, so it may contain blanks. Upstream takes what lies between the first two.
- match: '^escalation: .* \| /status \| Barque: \[422, .* \| Kubernetes: \[500, "unsupported role reference'
  kind: upstream-500
  why: A role of an unknown kind is the client's fault. Upstream says 500.
- match: '^roles: .* GET /livez/ping \| /status \| Barque: \[200, null\] \| Kubernetes: \[403'
  kind: promise
  why: Compatibility (accepted requests stay accepted). Single checks of health are open to everybody, like their sum.
- match: '^nodes: among the masters, change a slice \| /status \| Barque: \[403'
  kind: promise
  why: Compatibility (a released guard stays). No role lets a node change another node's ResourceSlices.
- match: '^nodes: claim .* \| /body/message \| .* \| Kubernetes: ".*status.conditions: @@'
  kind: wording
  why: Go's difference of both objects is not shown.

# Accidents of upstream's.
- match: '^impersonation: .* \| /status \| Barque: \[400, .*without impersonating a user name"\] \| Kubernetes: \[500'
  kind: upstream-500
  why: Groups without a user are the client's fault. 1.34 says 500, with a dump of its structs.
- match: '^tokens: another kind \| /body/message \| .*unknown conversion"$'
  kind: wording
  why: Upstream's words are those of its conversions between Go types.
- match: '^forged: (no account|another algorithm|no algorithm|damaged), reviewed \| /body/error \| .* \| Kubernetes: ".*(go-jose|resource name may not be empty)'
  kind: wording
  why: Both refuse; upstream in the words of a library.
- match: '^reviews: .* \| /body/message \| .* \| Kubernetes: "\.authorization\.k8s\.io \\"\\""$'
  kind: wording
  why: Upstream leaves the kind out of the message about an invalid review.
- match: '^(reviews|escalation): .* \| /body/details/causes \| .* \| Kubernetes: \["(spec.nonResourceAttributes|roleRef): Invalid value: \{\\"(Path|APIGroup)\\"'
  kind: wording
  why: Upstream shows a value with the names of its internal structs.
- match: '^escalation: .*/missing \| /body/message \| Barque: "(cluster)?roles\.\S+ \\"missing\\" not found" \|'
  kind: wording
  why: Of a missing role upstream says that a binding is missing, because it takes the resource from the request.
- match: '^escalation: confused, .* \| /body/message \| Barque: "[^ ]+ (.*resolution errors: \[)clusterrole\..* \| Kubernetes: "[^ ]+ \1(cluster)?role(s|bindings)\.'
  kind: wording
  why: The same, among the roles that could not be resolved.
- match: '^roles: .* GET /openapi/v3 \| /form \| Barque: "application/json"'
  kind: promise
  why: Compatibility (the same input does the same). The OpenAPI index is labelled as JSON, and clients that decode by content type would fail on text/plain.
- match: '^roles: .* OPTIONS .* \| /body/message \| .* \| Kubernetes: ".* cannot  resource '
  kind: wording
  why: Upstream has no verb for this method.
- match: '^roles: .* GET /apis/apps/v1/namespaces/roles \| /body/message \| Barque: ".* at the cluster scope" \|'
  kind: wording
  why: Only a Namespace lies in the namespace of its name. Upstream says so of whatever is called `namespaces`, in any group.

# Known differences of tests/tools/questions/policies.py.


- match: '^validating policies: variable twice \| /status'
  kind: promise
  why: Compatibility (the same input does the same). Of two variables of one name the first counts, so that none can refer to itself. Upstream takes the last.
- match: '^mutating policies: (merge a wrong type|patch what is not there) \| /body/(message|details/causes) \| .*(expected map, got|JSON Patch: )'
  kind: wording
  why: What does not fit is told in words of our own, where upstream has those of Go's libraries.
- match: '^mutating policies: patch the kind \| /status \| Barque: \[403, .* \| Kubernetes: \[500, '
  kind: upstream-500
  why: A patch that changes the kind is a failure of its policy like any other. Upstream says 500.

- match: 'webhooks: (wrong type|other version|no JSON|code 500|no certificates|patch (that is no JSON|what is not there|after a failed test|the kind|the apiVersion)) \| /body/(message|details/causes) \| .*(failed calling webhook|admission webhook)'
  kind: wording
  why: What is wrong with a webhook's answer is told in words of our own, where upstream has those of Go's libraries.
- match: 'webhooks: warnings \| /warnings \| Barque: \["299 - \\"d e\\""\] \| Kubernetes: \[\]'
  kind: wording
  why: A line break in a warning becomes a space. Upstream drops the warning.
- match: '^mutating webhooks: (not again without a change|again after an unknown field) \| /heard \|'
  kind: promise
  why: Create an object with two webhooks, of which the first appends to a list and is IfNeeded, and the second's patch changes nothing. 0.4.0 appends once. Upstream sees a change in the fractional seconds of managedFields, and appends twice.

- match: '^journey: scale \| /heard/0/review/request/object/(status/replicas|status/selector|metadata/(uid|creationTimestamp|resourceVersion|managedFields/0/fieldsV1/f:status)) \|'
  kind: promise
  why: Compatibility (the same input does the same). A mutating webhook or policy that reads the status or uid of a Scale gets the real ones. Upstream shows only what a PUT has sent, so such a check would fail or see 0 replicas. It also makes the writer the manager of that 0.
- match: '^journey: delete with old options \| /heard/\d/review/request/options/propagationPolicy \| Barque: "Background"'
  kind: promise
  why: Compatibility (a released guard stays). A review also has the propagationPolicy that orphanDependents means, so the older option cannot bypass a policy on it.

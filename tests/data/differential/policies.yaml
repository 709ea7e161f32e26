# Known differences of tests/tools/questions/policies.py.

- match: '/annotations/autoscaling\.alpha\.kubernetes\.io/behavior \|'
  kind: open
  why: The JSON in the annotations of autoscaling/v1 has its keys in the order of the alphabet, and no nulls.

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
  kind: open
  why: A patch that changes nothing is no reason to ask again. Upstream sees a change in the fractions of a second that JSON drops from managedFields.

- match: '^journey: scale \| /heard/0/review/request/object/(status/replicas|status/selector|metadata/(uid|creationTimestamp|resourceVersion)) \|'
  kind: open
  why: A Scale in a review is always made from its object, so it also has what a PUT has left out. Only its replicas count.
- match: '^journey: (scale|scale it|patch a scale|bind|ask for a token|review [a-z ]+) \| /heard/\d/review/request/(object|oldObject)/metadata/managedFields \| Barque: "<absent>"'
  kind: open
  why: What is never stored has no managers, in reviews as in responses.
- match: '^journey: (create with warnings|delete with old options|delete a Namespace) \| /heard/\d/review/request/options/(fieldValidation|orphanDependents|propagationPolicy|preconditions) \|'
  kind: open
  why: Options in reviews say what is meant, not how it was spelt; and deleting a Namespace needs no precondition of the server's own.

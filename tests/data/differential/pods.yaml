# Known differences of the topic `pods`; see all.yaml.

# 1.36 is not as 1.34.
- match: '^restarts: .*Kubernetes: .*restartPolicyRules are not allowed for init containers with restart policy Always'
  kind: version
  why: Sidecars may have rules for restarts since these may restart all containers, which is on in 1.36.
- match: '^restarts: .*Barque: \[422, \["spec.initContainers\[0\].restartPolicy: Required value: must specify restartPolicy when'
  kind: version
  why: The schema of 1.36 says that rules need a policy. 1.34 does not look at those of an init container that has none.
- match: '^states: .*as a table \| /body/0/0/2 \| Barque: "Signal:9" \| Kubernetes: "Completed"$'
  kind: version
  why: A container that has failed is not hidden by one that has completed, as it was in 1.34.
- match: '^status of jobs: .*Barque: \["status.startTime: [^(]*immutable for unsuspended job once set[^,]*Kubernetes: \["status.startTime: [^(]*cannot be removed[^,]*$'
  kind: version
  why: The words have changed since 1.34.
- match: '^updates of jobs: \{spec: \{suspend: true\}\}.*Barque: \["spec.template.spec: .*Kubernetes: \["spec.template: '
  kind: version
  why: In 1.36 a suspended Job may have other resources, and only the spec of its template is compared.

# By choice.
- match: '^resources: .* \{resources: \{(requests: \{cpu: 0\})?\}\} \| /body/status/qosClass \| .* Kubernetes: "BestEffort"$'
  kind: promise
  why: Compatibility (the same input does the same). Where a Pod as a whole asks for nothing, its containers decide. In 1.34 that makes any Pod BestEffort.
- match: '^resize: .*Kubernetes: (\[422, )?\["spec: Forbidden: Pod running on node without support for resize \(FieldValueForbidden\)"\]+$'
  kind: promise
  why: Compatibility (accepted requests stay accepted). Upstream guesses from the status whether a kubelet is too old. Every agent can resize.
- match: '^annotations: .*\{containers: .* \| /warnings \| Barque: \["[^,]*deprecated since v1.30[^,]*"\] \| Kubernetes: \[\]$'
  kind: wording
  why: Barque warns of the annotation also if the container has the field, which may have come from it.
- match: '^annotations: .*/a: (localhost/|other|)\}\} .*/warnings \| Barque: \[\] \| Kubernetes: \["[^,]*deprecated since v1.30[^,]*"\]$'
  kind: wording
  why: Barque does not warn of a Pod that it refuses.

# Accidents of Go.
- match: '^ephemeral containers: .*ports: \[\].*Kubernetes: (\[422, )?\["spec.ephemeralContainers\[0\].ports: Forbidden[^"]*"\]+$'
  kind: promise
  why: Compatibility (accepted requests stay accepted). Upstream takes an empty list of ports for ports.
- match: '^gates: .* \{\}, then  \{affinity: \{\}\} \| /status \| Barque: \[200'
  kind: promise
  why: Compatibility (accepted requests stay accepted). Upstream lets a gated Pod have a new affinity to nodes, but not an empty one.
- match: '^(resize|ephemeral containers): .*activeDeadlineSeconds: 1\}.* \| /body/metadata/managedFields'
  kind: promise
  why: Patch a Pod's resize with an activeDeadlineSeconds, which is dropped, then apply that field to the Pod. 0.4.0 accepts that. Upstream has made the first writer its owner, and returns 409.

# Known differences of the topic `services`; all.yaml tells the form.

- match: '^endpoints: slice \{ports:\[\]\} \| .*/f:ports \| Barque: "<absent>"'
  kind: promise
  why: Read a slice without ports, patch it with an empty list of ports, then PUT what was read. In 0.4.0 the patch changes nothing and the PUT succeeds. Upstream records a manager of the empty list, so the PUT gets 409.

# Allocation.
- match: 'Barque: \[422, .*provided port is .* \| Kubernetes: \[500, .*failed to allocate requested HealthCheck NodePort'
  kind: upstream-500
  why: A port for health checks that cannot be had is the client's fault. Upstream says 500.
- match: '/causes \| Barque: \[.*is not in the valid range.* \| Kubernetes: \[.*the provided network does not match the current range'
  kind: wording
  why: Barque tells the range, as upstream does in a dry run.
- match: '^new: .*nodePort:(70000\}|40010\},\{name:b,port:54,nodePort:40010).* \| /body/details/causes'
  kind: wording
  why: Barque validates a Service before it allocates for it. Upstream begins to allocate, and tells only of what fails first.
- match: '^changed: .*/causes \| Barque: \[.*may not change once set'
  kind: wording
  why: Barque validates a Service before it allocates for it. Upstream begins to allocate, and tells only of what fails first.
- match: '^new: .*port:54,protocol:UDP,nodePort:40010.* \| /status \| Barque: \[201'
  kind: promise
  why: Compatibility (accepted requests stay accepted). A new Service may share a node port among different ports. Upstream allows that only in an update.
- match: '^changed: .*\{name:c,port:80,protocol:UDP\}.* \| /body/spec/ports/1/nodePort \| Barque: 40010 '
  kind: promise
  why: Compatibility (the same input does the same). The protocols of a port share its node port in an update too. Upstream does that only in a new Service.

# Other kinds.
- match: '^secrets: new .*docker.*/causes \| Barque: \["[^ ]*: Invalid value: \\"<secret contents redacted>'
  kind: wording
  why: What is wrong with JSON is told in the words of another parser.
- match: '^secrets: fixed \{binaryData:\{\}\} \| /status \| Barque: \[200'
  kind: promise
  why: Compatibility (accepted requests stay accepted). An empty map in place of none is no change.
- match: '^events: old \{eventTime.*/causes \| Barque: \["reportingComponent'
  kind: wording
  why: In a change, Barque calls the reporter by its stored name.
- match: '^endpoints: slice \{addressType:IPv6\} \| /body/details/causes \| Barque: \["[^"]*: Invalid value: \\"192.0.2.1'
  kind: wording
  why: Barque also looks at the addresses that have not changed.
- match: '^amounts: new .*\| /body/spec/hard/.* \| Barque: "(1|1e3|9223372036854775807)" '
  kind: promise
  why: Compatibility (the same input does the same). Quantities are stored in canonical form, and capped at 2^63 - 1.
- match: '^amounts: new .*\{cpu:Mi\}.* \| /status \| Barque: \[400'
  kind: promise
  why: Input rule. Upstream silently stores 0 for a quantity without digits.
- match: 'ExternalName.*/fieldsV1/f:spec/f:internalTrafficPolicy \| Barque: "<absent>"'
  kind: promise
  why: Create a Service, patch it to ExternalName, then apply internalTrafficPolicy Local as another manager. 0.4.0 accepts that. Upstream keeps an owner of the dropped field, and returns 409.

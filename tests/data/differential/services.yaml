# Known differences of the topic `services`; all.yaml tells the form.

- match: '\| Barque: ("<absent>"|\[\]) \| Kubernetes: null$'
  why: Go writes null for some times and lists that are not set. Barque leaves them out, which every client reads as the same.
- match: '^events: seen \{series.*/f:lastObservedTime \| Barque: "<absent>"|^endpoints: slice \{ports:\[\]\} \| .*/f:ports \| Barque: "<absent>"'
  why: Upstream gives a writer what it has not set, where Go always writes something.

# Allocation.
- match: 'Barque: \[422, .*provided port is .* \| Kubernetes: \[500, .*failed to allocate requested HealthCheck NodePort'
  why: A port for health checks that cannot be had is the client's fault. Upstream says 500.
- match: '/causes \| Barque: \[.*is not in the valid range.* \| Kubernetes: \[.*the provided network does not match the current range'
  why: Barque tells the range, as upstream does in a dry run.
- match: '^new: .*nodePort:(70000\}|40010\},\{name:b,port:54,nodePort:40010).* \| /body/details/causes'
  why: &order Barque validates a Service before it allocates for it. Upstream begins to allocate, and tells only of what fails first.
- match: '^changed: .*/causes \| Barque: \[.*may not change once set'
  why: *order
- match: '^new: .*port:54,protocol:UDP,nodePort:40010.* \| /status \| Barque: \[201'
  why: &alike Node ports follow the same rules in a new Service and in a changed one. Upstream shares one among the protocols of a port only at first, and among different ports only later.
- match: '^changed: .*\{name:c,port:80,protocol:UDP\}.* \| /body/spec/ports/1/nodePort \| Barque: 40010 '
  why: *alike

# Other kinds.
- match: '^secrets: new .*docker.*/causes \| Barque: \["[^ ]*: Invalid value: \\"<secret contents redacted>'
  why: What is wrong with JSON is told in the words of another parser.
- match: '^secrets: fixed \{binaryData:\{\}\} \| /status \| Barque: \[200'
  why: An empty map in place of none is no change.
- match: '^events: old \{eventTime.*/causes \| Barque: \["reportingComponent'
  why: In a change, Barque calls the reporter by its stored name.
- match: '^endpoints: slice \{addressType:IPv6\} \| /body/details/causes \| Barque: \["[^"]*: Invalid value: \\"192.0.2.1'
  why: Barque also looks at the addresses that have not changed.
- match: '^amounts: new .*(\| /body/spec/hard/.* \| Barque: "(1|1e3|9223372036854775807)" |\{cpu:Mi\}.* \| /status \| Barque: \[400)'
  why: Quantities are kept in canonical form and capped at 2^63 - 1, and a suffix alone is none.
- match: 'ExternalName.*/fieldsV1/f:spec/f:internalTrafficPolicy \| Barque: "<absent>"'
  why: A field that goes with a Service's type is nobody's. Upstream goes on naming a manager of it.

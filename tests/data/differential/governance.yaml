# Known differences of tests/tools/questions/governance.py.

- match: '/causes \| Barque: \[.*(Invalid|Duplicate) value: [{\[].* \| Kubernetes: \[.*(Invalid|Duplicate) value: \{\\"[A-Z]'
  kind: wording
  why: Errors show values as the API has them. Upstream shows its internal structs.
- match: '^(webhooks|policies): .*/causes \| Barque: \[\] \| Kubernetes: \["[^"]*xpression: Invalid value: '
  kind: wording
  why: Expressions are compiled when nothing else is wrong with their object.
- match: '^claims: .*/causes \| Barque: \[.*<input>:1:1: Syntax error: mismatched input .<EOF>'
  kind: wording
  why: Upstream says that an empty expression ends in column 0, and shows no line.

- match: '^older autoscalers: .* \| /body/details/causes \| Barque: \["[^"]*averageValue: Required value'
  kind: wording
  why: An amount that an annotation leaves out is missing; to upstream it is 0. Both refuse it.
- match: '^autoscalers: .*as a table \| /body/0/2 \| Barque: "cpu: <unknown>/1Ki.* \| Kubernetes: "cpu: <nil>/1Ki'
  kind: wording
  why: Upstream prints a nil pointer where nothing is measured.
- match: '^autoscalers: .*policies: \[\].*/causes \| Barque: \[\]'
  kind: wording
  why: An empty list of policies is none, and gets the defaults. Upstream refuses it in JSON, and cannot tell it from none in protobuf.

- match: '^requests for certificates: .* \| /body/(spec/username|spec/extra/authentication.kubernetes.io/credential-id/0|0/3) \| Barque: "(barque-admin|X509SHA256=)'
  kind: wording
  why: Each server has an administrator of its own.
- match: '^requests for certificates: .*Any / name.*/causes \| Barque: \[\] \| Kubernetes: \["[^,]*may not contain'
  kind: wording
  why: Of the problems of a name the first is told.

- match: '^webhooks: .*/causes \| Barque: \["[^"]*service.namespace: Required value[^"]*"\] \| Kubernetes: \["[^"]*service.name: Required value'
  kind: wording
  why: Upstream mixes up the name and the namespace of a webhook's Service.
- match: '^leases: .*strategy.* \| /status \| Barque: \[422, \["spec.strategy'
  kind: promise
  why: Compatibility (the same input does the same). Leases keep and check the fields of coordinated leader election, which upstream drops while that is switched off.

- match: '^claims: .*matchAttribute: /.*/causes \| Barque: \[.*the domain must not be empty'
  kind: version
  why: Later versions than 1.34 call these invalid, not missing.
- match: '^claims: .*/causes \| Barque: \["[^,]*192.0.02.1/24\\": must be a valid address in CIDR form[^"]*"\] \| Kubernetes: \["[^,]*must be in canonical form[^,]*$'
  kind: wording
  why: Both refuse an address with leading zeros. Upstream also suggests its canonical form.

# Known differences of tests/tools/questions/governance.py.

- match: '\| Barque: "<absent>" \| Kubernetes: null$|/f:(lastTransitionTime|lastUpdateTime|conditions) \| Barque: "<absent>" \| Kubernetes: \{\}$'
  why: Go writes null for some times and lists that are not set, and gives them to the writer. Barque leaves them out.
- match: '/causes \| Barque: \[.*(Invalid|Duplicate) value: [{\[].* \| Kubernetes: \[.*(Invalid|Duplicate) value: \{\\"[A-Z]'
  why: Errors show values as the API has them. Upstream shows its internal structs.
- match: '^(webhooks|policies): .*/causes \| Barque: \[\] \| Kubernetes: \["[^"]*xpression: Invalid value: '
  why: Expressions are compiled when nothing else is wrong with their object.
- match: '^claims: .*/causes \| Barque: \[.*<input>:1:1: Syntax error: mismatched input .<EOF>'
  why: Upstream says that an empty expression ends in column 0, and shows no line.

- match: 'autoscalers: .* \| /body/metadata/annotations/autoscaling\.alpha\.kubernetes\.io/[a-z-]+ \| Barque: "[\[{].* \| Kubernetes: "[\[{]'
  why: The JSON in the annotations of autoscaling/v1 has its keys in the order of the alphabet, and neither nulls nor amounts that are not set.
- match: '^older autoscalers: .* \| /body/details/causes \| Barque: \["[^"]*averageValue: Required value'
  why: An amount that an annotation leaves out is missing; to upstream it is 0. Both refuse it.
- match: '^autoscalers: .*as a table \| /body/0/2 \| Barque: "cpu: <unknown>/1Ki.* \| Kubernetes: "cpu: <nil>/1Ki'
  why: Upstream prints a nil pointer where nothing is measured.
- match: '^autoscalers: .*policies: \[\].*/causes \| Barque: \[\]'
  why: An empty list of policies is none, and gets the defaults. Upstream refuses it in JSON, and cannot tell it from none in protobuf.

- match: '^requests for certificates: .* \| /body/(spec/username|spec/extra/authentication.kubernetes.io/credential-id/0|0/3) \| Barque: "(barque-admin|X509SHA256=)'
  why: Each server has an administrator of its own.
- match: '^requests for certificates: .* \| /body/metadata/managedFields \| Barque: .*"f:spec"'
  why: Who makes a request for a certificate manages its spec. Upstream records no manager for it.
- match: '^requests for certificates: then /status .* \| /status \| Barque: \[422, \["[^"]*may not modify a condition of type'
  why: A change of the approval through the status is refused. Upstream ignores it.
- match: '^requests for certificates: .*Any / name.*/causes \| Barque: \[\] \| Kubernetes: \["[^,]*may not contain'
  why: Of the problems of a name the first is told.

- match: '^webhooks: .*/causes \| Barque: \["[^"]*service.namespace: Required value[^"]*"\] \| Kubernetes: \["[^"]*service.name: Required value'
  why: Upstream mixes up the name and the namespace of a webhook's Service.
- match: '^leases: .*strategy.* \| /status \| Barque: \[422, \["spec.strategy'
  why: Leases keep and check the fields of coordinated leader election, which upstream drops while that is switched off.
- match: '^services of the API: \{\}(, as a table)? \| /body/(status/conditions|0/2) \|'
  why: A local APIService is found available just after it is stored, not while it is created.

- match: '^claims: .*matchAttribute: /.*/causes \| Barque: \[.*the domain must not be empty'
  why: Later versions than 1.34 call these invalid, not missing.
- match: '^claims: then /status .* \| /body/(details/(causes \| Barque: .*cannot unmarshal array|name|group|kind)|message \| Barque: " \\"\\"")'
  why: Data that are no object are refused when they are read; upstream refuses them in validation.

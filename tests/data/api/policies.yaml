# Admission by expressions.
- do: POST /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies
  body:
    apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingAdmissionPolicy
    metadata: {name: 'small-{ns}'}
    spec:
      failurePolicy: Fail
      matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [configmaps]}]}
      variables: [{name: count, expression: "has(object.data) ? size(object.data) : 0"}]
      validations: [{expression: variables.count <= 2, messageExpression: "'too many keys: ' + string(variables.count)"}]
  status: 201
- do: POST /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings
  body:
    apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingAdmissionPolicyBinding
    metadata: {name: 'small-{ns}'}
    spec:
      policyName: 'small-{ns}'
      validationActions: [Deny]
      matchResources: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: '{ns}'}}}
  status: 201
- do: POST /api/v1/namespaces/{ns}/configmaps?dryRun=All
  retry: true
  body: {apiVersion: v1, kind: ConfigMap, metadata: {name: large}, data: {a: "1", b: "2", c: "3"}}
  status: 422
  expect: {reason: Invalid, message: "<contains:too many keys: 3>"}
- do: POST /api/v1/namespaces/{ns}/configmaps
  body: {apiVersion: v1, kind: ConfigMap, metadata: {name: small}, data: {a: "1"}}
  status: 201
- why: expressions are checked when the policy is written
  do: POST /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies
  body:
    apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingAdmissionPolicy
    metadata: {name: 'broken-{ns}'}
    spec:
      matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [configmaps]}]}
      validations: [{expression: "object.data +"}]
  status: 422
  expect: {reason: Invalid, message: "<contains:spec.validations[0].expression>"}
- do: DELETE /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings/small-{ns}
  status: 200
- do: DELETE /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies/small-{ns}
  status: 200

# Parameters: without a namespace, those next to the object.
- do: POST /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies
  body:
    apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingAdmissionPolicy
    metadata: {name: 'named-{ns}'}
    spec:
      failurePolicy: Fail
      paramKind: {apiVersion: v1, kind: ConfigMap}
      matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [secrets]}]}
      validations: [{expression: object.metadata.name == params.data.only, messageExpression: "'only ' + params.data.only"}]
  status: 201
- do: POST /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings
  body:
    apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingAdmissionPolicyBinding
    metadata: {name: 'named-{ns}'}
    spec:
      policyName: 'named-{ns}'
      paramRef: {name: names, parameterNotFoundAction: Deny}
      validationActions: [Deny]
      matchResources: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: '{ns}'}}}
  status: 201
- do: POST /api/v1/namespaces/{ns}/secrets?dryRun=All
  retry: true
  body: &secret {apiVersion: v1, kind: Secret, metadata: {name: one}}
  status: 422
  expect: {message: '<contains:failed to configure binding: no params found for policy binding with `Deny` parameterNotFoundAction>'}
- do: POST /api/v1/namespaces/{ns}/configmaps
  body: {apiVersion: v1, kind: ConfigMap, metadata: {name: names}, data: {only: one}}
  status: 201
- do: POST /api/v1/namespaces/{ns}/secrets?dryRun=All
  retry: true
  body: *secret
  status: 201
- do: PATCH /api/v1/namespaces/{ns}/configmaps/names
  type: application/merge-patch+json
  body: {data: {only: two}}
  status: 200
- why: the parameters count as they are now
  do: POST /api/v1/namespaces/{ns}/secrets?dryRun=All
  retry: true
  body: *secret
  status: 422
  expect:
    reason: Invalid
    message: "secrets \"one\" is forbidden: ValidatingAdmissionPolicy 'named-{ns}' with binding 'named-{ns}' denied request: only two"
- do: DELETE /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings/named-{ns}
  status: 200
- do: DELETE /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies/named-{ns}
  status: 200

# Policies that change what they see.
- do: POST /apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicies
  body:
    apiVersion: admissionregistration.k8s.io/v1
    kind: MutatingAdmissionPolicy
    metadata: {name: 'many-{ns}'}
    spec:
      reinvocationPolicy: Never
      matchConstraints: {resourceRules: [{apiGroups: [apps], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [deployments]}]}
      mutations:
      - {patchType: ApplyConfiguration, applyConfiguration: {expression: 'Object{spec: Object.spec{replicas: 1337}}'}}
      - patchType: ApplyConfiguration
        applyConfiguration:
          expression: |

            Object{
              metadata: Object.metadata{
                annotations: {
                  "mutated-by": "admission-policy"
                }
              }
            }
  status: 201
  expect: {spec: {failurePolicy: Fail}}
- do: POST /apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicybindings
  body:
    apiVersion: admissionregistration.k8s.io/v1
    kind: MutatingAdmissionPolicyBinding
    metadata: {name: 'many-{ns}'}
    spec:
      policyName: 'many-{ns}'
      matchResources: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: '{ns}'}}}
  status: 201
- do: POST /apis/apps/v1/namespaces/{ns}/deployments?dryRun=All
  retry: true
  body:
    apiVersion: apps/v1
    kind: Deployment
    metadata: {name: marker}
    spec:
      replicas: 1
      selector: {matchLabels: {app: marker}}
      template: {metadata: {labels: {app: marker}}, spec: {containers: [{name: c, image: i}]}}
  status: 201
  expect: {metadata: {annotations: {mutated-by: admission-policy}}, spec: {replicas: 1337}}
- do: DELETE /apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicybindings/many-{ns}
  status: 200
- do: DELETE /apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicies/many-{ns}
  status: 200
- why: conditions of webhooks are compiled, too
  do: POST /apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations
  body:
    apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingWebhookConfiguration
    metadata: {name: 'broken-{ns}'}
    webhooks:
    - name: broken.example.com
      clientConfig: {service: {namespace: '{ns}', name: nothing}}
      sideEffects: None
      admissionReviewVersions: [v1]
      matchConditions: [{name: invalid-expression-1, expression: "... [] bad expression"}]
  status: 422
  expect: {reason: Invalid, message: "<contains:compilation failed>"}

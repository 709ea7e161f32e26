
# All kinds.


# The core without Pods; networking, storage, discovery and events.
- match: '^discovery.k8s.io/v1/endpointslices: create (endpoints|ports) = .\[\]. \| /body/metadata/managedFields/\d/fieldsV1/f:(endpoints|ports) \| Barque: "<absent>"'
  kind: promise
  why: Read a slice without ports, patch it with an empty list of ports, then PUT what was read. In 0.4.0 the patch changes nothing and the PUT succeeds. Upstream records a manager of the empty list, so the PUT gets 409.
- match: '^v1/serviceaccounts: (create|update) secrets.* \| /body/metadata/managedFields \| Barque: \[.* \| Kubernetes: "<absent>"$'
  kind: promise
  why: Apply a ServiceAccount, patch in a Secret without a name and remove it again, then apply a changed label as the same manager. 0.4.0 accepts that. Upstream has dropped all managers at the update, and reports a conflict with before-first-apply.
- match: '^v1/persistentvolumes: create spec.capacity = .\{\}. \| /body/details/causes \| Barque: \["spec.capacity: Unsupported value: null'
  kind: wording
  why: An empty map is none.
- match: '^events.k8s.io/v1/events: update note .*/causes \| Barque: \["message: Invalid value: null'
  kind: wording
  why: A text that is not set is shown as null.
- match: '^v1/services: create spec.clusterIP = .2001:DB8::1. \| /warnings \| Barque: \["[^,]*RFC 5952'
  kind: wording
  why: Barque warns before it finds that the cluster has no such family.
- match: '^discovery.k8s.io/v1/endpointslices: update .*deprecatedTopology.* \| /body/metadata/generation \| Barque: 1 '
  kind: promise
  why: Read a slice, patch it with its own endpoints plus a deprecatedTopology, then PUT what was read. In 0.4.0 the patch changes nothing and the PUT succeeds. Upstream raises the generation, so the PUT gets 409.
- match: '^storage.k8s.io/v1/storageclasses: table reclaimPolicy = .. \| /body/0/2 \| Barque: "Delete"'
  kind: wording
  why: An empty policy is shown as the one that holds.
- match: '^v1/nodes: table.* \| /body(/1)?/0/8 \| Barque: "(.+) \(\w+\)" \| Kubernetes: "\2"$'
  kind: version
  why: Since 1.36 the architecture stands behind the version of the kernel.
- match: '^v1/serviceaccounts: table.* \| /body(/1)?/0 \| .* \| Kubernetes: (\["[\w-]+", \d, "<age>"\]$|.*"name": "Secrets")'
  kind: version
  why: The column of Secrets has gone since 1.34.
- match: '^v1/services: .* \| /warnings \| Barque: \["[^,]*(externalIPs is deprecated|PreferClose[\\"]* is deprecated)[^,]*"\] \| Kubernetes: \[\]$'
  kind: version
  why: These are deprecated since 1.36 and 1.35.
- match: '^networking.k8s.io/v1/ipaddresses: table.* \| Barque: \[(.*)\] \| Kubernetes: \[\1, "<age>"\]$'
  kind: wording
  why: Upstream has a cell for which it has no column.
- match: '^storage.k8s.io/v1/csistoragecapacities: table.* \| /body(/1)?/0 \|'
  kind: promise
  why: Compatibility (the same input does the same). Scripts read the columns of class and capacity; upstream shows only the time of creation.
- match: '^v1/persistentvolumes: .*iscsi.*/causes \| Barque: \[.*starting with iqn, eui, or naa.*Kubernetes: \[.*must be valid format \('
  kind: wording
  why: Barque says of a volume what upstream says only of a Pod, how a name of iSCSI begins.
- match: '^networking.k8s.io/v1/networkpolicies: create .*[pP]ort = .*/causes \| Barque: \["[^"]*or equal to `port`[^"]*"\] \| Kubernetes: \["[^"]*or equal to `port`[^"]*"\]$'
  kind: wording
  why: Upstream shows the port where the end of the range is wrong.
- match: '^networking.k8s.io/v1/networkpolicies: create .*except.0 = .192.0.02.0/24. \| /body/details/causes \| Barque: \[\]'
  kind: wording
  why: A network with zeros in front is refused, and not compared with another.
- match: '^networking.k8s.io/v1/networkpolicies: (update|apply) .* = .\[\]. \| /body/metadata/generation \| Barque: 1 \| Kubernetes: 2$'
  kind: promise
  why: Read a NetworkPolicy, patch it with an empty list in place of none, then PUT what was read. In 0.4.0 the patch changes nothing and the PUT succeeds. Upstream raises the generation, so the PUT gets 409.
- match: '^v1/persistentvolumeclaims: status.allocatedResources.*/causes \| Barque: \["[^"]*must be a valid resource quantity[^"]*"\] \| Kubernetes: \[\]$'
  kind: wording
  why: Barque also looks at the amount of a resource whose name is wrong.
- match: '^v1/services: create (spec|spec.clusterIPs.0|spec.ports) = .*/causes \|.*(failed to allocate IP|may not be set to .None.|nodePort: Duplicate value)'
  kind: wording
  why: Barque validates a Service before it allocates for it. Upstream begins to allocate, and tells only of what fails first.

# Pods, and what makes them.
- match: '^v1/pods: .*[cC]ontainers.0.lifecycle.*Barque: (\[422, )?\["spec.\w+\[0\].lifecycle(.stopSignal: Forbidden|: Forbidden.*Kubernetes: \[\]$)'
  kind: promise
  why: Compatibility (the same input does the same). Barque acts on `stopSignal`, and so validates it. Upstream drops it while its feature is off.
- match: '^v1/pods: .*projected.sources.0.(clusterTrustBundle|podCertificate)'
  kind: promise
  why: Compatibility (the same input does the same). Barque keeps and validates these projections. Upstream drops them while their features are off.
- match: '^(v1/(pod|repl)|apps/|batch/).*Barque: .*"MountOption\\", \\"Recursive.*Kubernetes: .*seLinuxChangePolicy|^v1/pods: .*seLinuxChangePolicy = .MountOption. \| /status'
  kind: promise
  why: Compatibility (accepted requests stay accepted). Barque takes MountOption, which upstream refuses while that feature is switched off.
- match: '^v1/pods: create spec.\w+.0.restartPolicyRules.*/causes \| Barque: \[.*RestartAllContainers.*Kubernetes: \[.*supported values: \\"Restart\\" \('
  kind: version
  why: In 1.36 a rule may restart all containers.
- match: '^v1/pods: create spec.initContainers.0.restartPolicyRules.*Barque: .*must specify restartPolicy when restart rules are used'
  kind: version
  why: The schema of 1.36 says that rules need a policy. 1.34 does not look at those of an init container that has none.
- match: '^batch/v1/jobs: (update|apply) spec.template.*Barque: (\[200, null\]|(\[422, )?\[("spec.template.spec: .*immutable[^,]*)?\]+) \| Kubernetes: (\[422, )?\["spec.template: .*immutable[^,]*$'
  kind: version
  why: In 1.36 a suspended Job may have other resources, and only the spec of its template is compared.
- match: '^v1/pods: create .* = .(\[\]|\{\}). \| /body/details/causes \| Barque: \[\] \| Kubernetes: \["[^"]*Forbidden: cannot be set[^"]*"\]$'
  kind: wording
  why: Upstream takes an empty list or map for one that is set.
- match: '^v1/pods: create spec.(runtimeClassName|serviceAccount(Name)?) = .* \| /body/message \| Barque: .*not found.*Kubernetes: .*(invalid resource name|resource name may not be empty)'
  kind: wording
  why: What cannot be a name is not found. Upstream lets an error of its own client through.
- match: '^v1/pods: create spec.(runtimeClassName|serviceAccount(Name)?) = .* \| /status \| Barque: \[403, .*not found.*Kubernetes: \[500, .*(invalid resource name|resource name may not be empty)'
  kind: upstream-500
  why: What cannot be a name is not found. Upstream lets an error of its own client through.
- match: '^v1/pods: create spec.(overhead = .\{\}.|preemptionPolicy = ..) \| /status \| Barque: \[201, null\] \| Kubernetes: \[403'
  kind: promise
  why: Compatibility (accepted requests stay accepted). Admission takes what is empty as not given.
- match: '^v1/replicationcontrollers: (update|apply) .*/warnings \| Barque: \[.+\] \| Kubernetes: \[\]$'
  kind: wording
  why: Upstream warns of the template as it was before the change.
- match: '^apps/v1/controllerrevisions: apply .*Kubernetes: .*"data: Invalid value: .*field is immutable'
  kind: promise
  why: Compatibility (accepted requests stay accepted). Upstream compares the bytes of the data, which apply has written anew.
- match: '^batch/v1/jobs: create metadata.name = .*/causes \| Barque: \["metadata.labels: .*Kubernetes: \[\]$'
  kind: wording
  why: A Job has the labels of its template, and so its name in one, before it is validated. Upstream adds them later.
- match: '^apps/v1/daemonsets: .*rollingUpdate = .\{\}. \| .*rollingUpdate/(\.|(f:)?max\w+) \| Barque: "<absent>" \| Kubernetes: (0|\{\})$'
  kind: promise
  why: Compatibility (accepted requests stay accepted). Beside OnDelete upstream stores zeros for these, and then refuses a patch that only sets the type to RollingUpdate.

# What governs a cluster: admission, definitions, aggregation, autoscaling, certificates, leases, flow control, roles, devices.
- match: '^(apiextensions|apiregistration)\S*: create metadata.* \| Kubernetes: \[(422, \[)?"metadata.generateName: Invalid value: [^|]*must be `?spec'
  kind: promise
  why: Compatibility (accepted requests stay accepted). Where a name follows from the spec, upstream holds generateName to the same rule. Barque looks at the name that comes of it.
- match: '^(apiextensions|apiregistration|certificates|resource)\S*: table status.* \| /status \| Barque: \[200, null\] \| Kubernetes: \[406, '
  kind: promise
  why: Compatibility (accepted requests stay accepted). Barque shows the status of every kind as a table; upstream has none for these.
- match: '^apiextensions\S*: create spec.*/causes \| Barque: \[\] \| Kubernetes: \["(spec.version: |status.storedVersions: .*must have the storage version)'
  kind: wording
  why: What is wrong with a version is said once. Upstream repeats it for fields that it derives.
- match: '^apiextensions\S*: create spec.versions.0.schema.openAPIV3Schema = .*/causes \| Barque: \[".* \| Kubernetes: \[\]$'
  kind: wording
  why: Of a schema with keywords that are not supported, Barque tells the other problems as well.
- match: '^(admissionregistration|apiextensions|autoscaling|rbac|resource)\S*: .* = .(\[\]|\{\}). \| /body/metadata/(generation \| Barque: 1 \| Kubernetes: 2$|managedFields\S* \| Barque: "<absent>")'
  kind: promise
  why: Read a stored object, patch it with an empty list or map in place of none, then PUT what was read. In 0.4.0 the patch changes nothing and the PUT succeeds. Upstream raises the generation or records a manager, so the PUT gets 409.
- match: '^admissionregistration\S*: (update|apply) \S*caBundle = .. \| /body/metadata/generation \| Barque: 1 \| Kubernetes: 2$'
  kind: promise
  why: Read a webhook configuration, patch it with an empty caBundle in place of none, then PUT what was read. In 0.4.0 the patch changes nothing and the PUT succeeds. Upstream raises the generation, so the PUT gets 409.
- match: '^autoscaling/v2\S*: create spec.behavior.scale\w+.policies = .\[\]. .*Kubernetes: .*must specify at least one Policy'
  kind: promise
  why: Compatibility (accepted requests stay accepted). An empty list of policies gets the defaults. Upstream refuses it in JSON.
- match: '^resource\S*/resourceclaimtemplates: create spec.metadata.\w+ = .\[\]. \| /body/details/causes \| Barque: \[\]'
  kind: wording
  why: An empty list or map is none. Upstream tells them apart in JSON, until it has stored the object.
- match: '^(apiextensions|certificates|resource)\S*: .*/causes \| Barque: \[.*Invalid value: (\[\]|\\"\\"): (.{20}).* \| Kubernetes: \[.*Invalid value: null: \3'
  kind: wording
  why: What is missing is shown as empty, where Go has nil.

- match: '^(admissionregistration|resource)\S*: create .*/causes \| Barque: \[\] \| Kubernetes: \["[^"]*[eE]xpression: Invalid value: '
  kind: wording
  why: Expressions are compiled when nothing else is wrong with their object.
- match: '^(admissionregistration|resource)\S*: create .*/causes \| Barque: \[.*Syntax error: mismatched input .* \| Kubernetes: \[.*(extraneous input|<input>:1:0: )'
  kind: wording
  why: Upstream's parser guesses its way past a first character that is wrong, and says that an empty expression ends in column 0.

- match: '\| Barque: \[\] \| Kubernetes: null$'
  kind: promise
  why: Compatibility (the same input does the same). A required list that is stored empty is served so. With null, writing back what was read would change the object.
- match: '^certificates\S*: .* \| /body\S*/(username|credential-id/0|0/3) \| Barque: "(barque-admin|X509SHA256=)'
  kind: wording
  why: Each server has an administrator of its own.
- match: '^coordination\S*: .* \| (/status \| Barque: \[422, \["spec\.|/body/spec/)(strategy|preferredHolder)'
  kind: promise
  why: Compatibility (the same input does the same). Leases keep and check the fields of coordinated leader election, which upstream drops while that is switched off.

- match: '^resource\S*/resourceslices: \w+ spec.(sharedCounters|devices.0.consumesCounters).*(only one of `sharedCounters` or `devices`|must reference a counterSet)'
  kind: version
  why: Since 1.35 counters stand in other slices than the devices that consume them.
- match: '^resource\S*: create spec\S*firstAvailable.*/causes \| Barque: \[\] \| Kubernetes: \["[^"]*firstAvailable\['
  kind: version
  why: The rules for devices are those of later versions than 1.34, which say some things in other words or places.
- match: '^resource\S*: .*/causes \| Barque: \["[^"]*(\]: Duplicate value|Attribute: Invalid value: .*a fully qualified name must|attributes\[.*exactly one value|effect: Unsupported value: .*None)'
  kind: version
  why: The rules for devices are those of later versions than 1.34, which say some things in other words or places.
- match: '^resource\S*: .*/causes \| Barque: \[\] \| Kubernetes: \["[^"]*driver: Invalid value: \\"\\": a lowercase'
  kind: wording
  why: A driver without a name is said to be missing, and not also to be invalid.
- match: '^resource\S*/resourceclaims: status.*/causes \| Barque: \[.*error validating uid: failed to parse'
  kind: wording
  why: Why a text is no UUID is said in the words of another library.
- match: '^resource\S*/resourceclaims: status.devices.*/causes \| Barque: \[.*must be an allocated device.* \| Kubernetes: \[.*\{\\"Driver\\":\{\}'
  kind: wording
  why: Barque names the device; upstream shows an internal struct without its content.
- match: '^resource\S*/resourceslices: \w+ spec.devices (= .\[\].|left out) \| /body/(spec/|metadata/managedFields/0/fieldsV1/f:spec/f:)devices \| Barque: "<absent>" \| Kubernetes: (null|\{\})$'
  kind: version
  why: In 1.36 `devices` has `omitempty`, so an empty list is neither sent nor owned.
- match: '^v1/pods: .* \| /warnings \| Barque: \[\] \| Kubernetes: \["299 - \\"spec.volumes\[0\].(cephfs|glusterfs|rbd): deprecated in [^"]*""\]$'
  kind: wording
  why: Upstream warns that these volumes no longer work. Barque mounts them.

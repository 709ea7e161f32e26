#!/usr/bin/env python3
"""Writes data/schema.txt from a published Kubernetes swagger.json.

Run by hand when the API level changes:  tools/schema.py path/to/swagger.json

Only facts are taken over (names, types, list and patch rules), no
descriptions. The format is read by src/schema/load.rs:

    = <type> [<group>/<version>/<Kind> ...] [atomic]
    <field> <token> [attribute ...]

Tokens: s string, i integer, i32, i64, b boolean, n number, q quantity,
t time, T microtime, x bytes, I int-or-string, * anything, o free object,
@type reference, []token list, {}token map.
Attributes: ! required, v a Go struct by value (always present), * a scalar
held by pointer, a a scalar that is always written (other texts, numbers and
flags are left out when they are zero), 0 a field that is written as null
when it is not set, l=a|s|m:keys list type, m=a|g map type,
p=strategy[:key] patch strategy, d=json default.
"""

import json
import pathlib
import sys

PREFIXES = [
    ("io.k8s.apimachinery.pkg.apis.meta.", "meta."),
    ("io.k8s.apiextensions-apiserver.pkg.apis.", "x."),
    ("io.k8s.kube-aggregator.pkg.apis.", "agg."),
    ("io.k8s.api.", "~"),
]
ALIASES = {
    "io.k8s.apimachinery.pkg.api.resource.Quantity": "q",
    "io.k8s.apimachinery.pkg.apis.meta.v1.Time": "t",
    "io.k8s.apimachinery.pkg.apis.meta.v1.MicroTime": "T",
    "io.k8s.apimachinery.pkg.util.intstr.IntOrString": "I",
    "io.k8s.apimachinery.pkg.apis.meta.v1.FieldsV1": "o",
    "io.k8s.apimachinery.pkg.apis.meta.v1.Patch": "o",
    "io.k8s.apimachinery.pkg.runtime.RawExtension": "o",
    "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSON": "*",
    "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaPropsOrArray": "*",
    "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaPropsOrBool": "*",
    "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaPropsOrStringArray": "*",
}
# Structs held by value although the schema does not say so.
VALUES = {
    "DeploymentSpec.strategy", "DaemonSetSpec.updateStrategy", "StatefulSetSpec.updateStrategy",
    "ReplicaSetSpec.template", "Container.resources", "EphemeralContainer.resources",
    "PersistentVolumeClaimSpec.resources", "ServiceStatus.loadBalancer", "IngressStatus.loadBalancer",
    "NodeStatus.daemonEndpoints", "NodeStatus.nodeInfo", "NodeDaemonEndpoints.kubeletEndpoint",
    "ContainerStatus.state", "ContainerStatus.lastState", "Event.source", "Event.deprecatedSource",
    "Event.regarding", "IngressServiceBackend.port", "NetworkPolicySpec.podSelector",
    "PodTemplateSpec.spec", "JobTemplateSpec.spec", "PodTemplate.template", "TokenReviewStatus.user",
    "SelfSubjectReviewStatus.userInfo", "Endpoint.conditions", "LimitedPriorityLevelConfiguration.limitResponse",
    "AllocationResult.devices", "ResourceClaimSpec.devices", "CustomResourceDefinitionStatus.acceptedNames",
    "APIGroup.preferredVersion",
}
# Structs held by pointer although the schema calls them required.
POINTERS = {"ScaleIOVolumeSource.secretRef", "ScaleIOPersistentVolumeSource.secretRef", "IPAddressSpec.parentRef"}


def named(text):
    """`Type:one,two` stands for two fields."""
    return {f"{name}.{field}" for name, _, fields in (entry.partition(":") for entry in text.split()) for field in fields.split(",")}


# Scalars that Go holds by pointer, so that zero is not the same as unset.
SCALAR_POINTERS = named("""
AllocatedDeviceStatus:data,shareID AllocationResult:allocationTimestamp AppArmorProfile:localhostProfile
AzureDiskVolumeSource:cachingMode,fsType,kind,readOnly AzureFilePersistentVolumeSource:secretNamespace
BasicDevice:allNodes,allowMultipleAllocations,bindsToNode,nodeName
CSIDriverSpec:attachRequired,fsGroupPolicy,nodeAllocatableUpdatePeriodSeconds,podInfoOnMount
CSIDriverSpec:preventPodSchedulingIfMissing,requiresRepublish,seLinuxMount,serviceAccountTokenInSecrets,storageCapacity
CSIStorageCapacity:capacity,maximumVolumeSize CSIVolumeSource:fsType,readOnly CapacityRequestPolicy:default
CapacityRequestPolicyRange:max,min,step CertificateSigningRequestSpec:expirationSeconds ClientIPConfig:timeoutSeconds
ClusterTrustBundleProjection:name,optional,signerName ConfigMap:immutable ConfigMapEnvSource:optional
ConfigMapKeySelector:optional ConfigMapProjection:optional ConfigMapVolumeSource:defaultMode,optional
Container:restartPolicy EphemeralContainer:restartPolicy ContainerStatus:started,stopSignal
CronJobSpec:failedJobsHistoryLimit,startingDeadlineSeconds CronJobSpec:successfulJobsHistoryLimit,suspend,timeZone
CronJobStatus:lastScheduleTime,lastSuccessfulTime CustomResourceDefinitionVersion:deprecationWarning
CustomResourceSubresourceScale:labelSelectorPath DaemonSetSpec:revisionHistoryLimit DaemonSetStatus:collisionCount
DeleteOptions:gracePeriodSeconds,ignoreStoreReadErrorWithClusterBreakingPotential,orphanDependents,propagationPolicy
DeploymentSpec:progressDeadlineSeconds,replicas,revisionHistoryLimit DeploymentStatus:collisionCount,terminatingReplicas
Device:allNodes,allowMultipleAllocations,bindsToNode,nodeName DeviceAttribute:bool,int,string,version
DeviceClassSpec:extendedResourceName DeviceConstraint:distinctAttribute,matchAttribute
DeviceRequestAllocationResult:adminAccess,shareID DeviceTaint:timeAdded DeviceTaintSelector:device,driver,pool
DeviceToleration:tolerationSeconds DownwardAPIVolumeFile:mode DownwardAPIVolumeSource:defaultMode
EmptyDirVolumeSource:sizeLimit Endpoint:hostname,nodeName,zone EndpointAddress:nodeName
EndpointConditions:ready,serving,terminating EndpointPort:appProtocol discovery.v1.EndpointPort:name,port,protocol
ExactDeviceRequest:adminAccess ExemptPriorityLevelConfiguration:lendablePercent,nominalConcurrencyShares
FCVolumeSource:lun FileKeySelector:optional GRPCAction:service GlusterfsPersistentVolumeSource:endpointsNamespace
HPAScalingRules:selectPolicy,stabilizationWindowSeconds,tolerance HTTPIngressPath:pathType
HorizontalPodAutoscalerSpec:minReplicas,targetCPUUtilizationPercentage
HorizontalPodAutoscalerStatus:currentCPUUtilizationPercentage,lastScaleTime,observedGeneration HostPathVolumeSource:type
ISCSIPersistentVolumeSource:initiatorName ISCSIVolumeSource:initiatorName
IngressClassParametersReference:apiGroup,namespace,scope IngressPortStatus:error IngressSpec:ingressClassName
JSONSchemaProps:$ref,additionalItems,additionalProperties,default,example,items,maxItems,maxLength,maxProperties
JSONSchemaProps:maximum,minItems,minLength,minProperties,minimum,multipleOf,x-kubernetes-list-type
JSONSchemaProps:x-kubernetes-map-type,x-kubernetes-preserve-unknown-fields
JobSpec:activeDeadlineSeconds,backoffLimit,backoffLimitPerIndex,completionMode,completions,managedBy,manualSelector
JobSpec:maxFailedIndexes,parallelism,podReplacementPolicy,suspend,ttlSecondsAfterFinished
JobStatus:completionTime,failedIndexes,ready,startTime,terminating KeyToPath:mode LeaseCandidateSpec:pingTime,renewTime
LeaseSpec:acquireTime,holderIdentity,leaseDurationSeconds,leaseTransitions,preferredHolder,renewTime,strategy
Lifecycle:stopSignal LimitedPriorityLevelConfiguration:borrowingLimitPercent,lendablePercent,nominalConcurrencyShares
ListMeta:remainingItemCount LoadBalancerIngress:ipMode LocalVolumeSource:fsType ManagedFieldsEntry:fieldsV1,time
MatchResources:matchPolicy MetricTarget:averageUtilization,averageValue,value
MetricValueStatus:averageUtilization,averageValue,value MutatingAdmissionPolicySpec:failurePolicy
MutatingWebhook:failurePolicy,matchPolicy,reinvocationPolicy,sideEffects,timeoutSeconds
NetworkPolicyPort:endPort,port,protocol NodeFeatures:supplementalGroupsPolicy
NodeAllocatableResourceMapping:allocationMultiplier,capacityKey
NodeRuntimeHandlerFeatures:recursiveReadOnlyMounts,userNamespaces NodeSwapStatus:capacity
ObjectMeta:deletionGracePeriodSeconds,deletionTimestamp OwnerReference:blockOwnerDeletion,controller
ParamRef:parameterNotFoundAction PersistentVolumeClaimSpec:storageClassName,volumeAttributesClassName,volumeMode
PersistentVolumeClaimStatus:currentVolumeAttributesClassName PersistentVolumeSpec:volumeAttributesClassName,volumeMode
PersistentVolumeStatus:lastPhaseTransitionTime PodCertificateProjection:maxExpirationSeconds
PodCertificateRequestSpec:maxExpirationSeconds PodCertificateRequestStatus:beginRefreshAt,notAfter,notBefore
PodDNSConfigOption:value PodDisruptionBudgetSpec:maxUnavailable,minAvailable
PodDisruptionBudgetSpec:unhealthyPodEvictionPolicy PodFailurePolicyOnExitCodesRequirement:containerName
PodResourceClaim:resourceClaimName,resourceClaimTemplateName PodResourceClaimStatus:resourceClaimName
PodSchedulingGroup:podGroupName PodGroupResourceClaim:resourceClaimName,resourceClaimTemplateName
PodGroupResourceClaimStatus:resourceClaimName PodGroupSpec:disruptionMode,priority
PodGroupTemplate:disruptionMode,priority
PodSecurityContext:fsGroup,fsGroupChangePolicy,runAsGroup,runAsNonRoot,runAsUser,seLinuxChangePolicy
PodSecurityContext:supplementalGroupsPolicy PodSpec:activeDeadlineSeconds,automountServiceAccountToken
PodSpec:enableServiceLinks,hostUsers,hostnameOverride,preemptionPolicy,priority,runtimeClassName,setHostnameAsFQDN
PodSpec:shareProcessNamespace,terminationGracePeriodSeconds PodStatus:startTime PortStatus:error
Preconditions:resourceVersion,uid PriorityClass:preemptionPolicy Probe:terminationGracePeriodSeconds
ProjectedVolumeSource:defaultMode ReplicaSetSpec:replicas ReplicaSetStatus:terminatingReplicas
ReplicationControllerSpec:replicas ResourceHealth:message ResourceSliceSpec:allNodes,nodeName,perDeviceNodeSelection
RollingUpdateDaemonSet:maxSurge,maxUnavailable RollingUpdateDeployment:maxSurge,maxUnavailable
RollingUpdateStatefulSetStrategy:maxUnavailable,partition NamedRuleWithOperations:scope RuleWithOperations:scope
SeccompProfile:localhostProfile Secret:immutable SecretEnvSource:optional SecretKeySelector:optional
SecretProjection:optional SecretVolumeSource:defaultMode,optional
SecurityContext:allowPrivilegeEscalation,privileged,procMount,readOnlyRootFilesystem,runAsGroup,runAsNonRoot,runAsUser
ServiceAccount:automountServiceAccountToken ServiceAccountTokenProjection:expirationSeconds ServicePort:appProtocol
ServiceReference:path,port ServiceSpec:allocateLoadBalancerNodePorts,internalTrafficPolicy,ipFamilyPolicy
ServiceSpec:loadBalancerClass,trafficDistribution StatefulSetSpec:replicas,revisionHistoryLimit
StatefulSetStatus:collisionCount StorageClass:allowVolumeExpansion,reclaimPolicy,volumeBindingMode
SuccessPolicyRule:succeededCount,succeededIndexes Taint:timeAdded TokenRequestSpec:expirationSeconds
TokenRequest:expirationSeconds Toleration:tolerationSeconds
TopologySpreadConstraint:minDomains,nodeAffinityPolicy,nodeTaintsPolicy core.v1.TypedLocalObjectReference:apiGroup
TypedObjectReference:apiGroup,namespace ValidatingAdmissionPolicySpec:failurePolicy
ValidatingWebhook:failurePolicy,matchPolicy,sideEffects,timeoutSeconds Validation:reason
ValidationRule:optionalOldSelf,reason VolumeAttachmentSource:persistentVolumeName VolumeError:errorCode
VolumeMount:mountPropagation,recursiveReadOnly VolumeMountStatus:recursiveReadOnly VolumeNodeResources:count
WebhookClientConfig:url
WindowsSecurityContextOptions:gmsaCredentialSpec,gmsaCredentialSpecName,hostProcess,runAsUserName
""")
# Scalars that Go writes even when they are zero, although they are not required.
ALWAYS = named("""
core.v1.Event:reportingComponent,reportingInstance FlowSchemaSpec:matchingPrecedence NodeRuntimeHandler:name
PodDisruptionBudgetStatus:currentHealthy,desiredHealthy,disruptionsAllowed,expectedPods
PodFailurePolicyOnPodConditionsPattern:status PriorityClass:value QueuingConfiguration:handSize,queueLengthLimit,queues
RoleRef:apiGroup StatefulSetOrdinals:start StatefulSetSpec:serviceName StatefulSetStatus:availableReplicas
TokenRequestStatus:token
""")
# Scalars that Go leaves out when they are zero, although they are required.
OMITTED = named("""
ContainerRestartRule:action ContainerRestartRuleOnExitCodes:operator ParentReference:name,resource
PodCertificateProjection:keyType,signerName TokenReviewSpec:token ValidatingAdmissionPolicyBindingSpec:policyName
""")
# Go writes null for an unset time that it holds by value, and for an unset pointer, list or map
# without `omitempty`. Mostly those are the required ones; these are not required...
NULLS = named("""
AllocatedDeviceStatus:conditions AzureFilePersistentVolumeSource:secretNamespace CSINodeDriver:topologyKeys
CapacityRequestPolicy:default ClusterRole:rules ContainerImage:names ControllerRevision:data
CustomResourceDefinitionStatus:conditions,storedVersions DeviceClaim:requests EndpointSlice:endpoints,ports
GRPCAction:service HorizontalPodAutoscalerStatus:currentMetrics IngressClassParametersReference:scope
LimitedPriorityLevelConfiguration:nominalConcurrencyShares PodGroupSpec:podGroupTemplateRef
PodGroupTemplate:schedulingConstraints PodGroupTemplateReference:workload ProjectedVolumeSource:sources
ResourcePolicyRule:namespaces Role:rules TokenRequestSpec:audiences,boundObjectRef,expirationSeconds
core.v1.TypedLocalObjectReference:apiGroup TypedObjectReference:apiGroup
""")
# ...and these are left out all the same.
NOT_NULLS = named("""
CapacityRequestPolicyRange:min CounterSet:counters DeviceCounterConsumption:counters IPAddressSpec:parentRef
ObjectMeta:creationTimestamp ServerStorageVersion:decodableVersions ValidatingAdmissionPolicyBindingSpec:validationActions
""")
# Key fields of associative lists that may be left out.
DEFAULTS = {"ContainerPort.protocol": "TCP", "ServicePort.protocol": "TCP", "LocalObjectReference.name": ""}


def short(name):
    for long, brief in PREFIXES:
        if name.startswith(long):
            return brief + name[len(long):]
    return name


def token(schema):
    if "$ref" in schema:
        name = schema["$ref"].removeprefix("#/definitions/")
        return ALIASES.get(name) or "@" + short(name)
    kind, form = schema.get("type"), schema.get("format")
    if kind == "array":
        return "[]" + token(schema["items"])
    if kind == "object":
        more = schema.get("additionalProperties")
        return "{}" + token(more) if isinstance(more, dict) else "o"
    simple = {
        ("string", None): "s", ("string", "byte"): "x", ("integer", None): "i",
        ("integer", "int32"): "i32", ("integer", "int64"): "i64", ("boolean", None): "b",
        ("number", "double"): "n", ("number", None): "n",
    }
    if kind is None:
        return "*"
    return simple[(kind, form)]


def attributes(owner, gvks, field, schema, required):
    out = []
    name = owner.rsplit(".", 1)[1]
    ref = schema.get("$ref", "").removeprefix("#/definitions/")
    struct = bool(ref) and ref not in ALIASES
    if field in required:
        out.append("!")
    meta = ref.endswith((".ObjectMeta", ".ListMeta"))
    by_value = meta or (gvks and field in ("spec", "status")) or f"{name}.{field}" in VALUES
    needed = field in required and not ref.endswith(".LabelSelector") and f"{name}.{field}" not in POINTERS
    if struct and (by_value or needed):
        out.append("v")
    # Types of one name in several groups are told apart by group and version.
    names = {f"{name}.{field}", f"{owner.removeprefix('io.k8s.api.')}.{field}"}
    plain = token(schema) in ("s", "b", "i", "i32", "i64", "n")
    if names & SCALAR_POINTERS and not struct and token(schema)[0] not in "[{x":
        out.append("*")
    elif names & ALWAYS or (field in required and not names & OMITTED and (plain or token(schema) in ("q", "I"))):
        out.append("a")
    is_time = token(schema) in ("t", "T") and "*" not in out
    is_nil = field in required and "a" not in out and "v" not in out
    if names & NULLS or ((is_time or is_nil) and not names & (NOT_NULLS | OMITTED)):
        out.append("0")
    # Base64 text is a list of bytes to Go; here it is text.
    kind = schema.get("x-kubernetes-list-type") if schema.get("type") == "array" else None
    if kind == "map":
        out.append("l=m:" + ",".join(schema["x-kubernetes-list-map-keys"]))
    elif kind:
        out.append("l=" + kind[0])
    if "x-kubernetes-map-type" in schema:
        out.append("m=" + schema["x-kubernetes-map-type"][0])
    if "x-kubernetes-patch-strategy" in schema:
        key = schema.get("x-kubernetes-patch-merge-key")
        out.append("p=" + schema["x-kubernetes-patch-strategy"] + (":" + key if key else ""))
    if f"{name}.{field}" in DEFAULTS:
        out.append("d=" + json.dumps(DEFAULTS[f"{name}.{field}"]))
    return out


def main():
    swagger = json.loads(pathlib.Path(sys.argv[1]).read_text())
    lines = ["# Written by tools/schema.py. Facts of the Kubernetes v1.36 API; see there for the format."]
    for name, schema in sorted(swagger["definitions"].items()):
        if name in ALIASES:
            continue
        gvks = schema.get("x-kubernetes-group-version-kind", [])
        head = ["=", short(name)] + [f"{g['group']}/{g['version']}/{g['kind']}" for g in gvks]
        if schema.get("x-kubernetes-map-type") == "atomic":
            head.append("atomic")
        lines.append(" ".join(head))
        required = schema.get("required", [])
        for field, inner in sorted(schema.get("properties", {}).items()):
            lines.append(" ".join([field, token(inner)] + attributes(name, gvks, field, inner, required)))
    target = pathlib.Path(__file__).parent.parent / "data" / "schema.txt"
    target.write_text("\n".join(lines) + "\n")


main()

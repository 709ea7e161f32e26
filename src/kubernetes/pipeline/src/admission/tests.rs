//! Plugins one by one, each asked about a request in a small world.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use barque_api::world::World;
use barque_api::{Object, StatusError};
use barque_store::{Draft, Key, Limits, MemoryStore, Op, RequestId, Snapshot, Store, Txn};
use futures::FutureExt;
use serde_json::{Value, json};

use super::{
    AdmissionOptions, Parts, Reservations, builtin, certificates, images, lifecycle, network, node_restriction, nodes,
    owners, priority, quota, runtime_class, scheduling, service_account, storage, tolerations,
};
use crate::auth::{Attributes, Authorizer, Decision, User};
use crate::pipeline::{Admission, AdmissionRequest, Notes, Operation, RequestContext, Target};
use crate::testing::parse;

/// Objects by storage name.
pub(super) fn world(objects: &[(&str, Value)]) -> Arc<Snapshot> {
    let store = MemoryStore::new(Limits::default());
    for (id, (storage, value)) in objects.iter().enumerate() {
        let object = parse(value.clone());
        let key = Key::new(*storage, object.namespace(), object.name());
        let txn = Txn {
            request_id: RequestId(id as u128),
            actor_term: None,
            preconditions: Vec::new(),
            ops: vec![Op::Put(key, Draft::encode(&object))],
        };
        store.propose(txn, Duration::from_secs(1)).now_or_never().expect("at once").expect("stored");
    }
    store.view().snapshot()
}

struct Ask<'a> {
    operation: Operation,
    storage: &'a str,
    subresource: &'a str,
    old: Option<Value>,
    object: Value,
}

fn create(storage: &str, object: Value) -> Ask<'_> {
    Ask { operation: Operation::Create, storage, subresource: "", old: None, object }
}

fn update(storage: &str, old: Value, object: Value) -> Ask<'_> {
    Ask { operation: Operation::Update, storage, subresource: "", old: Some(old), object }
}

/// What a plugin makes of an object, or why it refuses.
fn ask(plugin: &dyn Admission, snapshot: &Snapshot, ask: Ask<'_>) -> Result<Value, String> {
    let jane = User { name: "jane".to_owned(), ..User::default() };
    ask_as(jane, plugin, snapshot, ask).map_err(|error| error.message)
}

fn ask_as(user: User, plugin: &dyn Admission, snapshot: &Snapshot, ask: Ask<'_>) -> Result<Value, StatusError> {
    let registry = barque_api::kinds::builtin();
    let row = registry.by_storage(ask.storage).expect("served");
    let mut object = parse(ask.object);
    let target = Target::new(row, object.namespace(), object.name());
    let context = RequestContext::for_user(Arc::new(user));
    let (old, notes) = (ask.old.map(parse), Notes::default());
    let request = AdmissionRequest {
        operation: ask.operation,
        target: &target,
        subresource: ask.subresource,
        old: old.as_ref(),
        context: &context,
        snapshot,
        deletion: None,
        notes: &notes,
    };
    let asked = |object: &mut Object| -> Result<(), StatusError> {
        if !plugin.handles(&request) {
            return Ok(());
        }
        plugin.mutate(&request, object)?;
        plugin.validate(&request, object).map(drop)
    };
    asked(&mut object)?;
    Ok(Value::Object(object.0))
}

/// Allows what it is told: verb, resource and name.
struct Only(&'static [(&'static str, &'static str, &'static str)]);

impl Authorizer for Only {
    fn authorize(&self, _: &User, asked: &Attributes, _: &Snapshot) -> Decision {
        let this = (asked.verb.as_str(), asked.resource.as_str(), asked.name.as_str());
        if self.0.contains(&this) { Decision::Allow } else { Decision::Deny("no rule".to_owned()) }
    }
}

/// Keeps out: time spent on plugins that have nothing to do with a request.
#[test]
fn most_plugins_have_nothing_to_do_with_a_config_map() {
    let registry = Arc::new(ArcSwap::from_pointee(barque_api::kinds::builtin()));
    let authorizer: Arc<dyn Authorizer> = Arc::new(Only(&[]));
    let (options, world) = (AdmissionOptions::default(), World::system());
    let parts = Parts {
        options: &options,
        authorizer: &authorizer,
        registry: &registry,
        world: &world,
        reservations: &Reservations::default(),
        failures: &Arc::default(),
    };
    let plugins = builtin(&parts);
    let rows = registry.load();
    let handled = |storage: &str, operation: Operation| -> Vec<&'static str> {
        let target = Target::new(rows.by_storage(storage).expect("served"), "default", "a");
        let context = RequestContext::for_user(Arc::new(User::default()));
        let (snapshot, notes) = (Snapshot::default(), Notes::default());
        let request = AdmissionRequest {
            operation,
            target: &target,
            subresource: "",
            old: None,
            context: &context,
            snapshot: &snapshot,
            deletion: None,
            notes: &notes,
        };
        plugins.iter().filter(|plugin| plugin.handles(&request)).map(|plugin| plugin.name()).collect()
    };
    let open = [
        "MutatingAdmissionPolicy",
        "MutatingAdmissionWebhook",
        "ValidatingAdmissionPolicy",
        "ValidatingAdmissionWebhook",
    ];
    assert_eq!(handled("configmaps", Operation::Update), open);
    let new = [&["NamespaceLifecycle"][..], &open, &["ResourceQuota"]].concat();
    assert_eq!(handled("configmaps", Operation::Create), new);
    let pod = handled("pods", Operation::Create);
    for name in [
        "LimitRanger",
        "ServiceAccount",
        "PodSecurity",
        "Priority",
        "RuntimeClass",
        "NamespaceIsolation",
        "ResourceQuota",
    ] {
        assert!(pod.contains(&name), "{name}");
    }
}

#[test]
fn classes_are_chosen_for_those_who_name_none() {
    let class = |name: &str, created: &str, default: bool| {
        json!({"metadata": {"name": name, "creationTimestamp": created, "annotations": {
            "storageclass.kubernetes.io/is-default-class": default.to_string()}}})
    };
    let classes = "storageclasses.storage.k8s.io";
    let snapshot = world(&[
        (classes, class("old", "2026-01-01T00:00:00Z", true)),
        (classes, class("young", "2026-02-01T00:00:00Z", true)),
        (classes, class("other", "2026-03-01T00:00:00Z", false)),
        (
            "ingressclasses.networking.k8s.io",
            json!({"metadata": {"name": "front", "annotations": {"ingressclass.kubernetes.io/is-default-class": "true"}}}),
        ),
    ]);
    let claim = |spec: Value| json!({"metadata": {"name": "c", "namespace": "default"}, "spec": spec});
    let chosen = |spec: Value| {
        let made = ask(&storage::DefaultStorageClass, &snapshot, create("persistentvolumeclaims", claim(spec)));
        made.expect("admitted")["spec"]["storageClassName"].clone()
    };
    assert_eq!(chosen(json!({})), "young");
    assert_eq!(chosen(json!({"storageClassName": ""})), "");
    assert_eq!(chosen(json!({"storageClassName": "other"})), "other");
    let ingress = json!({"metadata": {"name": "i", "namespace": "default"}, "spec": {}});
    let made = ask(&network::DefaultIngressClass, &snapshot, create("ingresses.networking.k8s.io", ingress));
    assert_eq!(made.expect("admitted")["spec"]["ingressClassName"], "front");
}

#[test]
fn volumes_are_held_and_claims_grow_where_they_may() {
    let snapshot = world(&[
        ("storageclasses.storage.k8s.io", json!({"metadata": {"name": "rubber"}, "allowVolumeExpansion": true})),
        ("storageclasses.storage.k8s.io", json!({"metadata": {"name": "stone"}})),
    ]);
    let claim = |class: &str, size: &str, phase: &str| {
        json!({
            "metadata": {"name": "c", "namespace": "default"}, "status": {"phase": phase},
            "spec": {"storageClassName": class, "resources": {"requests": {"storage": size}}},
        })
    };
    let made = ask(&storage::InUseProtection, &snapshot, create("persistentvolumeclaims", claim("x", "1Gi", "")));
    assert_eq!(made.expect("admitted")["metadata"]["finalizers"], json!(["kubernetes.io/pvc-protection"]));
    let class = json!({"metadata": {"name": "fast"}, "driverName": "d"});
    let made = ask(&storage::InUseProtection, &snapshot, create("volumeattributesclasses.storage.k8s.io", class));
    assert_eq!(made.expect("admitted")["metadata"]["finalizers"], json!(["kubernetes.io/vac-protection"]));
    let grow = |class: &str, size: &str, phase: &str| {
        let request = update("persistentvolumeclaims", claim(class, "1Gi", phase), claim(class, size, phase));
        ask(&storage::ClaimResize, &snapshot, request).map(drop)
    };
    assert_eq!(grow("rubber", "2Gi", "Bound"), Ok(()));
    assert_eq!(grow("stone", "1Gi", "Bound"), Ok(()));
    assert!(
        grow("stone", "2Gi", "Bound").expect_err("stone").contains("only dynamically provisioned pvc can be resized")
    );
    assert!(grow("rubber", "2Gi", "Pending").expect_err("unbound").contains("Only bound persistent volume claims"));
}

#[test]
fn runtime_classes_cost_and_choose_nodes() {
    let snapshot = world(&[(
        "runtimeclasses.node.k8s.io",
        json!({
            "metadata": {"name": "vm"}, "handler": "vm", "overhead": {"podFixed": {"cpu": "100m"}},
            "scheduling": {"nodeSelector": {"vm": "yes"}, "tolerations": [{"key": "vm", "operator": "Exists"}]},
        }),
    )]);
    let pod = |spec: Value| json!({"metadata": {"name": "p", "namespace": "default"}, "spec": spec});
    let make = |spec: Value| ask(&runtime_class::RuntimeClass, &snapshot, create("pods", pod(spec)));
    let made = make(json!({"runtimeClassName": "vm", "nodeSelector": {"disk": "ssd"}})).expect("admitted");
    assert_eq!(made["spec"]["overhead"], json!({"cpu": "100m"}));
    assert_eq!(made["spec"]["nodeSelector"], json!({"disk": "ssd", "vm": "yes"}));
    assert_eq!(made["spec"]["tolerations"], json!([{"key": "vm", "operator": "Exists"}]));
    let made = make(json!({"runtimeClassName": "vm", "tolerations": [{"key": "vm", "value": "a"}]})).expect("admitted");
    assert_eq!(made["spec"]["tolerations"], json!([{"key": "vm", "operator": "Exists"}]), "the wider one");
    make(json!({"runtimeClassName": "vm", "overhead": {"cpu": "0.1"}})).expect("the same amount");
    for (spec, text) in [
        (json!({"runtimeClassName": "none"}), "pod rejected: RuntimeClass \"none\" not found"),
        (
            json!({"runtimeClassName": "vm", "overhead": {"cpu": "1"}}),
            "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead",
        ),
        (
            json!({"overhead": {"cpu": "1"}}),
            "pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead",
        ),
        (
            json!({"runtimeClassName": "vm", "nodeSelector": {"vm": "no"}}),
            "conflict: runtimeClass.scheduling.nodeSelector[vm] = yes; pod.spec.nodeSelector[vm] = no",
        ),
    ] {
        let error = make(spec).expect_err("refused");
        assert!(error.ends_with(text), "{error}");
    }
}

/// Keeps out: ways around the Secrets that an account lists, priorities that
/// nodes choose, and refusals that do not say whom they are about.
#[test]
fn pods_get_no_more_than_they_are_given() {
    let strict = json!({"metadata": {"name": "default", "namespace": "a",
        "annotations": {"kubernetes.io/enforce-mountable-secrets": "true"}}});
    let ending = json!({"metadata": {"name": "a"}, "status": {"phase": "Terminating"}});
    let snapshot = world(&[("namespaces", ending), ("serviceaccounts", strict)]);
    let accounts = service_account::ServiceAccount::new(&AdmissionOptions::default(), World::system());
    let pod = |spec: Value| json!({"metadata": {"generateName": "p-", "namespace": "a"}, "spec": spec});
    let reads = pod(json!({"containers": [{"name": "c", "envFrom": [{"secretRef": {"name": "s"}}]}]}));
    let orphan = pod(json!({"serviceAccountName": "gone"}));
    let debug = Ask { subresource: "ephemeralcontainers", ..update("pods", orphan.clone(), orphan) };
    let mut mirror = pod(json!({"priority": 7}));
    mirror["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "x"});
    let cases: [(&dyn Admission, Ask<'_>, &str); 4] = [
        (&accounts, create("pods", reads), "container c with envFrom referencing secret.secretName=\"s\""),
        (&accounts, debug, "error looking up service account a/gone"),
        (&priority::Priority, create("pods", mirror), "the integer value of priority (7)"),
        (&lifecycle::NamespaceLifecycle, create("pods", pod(json!({}))), "unable to create new content"),
    ];
    for (plugin, request, text) in cases {
        let error = ask(plugin, &snapshot, request).expect_err(text);
        assert!(error.starts_with(&format!("pods \"p-\" is forbidden: {text}")), "{error}");
    }
}

#[test]
fn the_status_of_a_claim_is_never_refused_for_a_quota() {
    let status = json!({"hard": {"requests.storage": "2"}, "used": {"requests.storage": "1"}});
    let snapshot = world(&[("resourcequotas", json!({"metadata": {"name": "q", "namespace": "a"}, "status": status}))]);
    let claim = |size: &str| {
        json!({"metadata": {"name": "c", "namespace": "a"}, "spec": {"resources": {"requests": {"storage": "1"}}},
            "status": {"allocatedResources": {"storage": size}}})
    };
    let plugin = quota::ResourceQuota::new(World::system());
    for (subresource, admitted) in [("", false), ("status", true)] {
        let request = Ask { subresource, ..update("persistentvolumeclaims", claim("1"), claim("3")) };
        assert_eq!(ask(&plugin, &snapshot, request).is_ok(), admitted, "{subresource}");
    }
}

#[test]
fn pods_learn_their_zone_when_they_are_bound() {
    let labels = json!({"topology.kubernetes.io/zone": "z1", "other": "x"});
    let snapshot = world(&[("nodes", json!({"metadata": {"name": "n", "labels": labels}}))]);
    let binding = json!({"metadata": {"name": "p", "namespace": "default"}, "target": {"kind": "Node", "name": "n"}});
    let bind = Ask { subresource: "binding", ..create("pods", binding) };
    let made = ask(&scheduling::PodTopologyLabels, &snapshot, bind).expect("admitted");
    assert_eq!(made["metadata"]["labels"], json!({"topology.kubernetes.io/zone": "z1"}));
}

#[test]
fn pods_are_resized_as_a_whole_where_the_node_can_do_so() {
    let able = json!({"declaredFeatures": ["InPlacePodLevelResourcesVerticalScaling"]});
    let snapshot = world(&[
        ("nodes", json!({"metadata": {"name": "able"}, "status": able})),
        ("nodes", json!({"metadata": {"name": "old"}})),
    ]);
    let pod = |node: &str, cpu: &str| {
        let spec = json!({"nodeName": node, "resources": {"requests": {"cpu": cpu}}});
        json!({"metadata": {"name": "p", "namespace": "default"}, "spec": spec})
    };
    let resize = |node: &str, cpu: &str| {
        let request = Ask { subresource: "resize", ..update("pods", pod(node, "1"), pod(node, cpu)) };
        ask(&nodes::NodeDeclaredFeatures, &snapshot, request)
    };
    for (node, cpu) in [("able", "2"), ("old", "1"), ("", "2")] {
        resize(node, cpu).expect("admitted");
    }
    let feature = "InPlacePodLevelResourcesVerticalScaling";
    let lacks = format!("pod update requires features {feature} which are not available on node \"old\"");
    for (node, text) in [("old", lacks.as_str()), ("gone", "node \"gone\" not found")] {
        let error = resize(node, "2").expect_err("refused");
        assert!(error.ends_with(text), "{error}");
    }
    let init = |rule: &str, cpu: &str| {
        let mut pod = pod("able", "1");
        let resources = json!({"requests": {"cpu": cpu}});
        pod["spec"]["initContainers"] = json!([{"restartPolicy": rule, "resources": resources}]);
        pod
    };
    let resize = |rule: &str| {
        let request = Ask { subresource: "resize", ..update("pods", init(rule, "1"), init(rule, "2")) };
        ask(&nodes::NodeDeclaredFeatures, &snapshot, request)
    };
    resize("Always").expect("as any container that goes on running");
    assert!(resize("").expect_err("init").contains("requires features InPlacePodVerticalScalingInitContainers which"));
}

#[test]
fn pods_are_resized_within_their_node() {
    let status = json!({"allocatable": {"cpu": "2", "memory": "1Gi"}});
    let node = |name: &str, system: &str| json!({"metadata": {"name": name, "labels": {"kubernetes.io/os": system}}, "status": status});
    let snapshot = world(&[("nodes", node("n", "linux")), ("nodes", node("w", "windows"))]);
    let pod = |node: &str, cpu: &str, memory: &str| {
        let resources = json!({"requests": {"cpu": cpu, "memory": memory}});
        let spec = json!({"nodeName": node, "containers": [{"resources": resources}], "overhead": {"cpu": "500m"}});
        json!({"metadata": {"name": "p", "namespace": "default"}, "spec": spec})
    };
    let resize = |node: &str, cpu: &str, memory: &str| {
        let request = Ask { subresource: "resize", ..update("pods", pod(node, "4", "1Gi"), pod(node, cpu, memory)) };
        ask(&nodes::PodResize, &snapshot, request)
    };
    for (node, cpu) in [("n", "1500m"), ("n", "4"), ("", "8")] {
        resize(node, cpu, "1Gi").expect("it fits, is the same, or has no node yet");
    }
    let lacks = "node didn't have enough allocatable resources: ";
    for (node, cpu, memory, text) in [
        ("n", "1501m", "1Gi", format!("{lacks}cpu, requested: 2001, allocatable: 2000")),
        ("n", "1", "2Gi", format!("{lacks}memory, requested: 2147483648, allocatable: 1073741824")),
        ("w", "1", "1Gi", "pod resize is only supported on linux nodes, node \"w\" is \"windows\"".to_owned()),
        ("gone", "1", "1Gi", "node \"gone\" not found".to_owned()),
    ] {
        let error = resize(node, cpu, memory).expect_err("refused");
        assert!(error.ends_with(&text), "{error}");
    }
}

#[test]
fn what_is_off_unless_asked_for() {
    let snapshot = world(&[]);
    let pod = |spec: Value| json!({"metadata": {"name": "p", "namespace": "default"}, "spec": spec});
    let terms = |key: &str| {
        json!({"affinity": {"podAntiAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": key}]}}})
    };
    let separate = |key: &str| ask(&scheduling::HardAntiAffinity, &snapshot, create("pods", pod(terms(key))));
    separate("kubernetes.io/hostname").expect("on one node");
    assert!(
        separate("zone").expect_err("too far").contains("has TopologyKey zone but only key kubernetes.io/hostname")
    );
    let asking = json!({"containers": [{"resources": {"requests": {"example.com/gpu": "1", "cpu": "1"}}}]});
    let made = ask(&tolerations::ExtendedResourceToleration, &snapshot, create("pods", pod(asking))).expect("admitted");
    assert_eq!(made["spec"]["tolerations"], json!([{"key": "example.com/gpu", "operator": "Exists"}]));
    let image = |name: &str| pod(json!({"containers": [{"image": name, "imagePullPolicy": "IfNotPresent"}]}));
    let pulled = |request: Ask<'_>| {
        let made = ask(&images::AlwaysPullImages, &snapshot, request).expect("admitted");
        made["spec"]["containers"][0]["imagePullPolicy"].clone()
    };
    assert_eq!(pulled(create("pods", image("a"))), "Always");
    assert_eq!(pulled(update("pods", image("a"), image("a"))), "IfNotPresent");
    assert_eq!(pulled(update("pods", image("a"), image("b"))), "Always");
    let service = |ips: Value| json!({"metadata": {"name": "s", "namespace": "default"}, "spec": {"externalIPs": ips}});
    let kept = update("services", service(json!(["192.0.2.1"])), service(json!(["192.0.2.1"])));
    ask(&network::DenyExternalIps, &snapshot, kept).expect("nothing new");
    let new = create("services", service(json!(["192.0.2.1"])));
    assert!(ask(&network::DenyExternalIps, &snapshot, new).expect_err("new").contains("Use of external IPs is denied"));
}

#[test]
fn owners_are_chosen_by_who_could_delete() {
    let registry = Arc::new(ArcSwap::new(Arc::new(barque_api::kinds::builtin())));
    let plugin = |rules| owners::PermissionEnforcement::new(Arc::new(Only(rules)), Arc::clone(&registry));
    let owned = |blocks: bool| {
        json!({"metadata": {"name": "c", "namespace": "default", "ownerReferences": [{
            "apiVersion": "apps/v1", "kind": "Deployment", "name": "d", "uid": "1", "blockOwnerDeletion": blocks}]}})
    };
    let plain = json!({"metadata": {"name": "c", "namespace": "default"}});
    let snapshot = world(&[]);
    let nothing = plugin(&[]);
    ask(&nothing, &snapshot, create("configmaps", owned(false))).expect("a new object's owners are free");
    let error = ask(&nothing, &snapshot, create("configmaps", owned(true))).expect_err("blocks");
    assert!(error.contains("cannot set blockOwnerDeletion if an ownerReference refers to a resource you can't set"));
    let error = ask(&nothing, &snapshot, update("configmaps", plain.clone(), owned(false))).expect_err("not deletable");
    assert!(error.contains("cannot set an ownerRef on a resource you can't delete: no rule"), "{error}");
    let status = Ask { subresource: "status", ..update("replicasets.apps", plain.clone(), owned(false)) };
    ask(&nothing, &snapshot, status).expect_err("nor through a status");
    let all = plugin(&[("delete", "configmaps", "c"), ("update", "deployments", "d")]);
    ask(&all, &snapshot, update("configmaps", plain, owned(true))).expect("allowed");
}

#[test]
fn signers_are_asked_about() {
    let csrs = "certificatesigningrequests.certificates.k8s.io";
    let csr =
        |status: Value| json!({"metadata": {"name": "r"}, "spec": {"signerName": "example.com/web"}, "status": status});
    let snapshot = world(&[]);
    let approve = |rules| {
        let plugin = certificates::Approval::new(Arc::new(Only(rules)));
        ask(&plugin, &snapshot, Ask { subresource: "approval", ..update(csrs, csr(json!({})), csr(json!({}))) })
            .map(drop)
    };
    assert_eq!(approve(&[("approve", "signers", "example.com/web")]), Ok(()));
    assert_eq!(approve(&[("approve", "signers", "example.com/*")]), Ok(()));
    let error = approve(&[]).expect_err("no rule");
    assert!(error.ends_with("user not permitted to approve requests with signerName \"example.com/web\""), "{error}");
    let sign = |new: Value| {
        let plugin = certificates::Signing::new(Arc::new(Only(&[])));
        ask(&plugin, &snapshot, Ask { subresource: "status", ..update(csrs, csr(json!({})), csr(new)) }).map(drop)
    };
    assert_eq!(sign(json!({})), Ok(()));
    let error = sign(json!({"certificate": "eA=="})).expect_err("no rule");
    assert!(error.ends_with("user not permitted to sign requests with signerName \"example.com/web\""), "{error}");
}

/// A request for a certificate for somebody of an organization.
fn signing_request(signer: &str, name: &str, organization: &str) -> Value {
    use base64::Engine as _;
    let mut params = rcgen::CertificateParams::new(Vec::new()).expect("valid");
    params.distinguished_name.push(rcgen::DnType::CommonName, name);
    params.distinguished_name.push(rcgen::DnType::OrganizationName, organization);
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let pem = params.serialize_request(&key).expect("signed").pem().expect("encoded");
    let encoded = base64::engine::general_purpose::STANDARD.encode(pem);
    json!({"metadata": {"name": "r"}, "spec": {"signerName": signer, "request": encoded}})
}

#[test]
fn nobody_asks_for_a_certificate_of_the_masters() {
    let request = |organization: &str| signing_request("kubernetes.io/kube-apiserver-client", "jane", organization);
    let make = |object: Value| {
        let request = create("certificatesigningrequests.certificates.k8s.io", object);
        ask(&certificates::SubjectRestriction, &world(&[]), request).map(drop)
    };
    assert_eq!(make(request("developers")), Ok(()));
    let error = make(request("system:masters")).expect_err("refused");
    assert!(
        error.ends_with("use of kubernetes.io/kube-apiserver-client signer with system:masters group is not allowed")
    );
    let mut broken = request("developers");
    broken["spec"]["request"] = json!("eA==");
    assert!(make(broken).is_err());
}

#[test]
fn nodes_are_refused_what_is_not_their_own() {
    let allowed = Only(&[("request-serviceaccounts-token-audience", "vault", "robot")]);
    let plugin = node_restriction::NodeRestriction::new(Arc::new(allowed));
    let pod = |name: &str, node: &str| json!({"metadata": {"name": name, "namespace": "a", "uid": name}, "spec": {"nodeName": node}});
    let registered = json!({"metadata": {"name": "n3", "uid": "1"}});
    let snapshot = world(&[("pods", pod("p", "n1")), ("pods", pod("q", "n2")), ("nodes", registered)]);
    let token = |pod: &str, uid: &str, audiences: &[&str]| {
        let bound = json!({"apiVersion": "v1", "kind": "Pod", "name": pod, "uid": uid});
        let object = json!({"metadata": {"name": "robot", "namespace": "a"},
            "spec": {"boundObjectRef": bound, "audiences": audiences}});
        Ask { subresource: "token", ..create("serviceaccounts", object) }
    };
    let mirror = |owner: &str| {
        let owner = json!({"apiVersion": "v1", "kind": "Node", "name": owner, "uid": "1", "controller": true});
        json!({"metadata": {"name": "m", "namespace": "a", "ownerReferences": [owner],
            "annotations": {"kubernetes.io/config.mirror": "x"}}, "spec": {"nodeName": "n1"}})
    };
    let mounting = |source: &str| {
        let mut pod = mirror("n3");
        pod["spec"] = json!({"nodeName": "n3", "volumes": [{source: {}}]});
        create("pods", pod)
    };
    let owned = json!({"metadata": {"name": "n1", "ownerReferences": [{"name": "x"}]}});
    let node = || json!({"metadata": {"name": "n1"}});
    let ranged = || json!({"metadata": {"name": "n1"}, "spec": {"podCIDRs": ["10.244.1.0/25"]}});
    let deleted = |pod: Value| Ask { operation: Operation::Delete, old: Some(pod.clone()), ..create("pods", pod) };
    let unbound = json!({"metadata": {"name": "robot", "namespace": "a"}, "spec": {}});
    let certificate = |signer: &str, name: &str| {
        create("certificatesigningrequests.certificates.k8s.io", signing_request(signer, name, "system:nodes"))
    };
    let (client, serving) = ("kubernetes.io/kube-apiserver-client-kubelet", "kubernetes.io/kubelet-serving");
    for (user, asked, code, message) in [
        ("system:node:n1", create("nodes", node()), 200, ""),
        ("system:node:n2", create("nodes", node()), 403, "node \"n2\" is not allowed to modify node \"n1\""),
        ("system:node:", create("nodes", node()), 403, "could not determine node from user \"system:node:\""),
        ("system:node:n1", create("nodes", ranged()), 403, "is not allowed to set podCIDR"),
        ("system:node:n1", update("nodes", node(), ranged()), 403, "is not allowed to set podCIDR"),
        ("system:node:n1", update("nodes", ranged(), ranged()), 200, ""),
        // In the group, but no node: others decide what it may.
        ("robot", create("nodes", node()), 200, ""),
        ("system:node:n1", update("nodes", node(), owned), 403, "node \"n1\" is not allowed to modify ownerReferences"),
        ("system:node:n1", create("pods", pod("x", "n1")), 403, "node \"n1\" can only create mirror pods"),
        ("system:node:n1", create("pods", mirror("n2")), 403, "an owner reference set to itself"),
        ("system:node:n1", create("pods", mirror("n1")), 404, "node \"n1\" not found"),
        ("system:node:n3", mounting("hostPath"), 200, ""),
        ("system:node:n3", mounting("csi"), 403, "reference csidrivers (via CSI volumes)"),
        ("system:node:n3", mounting("ephemeral"), 403, "reference persistentvolumeclaims (via ephemeral volumes)"),
        ("system:node:n1", deleted(pod("p", "n1")), 200, ""),
        ("system:node:n1", deleted(pod("q", "n2")), 403, "can only delete pods with spec.nodeName set to itself"),
        (
            "system:node:n1",
            Ask { subresource: "token", ..create("serviceaccounts", unbound) },
            403,
            "node requested token not bound to a pod",
        ),
        ("system:node:n1", token("gone", "1", &[]), 404, "pod \"gone\" not found"),
        ("system:node:n1", token("p", "1", &[]), 403, "(1) does not match the UID in record"),
        ("system:node:n2", token("p", "p", &[]), 403, "bound to a pod scheduled on a different node"),
        ("system:node:n1", token("p", "p", &["a", "b"]), 403, "node may only request 0 or 1 audiences"),
        ("system:node:n1", token("p", "p", &["vault"]), 200, ""),
        ("system:node:n1", token("p", "p", &["bank"]), 403, "in pod spec volume, system:node:n1 is not authorized"),
        ("system:node:n1", certificate(client, "system:node:n1"), 200, ""),
        ("system:node:n1", certificate("example.com/any", "system:node:n2"), 200, ""),
        ("system:node:n1", certificate(serving, "system:node:n2"), 403, "a node CSR with CN=system:node:n1"),
    ] {
        let user = User { name: user.to_owned(), groups: vec!["system:nodes".to_owned()], ..User::default() };
        let (given, text) = match ask_as(user, &plugin, &snapshot, asked) {
            Ok(_) => (200, String::new()),
            Err(error) => (error.code(), error.message),
        };
        assert!(given == code && text.contains(message), "{given} {text}, not {message}");
    }
}

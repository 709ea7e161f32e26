//! The objects in which a dump is loaded, derived from the claim and its Pod. Pure.
//!
//! The scratch Pod runs production's image with production's Secrets, so it must have no way to production's data,
//! peers or clients. Metadata, the Pod's fields and kinds of volumes are therefore copied by allowlist: what a later
//! Kubernetes adds is left out.

use std::time::Duration;

use barque_admin::volume_backups::ClaimBackups;
use barque_api::Object;
use barque_api::compose::PROBE_VARIABLES;
use barque_api::selector::LabelSelector;
use barque_api::validation::Fields as _;
use barque_api::volume_dumps::{COMMANDS_VOLUME, NODE_LABEL, RESTORE_COMMAND};
use barque_api::volume_restore::{BACKUP, SOURCE_GROUP, SOURCE_KIND};
use barque_compose::CONFINED;
use serde_json::{Map, Value, json};

use super::error::Exposure;

/// The label of all scratch objects. Its value is the name that those of one dump share.
pub const MARK: &str = "barque.dev/dump-trial";

/// They say how the containers and the restore command run. None of them causes a backup.
const ANNOTATIONS: [&str; 6] = [
    RESTORE_COMMAND,
    COMMANDS_VOLUME,
    PROBE_VARIABLES,
    "barque.dev/backup-container",
    "barque.dev/populate",
    "barque.dev/user",
];
const POD_FIELDS: [&str; 9] = [
    "hostUsers",
    "imagePullSecrets",
    "nodeSelector",
    "os",
    "resources",
    "runtimeClassName",
    "securityContext",
    "shareProcessNamespace",
    "tolerations",
];
/// Probes that would kill a busy database, and what is invalid without restarts or block devices.
const DROPPED_CONTAINER_FIELDS: [&str; 5] =
    ["livenessProbe", "startupProbe", "resizePolicy", "restartPolicyRules", "volumeDevices"];
/// The node runs these, so a NetworkPolicy does not limit which `host` they call.
const HANDLERS: [&str; 3] = ["/readinessProbe", "/lifecycle/postStart", "/lifecycle/preStop"];
/// Kinds of volumes through which a Pod can change nothing outside itself.
const PRIVATE_VOLUMES: [&str; 5] = ["configMap", "downwardAPI", "emptyDir", "image", "secret"];
/// With one of these, a container can get around a read-only mount or its NetworkPolicy.
const UNSAFE_CAPABILITIES: [&str; 6] = ["ALL", "DAC_READ_SEARCH", "NET_ADMIN", "SYS_ADMIN", "SYS_MODULE", "SYS_RAWIO"];
/// How long after the drill's timeout the Pod of a killed drill stops by itself.
const DEADLINE_MARGIN: Duration = Duration::from_mins(1);

/// What the scratch objects are derived from.
pub struct Source<'a> {
    pub claim: &'a Object,
    /// See [`loader`].
    pub pod: &'a Object,
    /// The dump, as `CLAIM@ID`.
    pub backup: &'a str,
}

/// The objects of one dump, which all have the same name.
pub struct Scratch {
    pub policy: Object,
    pub pod: Object,
    pub claim: Object,
}

/// The name of a backup in a `dataSourceRef`. It may be of another claim, from which this one was restored.
pub fn backup_reference(claims: &[ClaimBackups], id: &str) -> Option<String> {
    let owner = claims.iter().find(|claim| claim.backups.iter().any(|backup| backup.id == id))?;
    Some(format!("{}@{id}", owner.claim))
}

pub fn has_ended(pod: &Object) -> bool {
    matches!(pod.text(&["status", "phase"]), "Succeeded" | "Failed")
}

fn is_volume_of(volume: &Value, pod: &Object, claim: &Object) -> bool {
    volume.at("persistentVolumeClaim").text("claimName") == claim.name()
        || (volume.given("ephemeral").is_some() && format!("{}-{}", pod.name(), volume.text("name")) == claim.name())
}

/// The Pod whose restore command a restore of the claim would run. One that stays and runs is preferred.
pub fn loader<'a>(pods: &'a [Object], claim: &Object) -> Option<&'a Object> {
    let loads = |pod: &&Object| {
        let is_meant = |volume: &Value| pod.annotation(COMMANDS_VOLUME).is_none_or(|name| name == volume.text("name"));
        let mut volumes = pod.at("spec").list("volumes").iter();
        pod.annotation(RESTORE_COMMAND).is_some()
            && !has_ended(pod)
            && volumes.any(|volume| is_volume_of(volume, pod, claim) && is_meant(volume))
    };
    pods.iter().filter(loads).min_by_key(|pod| (pod.is_terminating(), pod.text(&["status", "phase"]) != "Running"))
}

fn containers(spec: &Value) -> impl Iterator<Item = &Value> {
    spec.list("initContainers").iter().chain(spec.list("containers"))
}

/// Without its privileges the Pod would be another one, so they are refused and not removed.
fn check_privileges(spec: &Value) -> Result<(), Exposure> {
    if let Some(field) = ["hostNetwork", "hostPID", "hostIPC"].into_iter().find(|field| spec.flag(field)) {
        return Err(Exposure::HostNamespace(field));
    }
    for container in containers(spec) {
        let (name, context) = (container.text("name"), container.at("securityContext"));
        if context.flag("privileged") {
            return Err(Exposure::Privileged(name.to_owned()));
        }
        let mut added = context.at("capabilities").texts("add").map(str::to_ascii_uppercase);
        if let Some(capability) = added.find(|added| UNSAFE_CAPABILITIES.contains(&added.trim_start_matches("CAP_"))) {
            return Err(Exposure::Capability { container: name.to_owned(), capability });
        }
    }
    Ok(())
}

/// Whether the policies of its namespace deny a Pod all egress. They add up, so one that allows some is enough.
pub fn check_policies(pod: &Object, policies: &[Object]) -> Result<(), Exposure> {
    let applies = |policy: &&Object| {
        let spec = policy.at("spec");
        // A selector that cannot be read may select it.
        let is_other = LabelSelector::from_json(spec.at("podSelector")).is_ok_and(|wanted| !wanted.matches_object(pod));
        !is_other && spec.texts("policyTypes").any(|direction| direction == "Egress")
    };
    let applied: Vec<&Object> = policies.iter().filter(applies).collect();
    if let Some(open) = applied.iter().find(|policy| !policy.at("spec").list("egress").is_empty()) {
        return Err(Exposure::Egress(open.name().to_owned()));
    }
    if applied.iter().any(|policy| policy.name() == pod.name()) { Ok(()) } else { Err(Exposure::NoPolicy) }
}

fn copied(object: &Value, keys: &[&str]) -> Value {
    let members = keys.iter().filter_map(|key| Some(((*key).to_owned(), object.given(key)?.clone())));
    Value::Object(members.collect())
}

fn remove(object: Option<&mut Value>, keys: &[&str]) {
    if let Some(members) = object.and_then(Value::as_object_mut) {
        members.retain(|key, _| !keys.contains(&key.as_str()));
    }
}

fn scratch_container(original: &Value) -> Value {
    let mut container = original.clone();
    remove(Some(&mut container), &DROPPED_CONTAINER_FIELDS);
    remove(container.get_mut("resources"), &["claims"]);
    for port in container.get_mut("ports").and_then(Value::as_array_mut).into_iter().flatten() {
        remove(Some(port), &["hostIP", "hostPort"]);
    }
    for handler in HANDLERS {
        for action in ["httpGet", "tcpSocket"] {
            remove(container.pointer_mut(&format!("{handler}/{action}")), &["host"]);
        }
    }
    container
}

/// Whether a volume is a `hostPath` that the Pod can only read. A read-only mount does not protect a socket or device.
fn is_read_only_host_path(spec: &Value, volume: &Value) -> bool {
    let Some(host_path) = volume.given("hostPath") else { return false };
    let path = host_path.text("path");
    let is_special = matches!(host_path.text("type"), "Socket" | "CharDevice" | "BlockDevice")
        || path.ends_with(".sock")
        || path.starts_with("/dev/");
    let mounts = containers(spec).flat_map(|container| container.list("volumeMounts"));
    !is_special && mounts.filter(|mount| mount.at("name") == volume.at("name")).all(|mount| mount.flag("readOnly"))
}

impl Source<'_> {
    fn volume(&self, original: &Value, scratch_claim: &str) -> Value {
        let name = original.text("name");
        if is_volume_of(original, self.pod, self.claim) {
            return json!({"name": name, "persistentVolumeClaim": {"claimName": scratch_claim}});
        }
        let is_private = PRIVATE_VOLUMES.iter().any(|kind| original.given(kind).is_some());
        if is_private || is_read_only_host_path(self.pod.at("spec"), original) {
            return original.clone();
        }
        let mut sources = original.at("projected").list("sources").to_vec();
        sources
            .retain(|source| ["serviceAccountToken", "podCertificate"].iter().all(|kind| source.given(kind).is_none()));
        if sources.is_empty() {
            return json!({"name": name, "emptyDir": {}});
        }
        let mut projected = original.clone();
        projected["projected"]["sources"] = Value::Array(sources);
        projected
    }

    /// The original's node if only that is known to have its files or images, and else the original's choice of nodes.
    fn node_affinity(&self) -> Option<Value> {
        let spec = self.pod.at("spec");
        let needs_node = spec.list("volumes").iter().any(|volume| is_read_only_host_path(spec, volume))
            || containers(spec).any(|container| container.text("imagePullPolicy") == "Never");
        let Some(node) = spec.given("nodeName").filter(|_| needs_node) else {
            return spec.at("affinity").given("nodeAffinity").cloned();
        };
        let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]});
        Some(json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}))
    }

    fn pod_spec(&self, name: &str, timeout: Duration) -> Value {
        let original = self.pod.at("spec");
        let mut spec = copied(original, &POD_FIELDS);
        spec["volumes"] = original.list("volumes").iter().map(|volume| self.volume(volume, name)).collect();
        // A sidecar is an init container with a restart policy, so only the others lose theirs.
        spec["initContainers"] = original.list("initContainers").iter().map(scratch_container).collect();
        let unrestarted = original.list("containers").iter().map(scratch_container).map(|mut container| {
            remove(Some(&mut container), &["restartPolicy"]);
            container
        });
        spec["containers"] = unrestarted.collect();
        if let Some(affinity) = self.node_affinity() {
            spec["affinity"] = json!({"nodeAffinity": affinity});
        }
        // Only these nodes load dumps; a simulated one does not.
        spec["nodeSelector"][NODE_LABEL] = json!("true");
        spec["restartPolicy"] = json!("Never");
        spec["terminationGracePeriodSeconds"] = json!(1);
        let deadline = timeout.saturating_add(DEADLINE_MARGIN).as_secs();
        spec["activeDeadlineSeconds"] = json!(i32::try_from(deadline).unwrap_or(i32::MAX));
        spec["automountServiceAccountToken"] = json!(false);
        spec["enableServiceLinks"] = json!(false);
        // Nothing listens there, so a lookup fails at once. One that the NetworkPolicy drops would hang.
        spec["dnsPolicy"] = json!("None");
        spec["dnsConfig"] = json!({"nameservers": ["127.0.0.1"]});
        spec
    }

    /// `policies` are those of the namespace, and `timeout` is how long the drill waits for the load.
    pub fn derive(&self, name: &str, policies: &[Object], timeout: Duration) -> Result<Scratch, Exposure> {
        check_privileges(self.pod.at("spec"))?;
        let object = |api_version: &str, kind: &str, spec: Value| {
            let mut object = Object(Map::new());
            object.set(&["apiVersion"], json!(api_version));
            object.set(&["kind"], json!(kind));
            object
                .set(&["metadata"], json!({"name": name, "namespace": self.claim.namespace(), "labels": {MARK: name}}));
            object.set(&["spec"], spec);
            object
        };

        let deny_all = json!({"podSelector": {"matchLabels": {MARK: name}}, "policyTypes": ["Ingress", "Egress"]});
        let policy = object("networking.k8s.io/v1", "NetworkPolicy", deny_all);

        let mut pod = object("v1", "Pod", self.pod_spec(name, timeout));
        // An agent that cannot enforce NetworkPolicies does not start a Pod with this label.
        pod.set(&["metadata", "labels", CONFINED], json!("true"));
        pod.set(&["metadata", "annotations"], copied(self.pod.at("metadata").at("annotations"), &ANNOTATIONS));
        check_policies(&pod, &[policies, std::slice::from_ref(&policy)].concat())?;

        let size = self.claim.at("spec").at("resources").at("requests").at("storage");
        let spec = json!({
            "accessModes": ["ReadWriteOnce"], "storageClassName": "node-local",
            "dataSourceRef": {"apiGroup": SOURCE_GROUP, "kind": SOURCE_KIND, "name": self.backup},
            "resources": {"requests": {"storage": size}},
        });
        let mut claim = object("v1", "PersistentVolumeClaim", spec);
        claim.set(&["metadata", "annotations"], json!({BACKUP: "false"}));
        Ok(Scratch { policy, pod, claim })
    }
}

#[cfg(test)]
mod tests {
    use barque_admin::volume_backups::VolumeBackup;

    use super::*;

    fn object(value: Value) -> Object {
        Object::from_value(value).unwrap()
    }

    fn claim() -> Object {
        let metadata = json!({"name": "data", "namespace": "shop", "labels": {"app": "db"}});
        let spec =
            json!({"storageClassName": "ceph", "volumeName": "pv", "resources": {"requests": {"storage": "3Gi"}}});
        object(json!({"metadata": metadata, "spec": spec}))
    }

    fn derive(pod: Value, policies: &[Object]) -> Result<Scratch, Exposure> {
        let (claim, pod) = (claim(), object(pod));
        Source { claim: &claim, pod: &pod, backup: "data@5d1c7a90" }.derive("trial", policies, Duration::from_hours(1))
    }

    fn derived_spec(spec: Value) -> Value {
        derive(json!({"metadata": {"name": "db-0"}, "spec": spec}), &[]).unwrap().pod.at("spec").clone()
    }

    #[test]
    fn nothing_of_the_pods_identity_is_copied() {
        let annotations = json!({
            RESTORE_COMMAND: "load", "barque.dev/backup-command": "dump", "barque.dev/failover": "fence",
            "barque.dev/unique": "db", "barque.dev/restart": "on-failure", "barque.dev/user": "postgres",
        });
        let metadata = json!({
            "name": "db-0", "labels": {"app": "db"}, "annotations": annotations,
            "ownerReferences": [{"name": "db"}], "finalizers": ["a"],
        });
        let container = json!({
            "name": "db", "image": "postgres", "restartPolicy": "Always", "livenessProbe": {}, "startupProbe": {},
            "ports": [{"containerPort": 1, "hostPort": 1}],
            "readinessProbe": {"tcpSocket": {"host": "peer", "port": 1}},
        });
        let spec = json!({
            "containers": [container], "initContainers": [{"name": "proxy", "restartPolicy": "Always"}],
            "nodeName": "n1", "hostname": "db-0", "subdomain": "db", "priority": 9, "priorityClassName": "high",
            "serviceAccountName": "db", "hostAliases": [{}], "readinessGates": [{}], "ephemeralContainers": [{}],
            "affinity": {"podAffinity": {}, "podAntiAffinity": {}, "nodeAffinity": {}},
            "securityContext": {"runAsUser": 999},
        });
        let Scratch { policy, pod, claim } = derive(json!({"metadata": metadata, "spec": spec}), &[]).unwrap();

        let expected = json!({
            "name": "trial", "namespace": "shop", "labels": {MARK: "trial", CONFINED: "true"},
            "annotations": {RESTORE_COMMAND: "load", "barque.dev/user": "postgres"},
        });
        assert_eq!(*pod.at("metadata"), expected);
        let container = json!({
            "name": "db", "image": "postgres", "ports": [{"containerPort": 1}],
            "readinessProbe": {"tcpSocket": {"port": 1}},
        });
        let expected = json!({
            "containers": [container], "initContainers": [{"name": "proxy", "restartPolicy": "Always"}], "volumes": [],
            "affinity": {"nodeAffinity": {}}, "securityContext": {"runAsUser": 999},
            "nodeSelector": {NODE_LABEL: "true"},
            "restartPolicy": "Never", "terminationGracePeriodSeconds": 1, "activeDeadlineSeconds": 3660,
            "automountServiceAccountToken": false, "enableServiceLinks": false,
            "dnsPolicy": "None", "dnsConfig": {"nameservers": ["127.0.0.1"]},
        });
        assert_eq!(*pod.at("spec"), expected);

        assert_eq!(policy.at("spec")["policyTypes"], json!(["Ingress", "Egress"]));
        assert_eq!(claim.at("metadata")["labels"], json!({MARK: "trial"}));
        assert_eq!(claim.annotation(BACKUP), Some("false"));
        let expected = json!({
            "accessModes": ["ReadWriteOnce"], "storageClassName": "node-local",
            "resources": {"requests": {"storage": "3Gi"}},
            "dataSourceRef": {"apiGroup": "barque.dev", "kind": "VolumeBackup", "name": "data@5d1c7a90"},
        });
        assert_eq!(*claim.at("spec"), expected);
    }

    #[test]
    fn no_volume_leads_to_shared_data_or_a_token() {
        let (empty, host_path) = (json!({"emptyDir": {}}), json!({"hostPath": {"path": "/srv"}}));
        let (token, ca) = (json!({"serviceAccountToken": {}}), json!({"configMap": {"name": "ca"}}));
        let of_claim = |name: &str| json!({"persistentVolumeClaim": {"claimName": name}});
        for (mut volume, is_read_only, mut expected) in [
            (of_claim("data"), false, of_claim("trial")),
            (of_claim("wal"), true, empty.clone()),
            (json!({"ephemeral": {}}), false, empty.clone()),
            (json!({"nfs": {}}), true, empty.clone()),
            (json!({"ofALaterVersion": {}}), true, empty.clone()),
            (host_path.clone(), false, empty.clone()),
            (host_path.clone(), true, host_path.clone()),
            (json!({"hostPath": {"path": "/run/docker.sock"}}), true, empty.clone()),
            (json!({"secret": {}}), false, json!({"secret": {}})),
            (json!({"projected": {"sources": [token]}}), true, empty.clone()),
            (json!({"projected": {"sources": [token, ca]}}), true, json!({"projected": {"sources": [ca]}})),
        ] {
            volume["name"] = json!("v");
            expected["name"] = json!("v");
            let spec = derived_spec(json!({
                "nodeName": "n1", "volumes": [volume],
                "initContainers": [{"volumeMounts": [{"name": "v", "readOnly": is_read_only}]}],
                "containers": [{"volumeMounts": [{"name": "v", "readOnly": true}]}],
            }));
            assert_eq!(spec["volumes"], json!([expected]), "{volume}");
            assert_eq!(spec["affinity"].to_string().contains("n1"), expected["hostPath"].is_object(), "{volume}");
        }
    }

    #[test]
    fn a_pod_with_access_to_its_node_is_refused() {
        let with = |context: Value| json!({"initContainers": [{"name": "a", "securityContext": context}]});
        let capability = Exposure::Capability { container: "a".to_owned(), capability: "CAP_SYS_ADMIN".to_owned() };
        for (spec, expected) in [
            (json!({"hostNetwork": true}), Some(Exposure::HostNamespace("hostNetwork"))),
            (json!({"hostPID": true}), Some(Exposure::HostNamespace("hostPID"))),
            (with(json!({"privileged": true})), Some(Exposure::Privileged("a".to_owned()))),
            (with(json!({"capabilities": {"add": ["cap_sys_admin"]}})), Some(capability)),
            (with(json!({"privileged": false, "capabilities": {"add": ["IPC_LOCK"]}})), None),
        ] {
            assert_eq!(derive(json!({"spec": spec}), &[]).err(), expected);
        }
    }

    #[test]
    fn only_a_policy_that_allows_the_scratch_pod_egress_is_in_the_way() {
        for (selector, direction, rules, is_refused) in [
            (json!({}), "Egress", json!([{}]), true),
            (json!({"matchExpressions": [{"key": "app", "operator": "DoesNotExist"}]}), "Egress", json!([{}]), true),
            (json!({"matchLabels": {"app": "db"}}), "Egress", json!([{}]), false),
            (json!({}), "Egress", json!([]), false),
            (json!({}), "Ingress", json!([{}]), false),
        ] {
            let spec = json!({"podSelector": selector, "policyTypes": [direction], "egress": rules});
            let policy = object(json!({"metadata": {"name": "other"}, "spec": spec}));
            let expected = is_refused.then(|| Exposure::Egress("other".to_owned()));
            assert_eq!(derive(json!({}), &[policy]).err(), expected, "{spec}");
        }
        assert_eq!(check_policies(&derive(json!({}), &[]).unwrap().pod, &[]), Err(Exposure::NoPolicy));
    }

    #[test]
    fn the_loader_names_a_command_for_this_claim() {
        let pod = |name: &str, phase: &str, annotations: Value| {
            let volumes =
                ["data", "wal"].map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
            let metadata = json!({"name": name, "annotations": annotations});
            object(json!({"metadata": metadata, "spec": {"volumes": volumes}, "status": {"phase": phase}}))
        };
        let pods = [
            pod("reader", "Running", json!({})),
            pod("of-wal", "Running", json!({RESTORE_COMMAND: "load", COMMANDS_VOLUME: "wal"})),
            pod("ended", "Failed", json!({RESTORE_COMMAND: "load"})),
            pod("pending", "Pending", json!({RESTORE_COMMAND: "load"})),
            pod("running", "Running", json!({RESTORE_COMMAND: "load", COMMANDS_VOLUME: "data"})),
        ];
        let found = [3, 4, 5].map(|count| loader(&pods[..count], &claim()).map(Object::name));
        assert_eq!(found, [None, Some("pending"), Some("running")]);
    }

    #[test]
    fn a_backup_is_named_by_the_claim_that_has_it() {
        let (mut owner, mut backup) = (ClaimBackups::default(), VolumeBackup::default());
        "5d1c7a90".clone_into(&mut backup.id);
        "old".clone_into(&mut owner.claim);
        owner.backups.push(backup);
        let claims = [ClaimBackups::default(), owner];
        assert_eq!(backup_reference(&claims, "5d1c7a90").as_deref(), Some("old@5d1c7a90"));
        assert_eq!(backup_reference(&claims, "90be41c7"), None);
    }
}

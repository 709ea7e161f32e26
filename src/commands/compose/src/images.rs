//! What is known of the services' images. Only a node can tell: it has the registry's credentials, or the only copy.
//!
//! So the caller runs a Pod that pulls and describes an image, and the workload keeps the description for the
//! next apply. While an image cannot be read, that of the service's previous one counts, so no claim is unmounted.

use std::collections::BTreeMap;
use std::path::Path;

use barque_api::compose::{self, Image};
use serde_json::{Value, json};

use crate::Conversion;
use crate::migrate::Stored;
use crate::mounts::anonymous_name;
use crate::project::{NAME_LABEL, object_name};

/// Annotation of a workload: its [`Image`] as JSON, or `null`.
pub const DESCRIPTION: &str = "barque.dev/image";
/// Annotation of the claim for an image's `VOLUME`: `SERVICE:PATH`. It remains when the project is removed.
pub const CLAIMED_FOR: &str = "barque.dev/image-volume";
/// Annotation of a workload: the project's unknown keys at its apply, as a JSON list.
pub const UNKNOWN_KEYS: &str = "barque.dev/unknown-keys";
/// Ends a Pod that an interrupted command has left.
const DEADLINE_SECONDS: u64 = 900;
const MAX_VOLUMES: usize = 32;
/// They hold nothing that should tie a service to a node.
const SCRATCH: [&str; 4] = ["/tmp", "/var/tmp", "/run", "/var/run"];

/// The images of a project's services, and what runs of them. The default knows nothing.
#[derive(Debug, Clone, Default)]
pub struct Images {
    services: BTreeMap<String, Service>,
    pub(crate) stored: Stored,
}

#[derive(Debug, Clone, Default)]
struct Service {
    image: Option<Image>,
    /// The volumes that have a claim, for when nothing else is known.
    claimed: Vec<String>,
    /// The volumes that its previous image declares, and the new one does not.
    dropped: Vec<String>,
    is_scaled: bool,
    /// A node was to describe its image, and has not.
    is_undescribed: bool,
    populate_from: Option<String>,
    pod: Option<RunningPod>,
    /// The [`UNKNOWN_KEYS`] of its newest workload.
    unknown_keys: Vec<String>,
}

/// The oldest Pod of a service.
#[derive(Debug, Clone)]
pub(crate) struct RunningPod {
    pub uid: String,
    pub node: String,
    mounts: Vec<String>,
    /// The `VOLUME`s of the image that it runs, if they are known.
    declared: Option<Vec<String>>,
}

/// An image that a node is to describe.
#[derive(Debug, Clone)]
pub struct Inspection {
    /// The image.
    pub image: String,
    /// The Pod to create, without a namespace.
    pub pod: Value,
    /// The resources of a service that runs the image, for a namespace that demands some.
    pub resources: Value,
    /// Only the node of a running Pod will do, because it must hand over that Pod's anonymous volumes.
    pub needs_node: bool,
    services: Vec<String>,
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

fn by_age(objects: &[Value]) -> Vec<&Value> {
    let mut sorted: Vec<&Value> = objects.iter().filter(|it| it["metadata"]["deletionTimestamp"].is_null()).collect();
    sorted.sort_by_key(|object| object["metadata"]["creationTimestamp"].as_str());
    sorted
}

impl Images {
    /// From the project's workloads, Pods and claims.
    pub fn of(workloads: &[Value], pods: &[Value], claims: &[Value]) -> Self {
        let mut services = BTreeMap::<String, Service>::new();
        let (workloads, pods) = (by_age(workloads), by_age(pods));
        let stored = Stored::of(&workloads, &pods);
        for workload in workloads {
            let template = &workload["spec"]["template"]["metadata"];
            let Some(name) = text(&template["labels"][NAME_LABEL]) else { continue };
            let description = workload["metadata"]["annotations"][DESCRIPTION].as_str();
            let unknown_keys = workload["metadata"]["annotations"][UNKNOWN_KEYS].as_str();
            let service = Service {
                unknown_keys: unknown_keys.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default(),
                image: description.and_then(|json| serde_json::from_str(json).ok()),
                is_scaled: workload["spec"]["replicas"].as_u64().is_some_and(|replicas| replicas > 1),
                populate_from: text(&template["annotations"][compose::POPULATE_FROM]),
                ..Service::default()
            };
            services.insert(name, service);
        }
        for pod in pods.into_iter().filter(|pod| pod["status"]["phase"] == "Running") {
            let service = pod["metadata"]["labels"][NAME_LABEL].as_str().and_then(|name| services.get_mut(name));
            let (Some(service), Some(uid), Some(node)) =
                (service, text(&pod["metadata"]["uid"]), text(&pod["spec"]["nodeName"]))
            else {
                continue;
            };
            let container = &pod["spec"]["containers"][0];
            let image = service.image.as_ref().filter(|image| container["image"] == image.name);
            let declared = image.map(|image| image.volumes.clone());
            let mounts = container["volumeMounts"].as_array().into_iter().flatten();
            let mounts = mounts.filter_map(|mount| text(&mount["mountPath"])).collect();
            service.pod.get_or_insert(RunningPod { uid, node, mounts, declared });
        }
        for claim in by_age(claims) {
            let subject = claim["metadata"]["annotations"][CLAIMED_FOR].as_str().and_then(|it| it.split_once(':'));
            if let Some((service, path)) = subject
                && claim["metadata"]["name"] == anonymous_name(service, path)
            {
                services.entry(object_name(service)).or_default().claimed.push(path.to_owned());
            }
        }
        Self { services, stored }
    }

    /// The images of a conversion that are not known, or may have changed.
    pub fn inspections(&self, conversion: &Conversion) -> Vec<Inspection> {
        let mut all: Vec<Inspection> = Vec::new();
        for spec in conversion.objects.iter().map(|object| &object["spec"]["template"]["spec"]) {
            let container = &spec["containers"][0];
            let (Some(name), Some(image)) = (text(&container["name"]), text(&container["image"])) else { continue };
            let service = self.services.get(&name);
            let known = service.and_then(|it| it.image.as_ref()).filter(|known| !known.name.is_empty());
            if known.is_some_and(|known| known.name == image) && container["imagePullPolicy"] != "Always" {
                continue;
            }
            // The response also shows that the agent there can hand over the Pod's anonymous volumes.
            let node = service.filter(|it| known.is_none() && !it.is_scaled).and_then(|it| it.pod.as_ref());
            let pod = inspecting_pod(spec, node.map(|pod| pod.node.as_str()));
            match all.iter_mut().find(|other| other.pod == pod) {
                Some(other) => other.services.push(name),
                None => {
                    all.push(Inspection {
                        image,
                        pod,
                        resources: container["resources"].clone(),
                        needs_node: node.is_some(),
                        services: vec![name],
                    });
                }
            }
        }
        all
    }

    /// Takes a node's description.
    pub fn learn(&mut self, inspection: &Inspection, mut image: Image) {
        image.name.clone_from(&inspection.image);
        let absolute = |path: &String| Path::new("/").join(path).components().collect::<std::path::PathBuf>();
        image.volumes = image.volumes.iter().map(|path| absolute(path).to_string_lossy().into_owned()).collect();
        image.volumes.sort();
        image.volumes.dedup();
        image.volumes.truncate(MAX_VOLUMES);
        for name in &inspection.services {
            let service = self.services.entry(name.clone()).or_default();
            let previous = service.image.replace(image.clone()).into_iter().flat_map(|it| it.volumes);
            service.dropped = previous.filter(|path| !image.volumes.contains(path)).collect();
        }
    }

    /// Notes that no node could be asked.
    pub fn learn_nothing(&mut self, inspection: &Inspection) {
        for name in &inspection.services {
            self.services.entry(name.clone()).or_default().is_undescribed = true;
        }
    }

    /// Notes that a node has tried, and could not get the image.
    pub fn learn_unreadable(&mut self, inspection: &Inspection) {
        self.learn_nothing(inspection);
        for name in &inspection.services {
            let service = self.services.entry(name.clone()).or_default();
            if service.image.is_none() && !self.stored.lacks_description(name) {
                service.image = Some(Image { volumes: service.claimed.clone(), ..Image::default() });
            }
        }
    }

    fn service(&self, name: &str) -> Option<&Service> {
        self.services.get(&object_name(name))
    }

    pub(crate) fn image(&self, service: &str) -> Option<&Image> {
        self.service(service)?.image.as_ref()
    }

    /// The `VOLUME`s that may hold data.
    pub(crate) fn volumes<'a>(&'a self, service: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let paths = self.service(service).map(|it| it.image.as_ref().map_or(&it.claimed, |image| &image.volumes));
        let may_hold_data = |path: &&str| {
            crate::pins::data_path(path).is_some()
                && !SCRATCH.iter().any(|scratch| Path::new(path).starts_with(scratch))
        };
        paths.into_iter().flatten().map(String::as_str).filter(may_hold_data)
    }

    /// The paths whose claims the service's new image leaves unused.
    pub(crate) fn dropped(&self, service: &str) -> impl Iterator<Item = &String> {
        self.service(service).into_iter().flat_map(|it| it.dropped.iter().filter(|path| it.claimed.contains(path)))
    }

    /// Whether a restart of the service might lose data that nothing is known of.
    pub(crate) fn is_unsafe_to_restart(&self, service: &str) -> bool {
        self.stored.lacks_description(&object_name(service)) && self.image(service).is_none()
    }

    /// Whether such a service runs, and its inspection has failed, so that this apply cannot move the data.
    pub(crate) fn would_strand_data(&self, service: &str) -> bool {
        self.is_unsafe_to_restart(service)
            && self.service(service).is_some_and(|it| it.is_undescribed && it.pod.is_some() && !it.is_scaled)
    }

    /// Whether the project was applied with this unknown key.
    pub(crate) fn runs_with(&self, key: &str) -> bool {
        self.services.values().flat_map(|service| &service.unknown_keys).any(|recorded| recorded == key)
    }

    pub(crate) fn has_claim(&self, service: &str, path: &str) -> bool {
        self.service(service).is_some_and(|it| it.claimed.iter().any(|claimed| claimed == path))
    }

    pub(crate) fn is_scaled(&self, service: &str) -> bool {
        self.service(service).is_some_and(|it| it.is_scaled)
    }

    pub(crate) fn populate_from(&self, service: &str) -> Option<&str> {
        self.service(service)?.populate_from.as_deref()
    }

    /// The Pod that has an anonymous volume of the engine at the path of a `VOLUME`.
    pub(crate) fn pod_with_data(&self, service: &str, path: &str) -> Option<&RunningPod> {
        let (pod, path) = (self.service(service)?.pod.as_ref()?, Path::new(path));
        let has = |paths: &[String]| paths.iter().any(|it| Path::new(it) == path);
        (!has(&pod.mounts) && pod.declared.as_deref().is_none_or(has)).then_some(pod)
    }
}

impl Inspection {
    /// The label of its Pod.
    pub const LABEL: &'static str = compose::INSPECT;

    /// The services that run the image.
    pub fn services(&self) -> &[String] {
        &self.services
    }

    /// A Pod with which any node gets and describes the image of a container.
    pub fn pod_for(container: &Value) -> Value {
        inspecting_pod(&json!({"containers": [container]}), None)
    }
}

/// It passes the `restricted` Pod Security level, and has no label of the project, so no Service selects it.
fn inspecting_pod(service: &Value, node: Option<&str>) -> Value {
    let container = json!({
        "name": "image", "image": service["containers"][0]["image"],
        "imagePullPolicy": service["containers"][0]["imagePullPolicy"],
        // No agent starts it. If one did, it would fail.
        "command": ["/barque-inspect-image"],
        "securityContext": {
            "runAsNonRoot": true, "runAsUser": 65_534, "allowPrivilegeEscalation": false,
            "capabilities": {"drop": ["ALL"]}, "seccompProfile": {"type": "RuntimeDefault"},
        },
    });
    let mut spec = json!({
        "containers": [container], "restartPolicy": "Never", "nodeSelector": {compose::NODE_LABEL: "true"},
        "activeDeadlineSeconds": DEADLINE_SECONDS, "terminationGracePeriodSeconds": 0,
        "automountServiceAccountToken": false, "enableServiceLinks": false,
    });
    if let Some(architecture) = service["nodeSelector"].get(crate::ARCHITECTURE_LABEL) {
        spec["nodeSelector"][crate::ARCHITECTURE_LABEL] = architecture.clone();
    }
    if let Some(node) = node {
        let terms = json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}]);
        spec["affinity"] =
            json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}});
        spec["tolerations"] = json!([{"key": "node.kubernetes.io/unschedulable", "operator": "Exists"}]);
    } else if service["affinity"].is_object() {
        spec["affinity"] = service["affinity"].clone();
    }
    let marks = json!({compose::INSPECT: "true"});
    let labels = json!({compose::INSPECT: "true", barque_api::INTERNAL_LABEL: "true"});
    let metadata = json!({"generateName": "inspect-image-", "labels": labels, "annotations": marks});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
}

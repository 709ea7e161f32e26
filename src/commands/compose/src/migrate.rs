//! Workloads as earlier releases applied them, and the parts of that form which they keep.
//!
//! A Job's name follows from its spec, and a new Pod template starts a service again. So whatever the conversion has
//! learned since a project was applied would repeat its migrations and its one-time services, over live data. A Job
//! that the cluster has, and a service that has ended, therefore keep their form until they change for another reason:
//!
//! | they may lack | as applied |
//! |---|---|
//! | the start order, networks and anchors; the stop signal | by the first releases; only Jobs keep that |
//! | the Secret for the values of variables | before workloads had a [`DESCRIPTION`] |
//! | `init` and `host-gateway` | before workloads had [`UNKNOWN_KEYS`] |
//! | a pin | without pins, or while the tag could not be looked up |
//!
//! No workload says which release made it. A form is recognized by converting the project in that form, and comparing
//! the result with what the cluster has.

use std::collections::{BTreeMap, BTreeSet};

use barque_api::validation::Fields as _;
use serde_json::{Map, Value, json};

use crate::images::{DESCRIPTION, Images, UNKNOWN_KEYS};
use crate::node::{Log, Node};
use crate::project::{NAME_LABEL, Project, object_name};
use crate::{Error, restart, workload};

/// Annotation of a workload that keeps its tag: the pinned image that it stands for. With another pin it has changed.
pub const DEFERRED_PIN: &str = "barque.dev/deferred-pin";
/// The key of a service that may start again, after it has ended, to get the present form.
const MAY_RESTART: &str = "x-may-restart";
/// The API spells quantities in its own way.
const QUANTITIES: [&str; 2] = ["resources", "sizeLimit"];

/// What a project's workloads and Pods tell of their form. Services have their Kubernetes names.
#[derive(Debug, Clone, Default)]
pub struct Stored {
    /// The newest workload of each service.
    newest: BTreeMap<String, Workload>,
    /// Each service with the [`DEFERRED_PIN`] of any of its workloads.
    deferred_pins: BTreeSet<(String, String)>,
    /// The `imageID`s that Pods report, by the image that they name.
    image_ids: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Debug, Clone)]
struct Workload {
    template: Value,
    has_description: bool,
    records_keys: bool,
    may_have_ended: bool,
}

fn service_of(pod: &Value) -> Option<&str> {
    pod["metadata"]["labels"][NAME_LABEL].as_str()
}

fn image_of(pod: &Value) -> &str {
    pod["spec"]["containers"][0].text("image")
}

fn restart_policy(pod: &Value) -> &Value {
    &pod["metadata"]["annotations"][restart::ANNOTATION]
}

/// Also true without Pods, because the user may not be allowed to list them.
fn may_have_ended(template: &Value, pods: &[&Value]) -> bool {
    let is_own = |pod: &&&Value| {
        service_of(pod) == service_of(template) && restart_policy(pod).is_string() && pod["status"]["phase"] != "Failed"
    };
    let states: Vec<&Value> =
        pods.iter().filter(is_own).map(|pod| &pod["status"]["containerStatuses"][0]["state"]).collect();
    restart_policy(template).is_string()
        && (states.is_empty() || states.iter().any(|state| state["terminated"].is_object()))
}

impl Stored {
    /// The oldest of the `workloads` comes first.
    pub fn of(workloads: &[&Value], pods: &[&Value]) -> Self {
        let mut stored = Self::default();
        for workload in workloads {
            let (template, annotations) = (&workload["spec"]["template"], &workload["metadata"]["annotations"]);
            let Some(service) = service_of(template) else { continue };
            stored
                .deferred_pins
                .extend(annotations[DEFERRED_PIN].as_str().map(|pin| (service.to_owned(), pin.to_owned())));
            let found = Workload {
                template: template.clone(),
                has_description: annotations[DESCRIPTION].is_string(),
                records_keys: annotations[UNKNOWN_KEYS].is_string(),
                may_have_ended: may_have_ended(template, pods),
            };
            stored.newest.insert(service.to_owned(), found);
        }
        for pod in pods {
            let id = pod["status"]["containerStatuses"][0].text("imageID");
            if !id.is_empty() {
                stored.image_ids.entry(image_of(pod).to_owned()).or_default().insert(id.to_owned());
            }
        }
        stored
    }

    /// Whether the service was applied without a look at its image, which may have data in anonymous volumes.
    pub fn lacks_description(&self, service: &str) -> bool {
        self.newest.get(service).is_some_and(|workload| !workload.has_description)
    }

    /// Whether `pin` only names the image that the service has under its tag. A tag that has moved is no change by
    /// itself, but it is one if the user `wants_newest`, and the Pods show that it has.
    fn has_image_of(&self, service: &str, pin: &str, wants_newest: bool) -> bool {
        let Some((tag, digest)) = pin.split_once('@') else { return false };
        let is_of_tag = |(own, deferred): &&(String, String)| own == service && deferred.split('@').next() == Some(tag);
        let deferred: Vec<_> = self.deferred_pins.iter().filter(is_of_tag).collect();
        if !deferred.is_empty() {
            return deferred.iter().any(|(_, deferred)| deferred == pin);
        }
        self.newest.get(service).map(|workload| image_of(&workload.template)).is_some_and(|image| {
            let has_moved = self.image_ids.get(image).is_some_and(|ids| ids.iter().all(|id| !id.ends_with(digest)));
            !(image.contains('@') || (wants_newest && has_moved))
        })
    }
}

/// The services that keep a part of an earlier form, by their Kubernetes names.
#[derive(Clone, Default)]
pub struct Forms {
    plain_variables: BTreeSet<String>,
    unpinned: BTreeSet<String>,
    without_agent_keys: BTreeSet<String>,
}

impl Forms {
    /// Those that a conversion of `project` must keep.
    pub fn of(project: &Project<'_>) -> Result<Self, Error> {
        let (options, stored, services) = (project.options, &project.images.stored, project.services()?);
        let pin = |name: &str| options.chosen_images.get(&object_name(name));
        // A tag is looked up once for all of its services.
        let pulling = services.iter().filter(|(_, service)| service.value["pull_policy"] == "always");
        let always_pulled: BTreeSet<&String> = pulling.filter_map(|(name, _)| pin(name)).collect();
        let (mut all, mut same_image, mut ended) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for (name, service) in &services {
            let own = object_name(name);
            if pin(name).is_some_and(|pin| stored.has_image_of(&own, pin, options.pulls || always_pulled.contains(pin)))
            {
                same_image.insert(own.clone());
            }
            let may_restart = service.get(MAY_RESTART).flag()? == Some(true);
            if !may_restart && stored.newest.get(&own).is_some_and(|workload| workload.may_have_ended) {
                ended.insert(own.clone());
            }
            all.insert(own);
        }
        let mut forms = Self::default();
        if !options.existing.jobs.is_empty() {
            forms.keep_jobs(project, &all, &same_image)?;
        }
        forms.keep_ended(project, &ended, &same_image)?;
        Ok(forms)
    }

    fn keep_jobs(
        &mut self,
        project: &Project<'_>,
        all: &BTreeSet<String>,
        same_image: &BTreeSet<String>,
    ) -> Result<(), Error> {
        let (unknown, mut found) = (Images::default(), BTreeSet::new());
        for (is_plain, is_unpinned) in [(true, false), (true, true), (false, true)] {
            if is_unpinned && same_image.is_empty() {
                break;
            }
            let tried = Self {
                plain_variables: if is_plain { all.clone() } else { BTreeSet::new() },
                unpinned: if is_unpinned { same_image.clone() } else { BTreeSet::new() },
                ..Self::default()
            };
            let objects = tried.convert(project, if is_plain { &unknown } else { project.images })?;
            let is_stored = |object: &&Value| {
                object["kind"] == "Job" && project.options.existing.jobs.contains(object["metadata"].text("name"))
            };
            for service in objects.iter().filter(is_stored).filter_map(|job| service_of(&job["spec"]["template"])) {
                if found.insert(service.to_owned()) {
                    self.plain_variables.extend(tried.plain_variables.get(service).cloned());
                    self.unpinned.extend(tried.unpinned.get(service).cloned());
                }
            }
        }
        Ok(())
    }

    fn keep_ended(
        &mut self,
        project: &Project<'_>,
        ended: &BTreeSet<String>,
        same_image: &BTreeSet<String>,
    ) -> Result<(), Error> {
        let newest = &project.images.stored.newest;
        let tried = Self {
            unpinned: ended & same_image,
            without_agent_keys: ended.iter().filter(|service| !newest[*service].records_keys).cloned().collect(),
            ..Self::default()
        };
        if tried.unpinned.is_empty() && tried.without_agent_keys.is_empty() {
            return Ok(());
        }
        for object in tried.convert(project, project.images)? {
            let template = &object["spec"]["template"];
            let Some(service) = service_of(template).filter(|service| ended.contains(*service)) else { continue };
            let live = &newest[service].template;
            if restart_policy(live) == restart_policy(template) && !differs(live, template) {
                self.unpinned.extend(tried.unpinned.get(service).cloned());
                self.without_agent_keys.extend(tried.without_agent_keys.get(service).cloned());
            }
        }
        Ok(())
    }

    /// The project's objects in these forms. It warns of nothing.
    fn convert(&self, project: &Project<'_>, images: &Images) -> Result<Vec<Value>, Error> {
        let log = Log::new(&project.options.waived);
        let root = Node::root(project.root.value, &log);
        let mut trial = Project::new(root, project.input, project.variables, project.files, project.options)?;
        (trial.images, trial.forms) = (images, self.clone());
        workload::convert_all(&mut trial)?;
        Ok(trial.objects)
    }

    /// Whether the service keeps the file's image in place of its pin.
    pub fn is_unpinned(&self, service: &str) -> bool {
        self.unpinned.contains(&object_name(service))
    }

    /// Whether the service stays without `init` and `host-gateway`. Its lack of [`UNKNOWN_KEYS`] remembers that.
    fn lacks_agent_keys(&self, service: &str) -> bool {
        self.without_agent_keys.contains(&object_name(service))
    }
}

/// Whether applying `wanted` surely changes `live`. The API adds defaults and drops zeros, so a removal goes unnoticed.
/// That is the safe mistake: the service then starts in its earlier form, as it would have.
fn differs(live: &Value, wanted: &Value) -> bool {
    match wanted {
        Value::Object(fields) => {
            fields.iter().any(|(key, value)| !QUANTITIES.contains(&key.as_str()) && differs(&live[key], value))
        }
        Value::Array(items) => {
            items.iter().any(|item| live.as_array().into_iter().flatten().all(|own| differs(own, item)))
        }
        _ if live.is_null() => ![json!(false), json!(0), json!("")].contains(wanted),
        _ => live != wanted,
    }
}

/// Whether the values of variables stay in a service's workload, because moving them would restart it and do harm.
pub fn keeps_plain_variables(project: &Project<'_>, service: &str) -> bool {
    project.forms.plain_variables.contains(&object_name(service)) || project.images.is_unsafe_to_restart(service)
}

/// The [`DEFERRED_PIN`] of a service's workload. The user is told when it is new.
pub fn deferred_pin(project: &Project<'_>, name: &str, service: &Node<'_>) -> Option<String> {
    let own = object_name(name);
    let pin = project.options.chosen_images.get(&own).filter(|_| project.forms.is_unpinned(name))?;
    if !project.images.stored.deferred_pins.contains(&(own, pin.clone())) {
        service.get("image").warn("a pin would run the service again, so it gets one with its next change");
    }
    Some(pin.clone())
}

/// Why a service gets neither `init` nor `host-gateway`, if so. `is_stored_job`: the cluster has its Job without them.
pub fn against_agent_keys(project: &Project<'_>, service: &str, is_stored_job: bool) -> Option<String> {
    const WHY: &str = "it would run the service again, so it waits for the next change";
    if is_stored_job {
        return Some(WHY.to_owned());
    }
    project.forms.lacks_agent_keys(service).then(|| format!("{WHY}; to run it now, add `{MAY_RESTART}: true` to it"))
}

/// Whether a service's workload gets no [`UNKNOWN_KEYS`]. One that lacks them is not changed for an empty list.
/// `has_keys`: the project has unknown keys, or the workload gets `init` or `host-gateway`.
pub fn stays_unrecorded(project: &Project<'_>, service: &str, has_keys: bool) -> bool {
    let live = project.images.stored.newest.get(&object_name(service));
    project.forms.lacks_agent_keys(service) || (!has_keys && live.is_some_and(|workload| !workload.records_keys))
}

/// Whether the cluster has the service's Job with this spec.
pub fn has_job(project: &Project<'_>, service: &str, spec: &Value) -> bool {
    project.options.existing.jobs.contains(&object_name(&workload::job_name(service, spec)))
}

/// The spec that releases without start order, networks and anchors gave this task, if the cluster has that Job.
pub fn earlier_job(
    project: &Project<'_>,
    name: &str,
    count: Option<u32>,
    notes: &Map<String, Value>,
    pod: &Value,
) -> Option<Value> {
    let mut spec = pod.clone();
    let mounts = pod["containers"][0]["volumeMounts"].as_array()?;
    spec["volumes"].as_array_mut()?.retain(|volume| mounts.iter().any(|mount| mount["name"] == volume["name"]));
    spec["restartPolicy"] = json!("OnFailure");
    let template = json!({"metadata": {"labels": project.selector(name), "annotations": notes}, "spec": spec});
    let job = json!({"completions": count, "parallelism": count, "template": template});
    has_job(project, name, &job).then_some(job)
}

//! Containers that outlive a change of what they read only at their start: variables, and files that are mounted
//! with `subPath`. Pure.

use std::cell::OnceCell;

use barque_api::Object;
use barque_api::validation::Fields as _;
use barque_store::tables::DecodeError;
use barque_store::{Key, Record, Snapshot};
use serde_json::Value;

use super::pods::Pod;
use super::{DAEMON_SETS, DEPLOYMENTS, LASTING, PODS, Rollout, STATEFUL_SETS, is_available, is_on_delete};
use crate::pipeline::releases::record::{Changed, Release, read_list};

/// Raising it restarts a workload. It is a number, because a digest would let its readers guess a password. No field
/// manager owns it, so that no apply drops it.
pub const STAMP: &[&str] = &["spec", "template", "metadata", "annotations", "barque.dev/configuration"];
/// On a workload, any value but `true` keeps its Pods running.
const RESTART_ON_CHANGE: &str = "barque.dev/restart-on-change";

/// A ConfigMap or Secret, or one of its entries.
struct Input<'a> {
    key: Key,
    entry: Option<&'a str>,
}

impl Input<'_> {
    /// `field` reads a version of the object.
    fn value(&self, field: impl Fn(&str) -> Option<Value>) -> [Option<Value>; 2] {
        ["data", "binaryData"].map(|name| match self.entry {
            Some(entry) => field(name)?.get(entry).cloned(),
            None => field(name),
        })
    }

    fn value_in(&self, snapshot: &Snapshot) -> [Option<Value>; 2] {
        self.value(|name| snapshot.get(&self.key)?.field(&[name]))
    }

    fn warning(&self) -> String {
        let (kind, name) = (self.key.resource.trim_end_matches('s'), &self.key.object.name);
        format!("its Pods keep earlier values of {kind}/{name} until they restart, as with `barque restart`")
    }
}

fn containers(spec: &Value) -> impl Iterator<Item = &Value> {
    spec.list("containers").iter().chain(spec.list("initContainers"))
}

fn inputs<'a>(namespace: &str, spec: &'a Value, container: &'a Value) -> Vec<Input<'a>> {
    let mut found = Vec::new();
    for (resource, field) in [("configmaps", "configMap"), ("secrets", "secret")] {
        let mut add = |source: &Value, entry: Option<&'a str>| {
            let name = source.given("name").or(source.given("secretName")).and_then(Value::as_str);
            found.extend(name.map(|name| Input { key: Key::new(resource, namespace, name), entry }));
        };
        for source in container.list("envFrom") {
            add(source.at(&format!("{field}Ref")), None);
        }
        for variable in container.list("env") {
            let source = variable.at("valueFrom").at(&format!("{field}KeyRef"));
            add(source, Some(source.text("key")));
        }
        for mount in container.list("volumeMounts") {
            let (path, is_computed) = (mount.text("subPath"), !mount.text("subPathExpr").is_empty());
            let volume = spec.list("volumes").iter().find(|it| it.text("name") == mount.text("name"));
            let Some(volume) = volume.filter(|_| is_computed || !path.is_empty()) else { continue };
            for source in volume.at("projected").list("sources").iter().chain([volume]).map(|it| it.at(field)) {
                let items = source.list("items");
                if items.is_empty() {
                    add(source, (!is_computed).then_some(path));
                }
                for item in items.iter().filter(|it| std::path::Path::new(it.text("path")).starts_with(path)) {
                    add(source, Some(item.text("key")));
                }
            }
        }
    }
    found
}

/// The [`STAMP`] for applying `manifest`: a new one if the transaction changes what the workload has read.
pub fn stamp(before: &Snapshot, after: &Snapshot, workload: &Key, manifest: &Object) -> Option<i64> {
    let is_lasting = LASTING.contains(&&*workload.resource);
    let live = before.get(workload).filter(|_| is_lasting)?.object_once();
    let (spec, present) = (live.get(&["spec", "template", "spec"])?, live.text(STAMP).parse::<i64>().ok());
    let mut all = containers(spec).flat_map(|it| inputs(&workload.object.namespace, spec, it));
    // What is being pruned may yet be spared.
    let restarts = manifest.annotation(RESTART_ON_CHANGE).is_none_or(|it| it == "true")
        && all.any(|it| after.get(&it.key).is_some() && it.value_in(before) != it.value_in(after));
    // A rollback lowers the stamp, but not the generation, so no number is used twice.
    if restarts { Some(live.generation().max(present.unwrap_or(0)).saturating_add(1)) } else { present }
}

/// A warning if a transaction changes what a running workload has read, and starts no rollout.
pub fn left_behind(before: &Snapshot, after: &Snapshot, workload: &Key) -> Option<String> {
    let is_lasting = LASTING.contains(&&*workload.resource);
    let template = before.get(workload).filter(|it| is_lasting && is_available(it))?.field(&["spec", "template"])?;
    let next = after.get(workload)?.object_once();
    let is_held = is_on_delete(&next) || next.at("spec").flag("paused");
    if !is_held && *next.get(&["spec", "template"])? != template {
        return None;
    }
    let spec = template.at("spec");
    let mut all = containers(spec).flat_map(|it| inputs(&workload.object.namespace, spec, it));
    all.find(|it| it.value_in(before) != it.value_in(after)).map(|it| it.warning())
}

/// A warning for each workload with a container that has read other values than the release has now.
/// It looks as far back as the history does.
pub fn stale_configuration(snapshot: &Snapshot, head: &Release) -> Result<Vec<String>, DecodeError> {
    let history: Vec<(Release, OnceCell<Option<Vec<Changed>>>)> =
        read_list(snapshot, &head.namespace, Some(&head.name))?.into_iter().map(|it| (it, OnceCell::new())).collect();
    // The first change after a container's start has recorded what the container read.
    let is_stale = |input: &Input<'_>, started: i64| {
        let later = history.iter().filter(|(revision, _)| revision.created > started);
        let mut changes =
            later.flat_map(|(revision, it)| it.get_or_init(|| revision.contents(snapshot)).iter().flatten());
        let first = changes.find(|it| it.member.key() == input.key);
        first.is_some_and(|it| input.value(|name| it.before.as_ref()?.get(name).cloned()) != input.value_in(snapshot))
    };
    let warning = |workload: &Record| {
        let key = workload.key();
        let pods = match &*key.resource {
            DEPLOYMENTS | STATEFUL_SETS | DAEMON_SETS => Rollout::of(snapshot, workload).pods,
            PODS => vec![snapshot.get(key).and_then(Pod::of).filter(Pod::is_active)?],
            _ => return None,
        };
        pods.iter().filter(|pod| pod.created() < head.created).find_map(|pod| {
            let spec = pod.spec();
            containers(&spec).find_map(|container| {
                let started = pod.started(container.text("name"))?;
                let all = inputs(&key.object.namespace, &spec, container);
                all.iter().find(|it| is_stale(it, started)).map(Input::warning)
            })
        })
    };
    let applied = head.objects.iter().filter(|member| member.applied);
    Ok(applied.filter_map(|it| Some(format!("{}: {}", it.display, warning(snapshot.get(&it.key())?)?))).collect())
}

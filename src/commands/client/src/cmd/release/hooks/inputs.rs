//! What a task reads and works on, and its record of that. Pure.
//!
//! Content is remembered as a copy of its ConfigMap or Secret, because a digest would let anyone who may read Jobs
//! guess a password. The copy also shows the task new content while the original still serves the old revision.

use std::collections::BTreeMap;

use barque_admin::routes::releases::Item;
use barque_api::hooks::name;
use barque_api::validation::Fields as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::error::HookError;

const INPUTS: &str = "barque.dev/inputs";
pub const CLAIM: &str = "PersistentVolumeClaim";

pub fn namespace_of<'a>(object: &'a Value, default: &'a str) -> &'a str {
    object["metadata"]["namespace"].as_str().filter(|own| !own.is_empty()).unwrap_or(default)
}

/// `NAMESPACE/KIND/NAME`.
pub fn id(object: &Value, namespace: &str) -> String {
    format!("{}/{}", namespace_of(object, namespace), name(object))
}

/// A manifest that only names a core object.
fn stub(kind: &str, namespace: &str, name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"namespace": namespace, "name": name}})
}

/// The ConfigMaps, Secrets and claims that a workload names, optional ones too, each with the JSON pointer to its name.
pub fn named(workload: &Value, namespace: &str) -> Vec<(String, Value)> {
    let (mut queue, mut found) = (vec![("/spec".to_owned(), &workload["spec"])], Vec::new());
    while let Some((pointer, value)) = queue.pop() {
        let kind = match pointer.rsplit('/').next() {
            Some("configMap" | "configMapRef" | "configMapKeyRef") => Some("ConfigMap"),
            Some("secret" | "secretRef" | "secretKeyRef") => Some("Secret"),
            Some("persistentVolumeClaim") => Some(CLAIM),
            _ => None,
        };
        for field in ["name", "secretName", "claimName"] {
            if let Some((kind, name)) = kind.zip(value[field].as_str()) {
                found.push((format!("{pointer}/{field}"), stub(kind, namespace_of(workload, namespace), name)));
            }
        }
        queue.extend(value.as_object().into_iter().flatten().map(|(key, it)| (format!("{pointer}/{key}"), it)));
        queue
            .extend(value.as_array().into_iter().flatten().enumerate().map(|(at, it)| (format!("{pointer}/{at}"), it)));
    }
    found
}

/// The claims of a workload. Of a StatefulSet's own, those of its first replica.
pub fn claims(workload: &Value, namespace: &str) -> Vec<Value> {
    let (spec, set) = (&workload["spec"], workload["metadata"].text("name"));
    let first = spec["ordinals"]["start"].as_u64().unwrap_or(0);
    let own = spec.list("volumeClaimTemplates").iter().filter(|_| spec["replicas"] != 0).map(|template| {
        stub(CLAIM, namespace_of(workload, namespace), &format!("{}-{set}-{first}", template["metadata"].text("name")))
    });
    named(workload, namespace).into_iter().map(|(_, it)| it).filter(|it| it["kind"] == CLAIM).chain(own).collect()
}

/// An input from [`named`] under another name.
pub fn renamed(input: &Value, name: &str) -> Value {
    stub(input.text("kind"), namespace_of(input, ""), name)
}

fn data(object: &Value) -> Value {
    let present = ["data", "binaryData", "stringData"].into_iter().filter(|field| object[*field].is_object());
    present.map(|field| (field, object[field].clone())).collect()
}

/// What a ConfigMap or Secret holds after the apply.
#[derive(PartialEq, Eq)]
pub struct Content {
    fields: Value,
    /// The live object holds something else.
    pub changes: bool,
}

impl Content {
    /// `item` is the manifest's dry run. It lacks the values of a Secret that the user may not read.
    pub fn of(manifest: &Value, item: &Item) -> Option<Self> {
        if manifest["apiVersion"] != "v1" || !matches!(manifest.text("kind"), "ConfigMap" | "Secret") {
            return None;
        }
        let fields = item.object.as_ref().map(data).filter(|it| *it != json!({})).unwrap_or_else(|| data(manifest));
        let changes = item.result == "configured" && item.previous.as_ref().map(data).as_ref() != Some(&fields);
        Some(Self { fields, changes })
    }

    /// Of one that is not in the files.
    pub fn of_live(live: &Value) -> Self {
        Self { fields: data(live), changes: false }
    }

    /// The manifest of a copy of `original`, which is from [`named`].
    pub fn copy(&self, original: &Value, name: &str) -> Value {
        let mut copy = self.fields.clone();
        for field in ["apiVersion", "kind", "metadata"] {
            copy[field] = original[field].clone();
        }
        copy["metadata"]["name"] = json!(name);
        copy
    }
}

/// What a task was started with, by [`id`]. It is empty for a Job of 0.3.0.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Inputs {
    /// The names of the copies.
    pub copies: BTreeMap<String, String>,
    /// The [`version`] of each input outside the files. It counts where there is no copy.
    pub versions: BTreeMap<String, String>,
}

/// Empty for an object that does not exist.
pub fn version(live: Option<&Value>) -> &str {
    live.map_or("", |live| live["metadata"].text(if live["kind"] == CLAIM { "uid" } else { "resourceVersion" }))
}

impl Inputs {
    pub fn of(live: &Value) -> Result<Self, HookError> {
        let text = live["metadata"]["annotations"][INPUTS].as_str().unwrap_or("{}");
        serde_json::from_str(text).map_err(|error| HookError::Inputs(name(live), error))
    }

    /// The task with this record. `reads` says, by an input's id and its copy's name, whether the task reads the copy.
    pub fn applied_to(&self, task: &Value, namespace: &str, reads: impl Fn(&str, &str) -> bool) -> Value {
        let mut task = task.clone();
        for (pointer, input) in named(&task, namespace) {
            let id = id(&input, namespace);
            let copy = self.copies.get(&id).filter(|copy| reads(&id, copy));
            if let Some((copy, name)) = copy.zip(task.pointer_mut(&pointer)) {
                *name = json!(copy);
            }
        }
        if !self.copies.is_empty() || !self.versions.is_empty() {
            task["metadata"]["annotations"][INPUTS] = Value::String(json!(self).to_string());
        }
        task
    }

    /// Whether an input without a copy is no longer what the live `task` had.
    pub fn has_changed(&self, task: &Value, input: &Value, now: Option<&Value>) -> bool {
        match self.versions.get(&id(input, "")) {
            Some(then) if !then.is_empty() => then != version(now),
            // It may have appeared while the task waited for it.
            then => task["status"]["completionTime"].as_str().is_some_and(|end| {
                let is_claim = input["kind"] == CLAIM;
                (is_claim || then.is_some())
                    && now.map_or(is_claim, |it| it["metadata"].text("creationTimestamp") > end)
            }),
        }
    }
}

/// A task's manifest as it was applied, provided that `live` came from it.
pub fn as_started(task: &Value, live: &Value, namespace: &str) -> Result<Value, HookError> {
    let read = named(live, namespace);
    Ok(Inputs::of(live)?
        .applied_to(task, namespace, |_, copy| read.iter().any(|(_, it)| it["metadata"]["name"] == copy)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_that_reads_a_copy_still_matches_its_manifest() {
        let volumes = json!([{"secret": {"secretName": "a", "optional": true}}, {"configMap": {"name": "a"}}]);
        let task = json!({"spec": {"volumes": volumes}});
        let copies = [("n/secret/a", "one"), ("n/configmap/a", "two")].map(|(id, it)| (id.to_owned(), it.to_owned()));
        let live = Inputs { copies: copies.into(), ..Inputs::default() }.applied_to(&task, "n", |_, it| it == "one");
        assert_eq!(live["spec"]["volumes"][0]["secret"]["secretName"], "one");
        assert_eq!(live["spec"]["volumes"][1], volumes[1]);
        assert_eq!(as_started(&task, &live, "n").unwrap(), live);
        assert_eq!(as_started(&task, &task, "n").unwrap(), task);
    }

    #[test]
    fn a_new_claim_is_noticed_with_and_without_a_record() {
        let (task, input) = (json!({"status": {"completionTime": "2026"}}), stub(CLAIM, "n", "data"));
        let claim = |uid: &str, year: &str| json!({"kind": CLAIM, "metadata": {"uid": uid, "creationTimestamp": year}});
        let states = [Some(claim("a", "2025")), Some(claim("b", "2025")), Some(claim("b", "2027")), None];
        let changed = |inputs: Inputs| states.each_ref().map(|now| inputs.has_changed(&task, &input, now.as_ref()));
        let versions = [(id(&input, ""), "a".to_owned())].into();
        assert_eq!(changed(Inputs { versions, ..Inputs::default() }), [false, true, true, true]);
        assert_eq!(changed(Inputs::default()), [false, false, true, true]);
    }
}

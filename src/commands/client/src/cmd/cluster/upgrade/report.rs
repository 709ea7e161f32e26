//! Applies the table of changes to one object at a time, and words the result. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use barque_api::Object;
use barque_api::k8s_openapi::api::core::v1::PersistentVolume;
use barque_api::manifest::describe;
use barque_teams::NAMESPACES;
use serde::Serialize;
use serde_json::{Value, json};

use super::changes::{CHANGES, Change, OLDEST, Scope, Subject, VOLUMES, Version};
use crate::cmd::cluster::flagz::Flags;
use crate::cmd::remedy::{Remedy, relayed};

const TARGET: &str = env!("CARGO_PKG_VERSION");
/// Objects that the text names for one change.
const MAX_SHOWN: usize = 50;

#[derive(Serialize)]
struct Affected {
    namespace: String,
    name: String,
    detail: String,
}

/// What an upgrade to this command's version changes in one cluster.
#[derive(Default)]
pub struct Report {
    versions: BTreeSet<Version>,
    changes: Vec<(&'static Change, Vec<Affected>)>,
    /// Those with a `hostPath`, by the namespace and name of their claim.
    volumes: BTreeMap<String, BTreeMap<String, PersistentVolume>>,
    pub namespaces: BTreeMap<String, Object>,
    /// The release of each object, by storage name, namespace and name.
    pub members: BTreeMap<[String; 3], String>,
    pub unchecked: BTreeSet<String>,
}

impl Report {
    /// Records what could not be checked.
    pub fn skip(&mut self, what: &str, why: impl Display) {
        self.unchecked.insert(format!("{what}: {why}"));
    }

    /// Records the version of a master or node.
    pub fn add_version(&mut self, member: &str, version: &str) {
        let mut numbers = version.split('.').map_while(|number| number.parse::<u32>().ok());
        let Some(version) = numbers.next().zip(numbers.next()) else {
            self.skip(member, "its version is unknown");
            return;
        };
        if version < OLDEST {
            self.skip("the changes up to 0.3.0", "see docs/operate/upgrades.md#supported-upgrade-paths");
        }
        self.versions.insert(version);
    }

    /// Chooses the changes for the recorded versions. Unknown options exclude none.
    pub fn select(&mut self, flags: Option<&Flags>) {
        let due = CHANGES.iter().filter(|change| self.versions.iter().any(|version| change.from.contains(version)));
        self.changes = due.filter(|change| flags.is_none_or(change.when)).map(|change| (change, Vec::new())).collect();
    }

    /// The storage names of the objects that the chosen changes may affect.
    pub fn resources(&self) -> BTreeSet<&'static str> {
        let mut all = BTreeSet::new();
        for (change, _) in &self.changes {
            if let Scope::Objects(resources, _) = change.scope {
                all.extend(resources.iter().copied());
            }
        }
        all
    }

    /// Whether they may also affect releases' members of other kinds.
    pub fn needs_members(&self) -> bool {
        self.changes.iter().any(|(change, _)| matches!(change.scope, Scope::Members(_)))
    }

    /// Judges an object. Namespaces and PersistentVolumes must come before the rest.
    pub fn inspect(&mut self, storage: &str, object: Object) {
        let (namespace, name) = (object.namespace(), describe(object.api_version(), object.kind(), object.name()));
        let (no_namespace, no_volumes) = (Object::default(), BTreeMap::new());
        let subject = Subject {
            object: &object,
            namespace: self.namespaces.get(namespace).unwrap_or(&no_namespace),
            volumes: self.volumes.get(namespace).unwrap_or(&no_volumes),
            release: self.members.get(&[storage, namespace, object.name()].map(str::to_owned)).map(String::as_str),
        };
        for (change, affected) in &mut self.changes {
            let detail = match change.scope {
                Scope::Objects(resources, rule) if resources.contains(&storage) => rule(&subject),
                Scope::Members(rule) if subject.release.is_some() => rule(&subject),
                _ => None,
            };
            affected.extend(detail.map(|detail| Affected {
                namespace: namespace.to_owned(),
                name: name.clone(),
                detail,
            }));
        }
        if storage == NAMESPACES {
            self.namespaces.insert(object.name().to_owned(), object);
        } else if storage == VOLUMES && object.get(&["spec", "hostPath"]).is_some() {
            let [namespace, claim] = ["namespace", "name"].map(|it| object.text(&["spec", "claimRef", it]).to_owned());
            match serde_json::from_value(Value::Object(object.0)) {
                Ok(volume) => {
                    self.volumes.entry(namespace).or_default().insert(claim, volume);
                }
                Err(error) => self.skip(&name, error),
            }
        }
    }

    fn found(&self) -> impl Iterator<Item = &(&'static Change, Vec<Affected>)> {
        self.changes.iter().filter(|(change, affected)| matches!(change.scope, Scope::Cluster) || !affected.is_empty())
    }

    pub fn json(&self) -> Value {
        let mut changes = Vec::new();
        for (it, objects) in self.found() {
            changes.push(
                json!({"code": it.code, "effect": it.effect.plain(), "remedy": it.remedy.plain(), "objects": objects}),
            );
        }
        json!({"target": TARGET, "changes": changes, "unchecked": self.unchecked})
    }

    pub fn text(&self) -> String {
        let mut lines = Vec::new();
        if self.found().next().is_some() {
            lines.push(format!("What behaves differently in {TARGET}:\n"));
        } else if self.unchecked.is_empty() {
            lines.push(format!("No object is affected by the changes up to {TARGET}."));
        }
        for (change, affected) in self.found() {
            lines.push(change.effect.to_string());
            for Affected { namespace, name, detail } in affected.iter().take(MAX_SHOWN) {
                let place = if namespace.is_empty() { String::new() } else { format!(" in {namespace}") };
                // Any team can write an annotation, and must not control an administrator's terminal.
                lines.push(relayed(format!("  {name}{place}: {detail}").replace(char::is_control, "?")));
            }
            if affected.len() > MAX_SHOWN {
                let more = affected.len() - MAX_SHOWN;
                let listing = Remedy::new("barque cluster upgrade --dry-run -o json", &[]);
                lines.push(format!("  and {more} more, which `{listing}` lists"));
            }
            lines.push(format!("  Remedy: {}\n", change.remedy));
        }
        lines.extend(self.unchecked.iter().map(|what| relayed(format!("warning: could not check {what}"))));
        let preflight = Remedy::new("barque cluster upgrade --dry-run", &[]);
        lines.push(format!("For a version after {TARGET}, run `{preflight}` with its binary."));
        lines.join("\n")
    }
}

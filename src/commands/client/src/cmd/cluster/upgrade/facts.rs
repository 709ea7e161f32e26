//! What the preflight knows of a cluster. Pure.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;

use barque_api::Object;
use barque_api::manifest::describe;
use barque_store::{Draft, Key, Op, Snapshot};
use serde::Serialize;

use crate::cmd::cluster::flagz::Flags;
use crate::cmd::cluster::version::Release;

pub const NODES: &str = "nodes";

/// A master, a witness or an agent.
pub struct Member {
    pub is_agent: bool,
    pub name: String,
    pub version: String,
    /// It responds, or its Node is ready.
    pub is_up: bool,
    /// `--skip` names its machine.
    pub is_skipped: bool,
}

impl Member {
    /// `None` for a Node without an agent.
    pub fn of_node(node: &Object, skipped: &[String]) -> Option<Self> {
        let (_, version) = node.text(&["status", "nodeInfo", "kubeletVersion"]).split_once("-barque.")?;
        Some(Self {
            is_agent: true,
            name: node.name().to_owned(),
            version: version.to_owned(),
            is_up: node.has_condition("Ready", "True"),
            is_skipped: skipped.iter().any(|name| name == node.name()),
        })
    }

    pub fn release(&self) -> Option<Release> {
        Release::of(&self.version)
    }

    pub fn label(&self) -> String {
        format!("{} {}", if self.is_agent { "node" } else { "master" }, self.name)
    }
}

/// Something that a change affects.
#[derive(Serialize)]
pub struct Affected {
    pub namespace: String,
    pub name: String,
    pub detail: String,
}

impl Affected {
    pub fn object(object: &Object, detail: impl Display) -> Self {
        let name = describe(object.api_version(), object.kind(), object.name());
        Self { namespace: object.namespace().to_owned(), name, detail: detail.to_string() }
    }

    /// For what is no object.
    pub fn named(name: impl Into<String>, detail: impl Display) -> Self {
        Self { namespace: String::new(), name: name.into(), detail: detail.to_string() }
    }
}

#[derive(Default)]
pub struct Facts {
    pub members: Vec<Member>,
    /// The options of each master that runs the previous release. Their files can differ.
    pub old_masters: Vec<Flags>,
    /// Only those that the changes ask for.
    pub objects: Snapshot,
    pub unchecked: BTreeSet<String>,
}

impl Facts {
    /// Records what could not be checked.
    pub fn skip(&mut self, what: &str, why: impl Display) {
        self.unchecked.insert(format!("{what}: {why}"));
    }

    pub fn add(&mut self, storage: &str, object: &Object) {
        stage(&mut self.objects, storage, object);
    }

    /// Decodes one object at a time.
    pub fn list<'a>(&'a self, storage: &'a str) -> impl Iterator<Item = Arc<Object>> + 'a {
        self.objects.list(storage, None).map(|record| record.object_once())
    }

    /// Whether that holds for a master which is yet to be upgraded.
    pub fn any_master(&self, holds: impl Fn(&Flags) -> bool) -> bool {
        self.old_masters.iter().any(holds)
    }

    /// Whether a master runs this version. Masters go first, and each brings the new behaviour when it leads.
    pub fn has_begun(&self) -> bool {
        self.members.iter().any(|member| !member.is_agent && member.release() == Some(Release::Current))
    }
}

/// Adds an object to a snapshot, or replaces it.
pub fn stage(snapshot: &mut Snapshot, storage: &str, object: &Object) {
    snapshot.stage(&Op::Put(Key::new(storage, object.namespace(), object.name()), Draft::encode(object)));
}

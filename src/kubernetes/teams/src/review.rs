//! What the production checklist says about namespaces.

use std::collections::{BTreeMap, BTreeSet};

use barque_api::Object;
use barque_api::validation::Fields as _;
use barque_store::Snapshot;

use crate::hosts::{self, Lists, Usage};
pub use crate::stored::LABEL;
use crate::stored::{NAMESPACES, ROLE_BINDINGS};

const POD_SECURITY: &str = "pod-security.kubernetes.io/enforce";
/// The name of a team's ResourceQuota, LimitRange and NetworkPolicy.
pub const NAME: &str = "team";
/// What a team's namespace must have. Another object of the kind may cover only some of its Pods.
const PARTS: [(&str, &str); 3] = [
    ("resourcequotas", "ResourceQuota"),
    ("limitranges", "LimitRange"),
    ("networkpolicies.networking.k8s.io", "NetworkPolicy"),
];

/// The Namespace, if it is a team's.
pub fn team<'a>(snapshot: &'a Snapshot, namespace: &str) -> Option<&'a Object> {
    let namespace: &Object = snapshot.find(NAMESPACES, "", namespace)?.object();
    namespace.label(LABEL).is_some().then_some(namespace)
}

/// See the module.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Review {
    /// How many namespaces are teams'.
    pub teams: usize,
    /// What they lack, and names that are used against their owner.
    pub problems: Vec<String>,
    /// Namespaces that are no team's, though people have roles in them.
    pub open: Vec<String>,
}

/// Reviews all namespaces.
pub fn review(snapshot: &Snapshot) -> Review {
    let mut review = Review { problems: contested_names(snapshot), ..Review::default() };
    for namespace in snapshot.list(NAMESPACES, None).map(|record| record.object()) {
        let name = namespace.name();
        if namespace.is_terminating() {
            continue;
        }
        if namespace.label(LABEL).is_none() {
            review.open.extend(has_people(snapshot, name).then(|| name.to_owned()));
            continue;
        }
        review.teams += 1;
        let is_missing = |(storage, _): &(&str, &str)| snapshot.find(storage, name, NAME).is_none();
        let mut lacks: Vec<&str> = PARTS.into_iter().filter(is_missing).map(|(_, kind)| kind).collect();
        if !matches!(namespace.label(POD_SECURITY), Some("baseline" | "restricted")) {
            lacks.push("Pod Security");
        }
        lacks.extend(namespace.annotation(hosts::ANNOTATION).is_none().then_some("list of hosts"));
        if !lacks.is_empty() {
            review.problems.push(format!("team {name} has no {}", lacks.join(", no ")));
        }
    }
    review
}

fn has_people(snapshot: &Snapshot, namespace: &str) -> bool {
    let mut bindings = snapshot.list(ROLE_BINDINGS, Some(namespace));
    bindings.any(|binding| {
        let mut subjects = binding.object().list("subjects").iter();
        subjects.any(|it| it.text("kind") != "ServiceAccount" && !it.text("name").starts_with("system:"))
    })
}

/// Admission refuses these, so they are older than the rules or than a list, or an administrator's.
fn contested_names(snapshot: &Snapshot) -> Vec<String> {
    let mut users: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for record in hosts::users(snapshot) {
        for name in Usage::of(&record.object_once()).hosts().into_iter().filter(|name| *name != "*") {
            users.entry(name.to_owned()).or_default().insert(&record.key().object.namespace);
        }
    }
    let (mut lists, mut problems) = (BTreeMap::new(), Vec::new());
    for (name, namespaces) in &users {
        for namespace in namespaces {
            let lists = lists.entry(*namespace).or_insert_with(|| Lists::read(snapshot, namespace));
            if lists.is_foreign(name) || (namespaces.len() > 1 && !lists.has(name)) {
                problems.push(format!("{namespace} uses the host {name}, which another namespace lists or uses"));
            }
        }
    }
    problems
}

//! The members, claims, nodes and policies that an upgrade would break. Pure.

use std::collections::{BTreeMap, BTreeSet};

use barque_api::Object;
use barque_api::fencing::{ANNOTATION, FENCE, WATCHDOG_CONDITION};
use barque_api::machine::ignores_network_policies;
use barque_api::uniqueness::Access;
use barque_api::validation::Fields as _;

use super::facts::{Affected, Facts, Member, NODES};
use crate::cmd::cluster::version::Release;

pub const PODS: &str = "pods";
pub const CLAIMS: &str = "persistentvolumeclaims";
pub const NETWORK_POLICIES: &str = "networkpolicies.networking.k8s.io";

/// The members that must get the previous release first.
pub fn too_old(facts: &Facts) -> Vec<Affected> {
    // Once a master is upgraded, holding up the rest would not help a node that is left out.
    let is_excused = |member: &Member| member.is_agent && member.is_skipped && (!member.is_up || facts.has_begun());
    let old = facts.members.iter().filter(|member| member.release() == Some(Release::TooOld) && !is_excused(member));
    old.map(|member| Affected::named(member.label(), format!("runs {}", member.version))).collect()
}

/// The node of a Pod that runs or is about to.
fn node_of(pod: &Object) -> Option<&str> {
    let has_ended = pod.is_terminating() || matches!(pod.text(&["status", "phase"]), "Succeeded" | "Failed");
    Some(pod.text(&["spec", "nodeName"])).filter(|node| !node.is_empty() && !has_ended)
}

/// The `ReadWriteOnce` claims that Pods use on several nodes.
pub fn shared_claims(facts: &Facts) -> Vec<Affected> {
    let mut users = BTreeMap::<(String, String), BTreeSet<String>>::new();
    for pod in facts.list(PODS) {
        let Some(node) = node_of(&pod) else { continue };
        for source in pod.at("spec").list("volumes").iter().filter_map(|it| it.given("persistentVolumeClaim")) {
            let claim = (pod.namespace().to_owned(), source.text("claimName").to_owned());
            users.entry(claim).or_default().insert(node.to_owned());
        }
    }
    let shared = users.into_iter().filter(|(_, nodes)| nodes.len() > 1).filter_map(|((namespace, name), nodes)| {
        let claim = facts.objects.find(CLAIMS, &namespace, &name)?.object_once();
        let modes: Vec<String> = claim.at("spec").texts("accessModes").map(str::to_owned).collect();
        let detail = format!("used on {}", Vec::from_iter(nodes).join(", "));
        (Access::of(&modes) == Access::OneNode).then(|| Affected::object(&claim, detail))
    });
    shared.collect()
}

/// An agent that needs a proof reports such a watchdog with the status `False`.
fn relies_on_unproven_watchdog(node: &Object) -> bool {
    node.at("status").list("conditions").iter().any(|condition| {
        ["type", "status", "reason"].map(|key| condition.text(key)) == [WATCHDOG_CONDITION, "True", "WatchdogUnproven"]
    })
}

pub fn has_unproven_watchdogs(facts: &Facts) -> bool {
    facts.list(NODES).any(|node| relies_on_unproven_watchdog(&node))
}

/// The nodes whose fenced Pods fail over only because an unproven watchdog is trusted.
pub fn unproven_watchdogs(facts: &Facts) -> Vec<Affected> {
    let mut fenced = BTreeMap::<String, Vec<String>>::new();
    for pod in facts.list(PODS).filter(|pod| pod.annotation(ANNOTATION) == Some(FENCE)) {
        if let Some(node) = node_of(&pod) {
            fenced.entry(node.to_owned()).or_default().push(format!("{}/{}", pod.namespace(), pod.name()));
        }
    }
    let nodes = facts.list(NODES).filter(|node| relies_on_unproven_watchdog(node));
    nodes
        .filter_map(|node| Some(Affected::object(&node, format!("runs {}", fenced.get(node.name())?.join(", ")))))
        .collect()
}

/// Whether the old masters accept NetworkPolicies that no node enforces.
pub fn accepts_unenforced_policies(facts: &Facts) -> bool {
    let nodes: Vec<_> = facts.list(NODES).collect();
    !facts.old_masters.is_empty() && ignores_network_policies(nodes.iter().map(|node| &**node))
}

pub fn network_policies(facts: &Facts) -> Vec<Affected> {
    facts.list(NETWORK_POLICIES).map(|policy| Affected::object(&policy, "not enforced")).collect()
}

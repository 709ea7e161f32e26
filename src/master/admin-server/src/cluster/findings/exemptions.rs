//! The finding about admission rules that take the built-in controllers for administrators. No I/O.

use barque_admin::findings::{Area, Finding, Severity};
use barque_raft_model::tls::MASTERS_GROUP;
use barque_store::Snapshot;

const KINDS: [&str; 4] = [
    "mutatingadmissionpolicies",
    "mutatingwebhookconfigurations",
    "validatingadmissionpolicies",
    "validatingwebhookconfigurations",
];
const REMEDY: &str = "run `barque cluster config set identities.kubernetes=true`; first see \
    docs/operate/upgrades.md#give-controllers-their-kubernetes-names";

/// One for each policy or webhook configuration that mentions the group. They hold while `identities.kubernetes` is off.
pub fn findings(snapshot: &Snapshot) -> Vec<Finding> {
    let mut found = Vec::new();
    for kind in KINDS {
        let storage = format!("{kind}.admissionregistration.k8s.io");
        for record in snapshot.list(&storage, None) {
            let mut rules = ["spec", "webhooks"].into_iter().filter_map(|field| record.field(&[field]));
            if rules.any(|rule| rule.to_string().contains(MASTERS_GROUP)) {
                let subject = format!("{kind}/{}", record.key().object.name);
                let problem = format!(
                    "{subject} mentions {MASTERS_GROUP}, which includes the controllers that create users' Pods"
                );
                let finding = Finding::new(Area::Api, problem, REMEDY);
                found.push(finding.coded("PolicyMatchesControllers", Severity::Warning).about(subject));
            }
        }
    }
    found
}

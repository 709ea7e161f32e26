//! Flags and fields that were accepted with a warning, and still have no effect.

use barque_admin::findings::{Area, Finding, Severity};
use barque_runtime::ingress::Addon;
use barque_store::{Record, Snapshot};

use super::addons::Addons;

/// Traefik's flags. They are the cluster's, whoever has a team.
pub fn flags(snapshot: &Snapshot) -> Option<Finding> {
    let problems = Vec::from_iter(Addon::of(snapshot)?.flag_problems());
    (!problems.is_empty()).then(|| {
        let problem = format!("the ingress add-on has flags that cannot work: {}", problems.join(". "));
        let remedy = "correct ingress.extraArgs; see docs/applications/ingress.md#flags-that-cannot-work";
        Finding::new(Area::Workloads, problem, remedy).coded("AddonMisconfigured", Severity::Warning).about("ingress")
    })
}

/// One for each object, with its namespace.
pub fn fields(snapshot: &Snapshot, addons: Addons) -> Vec<(&str, Finding)> {
    let mut found = Vec::new();
    if addons.load_balancers {
        for record in snapshot.list("services", None).filter(|record| record.text(&["spec", "type"]) == "LoadBalancer")
        {
            found.extend(finding(record, &barque_controllers::balancer::ignored_annotations(record.object())));
        }
    }
    if let Some(addon) = Addon::of(snapshot) {
        for storage in Addon::RESOURCES {
            for record in snapshot.list(storage, None) {
                found.extend(finding(record, &addon.unserved(storage, record.object())));
            }
        }
    }
    found
}

fn finding<'a>(record: &'a Record, problems: &[String]) -> Option<(&'a str, Finding)> {
    let (first, object) = (problems.first()?, record.object());
    let name = format!("{} {}/{}", object.kind(), object.namespace(), object.name());
    let remedy = "correct its manifest; `barque apply --dry-run` lists all that is ignored";
    let finding = Finding::new(Area::Workloads, format!("{name}: {first}"), remedy);
    Some((object.namespace(), finding.coded("FieldIgnored", Severity::Warning).about(name)))
}

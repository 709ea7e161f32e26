//! The findings in the leader's record. No I/O.

use std::collections::BTreeSet;

use barque_admin::findings::Severity::{self, Critical, Warning};
use barque_admin::findings::{Area, Finding};

use super::record::{Failure, PlacementGroups, Pool, Space, State};

fn finding(code: &str, severity: Severity, problem: impl AsRef<str>, remedy: impl AsRef<str>) -> Finding {
    Finding::new(Area::Storage, problem, remedy).coded(code, severity)
}

pub(super) fn of_failure(failure: &Failure) -> Finding {
    let (code, severity, remedy) = match failure {
        Failure::Unreachable => (
            "CephUnreachable",
            Critical,
            "run `ceph status` on a monitor; check volumes.ceph.monitors, and that ports 3300 and 6789 are open",
        ),
        Failure::Refused(_) => {
            ("CephKeyRefused", Critical, "compare volumes.ceph.user and volumes.ceph.keyFile with `ceph auth ls`")
        }
        Failure::NotChecked(_) => (Finding::NOT_CHECKED, Warning, "if this lasts, see docs/applications/ceph.md"),
    };
    finding(code, severity, failure.to_string(), remedy).about("ceph")
}

/// `pools` are those that the cluster uses.
pub(super) fn of_state(state: &State, pools: &BTreeSet<String>) -> Vec<Finding> {
    let mut all = Vec::new();
    for name in pools {
        if let Some(pool) = state.pools.get(name) {
            all.extend(of_space(name, pool.space).into_iter().chain(of_size(name, pool)).map(|it| it.about(name)));
        } else {
            let remedy = format!("correct its name, or run `ceph osd pool create {name}` and `rbd pool init {name}`");
            all.push(finding("CephPoolMissing", Critical, format!("Ceph has no pool {name}"), remedy).about(name));
        }
    }
    // Ceph's own check waits for a minute.
    if state.placement_groups == PlacementGroups::Inactive {
        let problem = "Ceph has inactive placement groups: reads and writes of their data wait";
        let remedy = "start the OSDs that `ceph osd tree down` lists, and see `ceph health detail`";
        all.push(finding("CephDataUnavailable", Critical, problem, remedy));
    }
    all.extend(state.checks.iter().map(|check| {
        let (code, severity) = (&check.code, if check.is_error { Critical } else { Warning });
        let remedy = format!("see `ceph health detail`; to accept it, run `ceph health mute {code}`");
        finding("CephUnhealthy", severity, format!("Ceph reports {code}: {}", check.summary), remedy).about(code)
    }));
    all
}

fn of_space(name: &str, space: Space) -> Option<Finding> {
    let grow = "add OSDs or delete data; see `ceph osd df`";
    let free = "add OSDs, or delete claims that no Pod mounts; see docs/applications/ceph.md#if-ceph-is-full";
    let (code, severity, what, remedy) = match space {
        Space::Free => return None,
        Space::NearFull => ("CephNearFull", Warning, "is nearly full", grow),
        Space::Full => ("CephFull", Critical, "is full, so writes wait", free),
        Space::QuotaReached => {
            ("CephFull", Critical, "has reached its quota, so writes wait", "raise it with `ceph osd pool set-quota`")
        }
    };
    Some(finding(code, severity, format!("the Ceph pool {name} {what}"), remedy))
}

fn of_size(name: &str, pool: &Pool) -> Option<Finding> {
    let what = match (pool.size, pool.min_size) {
        (1, _) => "keeps only one copy",
        (_, 1) => "acknowledges writes that have only one copy (min_size 1)",
        _ => return None,
    };
    let set = format!("ceph osd pool set {name}");
    let remedy = format!("with OSDs on three machines, run `{set} size 3` and `{set} min_size 2`");
    Some(finding("CephCopiesLow", Warning, format!("the Ceph pool {name} {what}"), remedy))
}

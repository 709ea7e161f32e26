//! Joins the leader's record with the cluster's volumes, for the status and for `barque cluster survive`.

use std::collections::BTreeSet;

use barque_admin::findings::{Area, Finding, Health};
use barque_api::rbd::{SECRET_NAME, SECRET_NAMESPACE};
use barque_api::validation::Fields as _;
use barque_store::tables::DecodeError;
use barque_store::{Snapshot, Term};
use serde_json::Value;

use super::copies::{self, Machines, Verdict, without_port};
use super::record::{Failure, NAME, OBSERVATIONS, State};
use super::{findings, orphans};

/// What is known of the Ceph in `volumes.ceph`.
#[derive(Debug)]
pub struct Outlook {
    outcome: Result<State, Failure>,
    machines: Machines,
    /// Without ports.
    monitors: BTreeSet<String>,
    pools: BTreeSet<String>,
    orphans: Option<Finding>,
}

fn read(snapshot: &Snapshot, term: Option<Term>) -> Result<State, Failure> {
    let why = match OBSERVATIONS.get(snapshot, NAME) {
        Ok(Some(seen)) if Some(seen.term) == term => return seen.outcome,
        Ok(_) if term.is_none() => "the controller ceph-volumes is switched off".to_owned(),
        Ok(_) => "the present leader has no result yet".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(Failure::NotChecked(why))
}

impl Outlook {
    /// `monitors` and `pool` are the setting's. `term` is the present one, or `None` if the duty is switched off.
    pub fn new(snapshot: &Snapshot, term: Option<Term>, monitors: &[String], pool: &str, machines: Machines) -> Self {
        let outcome = read(snapshot, term);
        let reported = outcome.iter().flat_map(|it| &it.monitors).filter_map(|it| it.address).map(|it| it.to_string());
        let monitors = monitors.iter().map(|it| without_port(it).to_owned()).chain(reported).collect();
        let undecodable = |error: DecodeError| Some(findings::of_failure(&Failure::NotChecked(error.to_string())));
        let orphans = orphans::finding(snapshot).unwrap_or_else(undecodable);
        let mut outlook = Self { outcome, machines, monitors, pools: BTreeSet::from([pool.to_owned()]), orphans };
        for source in snapshot.list("persistentvolumes", None).filter_map(|it| it.field(&["spec", "rbd"])) {
            if let Some(pool) = outlook.pool_of(&source) {
                outlook.pools.insert(pool.to_owned());
            }
        }
        outlook
    }

    /// The pool of an `rbd` volume source; `None` if nothing shows that it is in this Ceph.
    pub fn pool_of<'a>(&self, source: &'a Value) -> Option<&'a str> {
        // That Secret's monitors replace the volume's.
        let secret = source.at("secretRef");
        let mut monitors = source.list("monitors").iter().filter_map(Value::as_str);
        let is_here = (secret.text("namespace"), secret.text("name")) == (SECRET_NAMESPACE, SECRET_NAME)
            || monitors.any(|it| self.monitors.contains(without_port(it)));
        is_here.then_some(source.at("pool").as_str().unwrap_or("rbd"))
    }

    /// The pools of the setting and of PersistentVolumes.
    pub fn pools(&self) -> &BTreeSet<String> {
        &self.pools
    }

    /// What would become of a pool without the masters and nodes of these names.
    pub fn judge(&self, pool: &str, lost: &BTreeSet<&str>) -> Verdict {
        match &self.outcome {
            Ok(state) => copies::judge(state, &self.machines, pool, lost),
            Err(failure) => copies::unknown(pool, &failure.to_string()),
        }
    }

    /// Adds the findings, and the line about copies as the summary of [`Area::Storage`].
    pub fn add_to(&self, health: &mut Health) {
        let (found, line) = match &self.outcome {
            Ok(state) => (findings::of_state(state, &self.pools), copies::summary(state, &self.machines, &self.pools)),
            Err(failure) => (vec![findings::of_failure(failure)], "the state of its copies is unknown".to_owned()),
        };
        health.findings.extend(found.into_iter().chain(self.orphans.clone()));
        health.summary.insert(Area::Storage, format!("Ceph: {line}").replace(char::is_control, " "));
    }
}

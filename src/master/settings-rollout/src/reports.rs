//! What each master publishes about its effective settings, and the differences among them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use barque_admin::settings::Progress;
use barque_api::world::World;
use barque_config::ServerConfig;
use barque_config::cluster_settings::compared_sections;
use barque_master_core::records;
use barque_model::member::MemberRole;
use barque_raft::{MemberStatus, RaftStore};
use barque_store::tables::{Table, registry};
use barque_store::{Key, MasterId, Op, Snapshot, Store, StoreError};
use serde::{Deserialize, Serialize};

use super::ranges::Ranges;
use super::versions;

/// By member id.
const TABLE: Table<Report> = Table::new(registry::SETTINGS_REPORTS);
/// Their resource.
pub const REPORTS: &str = TABLE.resource();
const MANUAL: &str = "see docs/operate/cluster-settings.md";

/// What one master publishes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// How far it is with the latest version.
    pub progress: Progress,
    /// Digests by section; one at its default has none. `None` from a master of 0.6.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sections: Option<BTreeMap<String, String>>,
    /// The digests that masters of 0.6.0 compare, which are computed in another way.
    pub digests: BTreeMap<String, String>,
    /// The options that this master lets another one write into the settings; see `migrate`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub settled: Vec<String>,
    /// Its address ranges.
    pub ranges: Ranges,
    /// Why the master does not serve.
    pub conflict: Option<String>,
    /// The options in use that no backup holds, so that a restore can name them.
    pub not_backed_up: Vec<String>,
}

impl Report {
    fn digest(&self, section: &str) -> Option<&String> {
        self.sections.as_ref().unwrap_or(&self.digests).get(section)
    }
}

/// The options that name a program on the master's machine, if they are set.
pub(crate) fn not_backed_up(config: &ServerConfig) -> Vec<String> {
    let has_hook = config.digests().contains_key("addressHook");
    let options = [(!config.fencing.command.is_empty(), "fencing.command"), (has_hook, "addressHook")];
    options.into_iter().filter(|(is_set, _)| *is_set).map(|(_, option)| option.to_owned()).collect()
}

/// A master's report. One that cannot be decoded is that of a master which has applied nothing, for that reason.
pub fn of(snapshot: &Snapshot, id: MasterId) -> Option<Report> {
    TABLE.get(snapshot, &id.to_string()).unwrap_or_else(|error| {
        let progress = Progress { waiting: Some(error.to_string()), ..Progress::default() };
        Some(Report { progress, ..Report::default() })
    })
}

/// Every master but witnesses, by id. One that has never started has no report.
pub fn all(store: &RaftStore) -> Vec<(MemberStatus, Option<Report>)> {
    let snapshot = store.view().snapshot();
    let masters = store.status().members.into_iter().filter(|it| it.member.role != MemberRole::Witness);
    let with_report = |status: MemberStatus| {
        let report = of(&snapshot, status.member.id);
        (status, report)
    };
    masters.map(with_report).collect()
}

/// The reports that there are.
pub fn published(store: &RaftStore) -> Vec<Report> {
    all(store).into_iter().filter_map(|(_, report)| report).collect()
}

/// The masters that are up, and have yet to apply a version.
pub fn behind(store: &RaftStore, version: u64) -> Vec<MasterId> {
    let is_behind = |report: &Report| report.conflict.is_none() && !report.progress.is_done_with(version);
    let behind =
        all(store).into_iter().filter(|(status, report)| status.connected && report.as_ref().is_some_and(is_behind));
    behind.map(|(status, _)| status.member.id).collect()
}

/// The name of a master that has tried a version in vain.
pub fn failed_master(all: &[Report], version: u64) -> Option<String> {
    all.iter().find(|it| it.progress.error(version).is_some()).map(|it| it.progress.name.clone())
}

/// Stores this master's report unless it is current, and deletes those of removed members.
pub async fn publish(store: &RaftStore, world: &World, report: &Report) -> Result<(), StoreError> {
    let snapshot = store.view().snapshot();
    if of(&snapshot, store.id()).as_ref() == Some(report) {
        return Ok(());
    }
    let is_removed =
        |key: &Key| key.object.name.parse().is_ok_and(|id| barque_store::tables::is_removed(&snapshot, MasterId(id)));
    let mut ops: Vec<Op> =
        snapshot.list(REPORTS, None).map(|record| record.key().clone()).filter(is_removed).map(Op::Delete).collect();
    ops.push(TABLE.put(&store.id().to_string(), report));
    records::commit(store, world, Vec::new(), ops).await.map(drop)
}

/// The sections in which a master differs from most others, or in a tie from the first of them.
/// Masters of 0.6.0 can be compared only with each other.
pub fn differences(own: &Report, all: &[Report]) -> Vec<&'static str> {
    let comparable = || all.iter().filter(|report| report.sections.is_some() == own.sections.is_some());
    let differs = |section: &&str| {
        let digests: Vec<Option<&String>> = comparable().map(|report| report.digest(section)).collect();
        let usual = digests.iter().min_by_key(|digest| Reverse(digests.iter().filter(|it| it == digest).count()));
        usual.is_some_and(|usual| *usual != own.digest(section))
    };
    compared_sections().into_iter().filter(differs).collect()
}

fn describe(name: &str, report: Option<&Report>, all: &[Report], latest: u64) -> Vec<String> {
    if let Some(conflict) = report.and_then(|it| it.conflict.as_ref()) {
        return vec![format!("{name} does not serve: {conflict}; correct its file and restart it")];
    }
    let progress = report.map(|it| it.progress.clone()).unwrap_or_default();
    let mut found = Vec::new();
    if let Some(error) = progress.error(latest) {
        found.push(format!("{name} cannot use version {latest} of the cluster's settings: {error}"));
    } else if progress.version < latest {
        let why = progress.waiting.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
        found.push(format!("{name} has not applied version {latest} of the cluster's settings yet{why}"));
    }
    let sections = report.map(|report| differences(report, all)).unwrap_or_default();
    if !sections.is_empty() {
        let own = Some(progress.overridden.join(", ")).filter(|options| !options.is_empty());
        let own = own.map(|options| format!(" (its file overrides {options})")).unwrap_or_default();
        let sections = sections.join(", ");
        found.push(format!("the settings of {name} differ from those of other masters in {sections}{own}; {MANUAL}"));
    }
    found
}

/// Lines for `barque cluster status`.
pub fn problems(store: &RaftStore) -> Vec<String> {
    let latest = match versions::latest(&store.view().snapshot()) {
        Ok(latest) => latest.map_or(0, |latest| latest.version),
        Err(error) => return vec![error.to_string()],
    };
    let (masters, reports) = (all(store), published(store));
    masters
        .iter()
        .flat_map(|(status, report)| describe(&status.member.name, report.as_ref(), &reports, latest))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(digests: &[(&str, &str)]) -> Report {
        let digests = digests.iter().map(|&(section, digest)| (section.to_owned(), digest.to_owned())).collect();
        Report { sections: Some(digests), ..Report::default() }
    }

    #[test]
    fn a_master_of_0_6_0_is_compared_only_with_its_like() {
        let old =
            |digest: &str| Report { digests: [("vip".to_owned(), digest.to_owned())].into(), ..Report::default() };
        let all = [old("a"), old("b"), report(&[("auth", "c")])];
        let found: Vec<_> = all.iter().map(|own| differences(own, &all)).collect();
        assert_eq!(found, [vec![], vec!["vip"], vec![]]);
    }

    #[test]
    fn the_minority_is_named_and_in_a_tie_the_later_master() {
        let all = [report(&[("auth", "a")]), report(&[("vip", "v")]), report(&[("auth", "a"), ("vip", "v")])];
        let found: Vec<_> = all.iter().map(|own| differences(own, &all)).collect();
        assert_eq!(found, [vec!["vip"], vec!["auth"], vec![]]);
        assert!(differences(&all[0], &all[..2]).is_empty());
        assert_eq!(differences(&all[1], &all[..2]), ["auth", "vip"]);
    }

    #[test]
    fn a_failure_stops_only_its_own_version() {
        let failure = Some(barque_admin::settings::Failure { version: 2, error: String::new() });
        let progress = Progress { name: "m2".to_owned(), failure, ..Progress::default() };
        let all = [Report::default(), Report { progress, ..Report::default() }];
        assert_eq!([2, 3].map(|version| failed_master(&all, version)), [Some("m2".to_owned()), None]);
    }

    #[test]
    fn a_master_without_a_report_is_a_problem_only_if_the_cluster_has_settings() {
        assert!(describe("m2", None, &[report(&[("auth", "a")])], 0).is_empty());
        assert_eq!(describe("m2", None, &[], 3), ["m2 has not applied version 3 of the cluster's settings yet"]);
    }
}

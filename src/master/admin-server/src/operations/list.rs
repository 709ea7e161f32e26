//! The one list of unfinished operations. No I/O.
//!
//! An operation that a command drives has an [`Entry`]. The others are read from the records that drive them, so
//! that the list cannot disagree with those, also after a restore.

use barque_admin::network::abridged;
use barque_admin::operations::{Kind, Operation};
use barque_api::volume_move::{Move, Phase};
use barque_model::member::MemberRole;
use barque_raft::MemberStatus;
use barque_settings_rollout::{reports, versions};
use barque_store::Snapshot;
use barque_store::tables::registry::{CA_ROTATIONS, KEY_ROTATIONS};
use barque_store::tables::{DecodeError, Table, registry};
use serde::{Deserialize, Serialize};

/// By [`Entry::name`].
pub(super) const ENTRIES: Table<Entry> = Table::new(registry::OPERATIONS);

/// An operation that a command has begun.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Entry {
    pub kind: Kind,
    /// The replaced member, or the flags of an upgrade.
    pub subject: String,
    pub user: String,
    /// The store's revision when it was begun or resumed.
    pub requested_at: u64,
    pub updated: String,
    pub progress: String,
    /// It stays until the next of its kind, so that its command stops instead of reporting success.
    pub is_cancelled: bool,
    /// The service that an upgrade has rolled back, and why. The timeline records this line when it appears.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback: Option<String>,
}

impl Entry {
    /// Only replacements can be several at once.
    pub fn name(kind: Kind, subject: &str) -> String {
        if kind == Kind::Replacement { format!("{kind}-{subject}") } else { kind.to_string() }
    }
}

/// An item of the list.
pub(super) struct Unfinished {
    pub operation: Operation,
    /// False between the steps of a rotation, and for a rollout that waits only for masters that are down.
    pub excludes_others: bool,
}

fn driven(kind: Kind, subject: &str, progress: &str) -> Operation {
    let mut operation = Operation::new(kind, subject, progress);
    let cancel = format!("barque cluster cancel {kind}");
    (operation.resume, operation.cancel) = match kind {
        Kind::Upgrade => {
            (Some(format!("barque cluster upgrade {subject}")), Some("barque cluster upgrade --abort".to_owned()))
        }
        Kind::KeyRotation => (Some("barque cluster rotate-keys".to_owned()), Some(cancel)),
        Kind::CaRotation => (Some("barque cluster rotate-ca --all".to_owned()), Some(cancel)),
        _ => (None, Some(cancel)),
    };
    operation
}

fn settings(snapshot: &Snapshot, members: &[MemberStatus]) -> Result<Option<Unfinished>, DecodeError> {
    let Some(latest) = versions::latest(snapshot)? else { return Ok(None) };
    let reported = members.iter().filter_map(|it| Some((it, reports::of(snapshot, it.member.id)?)));
    let behind: Vec<_> =
        reported.filter(|(_, it)| it.conflict.is_none() && it.progress.version < latest.version).collect();
    let failed = behind.iter().find(|(_, report)| report.progress.error(latest.version).is_some());
    let progress = match failed {
        Some((status, _)) => format!("{} cannot use it", status.member.name),
        None if !behind.is_empty() => {
            let why = behind.iter().find_map(|(_, report)| report.progress.waiting.as_ref());
            let names = abridged(behind.iter().map(|(status, _)| status.member.name.clone()));
            format!("waiting for {names}{}", why.map(|why| format!(" ({why})")).unwrap_or_default())
        }
        None if latest.unconfirmed => "it is undone unless its author confirms it".to_owned(),
        None => return Ok(None),
    };
    let excludes_others = latest.unconfirmed || (failed.is_none() && behind.iter().any(|(it, _)| it.connected));
    let mut operation = Operation::new(Kind::Settings, latest.version.to_string(), progress);
    (operation.user, operation.updated) = (Some(latest.user), Some(latest.time));
    operation.cancel = Some("barque cluster config undo".to_owned());
    Ok(Some(Unfinished { operation, excludes_others }))
}

fn joins(members: &[MemberStatus]) -> impl Iterator<Item = Unfinished> {
    members.iter().filter(|it| !it.voter && it.member.role != MemberRole::Learner).map(|status| {
        let name = &status.member.name;
        let progress = if status.connected { "it is catching up" } else { "waiting for its master to start" };
        let mut operation = Operation::new(Kind::Join, name, progress);
        operation.cancel = Some(format!("barque cluster remove {name}"));
        Unfinished { operation, excludes_others: true }
    })
}

fn moves(snapshot: &Snapshot) -> impl Iterator<Item = Unfinished> {
    snapshot.list("persistentvolumes", None).filter_map(|record| {
        let Move { phase, from, to, .. } = Move::of(record.object())?;
        let [namespace, claim] = ["namespace", "name"].map(|field| record.object().text(&["spec", "claimRef", field]));
        let command = format!("barque volume move {claim} -n {namespace}");
        let (resume, cancel) = (Some(format!("{command} --to {to}")), Some(format!("{command} --cancel")));
        let (progress, resume, cancel) = match phase {
            Phase::Copying => (format!("its Pods are stopped for the copy from {from} to {to}"), resume, cancel),
            Phase::Switched => (format!("it is on {to}, and its old directory on {from} remains"), resume, None),
            Phase::Cancelled => (format!("it stays on {from}, and a copy on {to} may remain"), cancel, None),
        };
        let mut operation = Operation::new(Kind::VolumeMove, format!("{namespace}/{claim}"), progress);
        (operation.resume, operation.cancel) = (resume, cancel);
        Some(Unfinished { operation, excludes_others: phase == Phase::Copying })
    })
}

/// `trusted_cas` is the number of CAs that this master trusts, or 1 if Barque cannot rotate them.
pub(super) fn unfinished(
    snapshot: &Snapshot,
    members: &[MemberStatus],
    trusted_cas: usize,
) -> Result<Vec<Unfinished>, DecodeError> {
    let mut all = Vec::new();
    for (_, entry) in ENTRIES.all(snapshot)?.into_iter().filter(|(_, entry)| !entry.is_cancelled) {
        let mut operation = driven(entry.kind, &entry.subject, &entry.progress);
        (operation.user, operation.updated) = (Some(entry.user), Some(entry.updated));
        all.push(Unfinished { operation, excludes_others: true });
    }
    for (kind, has_begun, progress) in [
        // A restore drops the record, and keeps both CAs.
        (Kind::CaRotation, snapshot.count(CA_ROTATIONS.resource) > 0 || trusted_cas > 1, "the old CA is still trusted"),
        (Kind::KeyRotation, snapshot.count(KEY_ROTATIONS.resource) > 0, "the masters still have the former key"),
    ] {
        if has_begun && all.iter().all(|it| it.operation.kind != kind) {
            all.push(Unfinished { operation: driven(kind, "", progress), excludes_others: false });
        }
    }
    if !super::ca_record::can_be_cancelled(snapshot)? {
        for it in all.iter_mut().filter(|it| it.operation.kind == Kind::CaRotation) {
            it.operation.cancel = None;
        }
    }
    all.extend(settings(snapshot, members)?.into_iter().chain(joins(members)).chain(moves(snapshot)));
    Ok(all)
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_raft_model::options::Member;
    use barque_store::{Draft, MasterId, Op};
    use serde_json::{Value, json};

    use super::*;

    fn member(id: u64, voter: bool, connected: bool) -> MemberStatus {
        let member = Member { id: MasterId(id), name: format!("m{id}"), ..Member::default() };
        MemberStatus { member, voter, connected, lag: None }
    }

    fn listed(snapshot: &Snapshot, members: &[MemberStatus], cas: usize) -> Vec<(Kind, bool)> {
        unfinished(snapshot, members, cas).unwrap().iter().map(|it| (it.operation.kind, it.excludes_others)).collect()
    }

    #[test]
    fn a_rotation_excludes_others_only_while_a_step_is_under_way() {
        let mut snapshot = Snapshot::default();
        assert_eq!(listed(&snapshot, &[member(1, true, true)], 1), []);
        assert_eq!(listed(&snapshot, &[member(1, false, false)], 2), [(Kind::CaRotation, false), (Kind::Join, true)]);
        let entry = json!({"kind": "ca-rotation", "subject": "", "user": "u", "requestedAt": 1, "updated": "",
                           "progress": "", "isCancelled": false});
        let entry: Entry = serde_json::from_value(entry).unwrap();
        snapshot.stage(&ENTRIES.put("ca-rotation", &entry));
        assert_eq!(listed(&snapshot, &[], 2), [(Kind::CaRotation, true)]);
        snapshot.stage(&ENTRIES.put("ca-rotation", &Entry { is_cancelled: true, ..entry }));
        assert_eq!(listed(&snapshot, &[], 1), []);
    }

    #[test]
    fn a_rollout_that_waits_for_a_dead_master_holds_nothing_up() {
        let mut snapshot = Snapshot::default();
        let version = versions::Version { version: 2, ..versions::Version::default() };
        versions::append(&snapshot, &version).1.iter().for_each(|op| snapshot.stage(op));
        let reports: Table<Value> = Table::new(registry::SETTINGS_REPORTS);
        snapshot.stage(&reports.put("1", &json!({"progress": {"version": 2}})));
        snapshot.stage(&reports.put("2", &json!({"progress": {"version": 1}})));
        for is_up in [true, false] {
            let members = [member(1, true, true), member(2, true, is_up)];
            assert_eq!(listed(&snapshot, &members, 1), [(Kind::Settings, is_up)]);
        }
        assert_eq!(listed(&snapshot, &[member(1, true, true)], 1), []);
    }

    /// See `docs/internals/packaging.md`.
    #[test]
    fn an_upgrade_that_a_release_began_is_listed_whole() {
        let releases = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/data/releases")).unwrap();
        let all = releases.map(|release| release.unwrap().path().join("node/records.json"));
        let files: Vec<_> = all.filter(|file| file.exists()).collect();
        assert!(!files.is_empty(), "no release has records");
        for file in files {
            let tables: Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
            let stored = &tables[ENTRIES.resource()][0];
            let object = Object::from_value(stored.clone()).unwrap();
            let mut snapshot = Snapshot::default();
            snapshot.stage(&Op::Put(ENTRIES.key(object.name()), Draft::encode(&object)));

            let entry = ENTRIES.get(&snapshot, &Entry::name(Kind::Upgrade, "")).unwrap().unwrap();
            let again = json!(entry);
            for (field, value) in stored["value"].as_object().unwrap() {
                assert_eq!(&again[field], value, "{field}");
            }
            assert_eq!((entry.user.as_str(), entry.progress.as_str()), ("barque-admin", "staging"));
            assert_eq!(listed(&snapshot, &[], 1), [(Kind::Upgrade, true)]);
            let resume = unfinished(&snapshot, &[], 1).unwrap().remove(0).operation.resume;
            assert_eq!(resume.as_deref(), Some("barque cluster upgrade --binary barque"));
        }
    }
}

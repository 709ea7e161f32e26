//! What a restore changes besides the objects, to be shown before it writes. No I/O.

use std::collections::BTreeSet;
use std::fmt;

use barque_admin::network::abridged;
use barque_backup::{History, stored_keys};
use barque_raft_model::backup::Header;
use barque_raft_model::epoch::Epoch;
use barque_raft_model::options::Member;
use barque_settings_rollout::{read_settings, reports};
use barque_store::Snapshot;
use barque_store::tables::DecodeError;
use barque_store::tables::registry::{REVOKED_KEYS, REVOKED_NODES, VOLUME_BACKUPS};
use serde::Serialize;
use serde_json::Value;

use crate::restore::last_seen::{LastSeen, is_lifted, names};

/// The sections of the settings in which any change may weaken the cluster.
const PROTECTIVE: [&str; 6] = ["admission", "audit", "auth", "backup", "failover", "wireguard"];

/// Where a backup is restored.
#[derive(Debug, Clone, Copy)]
pub enum Target<'a> {
    /// On these members, which keep their files.
    SameMachines(&'a [Member]),
    /// On one new master.
    NewMachines,
}

/// One thing that differs after a restore, or that does not although the backup does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// `members`, `nodes`, `settings`, `keys`, `revocations` or `volumes`.
    pub topic: &'static str,
    /// What happens.
    pub text: String,
    /// Whether the cluster may be less protected afterwards.
    pub weakens: bool,
}

/// All of them.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Preview {
    /// What the backup was compared with, if anything here is newer.
    pub compared_with: Option<String>,
    /// By topic.
    pub differences: Vec<Difference>,
}

impl fmt::Display for Preview {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.compared_with {
            Some(source) if self.differences.is_empty() => {
                writeln!(f, "Members, settings, keys and revocations are as in {source}.")?;
            }
            Some(source) => writeln!(f, "Compared with {source}:")?,
            None => writeln!(f, "Nothing here is newer than this backup, so it was not compared:")?,
        }
        for Difference { topic, text, weakens } in &self.differences {
            writeln!(f, "{} {topic}: {}", if *weakens { '!' } else { ' ' }, text.replace(char::is_control, " "))?;
        }
        Ok(())
    }
}

/// The names of those in `all` that are not among `others`.
fn only_in(all: &[Member], others: &[Member]) -> BTreeSet<String> {
    all.iter().filter(|it| others.iter().all(|other| other.id != it.id)).map(|it| it.name.clone()).collect()
}

/// A file's content may be a secret.
fn shown(value: Option<&Value>) -> String {
    match value {
        None => "its default".to_owned(),
        Some(value) if value.get("content").is_some() => "the file in the backup".to_owned(),
        Some(value) => value.to_string(),
    }
}

impl Preview {
    /// Adds a difference.
    pub fn add(&mut self, topic: &'static str, weakens: bool, text: impl Into<String>) {
        self.differences.push(Difference { topic, text: text.into(), weakens });
    }

    fn add_for(&mut self, topic: &'static str, weakens: bool, text: &str, names: BTreeSet<String>) {
        if !names.is_empty() {
            self.add(topic, weakens, format!("{text}: {}", abridged(names)));
        }
    }

    pub(crate) fn new(
        header: &Header,
        backup: &Snapshot,
        seen: Option<&LastSeen>,
        target: Target<'_>,
    ) -> Result<Self, DecodeError> {
        let mut preview = Self { compared_with: seen.map(|seen| seen.source.clone()), differences: Vec::new() };
        let (latest, members) = seen.map_or((backup, &header.members), |seen| (&seen.records, &seen.members));
        match target {
            Target::SameMachines(after) => {
                preview.add_for("members", false, "not in the backup, and kept", only_in(after, &header.members));
                let removed = "removed; run `barque reset` there, and join again";
                preview.add_for("members", false, removed, only_in(members, after));
                preview.add_for("members", true, "removed since, and members again", only_in(after, members));
            }
            Target::NewMachines => {
                preview.add_for("members", false, "removed and revoked", only_in(members, &[]));
                let used = members.iter().filter_map(|member| reports::of(latest, member.id));
                let options = used.flat_map(|report| report.not_backed_up).collect();
                preview.add_for("settings", true, "off until you set them in each new master's file", options);
            }
        }
        let Some(seen) = seen else {
            let text = format!("those made after {} are undone, as are later settings; repeat them", header.taken_at);
            preview.add("revocations", true, text);
            return Ok(preview);
        };
        let joined = &seen.nodes - &names(backup, "nodes");
        preview.add_for("nodes", true, "joined after the backup, so unique Pods do not wait for them", joined);
        preview.settings(backup, seen)?;
        if let Some(key) = stored_keys::current(&seen.records)?
            && stored_keys::current(backup)?.is_some_and(|old| old != key)
        {
            preview.add("keys", false, format!("the recovery key has been rotated, and stays {}", key.id()));
        }
        preview.revocations(backup, seen);
        let later = History::of(&seen.records)?;
        let has_gone_on = later.epoch() > Epoch::of(header.term).0 && later.copy_of.is_none();
        if has_gone_on && matches!(target, Target::NewMachines) && backup.count(VOLUME_BACKUPS.resource) > 0 {
            let text = "the cluster was restored or recovered after this backup, and the claims get no data from \
                        after that. To keep that data, restore the later backup instead";
            preview.add("volumes", true, text);
        }
        Ok(preview)
    }

    fn settings(&mut self, backup: &Snapshot, seen: &LastSeen) -> Result<(), DecodeError> {
        let present = read_settings(&seen.records)?.unwrap_or_default();
        let Some(old) = read_settings(backup)? else { return Ok(()) };
        let changed = old.without_retired().changes_since(&present.without_retired());
        for option in &changed {
            let weakens = PROTECTIVE.iter().any(|section| option.split('.').next() == Some(*section));
            self.add("settings", weakens, format!("{option} goes back to {}", shown(old.get(option))));
        }
        if !changed.is_empty() {
            self.add("settings", false, "`barque cluster config undo` brings the later ones back");
        }
        Ok(())
    }

    fn revocations(&mut self, backup: &Snapshot, seen: &LastSeen) {
        let (mut kept, mut lifted) = (BTreeSet::new(), BTreeSet::new());
        for record in [REVOKED_NODES, REVOKED_KEYS].iter().flat_map(|table| seen.records.list(table.resource, None)) {
            let name = &record.key().object.name;
            if backup.get(record.key()).is_some_and(|old| old.revision() == record.revision()) {
                continue;
            }
            if &*record.key().resource == REVOKED_KEYS.resource {
                kept.insert(format!("the certificate of {}", record.text(&["subject"])));
            } else if is_lifted(record, backup) {
                lifted.insert(name.to_string());
            } else {
                kept.insert(format!("node {name}"));
            }
        }
        self.add_for("revocations", false, "made after the backup, and kept", kept);
        self.add_for("revocations", true, "these deleted nodes come back, and their certificates work again", lifted);
        let readmitted = &names(backup, REVOKED_NODES.resource) - &names(&seen.records, REVOKED_NODES.resource);
        let effect = "these nodes are revoked again, until `barque cluster readmit NODE --certificate FILE`";
        self.add_for("revocations", false, effect, readmitted);
    }
}

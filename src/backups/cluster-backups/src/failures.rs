//! Failing backups as records in the store, so that every master's status names them.
//! While backups work there is no record, and nothing is written.

use barque_api::world::World;
use barque_master_core::records;
use barque_raft::RaftStore;
use barque_raft_model::options::Member;
use barque_store::tables::{Table, registry};
use barque_store::{MasterId, Snapshot, Store};
use tracing::debug;

const FAILURES: Table<String> = Table::new(registry::BACKUP_FAILURES);

/// What can fail.
#[derive(Clone, Copy)]
pub enum Step {
    /// Into the directory.
    Write,
    /// To the bucket.
    Upload,
}

impl Step {
    fn verb(self) -> &'static str {
        match self {
            Self::Write => "write",
            Self::Upload => "upload",
        }
    }

    fn name(self, master: MasterId) -> String {
        format!("{master}-{}", self.verb())
    }

    fn failure(self, snapshot: &Snapshot, master: MasterId) -> Option<String> {
        FAILURES.get(snapshot, &self.name(master)).unwrap_or_else(|error| Some(error.to_string()))
    }
}

/// Records why this master's step fails, or that it works. If that fails, the next call repeats it.
pub async fn record(store: &RaftStore, world: &World, step: Step, failure: Option<String>) {
    if step.failure(&store.view().snapshot(), store.id()) == failure {
        return;
    }
    let name = step.name(store.id());
    let op = match failure {
        Some(why) => FAILURES.put(&name, &why),
        None => FAILURES.delete(&name),
    };
    if let Err(error) = records::commit(store, world, Vec::new(), vec![op]).await {
        debug!(%error, "recording the state of backups failed");
    }
}

/// Lines for the cluster's status.
pub fn problems(snapshot: &Snapshot, members: &[Member], step: Step) -> Vec<String> {
    let line =
        |it: &Member| Some(format!("{} fails to {} backups: {}", it.name, step.verb(), step.failure(snapshot, it.id)?));
    members.iter().filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_of_current_members_are_problems() {
        let mut snapshot = Snapshot::default();
        for id in [1, 2] {
            snapshot.stage(&FAILURES.put(&Step::Upload.name(MasterId(id)), &"no bucket".to_owned()));
        }
        let member = Member { id: MasterId(1), name: "m1".to_owned(), ..Member::default() };
        assert_eq!(problems(&snapshot, &[member], Step::Upload), ["m1 fails to upload backups: no bucket"]);
    }
}

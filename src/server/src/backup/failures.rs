//! Failing backups as records in the store, so that every master's status names them.
//! While backups work there is no record, and nothing is written.

use barque_api::world::World;
use barque_raft::{Member, RaftStore};
use barque_store::{Key, MasterId, Op, Snapshot, Store};
use tracing::debug;

use crate::records;

/// Not served by the API.
const RESOURCE: &str = "backupfailures.barque";

/// What can fail.
#[derive(Clone, Copy)]
pub enum Step {
    Write,
    Upload,
}

impl Step {
    fn verb(self) -> &'static str {
        match self {
            Self::Write => "write",
            Self::Upload => "upload",
        }
    }

    fn key(self, master: MasterId) -> Key {
        Key::new(RESOURCE, "", format!("{master}-{}", self.verb()))
    }

    fn failure(self, snapshot: &Snapshot, master: MasterId) -> Option<String> {
        records::read(snapshot.get(&self.key(master))?)
    }
}

/// Records why this master's step fails, or that it works. If that fails, the next call repeats it.
pub async fn record(store: &RaftStore, world: &World, step: Step, failure: Option<String>) {
    if step.failure(&store.view().snapshot(), store.id()) == failure {
        return;
    }
    let key = step.key(store.id());
    let op = match failure {
        Some(why) => records::put(key, &why),
        None => Op::Delete(key),
    };
    if let Err(error) = records::commit(store, world, Vec::new(), vec![op]).await {
        debug!(%error, "recording the state of backups failed");
    }
}

/// Lines for the cluster's status.
pub fn problems(snapshot: &Snapshot, members: &[Member]) -> Vec<String> {
    let mut found = Vec::new();
    for member in members {
        for step in [Step::Write, Step::Upload] {
            if let Some(why) = step.failure(snapshot, member.id) {
                found.push(format!("{} fails to {} backups: {why}", member.name, step.verb()));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_of_current_members_are_problems() {
        let mut snapshot = Snapshot::default();
        for id in [1, 2] {
            snapshot.stage(&records::put(Step::Upload.key(MasterId(id)), &"no bucket"));
        }
        let member = Member { id: MasterId(1), name: "m1".to_owned(), ..Member::default() };
        assert_eq!(problems(&snapshot, &[member]), ["m1 fails to upload backups: no bucket"]);
    }
}

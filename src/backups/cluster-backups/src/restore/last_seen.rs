//! The cluster as it was last seen where a restore runs, and what of that does not go back in time.
//!
//! Objects and settings go back. Member ids, revocations and recovery keys do not: to undo those would let
//! in whoever was locked out. The settings keep their history, so that `config undo` reverts the restore's change.

use std::collections::BTreeSet;

use barque_api::world::World;
use barque_backup::stored_keys;
use barque_pki::revocation::records::RevokedNode;
use barque_raft::Options;
use barque_raft::recovery::{self, RecoveryError};
use barque_raft_model::options::Member;
use barque_settings_rollout::versions;
use barque_store::tables::registry::{
    self, JOINED_NODES, MEMBERS, RECOVERY_KEYS, REVOKED_KEYS, REVOKED_NODES, SETTINGS,
};
use barque_store::tables::{ChargedTo, DecodeError, OnRestore};
use barque_store::{Draft, Limits, Op, Record, Replica, Restored, Snapshot};

/// A master's present data, or a newer backup.
pub struct LastSeen {
    /// Where it is from, for people.
    pub(crate) source: String,
    pub(crate) cluster_id: String,
    pub(crate) members: Vec<Member>,
    /// Only the internal records.
    pub(crate) records: Snapshot,
    pub(crate) nodes: BTreeSet<String>,
}

pub(crate) fn names(snapshot: &Snapshot, resource: &str) -> BTreeSet<String> {
    snapshot.list(resource, None).map(|record| record.key().object.name.to_string()).collect()
}

pub(crate) fn put(record: &Record) -> Op {
    Op::Put(record.key().clone(), Draft::encode(&record.object_once()))
}

/// Whether a revocation is only the result of deleting a Node that the backup brings back.
pub(crate) fn is_lifted(revocation: &Record, backup: &Snapshot) -> bool {
    let RevokedNode { deleted, admitted_keys } = RevokedNode::of(revocation);
    deleted && admitted_keys.is_empty() && backup.find("nodes", "", &revocation.key().object.name).is_some()
}

impl LastSeen {
    pub(crate) fn new(source: String, cluster_id: String, members: Vec<Member>, snapshot: &Snapshot) -> Self {
        let of_cluster = registry::ALL.iter().filter(|table| table.charged_to == ChargedTo::Cluster);
        let objects = of_cluster.flat_map(|table| snapshot.list(table.resource, None)).cloned().collect();
        let mut replica = Replica::new(Limits::default());
        replica.restore(Restored { revision: snapshot.revision(), objects, ..Restored::default() });
        Self { source, cluster_id, members, records: replica.state().clone(), nodes: names(snapshot, "nodes") }
    }

    /// Reads the data of a master that does not run. `None` if it has none.
    pub fn of_master(options: &Options) -> Result<Option<Self>, RecoveryError> {
        if options.witness || !recovery::exchange::is_occupied(&options.data_dir) {
            return Ok(None);
        }
        let (found, snapshot) = match recovery::inspect_state(options) {
            Err(RecoveryError::Empty { .. }) => return Ok(None),
            found => found?,
        };
        let members = found.members.into_iter().map(|(member, _)| member).collect();
        Ok(Some(Self::new("this master's data".to_owned(), found.cluster_id, members, &snapshot)))
    }

    /// The members.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The recovery key with this id, if the cluster has ever had it.
    pub fn recovery_key(&self, id: &str) -> Result<Option<barque_backup::RecoveryKey>, DecodeError> {
        stored_keys::find(&self.records, id)
    }

    /// What describes the masters' machines, for a restore that keeps them.
    pub(crate) fn machine_records(&self) -> impl Iterator<Item = Op> {
        let tables = registry::ALL.iter().filter(|table| table.on_restore == OnRestore::DropOnNewMachines);
        tables.flat_map(|table| self.records.list(table.resource, None)).map(|record| put(record))
    }

    /// The changes to a backup that keep what must not go back.
    pub(crate) fn protections(&self, backup: &Snapshot) -> Result<Vec<Op>, DecodeError> {
        let mut ops = Vec::new();
        if let Some(current) = stored_keys::current(&self.records)? {
            ops.extend(stored_keys::replace(backup, &current)?.1);
        }
        for table in [MEMBERS, JOINED_NODES, REVOKED_KEYS, RECOVERY_KEYS] {
            ops.extend(self.records.list(table.resource, None).map(|record| put(record)));
        }
        let nodes = self.records.list(REVOKED_NODES.resource, None);
        ops.extend(nodes.filter(|record| !is_lifted(record, backup)).map(|record| put(record)));
        Ok(ops)
    }

    /// The present history of the settings, and after it those of the backup, if it has any.
    pub(crate) fn settings(&self, backup: &Snapshot, world: &World) -> Result<Vec<Op>, DecodeError> {
        let Some(present) = versions::latest(&self.records)? else { return Ok(Vec::new()) };
        let mut ops: Vec<Op> = backup.list(SETTINGS.resource, None).map(|it| Op::Delete(it.key().clone())).collect();
        ops.extend(self.records.list(SETTINGS.resource, None).map(|record| put(record)));
        if let Some(old) = versions::latest(backup)?.filter(|old| old.settings != present.settings) {
            let next = versions::next(&self.records, world, "barque", "restore", old.settings)?;
            ops.extend(versions::append(&self.records, &versions::Version { unconfirmed: old.unconfirmed, ..next }).1);
        }
        Ok(ops)
    }
}

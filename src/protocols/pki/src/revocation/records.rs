//! Revocations as they are stored. No kind of the API uses these resources.

use barque_store::tables::{self, Table, registry};
use barque_store::{FEATURES, MasterId, Op, Precondition, Record, Snapshot};
use serde::{Deserialize, Serialize};
use serde_json::Value;

const NODES: Table<RevokedNode> = Table::new(registry::REVOKED_NODES);
const KEYS: Table<RevokedKey> = Table::new(registry::REVOKED_KEYS);
/// [`RevokedNode`]s, by node name.
pub const REVOKED_NODES: &str = NODES.resource();
/// [`RevokedKey`]s, by [`Credential::key`](crate::revocation::Credential::key).
pub const REVOKED_KEYS: &str = KEYS.resource();
/// The member register, which `barque-raft` writes.
pub(crate) const MEMBERS: &str = tables::MEMBERS.resource();
/// From this feature level on, every master enforces revocations.
pub const FEATURE_LEVEL: u64 = 3;
/// The annotation of a Node that an agent has registered.
const REGISTERED: &str = "barque.dev/agent-labels";

/// Whether the cluster has reached [`FEATURE_LEVEL`].
pub fn is_enforced(snapshot: &Snapshot) -> bool {
    let record = snapshot.find(FEATURES, "", "level");
    record.and_then(|record| record.object().get(&["level"]).and_then(Value::as_u64)) >= Some(FEATURE_LEVEL)
}

/// Ids and names of the members whose certificates are refused.
pub fn removed_members(snapshot: &Snapshot) -> Vec<(MasterId, String)> {
    let removed = snapshot.list(MEMBERS, None).filter_map(|record| {
        let id = MasterId(record.key().object.name.parse().ok()?);
        tables::is_removed(snapshot, id).then(|| (id, record.text(&["member"])))
    });
    removed.collect()
}

/// A node name whose certificates are refused.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RevokedNode {
    /// Whether deleting the Node revoked it, rather than a command.
    pub deleted: bool,
    /// The exceptions: keys admitted after the revocation.
    pub admitted_keys: Vec<String>,
}

impl RevokedNode {
    /// Reads a record. One that cannot be decoded admits no key.
    pub fn of(record: &Record) -> Self {
        NODES.decode(record).unwrap_or_default()
    }

    /// The revocation of a name, if there is one.
    pub fn find(snapshot: &Snapshot, node: &str) -> Option<Self> {
        snapshot.find(REVOKED_NODES, "", node).map(|record| Self::of(record))
    }

    /// The op that stores it.
    pub fn put(&self, node: &str) -> Op {
        NODES.put(node, self)
    }
}

/// The key of a revoked client certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RevokedKey {
    /// The certificate's common name, for listings.
    pub subject: String,
}

impl RevokedKey {
    /// Reads a record. One that cannot be decoded revokes its key all the same.
    pub fn of(record: &Record) -> Self {
        KEYS.decode(record).unwrap_or_default()
    }

    /// The op that stores it.
    pub fn put(&self, key: &str) -> Op {
        KEYS.put(key, self)
    }
}

/// The op that goes with the deletion of a Node. A Node that never had an agent
/// leaves no record.
pub fn on_node_deletion(snapshot: &Snapshot, node: &Record) -> Option<Op> {
    let name = &*node.key().object.name;
    let had_agent = node.object().annotation(REGISTERED).is_some() || RevokedNode::find(snapshot, name).is_some();
    (had_agent && is_enforced(snapshot)).then(|| RevokedNode { deleted: true, admitted_keys: Vec::new() }.put(name))
}

/// Replaces the admitted keys of a [`RevokedNode`], unless it changes meanwhile.
pub fn admit(record: &Record, admitted_keys: Vec<String>) -> (Precondition, Op) {
    let op = RevokedNode { admitted_keys, ..RevokedNode::of(record) }.put(&record.key().object.name);
    (Precondition::Revision(record.key().clone(), record.revision()), op)
}

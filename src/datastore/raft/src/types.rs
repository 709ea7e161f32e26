//! The types with which openraft is instantiated.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use barque_model::member::MemberRole;
use barque_raft_model::options::Member;
use barque_store::codec::{self, CodecError};
use barque_store::{MasterId, Op, Txn, TxnOutcome};
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::features::{COMPRESSED_ENTRIES, FIRST_LEVEL};

openraft::declare_raft_types!(
    /// What openraft is instantiated with. Leader ids are the standard ones:
    /// at most one leader per term, so that a term is a fence by itself.
    pub TypeConfig:
        D = Batch,
        R = Reply,
        NodeId = u64,
        Node = PeerNode,
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<Self::Term, Self::NodeId>,
);

pub(crate) type Raft = openraft::Raft<TypeConfig, crate::state::StateMachine>;
pub(crate) type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
pub(crate) type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
pub(crate) type Membership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;

/// The id of no master.
pub(crate) const NOBODY: u64 = 0;

/// Whether some bytes are an entry, as the log and the peers encode it.
#[must_use]
pub fn is_entry(bytes: &[u8]) -> bool {
    crate::format::decode::<Entry>(bytes).is_ok()
}

/// The term in which an entry was appended.
pub(crate) fn term_of(id: &LogId) -> u64 {
    id.leader_id.term
}

/// What the membership says of a master. It is stored with a map of
/// attributes, so that a later version may add some.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(from = "NodeRow", into = "NodeRow")]
pub struct PeerNode {
    /// The master's name.
    pub name: String,
    /// `host:port` of its peer service.
    pub address: String,
    /// Failure zone, "" for none.
    pub zone: String,
    /// Where clients reach it, "" if unknown.
    pub url: String,
    /// What it shall be.
    pub role: MemberRole,
    /// It is being removed. Whoever leads completes that.
    pub leaves: bool,
    /// Attributes that a newer version wrote.
    pub other: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize)]
struct NodeRow {
    name: String,
    address: String,
    attributes: BTreeMap<String, String>,
}

const ZONE: &str = "zone";
const URL: &str = "url";
const ROLE: &str = "role";
const LEAVES: &str = "leaves";

impl From<NodeRow> for PeerNode {
    fn from(row: NodeRow) -> Self {
        let mut attributes = row.attributes;
        let mut take = |key: &str| attributes.remove(key).unwrap_or_default();
        let (zone, url, role) = (take(ZONE), take(URL), take(ROLE));
        let leaves = !take(LEAVES).is_empty();
        // Of a role that only a newer version knows: it must not be promoted.
        let role =
            if role.is_empty() { MemberRole::Voter } else { MemberRole::parse(&role).unwrap_or(MemberRole::Learner) };
        Self { name: row.name, address: row.address, zone, url, role, leaves, other: attributes }
    }
}

impl From<PeerNode> for NodeRow {
    fn from(node: PeerNode) -> Self {
        let mut attributes = node.other;
        let mut put = |key: &str, value: String| {
            if !value.is_empty() {
                attributes.insert(key.to_owned(), value);
            }
        };
        put(ZONE, node.zone);
        put(URL, node.url);
        if node.role != MemberRole::Voter {
            put(ROLE, node.role.as_str().to_owned());
        }
        if node.leaves {
            put(LEAVES, true.to_string());
        }
        Self { name: node.name, address: node.address, attributes }
    }
}

/// What a key and the few things beside it usually take, in bytes.
const KEYED_BYTES: usize = 128;

/// Size of a transaction, in bytes: that of its objects, and about what the
/// rest of it takes.
pub(crate) fn size_of(txn: &Txn) -> usize {
    let objects = txn.ops.iter().map(|op| match op {
        Op::Put(_, draft) => draft.len(),
        Op::Delete(_) => 0,
    });
    objects.sum::<usize>() + (txn.preconditions.len() + txn.ops.len()) * KEYED_BYTES
}

/// The content of a log entry: transactions, encoded once by the proposer and
/// copied as bytes from then on. How depends on the cluster's feature level.
#[derive(Clone)]
pub struct Batch {
    encoded: Bytes,
    /// For the proposer's `apply`, which takes them out of all copies: the log's
    /// cache counts only what is encoded, and that may be compressed.
    decoded: Option<Arc<Mutex<Option<Vec<Txn>>>>>,
}

impl Batch {
    /// Encodes transactions so that every version reads them.
    #[must_use]
    pub fn new(txns: Vec<Txn>) -> Self {
        Self::at_level(txns, FIRST_LEVEL)
    }

    /// Encodes transactions for a group of a feature level.
    #[must_use]
    pub fn at_level(txns: Vec<Txn>, level: u32) -> Self {
        let encoded = codec::encode_sized(&txns, txns.iter().map(size_of).sum());
        let encoded = if level >= COMPRESSED_ENTRIES { codec::compress(encoded) } else { encoded };
        Self { encoded: encoded.into(), decoded: Some(Arc::new(Mutex::new(Some(txns)))) }
    }

    /// The transactions; from the second time on they are decoded.
    ///
    /// # Errors
    /// When they were encoded by a newer version, or are damaged.
    pub fn take_txns(&self) -> Result<Vec<Txn>, CodecError> {
        let at_hand = self.decoded.as_ref().and_then(|decoded| decoded.lock().take());
        at_hand.map_or_else(|| codec::decode(&self.encoded), Ok)
    }

    /// Length of the encoding, in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.encoded.len()
    }

    /// Never: an encoding has at least its version.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.encoded.is_empty()
    }
}

impl Serialize for Batch {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.encoded.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Batch {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self { encoded: Bytes::deserialize(deserializer)?, decoded: None })
    }
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch of {} bytes", self.encoded.len())
    }
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// What applying an entry gives: one outcome per transaction.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Reply {
    /// In the batch's order; empty for blank and membership entries.
    pub outcomes: Vec<TxnOutcome>,
}

impl PeerNode {
    pub(crate) fn of(member: &Member) -> Self {
        Self {
            name: member.name.clone(),
            address: member.address.clone(),
            zone: member.zone.clone(),
            url: member.url.clone(),
            role: member.role,
            ..Self::default()
        }
    }

    pub(crate) fn member(&self, id: u64) -> Member {
        Member {
            id: MasterId(id),
            name: self.name.clone(),
            address: self.address.clone(),
            zone: self.zone.clone(),
            url: self.url.clone(),
            role: self.role,
        }
    }
}

#[cfg(test)]
mod tests {
    use barque_store::{Draft, Key, Precondition, RequestId};

    use super::*;

    /// Keeps out encodings that outgrow their room, and are copied, at their end.
    #[test]
    fn transactions_fit_into_the_size_that_is_expected_of_them() {
        let (name, uid) = ("one-of-a-few-replicas-x7k2p", "0af76519-16cd-43dd-8448-eb211c80319c");
        let object = serde_json::json!({"metadata": {"name": name, "uid": uid}, "data": "x".repeat(1024)});
        let draft = Draft::encode(&barque_model::Object::from_value(object).expect("an object"));
        let key = Key::new("configmaps", "kube-system", name);
        let preconditions = vec![Precondition::Absent(key.clone())];
        let ops = vec![Op::Put(key, draft)];
        let txn = Txn { request_id: RequestId(u128::MAX), actor_term: None, preconditions, ops };
        let expected = size_of(&txn);
        let taken = Batch::new(vec![txn]).len();
        assert!((taken..taken * 5 / 4).contains(&expected), "{taken} bytes, {expected} were expected");
    }

    /// Keeps out a log cache that holds many times the bytes that it counts.
    #[test]
    fn no_copy_of_an_entry_keeps_transactions_that_were_applied() {
        let key = Key::new("configmaps", "default", "a");
        let name = Arc::clone(&key.object.name);
        let txn = Txn { request_id: RequestId(1), actor_term: None, preconditions: vec![], ops: vec![Op::Delete(key)] };
        let batch = Batch::new(vec![txn]);
        let cached = batch.clone();
        let applied = batch.take_txns().expect("at hand");
        assert_eq!(cached.take_txns().expect("decoded"), applied);
        drop(applied);
        assert_eq!(Arc::strong_count(&name), 1);
    }

    #[test]
    fn a_members_attributes_survive_the_log_those_of_later_versions_too() {
        let node = PeerNode {
            name: "m1".to_owned(),
            address: "a:1".to_owned(),
            zone: "east".to_owned(),
            url: "https://a:2".to_owned(),
            role: MemberRole::Witness,
            leaves: true,
            other: BTreeMap::from([("colour".to_owned(), "red".to_owned())]),
        };
        let read: PeerNode = codec::decode(&codec::encode(&node)).expect("decodes");
        assert_eq!(read, node);
        let plain = PeerNode { name: "m2".to_owned(), ..PeerNode::default() };
        let read: PeerNode = codec::decode(&codec::encode(&plain)).expect("decodes");
        assert_eq!(read, plain);
        let row = NodeRow {
            name: "m3".to_owned(),
            address: String::new(),
            attributes: BTreeMap::from([(ROLE.to_owned(), "ghost".to_owned())]),
        };
        assert_eq!(PeerNode::from(row).role, MemberRole::Learner);
    }
}

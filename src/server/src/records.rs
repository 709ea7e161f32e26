//! Typed values in store records of internal resources, which the API does not serve.

use std::time::Duration;

use barque_api::Object;
use barque_api::world::World;
use barque_raft::RaftStore;
use barque_runtime::DutyContext;
use barque_store::{Draft, Key, Op, Precondition, Record, RequestId, Store, StoreError, Txn, TxnOutcome};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// The operation that stores a value.
pub fn put(key: Key, value: &impl Serialize) -> Op {
    let name = &*key.object.name;
    let object = json!({"metadata": {"name": name, "uid": format!("{}-{name}", key.resource)}, "value": value});
    Op::Put(key, Draft::encode(&Object::from_value(object).unwrap_or_default()))
}

/// The value that [`put`] stored; `None` if it has another shape.
pub fn read<T: DeserializeOwned>(record: &Record) -> Option<T> {
    T::deserialize(record.object().get(&["value"])?).ok()
}

/// Commits a transaction; false if a precondition failed.
pub async fn commit(
    store: &RaftStore,
    world: &World,
    preconditions: Vec<Precondition>,
    ops: Vec<Op>,
) -> Result<bool, StoreError> {
    let txn = Txn { request_id: RequestId(world.new_request_id()), actor_term: None, preconditions, ops };
    Ok(matches!(store.propose(txn, WRITE_TIMEOUT).await?, TxnOutcome::Committed { .. }))
}

/// As [`commit`], and also false if the duty's term is over. Without operations it confirms leadership.
pub async fn commit_as_leader(
    context: &DutyContext,
    preconditions: Vec<Precondition>,
    ops: Vec<Op>,
) -> Result<bool, StoreError> {
    let request_id = RequestId(context.world.new_request_id());
    let txn = Txn { request_id, actor_term: Some(context.token.term()), preconditions, ops };
    Ok(matches!(context.store.propose(txn, WRITE_TIMEOUT).await?, TxnOutcome::Committed { .. }))
}

//! Typed values in store records of internal resources, which the API does not serve.

use std::time::Duration;

use barque_api::world::World;
use barque_raft::RaftStore;
use barque_runtime::DutyContext;
use barque_store::{Op, Precondition, RequestId, Store, StoreError, Txn, TxnOutcome};

pub use barque_apiserver::records::{put, read, read_once};

const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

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

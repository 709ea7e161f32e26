//! Writes of internal records that any master may make. The leader's loops use [`barque_runtime::DutyContext::commit`].

use std::time::Duration;

use barque_api::world::World;
use barque_raft::RaftStore;
use barque_store::{Op, Precondition, RequestId, Store, StoreError, Txn, TxnOutcome};

const WRITE_TIMEOUT: Duration = Duration::from_secs(15);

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

//! Elections under the rules of a leadership transfer: the leader wants one, or
//! its process is gone.

use openraft::errors::Fatal;
use openraft::raft::{TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse};
use tokio::time::timeout;

use crate::store::Core;
use crate::types::TypeConfig;

/// Takes in that somebody shall lead, and stands for election if it is this
/// master.
pub(crate) async fn stand(
    core: &Core,
    request: TransferLeaderRequest<TypeConfig>,
) -> Result<TransferLeaderResponse<TypeConfig>, Fatal<TypeConfig>> {
    core.election_timer().release(request.from_leader());
    let expected = request.last_log_id().copied();
    // The transferee first waits until it has synced the leader's last entry.
    let wait = core.timeouts().durable(core.timings.election_min);
    let response = timeout(wait, core.raft.handle_transfer_leader(request)).await;
    response.unwrap_or(Ok(Err(TransferLeaderError::LogNotFlushed { expected, actual: None })))
}

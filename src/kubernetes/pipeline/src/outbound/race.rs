//! Staggered connection attempts, so that a server that never responds does not
//! use up the caller's whole timeout.

use std::time::Duration;

use barque_outbound::OutboundError;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;

/// Returns the first success, or else the earliest error. Each attempt starts
/// when an earlier one fails or `stagger` has passed.
pub(super) async fn first_success<T>(
    attempts: Vec<BoxFuture<'_, Result<T, OutboundError>>>,
    stagger: Duration,
) -> Result<T, OutboundError> {
    let mut waiting = attempts.into_iter();
    let mut running = FuturesUnordered::new();
    let mut failure = None;
    loop {
        running.extend(waiting.next());
        match tokio::time::timeout(stagger, running.next()).await {
            Ok(Some(Ok(success))) => return Ok(success),
            Ok(Some(Err(error))) => failure = failure.or(Some(error)),
            Ok(None) => break,
            Err(_) => {}
        }
    }
    Err(failure.unwrap_or_else(|| OutboundError::Config("there is no address to dial".to_owned())))
}

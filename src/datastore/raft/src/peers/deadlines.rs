//! Ways to wait for a peer that is slow but alive, where a fixed timeout would fail.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::Notify;
use tokio::time::timeout;

/// Sends a request again every `period`, without giving up the earlier ones, and
/// returns the first result. The caller's deadline bounds their number.
pub(crate) async fn hedged<F: Future>(period: Duration, send: impl Fn() -> F) -> F::Output {
    let mut pending = FuturesUnordered::new();
    loop {
        pending.push(send());
        if let Ok(Some(result)) = timeout(period, pending.next()).await {
            return result;
        }
    }
}

/// Completes when no `progress` was reported for as long as `limit`.
pub(crate) async fn stalled(progress: &Notify, limit: Duration) {
    while timeout(limit, progress.notified()).await.is_ok() {}
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;

    use futures::poll;
    use tokio::time::sleep;

    use super::*;

    const PERIOD: Duration = Duration::from_millis(100);
    const DEADLINE: Duration = Duration::from_mins(1);

    #[tokio::test]
    async fn a_late_response_counts_though_further_requests_were_sent() {
        let (count, third) = (Cell::new(0), Notify::new());
        let send = || async {
            match count.replace(count.get() + 1) {
                0 => return third.notified().await,
                2 => third.notify_one(),
                _ => {}
            }
            std::future::pending::<()>().await;
        };
        timeout(DEADLINE, hedged(PERIOD, send)).await.expect("the first request is answered");
    }

    #[tokio::test]
    async fn a_transfer_may_take_any_time_while_it_progresses() {
        let progress = Notify::new();
        let mut stall = pin!(stalled(&progress, PERIOD * 2));
        for _ in 0..5 {
            progress.notify_one();
            assert!(poll!(&mut stall).is_pending());
            sleep(PERIOD).await;
        }
        timeout(DEADLINE, stall).await.expect("it ends without progress");
    }
}

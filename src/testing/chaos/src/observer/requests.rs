//! Requests to an application. They go out at a fixed rate whatever happens to earlier ones, so that
//! one which hangs hides no outage.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesOrdered;
use tokio::time::MissedTickBehavior;

/// Calls `request` with 1, 2, 3, ... until `stop` is ready, waits for the last, and returns their outcomes in order.
/// Requests need a timeout, which also bounds how many are in flight.
pub async fn at_fixed_rate<R: Future>(
    period: Duration,
    stop: impl Future<Output = ()>,
    mut request: impl FnMut(usize) -> R,
) -> Vec<R::Output> {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let (mut pending, mut outcomes, mut stop) = (FuturesOrdered::new(), Vec::new(), std::pin::pin!(stop));
    loop {
        tokio::select! {
            _ = ticks.tick() => pending.push_back(request(outcomes.len() + pending.len() + 1)),
            Some(outcome) = pending.next() => outcomes.push(outcome),
            () = &mut stop => break,
        }
    }
    outcomes.extend(pending.collect::<Vec<_>>().await);
    outcomes
}

#[cfg(test)]
mod tests {
    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn a_request_that_hangs_delays_no_other() {
        let (third_was_sent, first_has_ended) = (&Notify::new(), &Notify::new());
        let outcomes = at_fixed_rate(Duration::from_millis(1), first_has_ended.notified(), |number| async move {
            if number == 1 {
                third_was_sent.notified().await;
                first_has_ended.notify_one();
            } else if number == 3 {
                third_was_sent.notify_one();
            }
            number
        });
        assert_eq!(outcomes.await[..3], [1, 2, 3]);
    }
}

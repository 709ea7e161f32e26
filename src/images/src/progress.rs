//! The deadline on a pull's progress.

use std::collections::HashMap;
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use tokio::time::{Instant, timeout_at};

use crate::engine::{Error, Progress};

/// The engine may be silent for this many timeouts while it unpacks a layer, or
/// while other pulls occupy all of its downloads.
const BUSY_FACTOR: u32 = 5;

/// Follows a pull to its end. Repeated messages, which the containerd image store
/// sends for a stalled layer, are no progress.
pub async fn follow(
    mut messages: impl Stream<Item = Result<Progress, Error>> + Unpin,
    timeout: Duration,
) -> Result<(), Error> {
    let mut layers = HashMap::new();
    let mut advanced = Instant::now();
    loop {
        let limit = if engine_is_busy(&layers) { timeout * BUSY_FACTOR } else { timeout };
        let next = timeout_at(advanced + limit, messages.next()).await.map_err(|_| Error::Stalled(limit))?;
        let Some(message) = next.transpose()? else { return Ok(()) };
        if layers.get(&message.layer) != Some(&message) {
            advanced = Instant::now();
            layers.insert(message.layer.clone(), message);
        }
    }
}

fn engine_is_busy(layers: &HashMap<String, Progress>) -> bool {
    let any = |status: &str| layers.values().any(|layer| layer.status == status);
    let downloading = any("Downloading") || any("Pulling fs layer");
    any("Extracting") || (!downloading && (any("Waiting") || any("Download complete")))
}

#[cfg(test)]
mod tests {
    use futures::stream;

    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(50);

    /// Messages that take much longer than the timeout in all.
    async fn outcome(status: &str, positions: impl Iterator<Item = i64>) -> Result<(), Error> {
        let messages = stream::iter(positions).enumerate().then(|(index, current)| async move {
            if index > 0 {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
            Ok(Progress { layer: "l".into(), status: status.into(), current })
        });
        follow(Box::pin(messages), TIMEOUT).await
    }

    #[tokio::test]
    async fn a_slow_pull_goes_on_and_a_stalled_one_ends() {
        assert_eq!(outcome("Downloading", 0..60).await, Ok(()));
        assert_eq!(outcome("Downloading", std::iter::repeat(7)).await, Err(Error::Stalled(TIMEOUT)));
        assert_eq!(outcome("Extracting", std::iter::repeat(7)).await, Err(Error::Stalled(TIMEOUT * BUSY_FACTOR)));
        assert_eq!(follow(stream::pending(), TIMEOUT).await, Err(Error::Stalled(TIMEOUT)));
    }
}

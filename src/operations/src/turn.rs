//! Waits for an operation that the cluster ends by itself, such as a rollout of settings.

use std::time::Duration;

use barque_admin::call::CallError;
use tokio::time::{Instant, sleep};

use crate::Reporter;

const TIMEOUT: Duration = Duration::from_mins(5);
const PAUSE: Duration = Duration::from_secs(1);

/// Repeats the request that begins an operation while the masters say that it must wait.
pub async fn in_turn<T>(output: &dyn Reporter, begin: impl AsyncFn() -> Result<T, CallError>) -> Result<T, CallError> {
    let (deadline, mut said) = (Instant::now() + TIMEOUT, String::new());
    loop {
        match begin().await {
            Err(CallError::Refused { code: 429, message, .. }) if Instant::now() < deadline => {
                if message != said {
                    output.note(&format!("waiting: {message}"));
                    said = message;
                }
            }
            outcome => return outcome,
        }
        sleep(PAUSE).await;
    }
}

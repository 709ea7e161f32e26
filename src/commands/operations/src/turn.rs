//! Waits for an operation that the cluster ends by itself, such as a rollout of settings.

use std::time::Duration;

use barque_admin::call::CallError;
use barque_admin::pace::Pace;
use tokio::time::Instant;

use crate::Reporter;

const TIMEOUT: Duration = Duration::from_mins(5);

/// Repeats the request that begins an operation while the masters say that it must wait.
pub async fn in_turn<T>(output: &dyn Reporter, begin: impl AsyncFn() -> Result<T, CallError>) -> Result<T, CallError> {
    let (deadline, mut said) = (Instant::now() + TIMEOUT, String::new());
    let mut pace = Pace::slow();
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
        pace.pause().await;
    }
}

//! Waiting for a condition with a deadline, instead of sleeping.

use std::fmt::Display;
use std::future::Future;
use std::time::Duration;

use tokio::time::Instant;

/// Time that any single condition gets, unless a test says otherwise. It is a
/// guard against hanging on a loaded machine, not an expectation.
pub const DEADLINE: Duration = Duration::from_mins(2);

/// Pause between two looks at a condition.
pub const POLL: Duration = Duration::from_millis(50);

/// Pause between two runs of a command. At [`POLL`], `kubectl` would keep a core from other tests.
const COMMAND_POLL: Duration = Duration::from_millis(400);

/// Polls until the condition yields a value.
///
/// # Errors
/// The last reason the condition gave when the deadline passed.
pub async fn wait_for<T, E, F, Fut>(deadline: Duration, condition: F) -> Result<T, E>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<T, E>>,
{
    poll(deadline, POLL, condition).await
}

/// As [`wait_for`], with another `pause` between attempts.
///
/// # Errors
///
/// The last reason, once the deadline has passed.
pub async fn poll<T, E, F, Fut>(deadline: Duration, pause: Duration, mut condition: F) -> Result<T, E>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<T, E>>,
{
    let end = Instant::now() + deadline;
    loop {
        match condition().await {
            Ok(value) => return Ok(value),
            Err(reason) if Instant::now() >= end => return Err(reason),
            Err(_) => tokio::time::sleep(pause).await,
        }
    }
}

/// Polls until the condition yields a value; panics with its last reason when
/// [`DEADLINE`] passes.
pub async fn eventually<T, E, F, Fut>(what: &str, condition: F) -> T
where
    E: Display,
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<T, E>>,
{
    met(what, poll(DEADLINE, POLL, condition).await)
}

/// As [`eventually`] with longer pauses, for a condition that runs a command.
pub async fn eventually_by_command<T, E, F, Fut>(what: &str, condition: F) -> T
where
    E: Display,
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<T, E>>,
{
    met(what, poll(DEADLINE, COMMAND_POLL, condition).await)
}

fn met<T>(what: &str, outcome: Result<T, impl Display>) -> T {
    match outcome {
        Ok(value) => value,
        Err(reason) => panic!("{what}: not within {}s: {reason}", DEADLINE.as_secs()),
    }
}

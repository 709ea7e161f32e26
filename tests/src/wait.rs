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

/// The shortest and the longest pause between two runs of a command. One `kubectl` costs as much as a
/// second of an idle cluster, so the pause grows with the wait.
const COMMAND_PAUSES: (Duration, Duration) = (Duration::from_millis(400), Duration::from_secs(2));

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
pub async fn poll<T, E, F, Fut>(deadline: Duration, pause: Duration, condition: F) -> Result<T, E>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<T, E>>,
{
    poll_with_pauses(deadline, (pause, pause), condition).await
}

/// Each pause is a quarter of the wait so far, within the two bounds.
async fn poll_with_pauses<T, E, F, Fut>(
    deadline: Duration,
    (shortest, longest): (Duration, Duration),
    mut condition: F,
) -> Result<T, E>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<T, E>>,
{
    let start = Instant::now();
    loop {
        match condition().await {
            Ok(value) => return Ok(value),
            Err(reason) if start.elapsed() >= deadline => return Err(reason),
            Err(_) => tokio::time::sleep((start.elapsed() / 4).clamp(shortest, longest)).await,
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
    met(what, wait_for_command(condition).await)
}

/// As [`eventually_by_command`], but returns the last reason instead of panicking.
pub(crate) async fn wait_for_command<T, E, F, Fut>(condition: F) -> Result<T, E>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<T, E>>,
{
    poll_with_pauses(DEADLINE, COMMAND_PAUSES, condition).await
}

fn met<T>(what: &str, outcome: Result<T, impl Display>) -> T {
    match outcome {
        Ok(value) => value,
        Err(reason) => panic!("{what}: not within {}s: {reason}", DEADLINE.as_secs()),
    }
}

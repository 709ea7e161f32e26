//! Machines that half work: the status names them, and clients and Pods go elsewhere.

mod masters;
mod nodes;

use std::time::Duration;

use barque_tests::Client;
use barque_tests::wait::{DEADLINE, poll};
use serde_json::Value;
use tokio::time::Instant;

const STATUS: &str = "/barque/v1/cluster";
/// Between two requests. For a status, a master asks all the others.
const PAUSE: Duration = Duration::from_millis(250);

/// Reads a path until its JSON meets a condition, and prints how long that took.
async fn until(client: &Client, path: &str, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
    let began = Instant::now();
    let met = poll(DEADLINE, PAUSE, || async {
        match client.get(path).await {
            Ok(response) if response.status == 200 && condition(&response.json()) => Ok(response.json()),
            Ok(response) => Err(response.text()),
            Err(error) => Err(error.to_string()),
        }
    });
    let value = met.await.unwrap_or_else(|last| panic!("{what}: not within {DEADLINE:?}: {last}"));
    eprintln!("{what}: {:.1?}", began.elapsed());
    value
}

/// Whether one problem of a status has all these parts.
fn has_problem(status: &Value, parts: &[&str]) -> bool {
    let mut problems = status["problems"].as_array().into_iter().flatten().filter_map(Value::as_str);
    problems.any(|problem| parts.iter().all(|part| problem.contains(*part)))
}

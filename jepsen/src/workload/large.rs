//! Registers close to the size limit of an object. Their log entries span many
//! packets and disk blocks, so faults hit in the middle of one.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use barque_chaos::history::{Action, Operation, Outcome, Violation, register};
use http::Method;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::{Answer, Run, revision};
use crate::failure::violation;
use crate::porcupine;

/// Not ConfigMaps: those are listed and watched by the other workloads.
pub const SECRETS: &str = "/api/v1/namespaces/jepsen/secrets";
const KEYS: u64 = 3;
/// Payload sizes in bytes of base64.
const SIZES: [usize; 3] = [64 << 10, 300 << 10, 1 << 20];
/// Keeps the writes from flushing the watch history within one fault.
const PAUSE: Duration = Duration::from_millis(200);

/// What the clients saw.
#[derive(Default)]
pub struct Seen {
    /// Keeps the keys of a run's parts apart.
    part: usize,
    /// Their calls.
    pub operations: Mutex<Vec<Operation>>,
    found: Mutex<Vec<Violation>>,
}

impl Seen {
    /// An empty history for one part of the run.
    pub fn of(part: usize) -> Self {
        Self { part, ..Self::default() }
    }
}

/// A Secret whose payload follows from `value` and does not compress with LZ4.
/// `bytes` is a multiple of 32.
pub fn secret(name: &str, value: u64, bytes: usize) -> Value {
    let mut random = StdRng::seed_from_u64(value);
    let mut payload = String::with_capacity(bytes);
    while payload.len() < bytes {
        // Hexadecimal digits are valid base64.
        payload.push_str(&format!("{:032x}", random.random::<u128>()));
    }
    json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": {"name": name, "labels": {"value": value.to_string()}},
        "data": {"payload": payload},
    })
}

fn version(key: &str, value: u64) -> Value {
    secret(key, value, SIZES[value as usize % SIZES.len()])
}

/// The value of an object, if every byte of its payload belongs to that value.
fn intact_value(object: &Value) -> Option<u64> {
    let value = object["metadata"]["labels"]["value"].as_str()?.parse().ok()?;
    (object["data"] == version("", value)["data"]).then_some(value)
}

/// One client, until the run ends.
pub async fn client(run: Arc<Run>, seen: Arc<Seen>) {
    let report = |kind, detail| seen.found.lock().expect("no panic while it is held").push(violation(kind, detail));
    let mut exists = [false; KEYS as usize];
    while !run.over() {
        let (slot, value) = ((rand::random::<u64>() % KEYS) as usize, run.value());
        let key = format!("large{slot}-{}", seen.part);
        let (action, method, path) = match (exists[slot], rand::random::<bool>()) {
            (false, _) => (Action::Create { value }, Method::POST, SECRETS.to_owned()),
            (true, true) => (Action::Overwrite { value }, Method::PUT, format!("{SECRETS}/{key}")),
            (true, false) => (Action::Read, Method::GET, format!("{SECRETS}/{key}")),
        };
        let body = (action != Action::Read).then(|| version(&key, value));
        let call = run.now();
        let answer = run.call(&run.any(), method, &path, body.as_ref()).await;
        let back = run.now();
        let outcome = match answer {
            Answer::Done(object) => {
                let (value, at) = (intact_value(&object), revision(&object));
                if value.is_none() {
                    report("corrupt-object", format!("{key} at revision {at} has a payload that nobody wrote"));
                }
                Outcome::Done { value, revision: Some(at) }
            }
            Answer::Absent => Outcome::Absent,
            Answer::Present => Outcome::Present,
            Answer::Conflict => Outcome::Conflict,
            Answer::Refused => Outcome::Refused,
            Answer::Unknown => Outcome::Unknown,
            Answer::Odd(what) => {
                report("odd-answer", what);
                Outcome::Unknown
            }
        };
        exists[slot] |= matches!(outcome, Outcome::Done { .. } | Outcome::Present);
        let operation = Operation { process: run.process(), key, call, back, action, outcome };
        seen.operations.lock().expect("no panic while it is held").push(operation);
        run.rest(PAUSE).await;
    }
}

/// The verdict, once the clients have ended.
pub fn check(seen: &Seen) -> Vec<Violation> {
    let operations = seen.operations.lock().expect("no panic while it is held");
    let mut found = seen.found.lock().expect("no panic while it is held").clone();
    found.extend(register::check(&operations));
    found.extend(porcupine::check(&operations, porcupine::TIMEOUT));
    let succeeded = operations.iter().any(|operation| matches!(operation.outcome, Outcome::Done { .. }));
    if !operations.is_empty() && !succeeded {
        found.push(violation("not-live", format!("none of {} calls on large objects succeeded", operations.len())));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_or_foreign_payload_is_noticed() {
        let mut object = version("k", 3);
        assert_eq!(intact_value(&object), Some(3));
        assert_eq!(intact_value(&secret("k", 3, SIZES[0] - 32)), None);
        object["data"] = version("k", 6)["data"].take();
        assert_eq!(intact_value(&object), None);
    }
}

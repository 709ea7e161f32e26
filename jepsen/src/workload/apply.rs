//! Server-side apply by several managers: each owns a field of one object and
//! raises it. Nobody's field is lost, goes back, or can be taken.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use barque_chaos::history::Violation;
use http::Method;
use serde_json::{Value, json};

use super::{Answer, CONFIGMAPS, Run};
use crate::failure::violation;

const NAME: &str = "applied";

/// What the managers saw.
#[derive(Default)]
pub struct Seen {
    /// The highest value of each manager that was acknowledged.
    acknowledged: Mutex<BTreeMap<String, u64>>,
    found: Mutex<Vec<Violation>>,
}

fn field(object: &Value, manager: &str) -> u64 {
    object["data"][manager].as_str().and_then(|text| text.parse().ok()).unwrap_or(0)
}

fn intent(fields: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME}, "data": fields})
}

/// One manager, until the run ends.
pub async fn client(run: Arc<Run>, seen: Arc<Seen>) {
    let manager = format!("m{}", run.process());
    let path = format!("{CONFIGMAPS}/{NAME}?fieldManager={manager}");
    let mut value = 0_u64;
    while !run.over() {
        value += 1;
        let object = intent(&json!({&manager: value.to_string()}));
        match run.apply(&run.any(), &path, &object).await {
            Answer::Done(after) => {
                if field(&after, &manager) != value {
                    seen.say("lost-field", format!("{manager} applied {value} and was answered {}", after["data"]));
                }
                seen.acknowledged.lock().expect("no panic while it is held").insert(manager.clone(), value);
            }
            Answer::Conflict => seen.say("foreign-conflict", format!("{manager} met a conflict over its own field")),
            Answer::Odd(what) => seen.say("odd-answer", what),
            _ => {}
        }
        look(&run, &seen).await;
        steal(&run, &seen, &manager).await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

impl Seen {
    fn say(&self, kind: &'static str, what: String) {
        self.found.lock().expect("no panic while it is held").push(violation(kind, what));
    }
}

/// What was acknowledged before a read is in it.
async fn look(run: &Run, seen: &Seen) {
    let before = seen.acknowledged.lock().expect("no panic while it is held").clone();
    if let Answer::Done(object) = run.call(&run.any(), Method::GET, &format!("{CONFIGMAPS}/{NAME}"), None).await {
        for (manager, value) in before {
            if field(&object, &manager) < value {
                seen.say("lost-field", format!("{manager} had applied {value}; a read shows {}", object["data"]));
            }
        }
    }
}

/// Another manager's field is not to be had without force.
async fn steal(run: &Run, seen: &Seen, manager: &str) {
    let others = seen.acknowledged.lock().expect("no panic while it is held").clone();
    let Some((victim, _)) = others.iter().find(|(other, _)| *other != manager) else { return };
    let object = intent(&json!({victim: "stolen"}));
    let path = format!("{CONFIGMAPS}/{NAME}?fieldManager=thief&dryRun=All");
    if let Answer::Done(_) = run.apply(&run.any(), &path, &object).await {
        seen.say("stolen-field", format!("{victim}'s field was given to somebody else without force"));
    }
}

/// What was found while it ran.
pub fn check(seen: &Seen) -> Vec<Violation> {
    seen.found.lock().expect("no panic while it is held").clone()
}

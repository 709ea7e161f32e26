//! Exactly once, and never the same twice: creations with generated names and
//! an `Idempotency-Key` are sent again until they are answered, some to two
//! masters at a time, some once more much later; Services get addresses of their
//! own.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use barque_chaos::history::Violation;
use barque_tests::Client;
use http::Method;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{Answer, CONFIGMAPS, Run};
use crate::failure::violation;

/// The collection of Services.
pub const SERVICES: &str = "/api/v1/namespaces/jepsen/services";
/// At this age some creations come again: masters may have restarted since, and
/// have to remember them.
const LATE: Range<Duration> = Duration::from_secs(5)..Duration::from_secs(10);
/// Each client keeps so many Services: node ports must not run out.
const KEPT: usize = 50;

/// What the clients saw.
#[derive(Default)]
pub struct Seen {
    /// Creations: number → the name that the answer gave.
    created: Mutex<BTreeMap<u64, String>>,
    /// Answers that make no sense.
    pub odd: Mutex<Vec<String>>,
}

/// What makes one object, however often it is sent.
struct Creation {
    number: u64,
    key: String,
    began: Instant,
}

impl Creation {
    fn new(number: u64) -> Self {
        Self { number, key: format!("once-{number}-{:016x}", rand::random::<u64>()), began: Instant::now() }
    }

    async fn send(&self, run: &Run, master: &Client) -> Answer {
        let labels = json!({"workload": "once", "number": self.number.to_string()});
        let object =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "once-", "labels": labels}});
        let headers = [("Idempotency-Key", self.key.as_str())];
        run.call_with(master, Method::POST, CONFIGMAPS, Some(&object), &headers).await
    }

    /// Now and then to two masters, of which neither can know of the other yet.
    async fn attempt(&self, run: &Run) -> Answer {
        let (master, other) = (run.any(), run.any());
        if master.address() == other.address() || !rand::random::<u32>().is_multiple_of(4) {
            return self.send(run, &master).await;
        }
        futures::future::join(self.send(run, &master), self.send(run, &other)).await.0
    }
}

/// The oldest creation, if it is time for it to come again.
fn due(earlier: &mut VecDeque<Creation>, now: Instant) -> Option<Creation> {
    earlier.retain(|creation| now - creation.began < LATE.end);
    if now - earlier.front()?.began < LATE.start { None } else { earlier.pop_front() }
}

/// One client, until the run ends.
pub async fn client(run: Arc<Run>, seen: Arc<Seen>) {
    let (mut earlier, mut kept) = (VecDeque::new(), VecDeque::new());
    while !run.over() {
        let creation = Creation::new(run.value());
        create(&run, &seen, &creation).await;
        if creation.number.is_multiple_of(4) {
            earlier.push_back(creation);
        }
        if let Some(again) = due(&mut earlier, Instant::now()) {
            // What counts is what there is in the end.
            again.send(&run, &run.any()).await;
        }
        service(&run, &seen, &mut kept).await;
    }
}

async fn create(run: &Run, seen: &Seen, creation: &Creation) {
    let number = creation.number;
    loop {
        match creation.attempt(run).await {
            Answer::Done(object) => {
                let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
                seen.created.lock().expect("no panic while it is held").insert(number, name);
                return;
            }
            Answer::Unknown | Answer::Refused if !run.over() => {}
            // It may have happened once, or not at all.
            Answer::Unknown | Answer::Refused => return,
            other => {
                seen.odd.lock().expect("no panic while it is held").push(format!("creation {number}: {other:?}"));
                return;
            }
        }
    }
}

/// A Service comes and mostly goes again; of those that stay, the oldest go.
async fn service(run: &Run, seen: &Seen, kept: &mut VecDeque<String>) {
    let name = format!("s{}", run.value());
    let object = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
        "spec": {"ports": [{"port": 80}], "type": "NodePort"},
    });
    match run.call(&run.any(), Method::POST, SERVICES, Some(&object)).await {
        Answer::Odd(what) => seen.odd.lock().expect("no panic while it is held").push(what),
        Answer::Refused => return,
        _ => {}
    }
    if rand::random::<u32>().is_multiple_of(4) || !delete(run, &name).await {
        kept.push_back(name);
    }
    while kept.len() > KEPT && delete(run, &kept[0]).await {
        kept.pop_front();
    }
}

/// Deletes a Service; whether it is known to be gone.
async fn delete(run: &Run, name: &str) -> bool {
    let answer = run.call(&run.any(), Method::DELETE, &format!("{SERVICES}/{name}"), None).await;
    matches!(answer, Answer::Done(_) | Answer::Absent)
}

/// Checks what is there at the end.
pub fn check(seen: &Seen, configmaps: &[Value], services: &[Value]) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut there: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
    for object in configmaps {
        let number = object["metadata"]["labels"]["number"].as_str().and_then(|text| text.parse().ok());
        if let (Some(number), Some(name)) = (number, object["metadata"]["name"].as_str()) {
            there.entry(number).or_default().push(name);
        }
    }
    let created = seen.created.lock().expect("no panic while it is held");
    for (number, names) in &there {
        if names.len() > 1 {
            found.push(violation("applied-twice", format!("creation {number} made {names:?}")));
        }
    }
    for (number, name) in created.iter() {
        if there.get(number).is_none_or(|names| names != &[name.as_str()]) {
            found.push(violation(
                "lost-write",
                format!("creation {number} was answered with {name}: {:?}", there.get(number)),
            ));
        }
    }
    for field in ["clusterIP", "nodePort"] {
        let mut owners: BTreeMap<String, String> = BTreeMap::new();
        for service in services {
            let value =
                if field == "nodePort" { &service["spec"]["ports"][0]["nodePort"] } else { &service["spec"][field] };
            let name = format!("{}/{}", service["metadata"]["namespace"], service["metadata"]["name"]);
            if value.is_null() || value == "None" {
                continue;
            }
            if let Some(other) = owners.insert(value.to_string(), name.clone()) {
                found.push(violation("allocated-twice", format!("{field} {value} belongs to {other} and {name}")));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn creations_come_again_neither_early_nor_too_late() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let creation = |number| Creation { number, key: String::new(), began: at(number) };
        let mut earlier = VecDeque::from([0, 6, 9].map(creation));
        let mut next = |now| due(&mut earlier, at(now)).map(|creation| creation.number);
        assert_eq!([next(4), next(12), next(12), next(14)], [None, Some(6), None, Some(9)]);
    }

    #[test]
    fn creations_and_addresses_that_are_there_twice_are_seen() {
        let object =
            |number: u64, name: &str| json!({"metadata": {"name": name, "labels": {"number": number.to_string()}}});
        let service = |name: &str, address: &str, port: u16| {
            let spec = json!({"clusterIP": address, "ports": [{"nodePort": port}]});
            json!({"metadata": {"namespace": "a", "name": name}, "spec": spec})
        };
        let seen = Seen::default();
        seen.created.lock().unwrap().extend([(1, "one".to_owned()), (2, "two".to_owned())]);
        let kinds = |configmaps: &[Value], services: &[Value]| {
            check(&seen, configmaps, services).into_iter().map(|violation| violation.kind).collect::<Vec<_>>()
        };
        // The third was sent, and never answered.
        let right = [object(1, "one"), object(2, "two"), object(3, "three")];
        assert_eq!(kinds(&right, &[service("s", "1", 7), service("t", "None", 8)]), [""; 0]);
        assert_eq!(kinds(&right[1..], &[]), ["lost-write"]);
        let again = [&right[..], &[object(3, "four")]].concat();
        assert_eq!(kinds(&again, &[]), ["applied-twice"]);
        assert_eq!(kinds(&right, &[service("s", "1", 7), service("t", "1", 8)]), ["allocated-twice"]);
        assert_eq!(kinds(&right, &[service("s", "1", 7), service("t", "2", 7)]), ["allocated-twice"]);
    }
}

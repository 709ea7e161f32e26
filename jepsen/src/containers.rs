//! Docker as a witness of what really ran, where and when: its own events, not
//! what anybody says to the API.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use barque_chaos::history::Violation;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::task::JoinSet;

use crate::failure::{Harness, violation};

const NAMESPACE: &str = "barque.io/namespace";
const NODE: &str = "barque.io/node";
const CONTAINER: &str = "barque.io/container";
/// What a Pod's sandbox is called among its containers.
const SANDBOX: &str = "POD";
/// The engine tells of what has happened within this time.
const TOLD: Duration = Duration::from_secs(5);

/// The life of one container, in nanoseconds of the machine's clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Life {
    /// Name of its Pod: the identity that it holds.
    pub pod: String,
    /// The Pod's uid.
    pub uid: String,
    /// Where it ran.
    pub node: String,
    /// When its process was there.
    pub from: u64,
    /// When it was gone.
    pub to: Option<u64>,
}

type Lives = BTreeMap<String, Life>;

/// Follows the containers of one namespace of Pods.
pub struct Witness {
    namespace: String,
    lives: Arc<Mutex<Lives>>,
    /// It ends with this value.
    _events: Child,
    /// So does what reads it.
    _reader: JoinSet<()>,
}

impl Witness {
    /// Listens from now on.
    ///
    /// # Errors
    /// When `docker` cannot be started.
    pub fn start(namespace: &str) -> Harness<Self> {
        let mut command = Command::new("docker");
        command.args(["events", "--format", "{{json .}}", "--filter", "type=container", "--filter"]);
        command.arg(format!("label={NAMESPACE}={namespace}"));
        command.args(["--filter", "event=start", "--filter", "event=die"]);
        let mut events = command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let lines = events.stdout.take().ok_or("the standard output is piped")?;
        let lives: Arc<Mutex<Lives>> = Arc::default();
        let noted = Arc::clone(&lives);
        let mut reader = JoinSet::new();
        reader.spawn(async move {
            let mut lines = BufReader::new(lines).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                let event = serde_json::from_str(&line).unwrap_or_default();
                note(&mut noted.lock().expect("no panic while it is held"), &event);
            }
        });
        Ok(Self { namespace: namespace.to_owned(), lives, _events: events, _reader: reader })
    }

    /// All that lived so far. The engine is asked what runs now: if that is not
    /// what its events say, events were missed.
    ///
    /// # Errors
    /// When it does not agree with itself.
    pub async fn lives(&self) -> Harness<Vec<Life>> {
        let mut last = String::new();
        let end = tokio::time::Instant::now() + TOLD;
        while tokio::time::Instant::now() < end {
            let filter = format!("label={NAMESPACE}={}", self.namespace);
            let format = format!("{{{{.ID}}}} {{{{.Label \"{CONTAINER}\"}}}}");
            let listed =
                barque_tests::docker::docker(&["ps", "--no-trunc", "--filter", &filter, "--format", &format]).await?;
            let mut running: Vec<_> = listed.lines().filter_map(|line| line.split_once(' ')).collect();
            running.retain(|(_, container)| *container != SANDBOX);
            let lives = self.lives.lock().expect("no panic while it is held").clone();
            let open = lives.iter().filter(|(_, life)| life.to.is_none()).map(|(id, _)| id.as_str());
            let (open, running) = (sorted(open), sorted(running.into_iter().map(|(id, _)| id)));
            if open == running {
                return Ok(lives.into_values().collect());
            }
            last = format!("{running:?} run; by its events, {open:?}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Err(format!("docker contradicts itself: {last}").into())
    }
}

fn sorted<'a>(ids: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut ids: Vec<_> = ids.map(ToOwned::to_owned).collect();
    ids.sort_unstable();
    ids
}

fn note(lives: &mut Lives, event: &Value) {
    let labels = &event["Actor"]["Attributes"];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (id, at) = (text(&event["Actor"]["ID"]), event["timeNano"].as_u64().unwrap_or(0));
    if labels[CONTAINER] == SANDBOX {
        return;
    }
    if event["Action"] == "start" {
        let (pod, uid, node) = (text(&labels["barque.io/pod"]), text(&labels["barque.io/uid"]), text(&labels[NODE]));
        lives.insert(id, Life { pod, uid, node, from: at, to: None });
    } else if let Some(life) = lives.get_mut(&id) {
        life.to = Some(at);
    }
}

/// No identity had two holders at the same time.
pub fn check(lives: &[Life]) -> Vec<Violation> {
    let mut found = Vec::new();
    for (index, one) in lives.iter().enumerate() {
        for other in lives[index + 1..].iter().filter(|other| other.pod == one.pod) {
            let together = one.from.max(other.from)..one.to.unwrap_or(u64::MAX).min(other.to.unwrap_or(u64::MAX));
            if !together.is_empty() {
                let lasted = together.end.checked_sub(together.start).filter(|_| together.end != u64::MAX);
                let lasted = lasted.map_or("to the end".to_owned(), |time| format!("for {} ms", time / 1_000_000));
                let what = format!(
                    "{} ran as {} on {} and as {} on {}, {lasted}",
                    one.pod, one.uid, one.node, other.uid, other.node
                );
                found.push(violation("two-holders", what));
            }
        }
    }
    found
}

/// Removes all containers of a node.
pub fn remove(node: &str) {
    let docker = |arguments: &[&str]| std::process::Command::new("docker").args(arguments).output();
    let Ok(listed) = docker(&["ps", "-aq", "--filter", &format!("label={NODE}={node}")]) else { return };
    let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
    let ids: Vec<_> = listed.split_ascii_whitespace().collect();
    if !ids.is_empty() {
        // What cannot be removed is still there for a person to see.
        let _ = docker(&[&["rm", "--force", "--volumes"][..], &ids].concat());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn event(action: &str, id: &str, uid: &str, at: u64) -> Value {
        let labels = json!({"barque.io/pod": "web-0", "barque.io/uid": uid, NODE: "d1", CONTAINER: "main"});
        json!({"Action": action, "Actor": {"ID": id, "Attributes": labels}, "timeNano": at})
    }

    #[test]
    fn two_holders_are_seen_and_successors_are_not() {
        let mut lives = Lives::new();
        for event in [event("start", "a", "1", 10), event("die", "a", "1", 20), event("start", "b", "2", 20)] {
            note(&mut lives, &event);
        }
        let all = |lives: &Lives| lives.values().cloned().collect::<Vec<_>>();
        assert_eq!(check(&all(&lives)), []);
        note(&mut lives, &event("start", "c", "3", 30));
        assert_eq!(check(&all(&lives)).len(), 1);
        note(&mut lives, &event("die", "b", "2", 31));
        let found = check(&all(&lives));
        assert!(found.len() == 1 && found[0].kind == "two-holders", "{found:?}");
        let mut sandbox = event("start", "d", "3", 5);
        sandbox["Actor"]["Attributes"][CONTAINER] = json!(SANDBOX);
        note(&mut lives, &sandbox);
        assert_eq!(lives.len(), 3);
    }
}

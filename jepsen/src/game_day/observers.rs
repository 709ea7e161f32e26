//! What runs all the time: a client that writes, and the checks of the quorum and of the status.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use barque_chaos::history::Violation;
use barque_chaos::observer::{Endpoint, Observer, Writer};
use barque_tests::Client;
use futures::future::join_all;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::fleet::{Fleet, MASTERS, NODES, State};
use crate::failure::violation;
use crate::observed::{self, Evidence, get};

const PERIOD: Duration = Duration::from_millis(400);
const STATUS_PERIOD: Duration = Duration::from_secs(3);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// A master that stops this soon after a power cut may have decided to before it.
const DRAIN: Duration = Duration::from_secs(12);
/// For so long the status may not know that a master is off; and a node, which takes a leader.
const MASTER_GRACE: Duration = Duration::from_secs(5);
pub const NODE_GRACE: Duration = Duration::from_secs(25);

/// What they have seen.
#[derive(Default)]
pub struct Seen {
    pub statuses: usize,
    pub evidence: Evidence,
    pub violations: Vec<Violation>,
}

/// They stop when this is dropped.
pub struct Observers {
    pub writer: Writer,
    seen: Arc<Mutex<Seen>>,
    _tasks: JoinSet<()>,
}

fn lock(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().expect("no holder panics")
}

fn report(fleet: &Fleet, seen: &Mutex<Seen>, kind: &'static str, detail: String) {
    fleet.site.note(&format!("=== VIOLATION {kind}: {detail}"));
    lock(seen).violations.push(violation(kind, detail));
}

impl Observers {
    pub fn start(fleet: &Arc<Fleet>) -> Self {
        let (seen, mut tasks) = (Arc::<Mutex<Seen>>::default(), JoinSet::new());
        tasks.spawn(follow_leadership(Arc::clone(fleet)));
        tasks.spawn(watch_quorum(Arc::clone(fleet), Arc::clone(&seen)));
        tasks.spawn(watch_status(Arc::clone(fleet), Arc::clone(&seen)));
        let fleet = Arc::clone(fleet);
        let endpoints = move || {
            let clients = fleet.masters().into_iter().filter_map(|host| fleet.site.client(host));
            clients.map(|client| Arc::new(client) as Arc<dyn Endpoint>).collect()
        };
        Self { writer: Writer::start(PERIOD, REQUEST_TIMEOUT, endpoints), seen, _tasks: tasks }
    }

    pub fn seen(&self) -> MutexGuard<'_, Seen> {
        lock(&self.seen)
    }

    pub fn report(&self, fleet: &Fleet, found: impl IntoIterator<Item = Violation>) {
        for Violation { kind, detail } in found {
            report(fleet, &self.seen, kind, detail);
        }
    }

    /// Stops an observer, and judges what it has seen.
    pub fn judge(&self, fleet: &Fleet, observer: Observer) {
        let found = self.seen().evidence.add(&observer.history());
        self.report(fleet, found);
    }
}

/// The observer of one round, or of what follows a restore: no watch outlasts that.
pub fn observe(fleet: &Arc<Fleet>) -> Observer {
    let shared = Arc::clone(fleet);
    let client = move |host: &str| if shared.masters().contains(&host) { shared.site.client(host) } else { None };
    observed::start(&fleet.site.hosts, &MASTERS, &NODES, "/rounds", client)
}

/// Notes who votes and leads, as a master with a quorum reports it. After a failure it asks the next one.
async fn follow_leadership(fleet: Arc<Fleet>) {
    let mut client: Option<Client> = None;
    for number in 0_usize.. {
        sleep(PERIOD).await;
        let Some(master) = client.take().or_else(|| fleet.site.client(fleet.admin(number)?)) else { continue };
        if get(&master, "/api/v1/namespaces/default", REQUEST_TIMEOUT).await.is_none() {
            continue;
        }
        if let Some(group) = get(&master, "/barque/v1/leadership", REQUEST_TIMEOUT).await {
            let voters = group["masters"].as_array().into_iter().flatten().filter(|it| it["voter"] == true);
            let mut state = fleet.state();
            state.voters = voters.filter_map(|it| it["name"].as_str().map(str::to_owned)).collect();
            state.leader = group["leader"].as_str().map(str::to_owned).or(state.leader.take());
        }
        client = Some(master);
    }
}

/// A voter that stops by itself must leave a majority running.
async fn watch_quorum(fleet: Arc<Fleet>, seen: Arc<Mutex<Seen>>) {
    let (mut were_up, mut stopped) = (BTreeSet::<&str>::new(), BTreeMap::<&str, Instant>::new());
    let mut strikes = 0;
    loop {
        sleep(PERIOD / 2).await;
        let voters: Vec<Option<&str>> = {
            let state = fleet.state();
            state.voters.iter().map(|name| state.host_of(name)).collect()
        };
        let probe = |host: &'static str| {
            let connecting = TcpStream::connect(format!("{}:6444", fleet.address(host)));
            async move { (host, timeout(PERIOD, connecting).await) }
        };
        let mut up = BTreeSet::new();
        for (host, outcome) in join_all(voters.iter().flatten().copied().map(probe)).await {
            match outcome {
                Ok(Ok(_)) => drop(up.insert(host)),
                Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused && were_up.contains(host) => {
                    stopped.insert(host, Instant::now());
                }
                _ => {}
            }
        }
        let state = fleet.state();
        stopped.retain(|host, at| {
            let is_own_act = state.last_cut.is_none_or(|cut| cut + DRAIN < *at);
            is_own_act && !up.contains(host) && voters.contains(&Some(*host)) && state.machines[host].is_installed
        });
        let is_lost = !state.is_in_disaster && !stopped.is_empty() && 2 * up.len() <= voters.len();
        drop(state);
        strikes = if is_lost { strikes + 1 } else { 0 };
        if strikes == 2 {
            let hosts: Vec<_> = stopped.keys().collect();
            report(
                &fleet,
                &seen,
                "quorum-lost",
                format!("{hosts:?} stopped, and left {up:?} of {} voters", voters.len()),
            );
        }
        were_up = up;
    }
}

/// What a status must show.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Truth {
    /// Only these masters can respond.
    Running(Vec<String>),
    NodeIsOff(&'static str),
    TrustsTwoCas,
}

/// The node that must be reported as not ready. Only the last cut counts: it may have taken the leader, or the quorum.
fn missing_node(state: &State, now: Instant) -> Option<&'static str> {
    let cut = state.last_cut.filter(|cut| now.duration_since(*cut) > NODE_GRACE)?;
    NODES.into_iter().find(|node| state.machines[node].off_since == Some(cut) && !state.machines[node].is_node_deleted)
}

fn truths(fleet: &Fleet, responder: &str) -> BTreeSet<Truth> {
    let (state, mut all) = (fleet.state(), BTreeSet::new());
    if state.last_cut.is_none_or(|cut| cut.elapsed() > MASTER_GRACE) {
        let running = state.machines.values().filter(|it| it.off_since.is_none()).filter_map(|it| it.name.clone());
        all.insert(Truth::Running(running.collect()));
    }
    all.extend(missing_node(&state, Instant::now()).map(Truth::NodeIsOff));
    let bundle = std::fs::read_to_string(fleet.site.file(responder, "etc/barque/pki/ca.crt")).unwrap_or_default();
    all.extend((bundle.matches("BEGIN CERTIFICATE").count() > 1).then_some(Truth::TrustsTwoCas));
    all
}

/// What the status fails to say.
fn omission(truth: &Truth, status: &Value) -> Option<String> {
    let list = |field: &str| status[field].as_array().into_iter().flatten();
    let has = |parts: &[&str]| {
        list("problems").filter_map(Value::as_str).any(|line| parts.iter().all(|it| line.contains(it)))
    };
    match truth {
        Truth::Running(running) => {
            let off =
                list("members").filter_map(|it| it["name"].as_str()).filter(|it| !running.iter().any(|up| up == it));
            off.map(|name| format!("{name} does not respond")).find(|line| !has(&[line]))
        }
        Truth::NodeIsOff(node) => (!has(&["nodes are not ready", node])).then(|| format!("node {node} is off")),
        Truth::TrustsTwoCas => (!has(&["a CA rotation is unfinished"])).then(|| "it trusts two CAs".to_owned()),
    }
}

/// What is true before and after a request must be in its response.
async fn watch_status(fleet: Arc<Fleet>, seen: Arc<Mutex<Seen>>) {
    for turn in 0_usize.. {
        sleep(STATUS_PERIOD).await;
        let Some((host, client)) = fleet.admin(turn).and_then(|host| Some((host, fleet.site.client(host)?))) else {
            continue;
        };
        let before = truths(&fleet, host);
        let Some(status) = get(&client, "/barque/v1/cluster?full=true", 4 * REQUEST_TIMEOUT).await else { continue };
        lock(&seen).statuses += 1;
        for truth in before.intersection(&truths(&fleet, host)) {
            if let Some(what) = omission(truth, &status) {
                report(
                    &fleet,
                    &seen,
                    "untrue-status",
                    format!("{host} does not say that {what}: {}", status["problems"]),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fleet::Machine;
    use super::*;

    /// Keeps out a violation for a Node that `--delete-absent-nodes` had deleted, while its machine was still off.
    #[test]
    fn a_node_that_is_off_must_be_reported_unless_it_was_deleted() {
        let cut = Instant::now();
        for (elapsed, is_node_deleted, expected) in
            [(NODE_GRACE, false, None), (2 * NODE_GRACE, false, Some(NODES[1])), (2 * NODE_GRACE, true, None)]
        {
            let mut state = State::default();
            state.last_cut = Some(cut);
            state.machines.insert(NODES[0], Machine::default());
            state.machines.insert(NODES[1], Machine { off_since: Some(cut), is_node_deleted, ..Machine::default() });
            assert_eq!(missing_node(&state, cut + elapsed), expected);
        }
    }
}

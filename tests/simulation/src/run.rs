//! One seed from its beginning to its verdict, inside the simulated system.

use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use barque_chaos::history::revisions::Change;
use barque_chaos::history::{Violation, cycles, gaps, register, revisions, watches};
use barque_store::{EventKind, Revision, Store, Term};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

use crate::bugs::Bug;
use crate::clients::{Clients, DUTIES, NAMESPACE, RESOURCE, value_of};
use crate::cluster::Cluster;
use crate::disk::Disk;
use crate::faults::{Fault, Mode};
use crate::judge::Judge;
use crate::people::People;

/// Clients that write and read.
const WRITERS: u32 = 5;
const WATCHERS: u32 = 2;
/// The first process lists, the next ones watch, the others write and read.
const WATCHERS_END: u32 = 1 + WATCHERS;
/// Clients of lists; their numbers come after those of all others.
const LIST_CLIENTS: u32 = 2;
/// How soon after the last fault all must be well again.
const RECOVERY: Duration = Duration::from_secs(5);
/// While a minority is disturbed no client waits for an answer to a write, or
/// anybody's, longer than that (ns).
const LONGEST_GAP: u64 = 5_000_000_000;
/// Steps that the search for an order of the operations on one register takes.
const SEARCH_STEPS: u64 = 2_000_000;

/// What to run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Plan {
    /// Chooses everything that is left to chance.
    pub seed: u64,
    /// Masters.
    pub masters: u64,
    /// The one of them that is a witness.
    pub witness: Option<u64>,
    /// The last so many of them run, but are no members yet.
    pub spares: u64,
    /// How long faults are injected (ms).
    pub length: u64,
    /// Whether clients must get on all the time.
    pub lively: bool,
    /// What goes wrong.
    pub faults: Vec<Fault>,
    /// Whether there are nodes, and people who run workloads on them.
    pub workloads: bool,
    /// Whether a fit leader stays, however slow its disk is.
    pub ignores_slow_disks: bool,
    /// What is wrong on purpose.
    pub bug: Option<Bug>,
    /// Where the whole trace goes.
    pub trace: Option<std::path::PathBuf>,
}

/// What came of it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Report {
    /// Broken promises: kind and detail.
    pub violations: Vec<(String, String)>,
    /// Hash of everything that happened, in its order.
    pub trace: u64,
    /// Simulated time (ms).
    pub simulated: u64,
    /// Calls of clients.
    pub operations: usize,
    /// Of these, with an answer that says what happened.
    pub answered: usize,
    /// Registers for which the search for an order came to no verdict.
    pub undecided: usize,
    /// Terms in which somebody led.
    pub terms: usize,
    /// Log entries applied.
    pub entries: usize,
    /// The end of the trace, if a promise was broken.
    pub lines: Vec<String>,
}

/// Runs a plan.
pub async fn run(plan: Plan, disk: Disk) -> Report {
    let trace = plan.trace.as_ref().map(|path| File::create(path).expect("a file for the trace"));
    let judge = Judge::new(trace);
    let ours = Targets::new().with_target("barque_raft", LevelFilter::TRACE);
    tracing_subscriber::registry().with(judge.clone().with_filter(ours)).init();

    let begun = Instant::now();
    let cluster = Cluster::found(&disk, judge.clone(), &plan).await;
    let clients = Clients::new(Arc::clone(&cluster), judge.clone(), plan.bug);
    let mut work = JoinSet::new();
    for process in 1..=WRITERS + WATCHERS + 1 {
        let client = Arc::clone(&clients);
        match process {
            1 => work.spawn(client.lister(process, plan.seed)),
            2..=WATCHERS_END => work.spawn(client.watcher(process, plan.seed)),
            _ => work.spawn(client.register(process, plan.seed)),
        };
    }
    for process in 1..=LIST_CLIENTS {
        work.spawn(Arc::clone(&clients).lists(WRITERS + WATCHERS + 1 + process, plan.seed));
    }
    for id in cluster.ids() {
        work.spawn(Arc::clone(&clients).duty(id, plan.seed));
    }
    let people = if plan.workloads {
        let people = Arc::new(People::settle_down(Arc::clone(&cluster), plan.seed).await);
        work.spawn(Arc::clone(&people).work(clients.stop.clone()));
        work.spawn(Arc::clone(&people).cut_power(clients.stop.clone()));
        work.spawn(Arc::clone(&people).pull_cables(clients.stop.clone()));
        Some(people)
    } else {
        None
    };
    let faults: JoinSet<()> = plan.faults.iter().map(|fault| Arc::clone(&cluster).suffer(fault.clone())).collect();
    sleep_until(begun + Duration::from_millis(plan.length)).await;
    faults.join_all().await;
    judge.note(format_args!("the last fault is over"));

    // Clients go on: all must be well in spite of them.
    let healed = judge.now();
    sleep_until(Instant::now() + RECOVERY).await;
    clients.stop.cancel();
    work.join_all().await;
    if let Some(people) = &people {
        for violation in people.judge().await {
            judge.accuse(violation.kind, violation.detail);
        }
    }
    if let Err(state) = cluster.agree(RECOVERY).await {
        judge.accuse("does-not-recover", state);
    }
    let notes = std::mem::take(&mut *clients.notes.lock());
    let operations = &notes.operations;
    for (of, name) in [(gaps::Of::Writes, "write"), (gaps::Of::Reads, "read")] {
        let limit = u64::try_from(RECOVERY.as_nanos()).unwrap_or(u64::MAX);
        if gaps::after(operations, of, healed).is_none_or(|gap| gap > limit) {
            judge.accuse("does-not-recover", format!("no {name} was answered within {RECOVERY:?} of the last fault"));
        }
        let gap = gaps::longest(operations, of, 0, healed);
        if plan.lively && gap > LONGEST_GAP {
            judge.accuse("stands-still", format!("no {name} was answered for {} ms", gap / 1_000_000));
        }
    }
    let (undecided, found): (Vec<_>, Vec<_>) =
        look_back(&cluster, &notes).into_iter().partition(|violation| violation.kind == "undecided");
    for violation in found {
        judge.accuse(violation.kind, violation.detail);
    }

    let (violations, trace) = judge.verdict();
    let (terms, entries) = judge.extent();
    let open = operations.iter().filter(|operation| operation.open()).count();
    Report {
        lines: if violations.is_empty() { Vec::new() } else { judge.last_lines() },
        violations: violations.into_iter().map(|found| (found.kind.to_owned(), found.detail)).collect(),
        trace,
        simulated: judge.now() / 1_000_000,
        operations: operations.len(),
        answered: operations.len() - open,
        undecided: undecided.len(),
        terms,
        entries,
    }
}

/// Judges what clients saw against the history in the store.
fn look_back(cluster: &Cluster, notes: &crate::clients::Notes) -> Vec<Violation> {
    let mut found = Vec::new();
    let doors = cluster.ids().into_iter().filter_map(|id| cluster.door(id));
    let histories: Vec<_> = doors.map(|door| (changes(&door, RESOURCE), changes(&door, DUTIES))).collect();
    let Some((registers, duties)) = histories.first() else { return found };
    if histories.iter().any(|other| other != &histories[0]) {
        found.push(Violation { kind: "histories-differ", detail: "masters tell the past differently".to_owned() });
    }
    found.extend(register::check_within(&notes.operations, SEARCH_STEPS));
    found.extend(revisions::check(&notes.operations, &notes.listings, registers));
    for watcher in &notes.watchers {
        found.extend(watches::check(watcher, registers, &|_, _| true));
    }
    found.extend(cycles::check(&notes.transactions, &notes.failed));
    let mut highest = Term(0);
    for change in duties {
        let decided = change.value.and_then(|value| notes.decided.get(&value)).copied().unwrap_or_default();
        if decided < highest {
            let detail = format!("{change:?} was decided in term {decided}, after a decision of term {highest}");
            found.push(Violation { kind: "stale-term", detail });
        }
        highest = highest.max(decided);
    }
    found
}

/// Every change of a resource.
fn changes(door: &crate::master::Door, resource: &str) -> Vec<Change> {
    let (mut events, mut after) = (Vec::new(), Revision(0));
    while let Ok(batch) = door.store.view().watch_batch(resource, after, usize::MAX) {
        events.extend(batch.events);
        after = batch.complete;
        if batch.caught_up {
            break;
        }
    }
    let change = |event: &Arc<barque_store::Event>| Change {
        revision: event.revision().0,
        key: event.record.key().object.name.to_string(),
        value: (event.kind != EventKind::Deleted).then(|| value_of(&event.record)),
    };
    // Others keep some of these kinds elsewhere.
    events.iter().filter(|event| &*event.record.key().object.namespace == NAMESPACE).map(change).collect()
}

impl Plan {
    /// Whether history rings are so short that most changes are read from deltas.
    /// Controllers do not read those, and a planted bug is sought without them.
    pub fn has_short_rings(&self) -> bool {
        !self.seed.is_multiple_of(2) && !self.workloads && self.bug.is_none()
    }

    /// The plan of a seed.
    pub fn draw(seed: u64, masters: u64, length: u64, mode: Mode) -> Self {
        let faults = crate::faults::draw(seed, masters, length, mode);
        Self {
            seed,
            masters,
            witness: None,
            spares: 0,
            length,
            lively: mode == Mode::Liveness,
            faults,
            workloads: false,
            ignores_slow_disks: false,
            bug: None,
            trace: None,
        }
    }
}

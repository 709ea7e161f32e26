//! `barque drill`: what an operator does before trusting a cluster. It writes,
//! reads and watches a running cluster while faults hit it, and reports how
//! long each gap was, whom it disturbed, and whether any answer was wrong.

mod docker;
mod faults;
mod load;
mod report;
mod victims;
mod workload;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use barque_admin::remote::{Remote, RemoteArgs, RemoteError};
use barque_history::{gaps, register, revisions, watches};
use clap::{Args, ValueEnum};
use faults::Injector;
use load::Load;
use report::{Report, Round};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::timeout;
use victims::Cluster;

/// A round ends when a write was acknowledged; this is how long it may take.
const ROUND_DEADLINE: Duration = Duration::from_mins(1);
/// A cluster that was just started may take this long to be whole.
const START_DEADLINE: Duration = Duration::from_secs(15);
/// Between two looks at what a fault did.
const LOOK_PAUSE: Duration = Duration::from_millis(5);
/// Steady load before each fault.
const STEADY: Duration = Duration::from_millis(1500);

/// What is done to whom. A zone is the leader's: all masters and nodes in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Fault {
    /// kill -9 of the leader's process.
    KillLeader,
    /// kill -9 of another master's process.
    KillFollower,
    /// kill -9 of all processes in the leader's zone.
    KillZone,
    /// The leader stands still (SIGSTOP), and goes on later.
    PauseLeader,
    /// Another master stands still, and goes on later.
    PauseFollower,
    /// All of the leader's zone stand still, and go on later.
    PauseZone,
    /// The leader's cable is pulled, and put back later.
    CutLeader,
    /// Another master's cable is pulled, and put back later.
    CutFollower,
    /// The leader's zone is cut off from the others, and put back later.
    CutZone,
    /// The leader runs only a part of the time.
    SlowLeader,
    /// Another master runs only a part of the time.
    SlowFollower,
    /// All of the leader's zone run only a part of the time.
    SlowZone,
    /// The leader is asked to stop.
    StopLeader,
    /// Leadership is handed over, as planned.
    Transfer,
    /// A command of yours hits the leader.
    CommandLeader,
}

/// Options of `barque drill`.
#[derive(Debug, Args)]
pub struct DrillArgs {
    /// Which cluster, and as whom.
    #[command(flatten)]
    pub remote: RemoteArgs,
    /// Directory of a `barque dev` on this machine, to whose masters the drill
    /// does everything itself (cables can be pulled with `--isolated` or `--hosts`).
    /// Without it and `--docker` the drill says whom to hit, and waits for Enter.
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// The masters run in Docker containers of this machine, to which the drill
    /// does everything itself; nodes are left alone. A container is named like its
    /// master or, if LABEL is given, has the master's name as value of that label
    /// (for Compose: com.docker.compose.service).
    #[arg(long, value_name = "LABEL", conflicts_with = "dir")]
    pub docker: Option<Option<String>>,
    /// Faults, one after the other.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "kill-leader,pause-leader,transfer")]
    pub faults: Vec<Fault>,
    /// How often each.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub rounds: u16,
    /// Clients that write and read, spread over the masters: best at least one
    /// for each.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub clients: u16,
    /// How long faults last that end by themselves: all but kills (ms).
    #[arg(long, default_value_t = 3000)]
    pub lasts: u64,
    /// Shell command that brings on the fault of `command-leader`; $VICTIM is
    /// the leader's name, $VICTIM_URL its address.
    #[arg(long)]
    pub inject: Option<String>,
    /// Shell command that ends it.
    #[arg(long)]
    pub heal: Option<String>,
    /// Pods that the drill starts, to see whether they are disturbed; those
    /// that run already are looked at in any case.
    #[arg(long, default_value_t = 0)]
    pub pods: u32,
    /// Image of these Pods.
    #[arg(long, default_value = "registry.k8s.io/pause:3.10")]
    pub image: String,
    /// The report as JSON.
    #[arg(long)]
    pub json: bool,
}

/// Why a drill cannot be done.
#[derive(Debug, thiserror::Error)]
pub enum DrillError {
    /// The cluster cannot be asked.
    #[error(transparent)]
    Remote(#[from] RemoteError),
    /// The cluster is not in a state in which a drill is wise.
    #[error("no drill now: {0}")]
    Unfit(String),
    /// A fault cannot be brought on, or not be ended.
    #[error("{0}")]
    Fault(String),
    /// Ctrl-C; what was done is undone.
    #[error("interrupted; the last fault was ended")]
    Interrupted,
    /// A task of the drill itself ended in a bug.
    #[error("a client of the drill ended")]
    Client(#[from] tokio::task::JoinError),
    /// The drill found what it looks for.
    #[error("{violations} violations; {disturbed} Pods disturbed; {unfinished} rounds without recovery")]
    Failed {
        /// Wrong answers.
        violations: usize,
        /// Pods whose containers were restarted, that moved, or that are gone.
        disturbed: usize,
        /// Rounds after which nothing could be written.
        unfinished: usize,
    },
}

/// Runs `barque drill`.
///
/// # Errors
/// When it cannot be done, and when the cluster failed it.
pub async fn run(args: DrillArgs) -> Result<(), DrillError> {
    let entry = Remote::open(&args.remote)?;
    let cluster = Cluster::settled(&entry, START_DEADLINE).await?;
    let injector = Injector::new(&args, &cluster.members).await?;
    let masters: Vec<Arc<Remote>> = cluster
        .members
        .iter()
        .filter(|member| member.serves())
        .map(|member| {
            Remote::open(&RemoteArgs { server: Some(member.url.clone()), ..args.remote.clone() }).map(Arc::new)
        })
        .collect::<Result<_, _>>()?;

    let namespace = format!("barque-drill-{:08x}", rand::random::<u32>());
    let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
    let created = entry.json(Method::POST, "/api/v1/namespaces", Some(&object)).await?;
    let outcome = rounds(&args, &entry, masters, &namespace, &injector, load::revision(&created)).await;
    let path = format!("/api/v1/namespaces/{namespace}");
    if let Err(error) = entry.json(Method::DELETE, &path, None).await {
        eprintln!("the namespace {namespace} is left behind: {error}");
    }
    let report = outcome?;
    if args.json {
        println!("{}", report.json());
    } else {
        print!("{}", report.text());
    }
    report.verdict()
}

/// All rounds, and what came of them.
async fn rounds(
    args: &DrillArgs,
    entry: &Remote,
    masters: Vec<Arc<Remote>>,
    namespace: &str,
    injector: &Injector,
    from: u64,
) -> Result<Report, DrillError> {
    if args.pods > 0 {
        workload::start(entry, namespace, args.pods, &args.image).await?;
    }
    let pods_before = pods(entry).await?;
    let load = Load::new(masters, namespace);
    let mut tasks = JoinSet::new();
    for own in 0..usize::from(args.clients) {
        tasks.spawn(load::client(Arc::clone(&load), own));
    }
    let watchers: Vec<_> =
        (0..load.masters.len()).map(|first| tokio::spawn(load::watch(Arc::clone(&load), first, from))).collect();

    let mut rounds = Vec::new();
    for fault in &args.faults {
        for number in 1..=args.rounds {
            let steady = async {
                tokio::time::sleep(STEADY).await;
                Cluster::settled(entry, ROUND_DEADLINE).await
            };
            let cluster = unless_interrupted(steady).await?;
            let round =
                round(entry, *fault, number, &cluster, &load, injector, Duration::from_millis(args.lasts)).await?;
            if !args.json {
                println!("{}", round.line());
            }
            rounds.push(round);
        }
    }
    Cluster::settled(entry, ROUND_DEADLINE).await?;
    load.end();
    while tasks.join_next().await.transpose()?.is_some() {}
    let last = load.last_write().await?;
    load.finish(last);
    let mut violations = Vec::new();
    let mut seen = Vec::new();
    for watcher in watchers {
        match watcher.await? {
            Ok(watcher) => seen.push(watcher),
            Err(problem) => violations.push(format!("a watch was lost: {problem}")),
        }
    }
    let operations = load.operations();
    // The watchers agree on what happened, or are told apart by the checker.
    let mut changes: BTreeMap<(u64, &str), revisions::Change> = BTreeMap::new();
    for event in seen.iter().flat_map(|watcher| &watcher.segments).flat_map(|segment| &segment.events) {
        if event.kind == watches::Kind::Bookmark {
            continue;
        }
        let value = (event.kind != watches::Kind::Deleted).then_some(event.value);
        let change = revisions::Change { revision: event.revision, key: event.key.clone(), value };
        changes.insert((event.revision, &event.key), change);
    }
    let changes: Vec<_> = changes.into_values().collect();
    let mut found = register::check(&operations);
    // The cluster itself keeps an object in each namespace; the last one is
    // nobody's either.
    let written: Vec<_> = changes.iter().filter(|change| change.key.starts_with('d')).cloned().collect();
    found.extend(revisions::check(&operations, &[], &written));
    found.extend(seen.iter().flat_map(|watcher| watches::check(watcher, &changes, &|_, _| true)));
    violations.extend(found.iter().map(|violation| format!("{}: {}", violation.kind, violation.detail)));
    let disturbed = disturbed(&pods_before, &pods(entry).await?);
    Ok(Report::new(rounds, &operations, violations, disturbed))
}

async fn round(
    entry: &Remote,
    fault: Fault,
    number: u16,
    cluster: &Cluster,
    load: &Arc<Load>,
    injector: &Injector,
    lasts: Duration,
) -> Result<Round, DrillError> {
    let victims = cluster.victims(fault)?;
    let term = cluster.term;
    load.mark();
    let at = load.now();
    let watched = async {
        let hit = injector.begin(entry, fault, &victims).await?;
        observe(fault, load, at, load.at(hit).max(at), term, lasts).await
    };
    let seen = unless_interrupted(watched).await;
    // Whatever happened, nobody is left dead, paused or cut off.
    let began = matches!(seen, Ok(_) | Err(DrillError::Interrupted));
    let ended = if began || fault.means().lasts() { injector.end(fault, &victims).await } else { Ok(()) };
    let Observed { hit, end, write, detected } = seen?;
    ended?;
    let operations = load.operations_since(at);
    Ok(Round {
        fault,
        number,
        victims: victims.iter().map(|victim| victim.name.clone()).collect(),
        write_gap: write,
        read_gap: gaps::after(&operations, gaps::Of::Reads, hit),
        longest_write_pause: gaps::longest(&operations, gaps::Of::Writes, hit, end),
        watch_gap: load.delivery_after(hit).await,
        detection: detected,
    })
}

/// Ctrl-C ends the work, and nothing else.
async fn unless_interrupted<T>(work: impl Future<Output = Result<T, DrillError>>) -> Result<T, DrillError> {
    tokio::select! {
        result = work => result,
        _ = tokio::signal::ctrl_c() => Err(DrillError::Interrupted),
    }
}

/// What was seen between the beginning and the end of a fault (ns).
struct Observed {
    hit: u64,
    end: u64,
    write: Option<u64>,
    detected: Option<u64>,
}

async fn observe(
    fault: Fault,
    load: &Arc<Load>,
    at: u64,
    hit: u64,
    term: u64,
    lasts: Duration,
) -> Result<Observed, DrillError> {
    let writing = async {
        loop {
            if let Some(gap) = gaps::after(&load.operations_since(at), gaps::Of::Writes, hit) {
                return gap;
            }
            tokio::time::sleep(LOOK_PAUSE).await;
        }
    };
    let electing = async {
        if !fault.replaces_leader() {
            return None;
        }
        while !load.leader_after(term).await {
            tokio::time::sleep(LOOK_PAUSE).await;
        }
        Some(load.now() - hit)
    };
    let (write, detected) = tokio::join!(timeout(ROUND_DEADLINE, writing), timeout(ROUND_DEADLINE, electing));
    let (write, detected) = (write.ok(), detected.ok().flatten());
    if fault.means().lasts() {
        tokio::time::sleep(lasts).await;
    }
    Ok(Observed { hit, end: load.now(), write, detected })
}

/// What a Pod must keep: its node, and the containers that ran.
type Running = BTreeMap<String, (String, BTreeSet<String>)>;

async fn pods(entry: &Remote) -> Result<Running, RemoteError> {
    Ok(running(&entry.json(Method::GET, "/api/v1/pods", None).await?))
}

/// Of a list, the Pods that are to stay.
fn running(list: &Value) -> Running {
    let mut running = Running::new();
    for pod in list["items"].as_array().into_iter().flatten() {
        if !pod["metadata"]["deletionTimestamp"].is_null() {
            continue;
        }
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let containers = pod["status"]["containerStatuses"].as_array().into_iter().flatten();
        let containers = containers.filter(|status| !status["state"]["running"].is_null());
        let key = format!(
            "{}/{} {}",
            text(&pod["metadata"]["namespace"]),
            text(&pod["metadata"]["name"]),
            text(&pod["metadata"]["uid"])
        );
        running.insert(
            key,
            (text(&pod["spec"]["nodeName"]), containers.map(|status| text(&status["containerID"])).collect()),
        );
    }
    running
}

/// Pods that moved, that are gone, or whose containers are others now. One that
/// was evicted comes back under another uid, so that it is gone as well.
fn disturbed(before: &Running, after: &Running) -> Vec<String> {
    let changed = |(name, (node, containers)): (&String, &(String, BTreeSet<String>))| {
        let lost = match after.get(name) {
            Some((node_now, now)) => !containers.is_subset(now) || (!node.is_empty() && node != node_now),
            // Nothing was lost with one that did not run yet, or had done its work.
            None => !containers.is_empty(),
        };
        lost.then(|| name.clone())
    };
    before.iter().filter_map(changed).collect()
}

#[cfg(test)]
mod tests;

//! `barque drill`: what an operator does before trusting a cluster. It writes,
//! reads and watches a running cluster while faults hit it, and reports how
//! long each gap was, whom it disturbed, and whether any answer was wrong. Requests
//! to a web application show what that application's users would notice.
//!
//! It builds on macOS too. The [`Place`]s that need Linux, for `--dir` and `--docker`, are in `barque-host-commands`.
#![deny(clippy::print_stdout, clippy::print_stderr, reason = "use barque_process::{outln, errln}, which never panic")]

mod application;
mod endpoint;
mod faults;
mod impact;
mod links;
mod nodes;
mod page;
mod place;
mod pods;
mod prompt;
mod recording;
mod report;
mod round;
mod stateful;
mod steady;
mod traffic;
mod victims;
mod workload;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use application::Application;
use barque_admin::remote::{Remote, RemoteArgs, RemoteError};
use barque_chaos::history::{register, revisions, watches};
use barque_chaos::observer::{Endpoint, Load, revision};
use barque_process::{errln, out, outln};
use clap::{Args, ValueEnum};
use endpoint::MasterEndpoint;
use faults::Injector;
use nodes::Node;
pub use place::{Injection, Place};
use pods::Snapshot;
pub use prompt::Prompt;
use report::{Appends, Report};
use reqwest::Method;
use round::{Runner, unless_interrupted};
use serde_json::json;
use stateful::Stateful;
use steady::Steady;
use tokio::task::JoinSet;
use victims::Cluster;
pub use victims::Master;

/// A round ends when a write was acknowledged; this is how long it may take.
const ROUND_DEADLINE: Duration = Duration::from_mins(1);
/// A cluster that was just started may take this long to be whole.
const START_DEADLINE: Duration = Duration::from_secs(15);

/// The names of `--faults`: a [`barque_chaos::Fault`] or another action, and whom it hits. A zone is the leader's: all masters and nodes in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Fault {
    /// kill -9 of the leader's process.
    KillLeader,
    /// kill -9 of another master's process.
    KillFollower,
    /// kill -9 of all processes in the leader's zone.
    KillZone,
    /// Pause the leader (SIGSTOP), then resume it.
    PauseLeader,
    /// Pause a follower, then resume it.
    PauseFollower,
    /// Pause the leader's zone, then resume it.
    PauseZone,
    /// Partition the leader, then heal.
    CutLeader,
    /// Partition a follower, then heal.
    CutFollower,
    /// Partition the leader's zone, then heal.
    CutZone,
    /// Throttle the leader.
    SlowLeader,
    /// Throttle a follower.
    SlowFollower,
    /// Throttle the leader's zone.
    SlowZone,
    /// Stop the leader gracefully.
    StopLeader,
    /// Transfer leadership.
    Transfer,
    /// Run the --inject and --heal commands against the leader.
    CommandLeader,
    /// The leader's machine loses power, until its Pods are replaced.
    PowerOffLeader,
    /// Another master's machine loses power.
    PowerOffFollower,
    /// All machines in the leader's zone lose power.
    PowerOffZone,
    /// The leader loses its cluster port, and keeps its clients.
    NoPeersLeader,
    /// A follower loses its cluster port, and keeps its clients.
    NoPeersFollower,
    /// Cut the link between the leader and a follower.
    CutLinkLeader,
    /// Cut the link between two followers.
    CutLinkFollowers,
    /// A follower receives nothing from the leader.
    OneWayLeader,
    /// Partition and reconnect a follower's machine repeatedly, for at least 30 s.
    FlapFollower,
    /// Stop Docker on the leader's machine.
    StopDocker,
    /// Pause Docker on the leader's machine.
    PauseDocker,
    /// Drop calls to the leader's cluster port; its own calls pass.
    BlockInboundLeader,
    /// Drop calls to a follower's cluster port; its own calls pass.
    BlockInboundFollower,
    /// Drop the leader's calls to the cluster port; calls to it pass.
    BlockOutboundLeader,
    /// Drop a follower's calls to the cluster port; calls to it pass.
    BlockOutboundFollower,
    /// Limit each master's uplink to 10 Mbit/s, and write large objects.
    LowBandwidth,
}

/// Options of `barque drill`.
#[derive(Debug, Args)]
pub struct DrillArgs {
    /// Which cluster, and as whom.
    #[command(flatten)]
    pub remote: RemoteArgs,
    /// Inject faults into the `barque dev` cluster of this directory; partitions need its --isolated or
    /// --hosts. Without --dir or --docker, the drill prompts you to inject each fault.
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// Inject faults into masters in local Docker containers, found by name or by the value of LABEL (for
    /// Compose: com.docker.compose.service).
    #[arg(long, value_name = "LABEL", conflicts_with = "dir")]
    pub docker: Option<Option<String>>,
    /// Faults to inject, in order.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "kill-leader,pause-leader,transfer")]
    pub faults: Vec<Fault>,
    /// Rounds per fault.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub rounds: u16,
    /// Number of concurrent clients; use at least one per master.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub clients: u16,
    /// Duration of pauses, partitions and throttling, in milliseconds.
    #[arg(long = "duration-ms", visible_alias = "lasts", value_name = "MS", default_value_t = 3000)]
    pub lasts: u64,
    /// Shell command that injects the `command-leader` fault; $VICTIM is the leader's name, $VICTIM_URL its
    /// address.
    #[arg(long)]
    pub inject: Option<String>,
    /// Shell command that heals that fault.
    #[arg(long)]
    pub heal: Option<String>,
    /// Extra Pods to start and check for disruption; existing Pods are always checked.
    #[arg(long, default_value_t = 0)]
    pub pods: u32,
    /// Image of these Pods.
    #[arg(long, default_value = "registry.k8s.io/pause:3.10")]
    pub image: String,
    /// Same as `-o json`.
    #[arg(long)]
    pub json: bool,
    /// Also write the report to this file, as an HTML page with a timeline.
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
    /// Image of the web application that gets requests through a Service and an
    /// Ingress; it must have `busybox httpd` [default: busybox:1.37]
    #[arg(long, value_name = "IMAGE")]
    pub web_image: Option<String>,
    /// Start no web application, and measure only the API.
    #[arg(long, conflicts_with = "web_image")]
    pub no_traffic: bool,
    /// How long a machine stays powered off at most while its Pods are not replaced.
    #[arg(long, value_name = "SECONDS", default_value_t = 120, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub replacement_timeout: u64,
    /// Also run a fenced StatefulSet Pod that appends to a claim of this StorageClass, and report its write
    /// gap, lost appends and second writers. It uses the web application's image.
    #[arg(long, value_name = "CLASS")]
    pub stateful: Option<String>,
    /// As --stateful, on a directory that all nodes share and any user can write to, such as hosts/shared
    /// of `barque dev --hosts`.
    #[arg(long, value_name = "PATH", conflicts_with = "stateful", value_parser = absolute_path)]
    pub stateful_dir: Option<String>,
    /// Before the first fault, run the load for this long. An election, an unready node or a disturbed Pod
    /// in that time fails the drill.
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u16).range(1..=3600))]
    pub steady: Option<u16>,
    /// A request to the web application fails after this long. Use 1500 on links that lose packets.
    #[arg(
        long,
        value_name = "MS",
        default_value_t = traffic::TIMEOUT.as_millis() as u16,
        conflicts_with = "no_traffic",
        value_parser = clap::value_parser!(u16).range(100..=10_000)
    )]
    pub request_timeout_ms: u16,
}

impl DrillArgs {
    fn request_timeout(&self) -> Duration {
        Duration::from_millis(self.request_timeout_ms.into())
    }
}

fn absolute_path(path: &str) -> Result<String, &'static str> {
    if path.starts_with('/') { Ok(path.to_owned()) } else { Err("expected an absolute path on the nodes") }
}

/// Why a drill cannot be done.
#[derive(Debug, thiserror::Error)]
pub enum DrillError {
    /// The cluster cannot be asked.
    #[error(transparent)]
    Remote(#[from] RemoteError),
    /// The cluster is not in a state in which a drill is wise.
    #[error("cannot start the drill: {0}")]
    Unfit(String),
    /// A fault cannot be brought on, or not be ended.
    #[error("{0}")]
    Fault(String),
    /// The file of `--html` cannot be written.
    #[error("cannot write {}", path.display())]
    Page {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// Ctrl-C; what was done is undone.
    #[error("interrupted; the last fault was healed")]
    Interrupted,
    /// A task of the drill itself ended in a bug.
    #[error("a client of the drill exited")]
    Client(#[from] tokio::task::JoinError),
    /// The drill found what it looks for.
    #[error("{violations} violations; {disturbed} Pods disturbed; {unfinished} rounds without recovery")]
    Failed {
        /// Wrong answers.
        violations: usize,
        /// Pods whose containers were restarted, that moved, or that are gone.
        disturbed: usize,
        /// Rounds after which nothing could be written, or the application did not recover.
        unfinished: usize,
    },
    /// The cluster reacted to a fault during `--steady`, when there was none.
    #[error("without a fault: {elections} elections; {not_ready} nodes not ready; {disturbed} Pods disturbed")]
    Unsteady {
        /// New terms.
        elections: u64,
        /// Nodes that stopped being ready.
        not_ready: usize,
        /// Pods whose containers were restarted, that moved, or that are gone.
        disturbed: usize,
    },
}

/// A drill whose cluster is healthy, and that has changed nothing yet.
pub struct Drill {
    args: DrillArgs,
    entry: Remote,
    members: Vec<Master>,
}

impl Drill {
    /// Checks the options, and waits until the cluster is healthy.
    ///
    /// # Errors
    /// When the drill cannot be done.
    pub async fn connect(args: DrillArgs) -> Result<Self, DrillError> {
        let entry = Remote::open(&args.remote)?;
        if let Some(path) = &args.html {
            // Fails before the first fault, and leaves an earlier report as it is.
            let opened = std::fs::File::options().create(true).append(true).open(path);
            opened.map_err(|source| DrillError::Page { path: path.clone(), source })?;
        }
        let cluster = Cluster::settled(&entry, START_DEADLINE).await?;
        faults::check(&args)?;
        Ok(Self { args, entry, members: cluster.members })
    }

    /// Its options.
    pub fn args(&self) -> &DrillArgs {
        &self.args
    }

    /// The cluster's masters.
    pub fn members(&self) -> &[Master] {
        &self.members
    }

    /// The faults that its [`Place`] will be asked for.
    pub fn injections(&self) -> Vec<Injection> {
        self.args.faults.iter().copied().filter_map(Injection::of).collect()
    }

    /// Runs all rounds and prints the report. The caller chooses `place` by `--dir` and `--docker`.
    ///
    /// # Errors
    /// When it cannot be done, and when the cluster failed it.
    pub async fn run(self, place: Box<dyn Place>) -> Result<(), DrillError> {
        let Self { args, entry, members } = self;
        let injector = Injector::new(&args, place);
        let masters: Vec<Arc<dyn Endpoint>> = members
            .iter()
            .filter(|member| member.serves())
            .map(|member| {
                let remote = Remote::open(&RemoteArgs { server: Some(member.url.clone()), ..args.remote.clone() })?;
                Ok(Arc::new(MasterEndpoint(remote)) as Arc<dyn Endpoint>)
            })
            .collect::<Result<_, RemoteError>>()?;

        let namespace = format!("barque-drill-{:08x}", rand::random::<u32>());
        let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
        let created = entry.json(Method::POST, "/api/v1/namespaces", Some(&object)).await?;
        let outcome = rounds(&args, &entry, masters, &namespace, &injector, revision(&created)).await;
        let path = format!("/api/v1/namespaces/{namespace}");
        // On a new connection: after an aborted round the old one may lead to a machine that lost power.
        let entry = Remote::open(&args.remote).unwrap_or(entry);
        if let Err(error) = entry.json(Method::DELETE, &path, None).await {
            errln!("the namespace {namespace} is left behind: {error}");
        }
        if args.stateful_dir.is_some() {
            stateful::remove_volume(&entry, &namespace).await;
        }
        let report = outcome?;
        if args.json {
            outln!("{}", report.json());
        } else {
            out!("{}", report.text());
        }
        if let Some(path) = args.html {
            std::fs::write(&path, page::render(&report)).map_err(|source| DrillError::Page { path, source })?;
        }
        report.verdict()
    }
}

/// All rounds, and what came of them.
async fn rounds(
    args: &DrillArgs,
    entry: &Remote,
    masters: Vec<Arc<dyn Endpoint>>,
    namespace: &str,
    injector: &Injector,
    from: u64,
) -> Result<Report, DrillError> {
    if args.pods > 0 {
        workload::start(entry, namespace, args.pods, &args.image).await?;
    }
    let watched = masters.len();
    let load = Load::new(masters, namespace);
    let nodes = nodes::ready(&entry.json(Method::GET, "/api/v1/nodes", None).await?);
    let mut notes = Vec::new();
    let application = unless_interrupted(start_application(args, entry, &load, namespace, &nodes, &mut notes)).await?;
    let stateful = unless_interrupted(Stateful::start(args, entry, &load, namespace, &nodes)).await?;
    let mut tasks = JoinSet::new();
    for own in 0..usize::from(args.clients) {
        tasks.spawn(Arc::clone(&load).client(own));
    }
    let watchers: Vec<_> = (0..watched).map(|first| tokio::spawn(Arc::clone(&load).watch(first, from))).collect();

    let mut steady = None;
    if let Some(seconds) = args.steady {
        if !args.json {
            outln!("running the load for {seconds} s without a fault");
        }
        steady = Some(unless_interrupted(Steady::observe(entry, &load, application.as_ref(), seconds)).await?);
    }
    let mut pods_before = checked_pods(entry, namespace).await?;
    let runner = Runner {
        args,
        entry,
        injector,
        namespace,
        load: &load,
        nodes: &nodes,
        application,
        stateful: stateful.as_ref(),
    };
    let (mut rounds, mut disturbed_pods, mut violations) = (Vec::new(), Vec::new(), Vec::new());
    for (fault, number) in args.faults.iter().flat_map(|fault| (1..=args.rounds).map(|number| (*fault, number))) {
        let (round, hit, found) = runner.run(fault, number).await?;
        violations.extend(found.iter().map(|violation| format!("{} {number}: {violation}", report::name(fault))));
        if !args.json {
            outln!("{}", round.line());
        }
        if fault.means().costs_pods() {
            // Pods go down with their machine or its Docker. Their replacements are checked from now on.
            let mut now = checked_pods(entry, namespace).await?;
            for pods in [&mut pods_before, &mut now] {
                pods.retain(|_, node| hit.iter().all(|hit| hit.name != node));
            }
            disturbed_pods.extend(pods_before.disturbed(&now));
            pods_before = now;
        }
        if round.impact.writer_disturbed {
            disturbed_pods.push(format!("{namespace}/{}-0", stateful::NAME));
        }
        let unrecovered = round.unrecovered.is_some();
        rounds.push(round);
        if unrecovered {
            break;
        }
    }
    load.end();
    while tasks.join_next().await.transpose()?.is_some() {}
    let last = load.last_write().await;
    let last = last.map_err(|problem| DrillError::Unfit(format!("the last object was not written: {problem:?}")))?;
    load.finish(last);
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
    let mut appends = None;
    if let Some(stateful) = &stateful {
        match stateful.check().await {
            Ok((acknowledged, wrong)) => {
                appends = Some(Appends::new(acknowledged, &wrong));
                found.extend(wrong);
            }
            Err(why) => violations.push(why),
        }
    }
    violations.extend(found.iter().map(|violation| format!("{}: {}", violation.kind, violation.detail)));
    disturbed_pods.extend(pods_before.disturbed(&checked_pods(entry, namespace).await?));
    let report = Report::new(rounds, &operations, violations, disturbed_pods).without(notes).with_appends(appends);
    Ok(report.with_steady(steady).with_request_timeout(args.request_timeout()))
}

/// Starts the web application. Unless the user named its image, the drill goes on without it if need be.
async fn start_application(
    args: &DrillArgs,
    entry: &Remote,
    load: &Arc<Load>,
    namespace: &str,
    nodes: &[Node],
    notes: &mut Vec<String>,
) -> Result<Option<Arc<Application>>, DrillError> {
    if args.no_traffic {
        return Ok(None);
    }
    let image = args.web_image.as_deref().unwrap_or(application::DEFAULT_IMAGE);
    let why = match Application::start(entry, load, namespace, nodes, image, args.request_timeout(), notes).await {
        Ok(application) => return Ok(Some(Arc::new(application))),
        Err(error) if args.web_image.is_some() => return Err(error),
        Err(DrillError::Unfit(why)) => why,
        Err(error) => error.to_string(),
    };
    notes.push(format!("Service and Ingress: {why}"));
    Ok(None)
}

/// All but the web application's, which the drill itself moves between rounds, and the stateful
/// writer, which each round checks.
async fn checked_pods(entry: &Remote, namespace: &str) -> Result<Snapshot, RemoteError> {
    let mut pods = Snapshot::read(entry).await?;
    let own = [application::NAME, stateful::NAME].map(|name| format!("{namespace}/{name}-"));
    pods.retain(|name, _| !own.iter().any(|prefix| name.starts_with(prefix.as_str())));
    Ok(pods)
}

#[cfg(test)]
mod tests;

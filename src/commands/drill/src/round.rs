//! One round: steady load, a fault, its repair, and the recovery.

use std::sync::Arc;
use std::time::Duration;

use barque_admin::messages::Transferee;
use barque_admin::remote::Remote;
use barque_admin::routes::TransferLeader;
use barque_chaos::history::gaps;
use barque_chaos::observer::Load;
use barque_process::errln;
use tokio::time::{Instant, timeout, timeout_at};

use super::application::Application;
use super::faults::Injector;
use super::impact::Impact;
use super::links::{self, Probes};
use super::nodes::{self, Node};
use super::recording::Recording;
use super::report::Round;
use super::stateful::Stateful;
use super::victims::{Cluster, Means, Target};
use super::{DrillArgs, DrillError, Fault, ROUND_DEADLINE};

/// Between two looks at what a fault did.
const LOOK_PAUSE: Duration = Duration::from_millis(5);
/// Steady load before each fault.
const STEADY: Duration = Duration::from_millis(1500);
/// For a machine to boot and its master to catch up.
const BOOT_TIMEOUT: Duration = Duration::from_mins(10);
/// A shorter flap would be one partition, and a shorter fault of Docker might not make its node unfit.
const SHORTEST_NODE_FAULT: Duration = Duration::from_secs(30);

/// What all rounds share.
pub struct Runner<'a> {
    pub args: &'a DrillArgs,
    pub entry: &'a Remote,
    pub injector: &'a Injector,
    pub namespace: &'a str,
    pub load: &'a Arc<Load>,
    pub nodes: &'a [Node],
    pub application: Option<Arc<Application>>,
    pub stateful: Option<&'a Stateful>,
}

impl Runner<'_> {
    /// Runs a round, and waits until all masters are back. Also returns the nodes at the victims' place,
    /// and the violations that the round itself found.
    pub async fn run(&self, fault: Fault, number: u16) -> Result<(Round, Vec<Node>, Vec<String>), DrillError> {
        let (load, means) = (self.load, fault.means());
        let cluster = unless_interrupted(self.prepare(fault)).await?;
        let victims = cluster.victims(fault)?;
        let nodes = nodes::hit(self.nodes, fault, &victims).await;
        let lost: &[Node] = if matches!(means, Means::PARTITION | Means::POWER_OFF) { &nodes } else { &[] };
        // A command may do anything to the leader's machine, and one that flaps is often out of reach.
        let avoided = if matches!(means, Means::Command | Means::FLAP) { nodes.as_slice() } else { lost };
        let recording = self.application.as_ref().map(|application| Recording::start(application, avoided));
        let writer = self.stateful.and_then(Stateful::writer);
        let hits_writer = (takes_machine(means) || fault.target() == Target::Zone)
            && writer.as_ref().is_some_and(|writer| nodes.iter().any(|node| node.name == writer.node));

        let probes = Probes::new(&self.args.remote, self.namespace, means, &cluster.members, &victims)?;

        load.mark();
        let at = load.now();
        let mut began = false;
        let watched = async {
            let hit = self.injector.begin(self.entry, fault, &victims).await?;
            began = true;
            if let Some(recording) = &recording {
                recording.set_lost(lost);
            }
            let lasts = Duration::from_millis(self.args.lasts);
            let lasts =
                if means == Means::FLAP || means.hits_docker() { lasts.max(SHORTEST_NODE_FAULT) } else { lasts };
            let observing = observe(fault, load, at, load.at(hit).max(at), cluster.term, lasts);
            let observed = tokio::join!(observing, probes.run());
            let deadline = Instant::now() + Duration::from_secs(self.args.replacement_timeout);
            if let Some(recording) = recording.as_ref().filter(|_| means == Means::POWER_OFF) {
                // Otherwise the replicas come back with their machine, which the report shows.
                let _ = timeout_at(deadline, recording.full_strength()).await;
            }
            if let Some((stateful, writer)) = self.stateful.zip(writer.as_ref())
                && hits_writer
                && means == Means::POWER_OFF
            {
                let _ = timeout_at(deadline, stateful.replaced(writer)).await;
            }
            Ok(observed)
        };
        let seen = unless_interrupted(watched).await;
        let healed = load.now();
        // Whatever happened, nobody is left dead, paused or cut off.
        let must_end = began || means.lasts() || matches!(seen, Err(DrillError::Interrupted));
        let ended = if must_end { self.injector.end(fault, &victims).await } else { Ok(()) };
        let (Observed { hit, write, detected }, mut violations) = seen?;
        ended?;
        if let Some(recording) = &recording {
            recording.set_lost(&[]);
        }
        let watch_gap = load.delivery_after(hit).await;
        if fault.is_partial() {
            let after = unless_interrupted(Cluster::tolerating(self.entry, cluster.tolerates, ROUND_DEADLINE)).await?;
            violations.extend(links::needless_election(means, cluster.term, after.term));
        }
        let unrecovered = unless_interrupted(self.recover(means)).await?;
        let operations = load.operations_since(at);
        let mut round = Round {
            fault,
            number,
            victims: victims.iter().map(|victim| victim.name.clone()).collect(),
            write_gap: write,
            read_gap: gaps::after(&operations, gaps::Of::Reads, hit),
            longest_write_pause: gaps::longest(&operations, gaps::Of::Writes, hit, healed),
            watch_gap,
            detection: detected,
            impact: match recording {
                Some(recording) => recording.finish(hit, healed).await?,
                None => Impact { hit, healed, end: load.now(), ..Impact::default() },
            },
            unrecovered,
        };
        if let Some(stateful) = self.stateful {
            round.impact.append_gap = Some(stateful.longest_gap_since(at));
            round.impact.writer_disturbed = !hits_writer && stateful.writer() != writer;
        }
        Ok((round, nodes, violations))
    }

    async fn prepare(&self, fault: Fault) -> Result<Cluster, DrillError> {
        if let Some(application) = &self.application {
            application.rebalance(self.entry).await?;
            if fault.means() == Means::POWER_OFF
                && fault.target() != Target::Follower
                && self.stateful.is_none()
                && let Some(holder) = application.virtual_ip_holder().await
            {
                self.lead_from(holder, fault).await?;
            }
        }
        if takes_machine(fault.means())
            && fault.target() != Target::Follower
            && let Some(writer) = self.stateful.and_then(Stateful::writer)
            && let Some(node) = self.nodes.iter().find(|node| node.name == writer.node)
        {
            self.lead_from(node, fault).await?;
        }
        tokio::time::sleep(STEADY).await;
        Cluster::settled(self.entry, ROUND_DEADLINE).await
    }

    /// Transfers leadership to a node's machine or zone, so that the fault hits that node too.
    async fn lead_from(&self, node: &Node, fault: Fault) -> Result<(), DrillError> {
        let cluster = Cluster::settled(self.entry, ROUND_DEADLINE).await?;
        for master in cluster.members.iter().filter(|member| member.voter && member.serves()) {
            if nodes::hit(std::slice::from_ref(node), fault, std::slice::from_ref(master)).await.is_empty() {
                continue;
            }
            let body = Transferee { to: Some(master.name.clone()) };
            if cluster.leader.as_ref() != Some(&master.name)
                && let Err(error) = self.entry.call(TransferLeader { body }).await
            {
                errln!("warning: the next fault may miss node {}: {error}", node.name);
            }
            break;
        }
        Ok(())
    }

    /// Waits for the masters and the application. Returns what the application still lacks.
    async fn recover(&self, means: Means) -> Result<Option<String>, DrillError> {
        Cluster::settled(self.entry, if means == Means::POWER_OFF { BOOT_TIMEOUT } else { ROUND_DEADLINE }).await?;
        if let Some(stateful) = self.stateful
            && let Err(why) = stateful.writes().await
        {
            return Ok(Some(why));
        }
        let Some(application) = &self.application else { return Ok(None) };
        // Members that have just returned may still disrupt traffic.
        tokio::time::sleep(STEADY).await;
        Ok(application.recovered().await.err())
    }
}

/// Whether a fault may hit the node on its victim's machine too.
fn takes_machine(means: Means) -> bool {
    matches!(
        means,
        Means::PARTITION
            | Means::POWER_OFF
            | Means::FLAP
            | Means::Inject(barque_chaos::Fault::NoPeers | barque_chaos::Fault::BlockOutboundCalls)
            | Means::Command
    )
}

/// Ctrl-C ends the work, and nothing else.
pub async fn unless_interrupted<T>(work: impl Future<Output = Result<T, DrillError>>) -> Result<T, DrillError> {
    tokio::select! {
        result = work => result,
        _ = tokio::signal::ctrl_c() => Err(DrillError::Interrupted),
    }
}

/// What was seen between the beginning and the end of a fault (ns).
struct Observed {
    hit: u64,
    write: Option<u64>,
    detected: Option<u64>,
}

async fn observe(fault: Fault, load: &Arc<Load>, at: u64, hit: u64, term: u64, lasts: Duration) -> Observed {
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
    // By then the round has failed, and a longer outage would take Pods out of their Services.
    let limit = if fault.means().blocks_calls() { links::SERVING_TIMEOUT } else { ROUND_DEADLINE };
    let (write, detected) = tokio::join!(timeout(limit, writing), timeout(limit, electing));
    let (write, detected) = (write.ok(), detected.ok().flatten());
    if fault.means().lasts() {
        tokio::time::sleep(lasts).await;
    }
    Observed { hit, write, detected }
}

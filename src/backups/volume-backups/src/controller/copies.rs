//! The leader's loop for copies. It only asks nodes, stores their inventories, and carries out [`decide::steps`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::volume_copies::new_id;
use barque_api::{node_volumes, volume_restore};
use barque_proto::v1::CopyCommand;
use barque_runtime::fencing::is_ready;
use barque_runtime::{DeleteOptions, Loop, LoopError, Pass, WriteKind};
use barque_store::Snapshot;
use barque_store::tables::registry;
use futures::future::join_all;
use tokio::time::Instant;
use tracing::{debug, info};

use super::write;
use crate::VolumeBackups;
use crate::claims::{self, VOLUMES};
use crate::copies::{decide, expiry, nodes};
use crate::inventory::{INVENTORIES, Inventories, Inventory};

/// Between two reports of a node that has volumes or copies, and of one that has neither.
const PERIOD: Duration = Duration::from_secs(30);
const EMPTY_PERIOD: Duration = Duration::from_mins(10);
/// While a volume waits for its Pods, and after a call or a command has failed.
const POLL: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(3);
/// In one pass.
const MAX_CALLS: usize = 64;

pub struct Controller<'a> {
    master: &'a VolumeBackups,
    /// By ready node. One that has just become ready has none, and is asked at once.
    timers: BTreeMap<String, Timers>,
}

struct Timers {
    /// It is not asked before then.
    pause: Instant,
    /// It is asked then at the latest.
    due: Instant,
}

impl<'a> Controller<'a> {
    pub fn new(master: &'a VolumeBackups) -> Self {
        Self { master, timers: BTreeMap::new() }
    }

    /// Asks the nodes that have commands or are due. Returns the inventories of those that have responded.
    async fn ask(
        &mut self,
        pass: &mut Pass<'_>,
        snapshot: &Snapshot,
        all: &Inventories,
        mut commands: BTreeMap<String, Vec<CopyCommand>>,
    ) -> BTreeMap<String, Inventory> {
        let changed = last_changes(snapshot);
        let ready = snapshot.list("nodes", None).filter(|node| is_ready(node) && has_agent(node));
        let ready: BTreeSet<&str> = ready.map(|node| &*node.key().object.name).collect();
        self.timers.retain(|node, _| ready.contains(node.as_str()));
        let (now, mut due) = (Instant::now(), Vec::new());
        for node in ready {
            let (inventory, mut request) =
                (all.by_node.get(node), nodes::request(commands.remove(node).unwrap_or_default()));
            (request.term, request.measure) =
                (Some(pass.context.token.term().0), decide::to_measure(snapshot, all, node));
            let mut copies = inventory.into_iter().flat_map(|inventory| &inventory.copies);
            let is_wanted = !request.commands.is_empty()
                || changed.get(node).copied() > inventory.map(|inventory| inventory.revision)
                || copies
                    .any(|it| it.measurement.is_none() && (!it.is_in_place() || request.measure.contains(&it.volume)));
            let at = self.timers.get(node).map_or(now, |timers| if is_wanted { timers.pause } else { timers.due });
            if at <= now {
                due.push((at, node, request));
            } else {
                pass.again_after(at - now);
            }
        }
        // Commands first, and then those that have waited longest.
        due.sort_by_key(|(at, _, request)| (request.commands.is_empty(), *at));
        if due.len() > MAX_CALLS {
            pass.again_after(Self::REST);
        }
        let (mut calls, mut asked) = (Vec::new(), Vec::new());
        for (_, node, request) in due.into_iter().take(MAX_CALLS) {
            calls.push(nodes::sync(&self.master.nodes, node, request));
            asked.push(node);
        }
        let mut reported = BTreeMap::new();
        for (node, outcome) in asked.into_iter().zip(join_all(calls).await) {
            let known = all.by_node.get(node).cloned().unwrap_or_default();
            let (pause, period) = match outcome {
                Ok(report) => {
                    let failures: Vec<&String> = report.failures.iter().filter(|why| !why.is_empty()).collect();
                    let mut next = known.after(&report, snapshot.revision().0);
                    let is_same = next.copies == known.copies;
                    if changed.get(node).is_none_or(|revision| *revision <= known.revision) {
                        next.revision = known.revision;
                    }
                    for why in &failures {
                        pass.report_about(
                            node,
                            &format!("node {node} cannot set aside, switch or delete a volume's copy: {why}"),
                        );
                    }
                    let is_empty = next.copies.is_empty() && !changed.contains_key(node);
                    let is_stuck = !failures.is_empty() || (is_same && next.revision == known.revision);
                    reported.insert(node.to_owned(), next);
                    (if is_stuck { POLL } else { Duration::ZERO }, if is_empty { EMPTY_PERIOD } else { PERIOD })
                }
                Err(error) => {
                    debug!(node, %error, "cannot list a node's copies of volumes");
                    let pause = if changed.contains_key(node) { RETRY_PAUSE } else { PERIOD };
                    (pause, pause)
                }
            };
            let now = Instant::now();
            self.timers.insert(node.to_owned(), Timers { pause: now + pause, due: now + period });
            pass.again_after(pause.max(POLL));
        }
        reported
    }
}

/// Simulated nodes have no disks.
fn has_agent(node: &barque_store::Record) -> bool {
    node.typed::<Node>().is_ok_and(|node| {
        node.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(volume_restore::NODE_LABEL))
    })
}

/// By node, the revision at which one of its volumes last changed.
fn last_changes(snapshot: &Snapshot) -> BTreeMap<&str, u64> {
    let mut changes: BTreeMap<&str, u64> = BTreeMap::new();
    for record in snapshot.list(VOLUMES, None) {
        if let Some(node) = node_volumes::node(record.object()) {
            let last = changes.entry(node).or_default();
            *last = record.revision().0.max(*last);
        }
    }
    changes
}

impl Loop for Controller<'_> {
    const NAME: &'static str = "volume-copies";
    const WATCHES: &'static [&'static str] =
        &[VOLUMES, "nodes", registry::VOLUME_COPIES.resource, registry::VOLUME_LINEAGES.resource];
    const REST: Duration = Duration::from_millis(200);

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let context = pass.context;
        let (snapshot, now) = (context.store.view().snapshot(), context.world.now().as_second());
        let (all, claims) = (Inventories::of(&snapshot)?, claims::all(&snapshot, &self.master.config.volumes)?);
        // The backups' loop notes a new epoch first, and so says whether a catalog is to be read.
        let is_known = |claim: &claims::Claim| !claim.needs_lineage() || claim.epoch() == context.token.term().epoch();
        if !claims.iter().all(is_known) {
            pass.again_after(POLL);
            return Ok(());
        }
        let steps = decide::steps(&snapshot, &claims, &all, now, || new_id(&context.world.new_uid()));
        for volume in &steps.volumes {
            if let Err(error) = write(context, VOLUMES, volume, WriteKind::Update(volume.clone())).await {
                pass.report(&error);
            }
        }
        for pod in &steps.pods_to_delete {
            info!(namespace = pod.namespace(), pod = pod.name(), "stopping a Pod whose volume's copy is superseded");
            let options = DeleteOptions { uid: Some(pod.uid().to_owned()), ..DeleteOptions::default() };
            if let Err(error) = write(context, "pods", pod, WriteKind::Delete(options)).await {
                pass.report(&error);
            }
        }
        if claims.iter().any(claims::Claim::lacks_current_copy) {
            pass.again_after(POLL);
        }
        let mut reported = self.ask(pass, &snapshot, &all, steps.commands).await;
        let stored = INVENTORIES.records(&snapshot).map(|record| record.key().object.name.to_string());
        let names: BTreeSet<String> = stored.chain(reported.keys().cloned()).collect();
        for node in names {
            let known = all.by_node.get(&node);
            let next = reported.remove(&node).or_else(|| known.cloned()).unwrap_or_default();
            let next = expiry::with_times(&snapshot, &claims, &all, next, now);
            let op = match (INVENTORIES.record(&snapshot, &node), next == Inventory::default()) {
                (Some(_), true) => INVENTORIES.delete(&node),
                (_, false) if known != Some(&next) => INVENTORIES.put(&node, &next),
                _ => continue,
            };
            context.commit(vec![INVENTORIES.unchanged(&snapshot, &node)], vec![op]).await?;
        }
        Ok(())
    }
}

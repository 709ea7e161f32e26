//! The leader's loop: it asks the nodes what they hold, and carries out what `plan` decides.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::StatusError;
use barque_images::shipped::Name;
use barque_runtime::{Duty, DutyContext, Loop, LoopError, Pass, drive};
use barque_store::{Snapshot, aside};
use futures::{StreamExt as _, stream};
use tokio::task::{self, JoinSet};
use tokio::time::{Instant, timeout};
use tracing::{debug, info, warn};

use crate::agents::{Agent, Listing, NodeError};
use crate::nodes::{self, Nodes};
use crate::plan::{Facts, Step};
use crate::records::{self, IMAGES, Image};
use crate::spare::Spares;
use crate::{Shipping, needs, placement, quota, saving};

const NAME: &str = "shipped-images";
/// For the nodes that are known to have images.
const PERIOD: Duration = Duration::from_secs(30);
/// For all others; and the same while an image lacks copies, which one of them may have.
const SWEEP_PERIOD: Duration = Duration::from_hours(1);
const SEARCH_PERIOD: Duration = Duration::from_mins(5);
const PARALLEL_LISTS: usize = 32;
const BARRIER_TIMEOUT: Duration = Duration::from_secs(5);
/// For all removals of a pass. The next one finds those that are left.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(20);
const PARALLEL_REMOVALS: usize = 4;
const MAX_COPIES: usize = 6;
const MAX_COPIES_PER_NAMESPACE: usize = 2;
/// Before a node is tried again for an image. Others are tried meanwhile.
const RETRY_PAUSE: Duration = Duration::from_mins(1);

#[async_trait]
impl Duty for Shipping {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn run(&self, context: DutyContext) {
        let controller = Controller { master: self, started: Instant::now(), memory: Memory::default() };
        let shipping = self.shared();
        // Apart, so that uploads to the bucket never delay copies.
        tokio::join!(drive(controller, &context), saving::drive(&shipping, &context));
    }
}

struct Controller<'a> {
    master: &'a Shipping,
    started: Instant,
    memory: Memory,
}

#[derive(Default)]
struct Memory {
    /// When the nodes are asked again, unless they or the uids of the images' namespaces change before.
    due: Option<Instant>,
    seen: (Nodes, Vec<Option<String>>),
    /// When each usable node was last asked, and those that had any image when they last responded.
    asked: BTreeMap<String, Instant>,
    stocked: BTreeSet<String>,
    is_searching: bool,
    /// Since when.
    unready: BTreeMap<String, Instant>,
    pressed: BTreeMap<String, Instant>,
    unneeded: BTreeMap<Name, Instant>,
    stray: BTreeMap<Name, Instant>,
    /// They end with the term.
    copies: JoinSet<Result<(), StatusError>>,
    copying: HashMap<task::Id, (Name, String)>,
    failed: BTreeMap<(Name, String), Instant>,
}

/// For how long each of these keys has been passed without a break.
fn durations<K: Ord + Clone>(since: &mut BTreeMap<K, Instant>, keys: impl Iterator<Item = K>) -> BTreeMap<K, Duration> {
    let earlier = std::mem::take(since);
    since.extend(keys.map(|key| (key.clone(), earlier.get(&key).copied().unwrap_or_else(Instant::now))));
    since.iter().map(|(key, at)| (key.clone(), at.elapsed())).collect()
}

impl Loop for Controller<'_> {
    const NAME: &'static str = NAME;
    const WATCHES: &'static [&'static str] = &["nodes", "namespaces", IMAGES.resource()];
    const REST: Duration = Duration::from_secs(1);

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let snapshot = pass.context.store.view().snapshot();
        if !quota::was_used(&snapshot) {
            return Ok(());
        }
        let mut nodes = nodes::all(&snapshot);
        nodes.retain(|_, node| node.is_real());
        let uids: Vec<_> =
            records::namespaces(&snapshot).iter().map(|it| records::namespace_uid(&snapshot, it)).collect();
        let seen = (nodes, uids);
        if seen != self.memory.seen || self.memory.due.is_none_or(|due| due <= Instant::now()) {
            let was_searching = self.memory.is_searching;
            let asked = aside(|| self.nodes_to_ask(&snapshot, &seen.0));
            if !asked.is_empty() || !seen.1.is_empty() {
                self.reconcile(pass, &snapshot, asked).await?;
            }
            self.memory.is_searching &= !seen.1.is_empty();
            let pause = if self.memory.is_searching && !was_searching { Self::REST } else { PERIOD };
            (self.memory.seen, self.memory.due) = (seen, Some(Instant::now() + pause));
        }
        pass.again_after(self.memory.due.map_or(PERIOD, |due| due.saturating_duration_since(Instant::now())));
        Ok(())
    }

    async fn woken(&mut self) {
        let (id, failure) = match self.memory.copies.join_next_with_id().await {
            Some(Ok((id, result))) => (id, result.err().map(|error| error.message)),
            Some(Err(error)) => (error.id(), Some(error.to_string())),
            None => return std::future::pending().await,
        };
        if let Some((copy, error)) = self.memory.copying.remove(&id).zip(failure) {
            warn!(image = %copy.0, node = %copy.1, %error, "copying a shipped image failed");
            self.memory.failed.insert(copy, Instant::now());
        }
        self.memory.due = None;
        // Copies that fail at once must not make the loop spin.
        tokio::time::sleep(Self::REST).await;
    }
}

async fn list(master: &Shipping, node: String) -> Result<(String, Listing), NodeError> {
    let listing = Agent::connect(&master.streams, &node).await?.list().await?;
    Ok((node, listing))
}

impl Controller<'_> {
    fn nodes_to_ask(&mut self, snapshot: &Snapshot, nodes: &Nodes) -> Vec<String> {
        let (memory, started) = (&mut self.memory, self.started);
        memory.asked.retain(|node, _| nodes.get(node).is_some_and(|node| node.is_usable()));
        memory.stocked.retain(|node| nodes.contains_key(node));
        // A record that cannot be decoded is reported later in the pass.
        let images = IMAGES.records(snapshot).filter_map(|record| IMAGES.decode(record).ok());
        memory.stocked.extend(images.flat_map(|image| image.nodes()));
        let mut due: Vec<String> = nodes.values().filter(|it| it.is_usable()).map(|it| it.name.clone()).collect();
        due.retain(|node| {
            let last = memory.asked.get(node);
            memory.stocked.contains(node)
                || last.unwrap_or(&started).elapsed() >= SWEEP_PERIOD
                || (memory.is_searching && last.is_none_or(|at| at.elapsed() >= SEARCH_PERIOD))
        });
        memory.asked.extend(due.iter().map(|node| (node.clone(), Instant::now())));
        due
    }

    async fn listings(&mut self, nodes: Vec<String>) -> BTreeMap<String, Listing> {
        let (master, mut listings) = (self.master, BTreeMap::new());
        let calls: Vec<_> = nodes.into_iter().map(|node| list(master, node)).collect();
        for response in stream::iter(calls).buffer_unordered(PARALLEL_LISTS).collect::<Vec<_>>().await {
            match response {
                Ok((node, listing)) => {
                    self.memory.stocked.remove(&node);
                    self.memory.stocked.extend((!listing.is_empty()).then(|| node.clone()));
                    listings.insert(node, listing);
                }
                Err(error) => debug!(%error, "listing shipped images failed"),
            }
        }
        listings
    }

    async fn reconcile(&mut self, pass: &mut Pass<'_>, before: &Snapshot, nodes: Vec<String>) -> Result<(), LoopError> {
        let (context, master) = (pass.context, self.master);
        let listings = self.listings(nodes).await;
        // Nodes know no terms, so nothing else keeps a former leader from removing what the present one counts on.
        context.store.read_barrier(BARRIER_TIMEOUT).await?;
        let term = context.store.leadership().borrow().term;
        if term != context.token.term() {
            return Ok(());
        }
        let snapshot = context.store.view().snapshot();
        let (images, facts) = aside(|| self.observe(pass, &snapshot, listings));

        let (mut kept, mut removals) = (Vec::new(), Vec::new());
        for image in images {
            let key = records::key(image.name());
            let unchanged = IMAGES.unchanged(&snapshot, &key);
            // The listings may be older than this version of the record.
            if unchanged != IMAGES.unchanged(before, &key) {
                continue;
            }
            let Step { record, remove } = facts.step(&image);
            if record.as_ref() != Some(&image) {
                let op = record.as_ref().map_or_else(|| IMAGES.delete(&key), Image::put);
                if !context.commit(vec![unchanged], vec![op]).await? {
                    continue;
                }
            }
            if record.is_none() {
                info!(image = %image.name(), "deleted an unused shipped image");
            }
            if !remove.is_empty() {
                removals.push(remove_files(master, image.name().clone(), remove, record.clone()));
            }
            kept.extend(record);
        }
        aside(|| self.start_copies(&facts, kept));
        let ages = durations(&mut self.memory.stray, facts.strays().into_iter());
        removals.extend(
            facts.expired_strays(&ages).into_iter().map(|(name, nodes)| remove_files(master, name, nodes, None)),
        );
        let _ = timeout(REMOVAL_TIMEOUT, stream::iter(removals).buffer_unordered(PARALLEL_REMOVALS).count()).await;
        Ok(())
    }

    fn observe<'s>(
        &mut self,
        pass: &mut Pass<'_>,
        snapshot: &'s Snapshot,
        listings: BTreeMap<String, Listing>,
    ) -> (Vec<Image>, Facts<'s>) {
        let mut images = Vec::new();
        for record in IMAGES.records(snapshot) {
            match IMAGES.decode(record) {
                Ok(image) => images.push(image),
                Err(error) => pass.report(&error),
            }
        }
        let names = images.iter().map(Image::name).chain(listings.values().flat_map(BTreeMap::keys));
        let (nodes, needs) = (nodes::all(snapshot), needs::of(snapshot, &names.map(Name::namespace).collect()));
        let down = nodes.values().filter(|node| !node.is_usable()).map(|node| node.name.clone());
        let unready = durations(&mut self.memory.unready, down);
        let full = nodes.values().filter(|node| node.has_disk_pressure).map(|node| node.name.clone());
        let pressed = durations(&mut self.memory.pressed, full);
        let spare = images.iter().map(Image::name).filter(|name| !needs.contains_key(*name)).cloned();
        let unneeded = durations(&mut self.memory.unneeded, spare);
        let (now, spares) = (pass.context.world.now(), Spares::of(&images, self.master.config.collects_garbage()));
        (images, Facts { snapshot, now, nodes, needs, spares, listings, unready, pressed, unneeded })
    }

    fn start_copies(&mut self, facts: &Facts<'_>, mut images: Vec<Image>) {
        let memory = &mut self.memory;
        memory.failed.retain(|_, at| at.elapsed() < RETRY_PAUSE);
        memory.is_searching = false;
        images.sort_by_key(|image| facts.needs.get(image.name()).is_none_or(|need| need.current.is_empty()));
        for image in &images {
            let (name, Some(holders)) = (image.name(), facts.shortage(image)) else { continue };
            memory.is_searching = true;
            let own = memory.copying.values().filter(|(other, _)| other.namespace() == name.namespace());
            if memory.copying.len() >= MAX_COPIES
                || own.count() >= MAX_COPIES_PER_NAMESPACE
                || memory.copying.values().any(|(other, _)| other == name)
                || !(image.is_saved || facts.held(name).values().any(|held| held.is_whole))
            {
                continue;
            }
            let preferred = self.master.preferred_nodes(facts.snapshot, name.namespace());
            let mut ranked = placement::ranked(&facts.nodes, &preferred, &images, image.contents());
            ranked
                .retain(|node| node.takes_copies() && !memory.failed.contains_key(&(name.clone(), node.name.clone())));
            let Some(target) = placement::targets(&ranked, &holders).first().copied() else { continue };
            let copy = (name.clone(), target.name.clone());
            let (master, (name, node)) = (self.master.shared(), copy.clone());
            let task = memory.copies.spawn(async move { master.deliver(&name, &node, &AtomicU64::new(0)).await });
            memory.copying.insert(task.id(), copy);
        }
    }
}

async fn remove_files(master: &Shipping, name: Name, nodes: BTreeSet<String>, record: Option<Image>) {
    master.remove_from(&name, nodes, record.as_ref()).await;
}

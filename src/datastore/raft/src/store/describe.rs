//! What masters tell about themselves: once a second each asks the others,
//! which also measures the round trips.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use barque_proto::v1::{Acknowledged, DescribeReply, DescribeRequest, RoundTrip, StateDigest, Timing};
use barque_raft_model::epoch::Epoch;
use barque_store::{MasterId, Revision, Term};
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use tonic::Code;
use tonic::metadata::MetadataMap;
use tracing::error;

use crate::fitness::cpu::CpuTime;
use crate::fitness::disks::PeerDisk;
use crate::fitness::pressure::Pressure;
use crate::fitness::verdict::Unfit;
use crate::fitness::{self};
use crate::measure::{Measured, Smoothed};
use crate::old_peer::OldPeer;
use crate::store::Core;
use crate::store::beginning::Stage;
use crate::store::node_links::NodeLinks;
use crate::store::register::REMOVED;
use crate::store::relayed::Report;

/// How often masters ask each other.
const PERIOD: Duration = Duration::from_secs(1);
/// For one answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// What was told this long ago does not count any more.
pub(crate) const FRESH: Duration = Duration::from_secs(4);

/// What a master tells about itself.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Description {
    /// Its id.
    pub id: MasterId,
    /// Its name.
    pub name: String,
    /// Its failure zone, "" for none.
    pub zone: String,
    /// Its part in the group, in lower case.
    pub role: String,
    /// It keeps no objects.
    pub witness: bool,
    /// Its term.
    pub term: Term,
    /// Who leads, as it knows.
    pub leader: Option<MasterId>,
    /// One more than the index of the last entry in its log.
    pub next_log_index: u64,
    /// The same of the last entry known to be committed.
    pub next_committed_index: u64,
    /// The same of the last entry applied.
    pub next_applied_index: u64,
    /// The same of the last entry in its snapshot.
    pub next_snapshot_index: u64,
    /// The store's revision.
    pub revision: Revision,
    /// Free space where its data lie, in bytes.
    pub disk_free: u64,
    /// Size of that file system, in bytes.
    pub disk_total: u64,
    /// It refuses writes that add data.
    pub disk_low: bool,
    /// Highest feature level that it reads.
    pub feature_level: u32,
    /// Its version.
    pub version: String,
    /// How long synced writes of its log take.
    pub sync: Option<Measured>,
    /// Round trips to the others.
    pub round_trips: BTreeMap<MasterId, Measured>,
    /// Who it is connected with, itself included.
    pub reaches: Vec<MasterId>,
    /// Its state differs from a peer's.
    pub diverged: bool,
    /// How it stands with its data.
    pub stage: Stage,
    /// How much of the log masters are known to have acknowledged: one more
    /// than the index of the last such entry that is committed.
    pub acknowledged: BTreeMap<MasterId, u64>,
    /// The storage quota that it asks for, in bytes; the smallest of the voters' applies.
    pub storage_quota: Option<u64>,
    /// What its objects count against the quota, in bytes.
    pub storage_used: Option<u64>,
    /// Its links to the nodes.
    pub node_links: NodeLinks,
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

fn timing(measured: Measured) -> Timing {
    Timing {
        last_us: micros(measured.last),
        mean_us: micros(measured.mean),
        age_ms: u64::try_from(measured.age.as_millis()).unwrap_or(u64::MAX),
    }
}

fn measured(timing: &Timing) -> Measured {
    Measured {
        last: Duration::from_micros(timing.last_us),
        mean: Duration::from_micros(timing.mean_us),
        age: Duration::from_millis(timing.age_ms),
    }
}

impl Description {
    pub(crate) fn reply(&self, cluster_id: &str, digests: Vec<StateDigest>) -> DescribeReply {
        let round_trips = self.round_trips.iter();
        DescribeReply {
            node_id: self.id.0,
            cluster_id: cluster_id.to_owned(),
            term: self.term.0,
            leader_id: self.leader.map_or(0, |leader| leader.0),
            applied_index: self.next_applied_index.saturating_sub(1),
            revision: self.revision.0,
            role: self.role.clone(),
            digests,
            disk_low: self.disk_low,
            storage_quota_bytes: self.storage_quota,
            storage_used_bytes: self.storage_used,
            unreachable_nodes: self.node_links.unreachable.clone(),
            relayed_nodes: self.node_links.relayed.clone(),
            isolated_from_nodes: self.node_links.isolated,
            name: self.name.clone(),
            zone: self.zone.clone(),
            next_log_index: self.next_log_index,
            next_committed_index: self.next_committed_index,
            next_applied_index: self.next_applied_index,
            next_snapshot_index: self.next_snapshot_index,
            disk_free_bytes: self.disk_free,
            disk_total_bytes: self.disk_total,
            feature_level: self.feature_level,
            version: self.version.clone(),
            sync: self.sync.map(timing),
            round_trips: round_trips.map(|(id, m)| RoundTrip { node_id: id.0, timing: Some(timing(*m)) }).collect(),
            reaches: self.reaches.iter().map(|id| id.0).collect(),
            diverged: self.diverged,
            witness: self.witness,
            beginning: self.stage.number(),
            acknowledged: self
                .acknowledged
                .iter()
                .map(|(id, next)| Acknowledged { node_id: id.0, next_log_index: *next })
                .collect(),
        }
    }

    pub(crate) fn of(reply: DescribeReply) -> Self {
        let round_trips = reply.round_trips.iter();
        Self {
            id: MasterId(reply.node_id),
            name: reply.name,
            zone: reply.zone,
            role: reply.role,
            witness: reply.witness,
            term: Term(reply.term),
            leader: Some(reply.leader_id).filter(|id| *id > 0).map(MasterId),
            next_log_index: reply.next_log_index,
            next_committed_index: reply.next_committed_index,
            next_applied_index: reply.next_applied_index,
            next_snapshot_index: reply.next_snapshot_index,
            revision: Revision(reply.revision),
            disk_free: reply.disk_free_bytes,
            disk_total: reply.disk_total_bytes,
            disk_low: reply.disk_low,
            storage_quota: reply.storage_quota_bytes,
            storage_used: reply.storage_used_bytes,
            node_links: NodeLinks {
                unreachable: reply.unreachable_nodes,
                relayed: reply.relayed_nodes,
                isolated: reply.isolated_from_nodes,
            },
            feature_level: reply.feature_level,
            version: reply.version,
            sync: reply.sync.as_ref().map(measured),
            round_trips: round_trips
                .filter_map(|trip| Some((MasterId(trip.node_id), measured(trip.timing.as_ref()?))))
                .collect(),
            reaches: reply.reaches.into_iter().map(MasterId).collect(),
            diverged: reply.diverged,
            stage: Stage::of(reply.beginning),
            acknowledged: reply.acknowledged.iter().map(|a| (MasterId(a.node_id), a.next_log_index)).collect(),
        }
    }
}

/// What the others told last.
#[derive(Default)]
pub(crate) struct Observed(Mutex<BTreeMap<MasterId, Peer>>);

#[derive(Default)]
struct Peer {
    told: Option<(Description, Instant)>,
    round_trip: Arc<Smoothed>,
    unfit: Option<Unfit>,
    pressure: Option<Pressure>,
}

impl Observed {
    fn note(&self, peer: MasterId, took: Duration, told: Description, headers: &MetadataMap) {
        let mut peers = self.0.lock();
        let entry = peers.entry(peer).or_default();
        // Requests that waited through one pause are one sample.
        if entry.round_trip.get().is_none_or(|previous| previous.age >= took) {
            entry.round_trip.note(took);
        }
        entry.unfit = fitness::of_peer(headers);
        entry.pressure = Pressure::read(headers);
        entry.told = Some((told, Instant::now()));
    }

    /// A peer's last verdict.
    pub fn unfit(&self, peer: MasterId) -> Option<Unfit> {
        self.0.lock().get(&peer)?.unfit
    }

    /// A peer's last description and verdict.
    pub fn report(&self, peer: MasterId) -> Option<Report> {
        let peers = self.0.lock();
        let entry = peers.get(&peer)?;
        let (description, at) = entry.told.clone()?;
        Some(Report { description, unfit: entry.unfit, at })
    }

    /// Whether a peer last said that it cannot call a member.
    pub fn lacks(&self, peer: MasterId, member: MasterId) -> bool {
        let peers = self.0.lock();
        peers.get(&peer).and_then(|peer| peer.told.as_ref()).is_some_and(|(told, _)| !told.reaches.contains(&member))
    }

    /// A peer's disk, if it has reported a sync and still responds.
    pub fn disk(&self, peer: MasterId) -> Option<PeerDisk> {
        let peers = self.0.lock();
        let entry = peers.get(&peer)?;
        let (told, at) = entry.told.as_ref().filter(|(_, at)| at.elapsed() < FRESH)?;
        let sync = told.sync?;
        Some(PeerDisk {
            peak: entry.pressure.unwrap_or_default().peak_sync.max(sync.last),
            synced_ago: sync.age + at.elapsed(),
        })
    }

    pub fn cpu_time(&self, peer: MasterId) -> CpuTime {
        let pressure = self.0.lock().get(&peer).and_then(|peer| peer.pressure);
        pressure.map_or(CpuTime::Unknown, |it| if it.short_of_cpu { CpuTime::Short } else { CpuTime::Enough })
    }

    fn retain(&self, members: &[MasterId]) {
        self.0.lock().retain(|id, _| members.contains(id));
    }

    /// Whether a peer has told anything since this master started.
    pub fn has_told(&self, peer: MasterId) -> bool {
        self.0.lock().get(&peer).is_some_and(|peer| peer.told.is_some())
    }

    /// The storage quota that a peer last reported, however long ago: the state
    /// must still fit when the peer returns.
    pub fn storage_quota(&self, peer: MasterId) -> Option<u64> {
        self.0.lock().get(&peer)?.told.as_ref()?.0.storage_quota
    }

    /// Descriptions that still count.
    pub fn fresh(&self) -> BTreeMap<MasterId, Description> {
        let peers = self.0.lock();
        let fresh = peers.iter().filter_map(|(id, peer)| Some((*id, peer.told.as_ref()?)));
        fresh.filter(|(_, (_, at))| at.elapsed() < FRESH).map(|(id, (told, _))| (id, told.clone())).collect()
    }

    fn round_trips(&self) -> BTreeMap<MasterId, Measured> {
        self.0.lock().iter().filter_map(|(id, peer)| Some((*id, peer.round_trip.get()?))).collect()
    }
}

impl Core {
    /// What this master tells about itself.
    pub(crate) fn describe(&self) -> Description {
        let status = self.status();
        let metrics = self.raft.metrics().borrow_watched().clone();
        let next = |index: Option<u64>| index.map_or(0, |index| index + 1);
        let space = self.disk.space();
        let mut reaches = vec![self.id];
        reaches.extend(status.members.iter().filter(|m| m.connected && m.member.id != self.id).map(|m| m.member.id));
        Description {
            id: self.id,
            name: self.own.name.clone(),
            zone: self.own.zone.clone(),
            role: status.role.as_str().to_owned(),
            witness: self.own.witness,
            term: status.term,
            leader: status.leader,
            next_log_index: next(status.last_log_index),
            next_committed_index: next(metrics.local_committed.as_ref().map(|id| id.index)),
            next_applied_index: next(status.applied_index),
            next_snapshot_index: next(status.snapshot_index),
            revision: status.revision,
            disk_free: space.free,
            disk_total: space.total,
            disk_low: self.disk.is_low(),
            storage_quota: self.own_storage_quota(),
            storage_used: (!self.own.witness).then(|| self.storage_used()),
            node_links: self.node_links.lock().clone(),
            feature_level: self.reads_level,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            sync: self.log.sync_time(),
            round_trips: self.observed.round_trips(),
            reaches,
            diverged: status.diverged,
            stage: self.beginning.stage(),
            acknowledged: self.acknowledged(),
        }
    }

    /// How much of the log each master has acknowledged, as far as it is
    /// committed and this master knows. A leader knows it at first hand; the
    /// others remember what leaders told, so that it outlives them.
    fn acknowledged(&self) -> BTreeMap<MasterId, u64> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let committed = metrics.local_committed.as_ref().map_or(0, |id| id.index + 1);
        let replication = metrics.replication.unwrap_or_default();
        let matched = replication.iter().filter_map(|(id, matched)| Some((MasterId(*id), matched.as_ref()?.index + 1)));
        let others = matched.filter(|(id, _)| *id != self.id);
        let all = others.chain([(self.id, self.log.synced_next())]);
        self.remember_acknowledged(all.map(|(id, next)| (id, next.min(committed))));
        self.acknowledged.lock().clone()
    }

    fn remember_acknowledged(&self, told: impl Iterator<Item = (MasterId, u64)>) {
        let mut known = self.acknowledged.lock();
        for (id, next) in told {
            let entry = known.entry(id).or_default();
            *entry = next.max(*entry);
        }
    }

    /// A master is built anew: what it had acknowledged before is no measure.
    pub(crate) fn forget_acknowledged(&self, id: MasterId) {
        self.acknowledged.lock().remove(&id);
    }

    /// Asks one peer.
    pub(crate) async fn ask(&self, peer: MasterId) -> Option<Description> {
        let link = self.links.get(peer)?;
        let mut client = link.client()?;
        let mut request = tonic::Request::new(DescribeRequest {});
        self.request_relayed(peer, request.metadata_mut());
        let began = Instant::now();
        match timeout(link.timeouts().request(ANSWER_TIMEOUT), client.describe(request)).await {
            Ok(Ok(reply)) => {
                self.guard.note_description(&link, reply.metadata());
                let (headers, reply, _) = reply.into_parts();
                let (took, told) = (began.elapsed(), Description::of(reply));
                if let Some(old) = OldPeer::of(&told.name, &told.version, told.term.0, self.epoch) {
                    // The first one is reason enough to stop.
                    let _ = self.old_peer.set(old);
                }
                link.latency.note_round_trip(began, began + took);
                link.latency.note_sync(told.sync.unwrap_or_default());
                self.beginning.told(peer, told.stage, told.next_log_index);
                if let Some(next) = told.acknowledged.get(&self.id).filter(|_| Epoch::of(told.term.0) == self.epoch) {
                    self.compare_acknowledged(*next);
                }
                // Whoever finds that the peer has told something relies on the above.
                self.observed.note(peer, took, told.clone(), &headers);
                self.relayed.forget(peer);
                self.receive_relayed(peer, &headers);
                let same = Epoch::of(told.term.0) == self.epoch;
                let known = |id: &MasterId| same && self.membership_node(*id).is_some() && *id != self.id;
                self.remember_acknowledged(
                    told.acknowledged.iter().filter(|(id, _)| known(id)).map(|(id, n)| (*id, *n)),
                );
                Some(told)
            }
            Ok(Err(status)) if status.code() == Code::PermissionDenied && status.message().contains(REMOVED) => {
                if !self.expelled.is_cancelled() {
                    error!(%peer, "this master was removed from the cluster; shutting down");
                    self.expelled.cancel();
                }
                None
            }
            Ok(Err(status)) => {
                self.note_refusal(&status);
                None
            }
            Err(_) => None,
        }
    }

    /// What all members tell now; `None` of those that do not answer.
    pub(crate) async fn describe_all(&self) -> BTreeMap<MasterId, Option<Description>> {
        let members = self.status().members;
        let answers = members.iter().map(|member| async {
            let id = member.member.id;
            let told = if id == self.id { Some(self.describe()) } else { self.ask(id).await };
            (id, told)
        });
        join_all(answers).await.into_iter().collect()
    }
}

/// Asks the others again and again. One that is silent delays no request to another.
pub(crate) async fn observe(core: Arc<Core>) {
    let core = &*core;
    let mut tick = core.schedule.every(PERIOD);
    let (mut requests, mut asked) = (FuturesUnordered::new(), BTreeSet::new());
    loop {
        tokio::select! {
            biased;
            Some(peer) = requests.next() => {
                asked.remove(&peer);
                continue;
            }
            () = tick.tick() => {}
        }
        let peers: Vec<MasterId> = core.links.all().into_iter().map(|(id, _)| id).collect();
        core.observed.retain(&peers);
        core.acknowledged.lock().retain(|id, _| peers.contains(id));
        requests.extend(peers.into_iter().filter(|peer| asked.insert(*peer)).map(|peer| async move {
            core.ask(peer).await;
            peer
        }));
    }
}

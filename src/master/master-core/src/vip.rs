//! The API's virtual IP, which one ready master holds.
//!
//! A record in the store names the holder, and its revision is the holder's epoch.
//! The other masters listen to its claims on the segment. When those stop, or say
//! that it is not ready, a ready master writes itself into the record. So the address
//! does not move with leadership, and stays where it is without a quorum.
//!
//! A holder resigns by whichever way still works: in its claims if it has lost the
//! quorum, and in the record if it has lost its link to the segment.

mod contact;
mod syn_filter;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use barque_api::world::World;
use barque_apiserver::HealthCheck;
use barque_network::vip::{Announcer, Assigned, RESIGNING, STEP_PERIOD};
use barque_raft::RaftStore;
use barque_store::tables::{DecodeError, Table, registry};
use barque_store::{MasterId, Precondition, RequestId, Revision, Snapshot, Store, Txn};
use serde::{Deserialize, Serialize};
use socket2::{SockRef, Socket};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use self::contact::Contact;
use crate::threads::Threads;

/// By address.
pub const HOLDERS: Table<Holder> = Table::new(registry::VIRTUAL_IPS);
/// How long the address outlives a crashed master, whose kernel refuses connections.
const LIFETIME: Duration = Duration::from_secs(4);
/// A holder is replaced after this long without a claim, which is about four of them.
const SILENCE: Duration = Duration::from_millis(1_800);
/// A holder resigns after this long unready or without a quorum: longer than an election.
const UNREADY: Duration = Duration::from_secs(2);
/// How long followers leave a takeover to the leader, which may be on another segment.
const FOLLOWER_DELAY: Duration = Duration::from_secs(1);
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a master that stops waits for a successor.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for requests in progress to finish before the address moves.
const QUIESCE: Duration = Duration::from_secs(1);
/// Time for the successor to announce itself, and for GOAWAY frames to leave.
const OVERLAP: Duration = Duration::from_millis(300);

/// The master that has an address.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Holder {
    /// Its member id.
    #[serde(rename = "holder")]
    pub id: MasterId,
    /// Whether it has lost its link to the segment.
    #[serde(default)]
    link_down: bool,
}

/// `None` if no master has held the address.
pub fn holder(snapshot: &Snapshot, address: IpAddr) -> Result<Option<Holder>, DecodeError> {
    HOLDERS.get(snapshot, &address.to_string())
}

/// Every address that a master holds or once held.
pub fn addresses(snapshot: &Snapshot) -> Vec<IpAddr> {
    HOLDERS.records(snapshot).filter_map(|record| record.key().object.name.parse().ok()).collect()
}

/// The holder and its epoch, and whether its link is down. A record that cannot be decoded names another master,
/// which is replaced like any other once its claims stop.
fn claim(snapshot: &Snapshot, address: IpAddr) -> (Option<(MasterId, u64)>, bool) {
    let Some(record) = HOLDERS.record(snapshot, &address.to_string()) else { return (None, false) };
    let holder = HOLDERS.decode(record).unwrap_or(Holder { id: MasterId(u64::MAX), link_down: false });
    (Some((holder.id, record.revision().0)), holder.link_down)
}

/// This master's part in holding the address.
pub struct VirtualIp {
    address: IpAddr,
    store: RaftStore,
    /// A duplicate of the API's socket, which keeps that open.
    listener: io::Result<Socket>,
    stop: CancellationToken,
    task: JoinHandle<Announcer>,
}

impl VirtualIp {
    /// `threads` should be free of long work: a late claim moves the address.
    pub fn start(
        address: IpAddr,
        listener: &TcpListener,
        store: RaftStore,
        readiness: Arc<dyn HealthCheck>,
        world: World,
        threads: &Threads,
    ) -> Self {
        let stop = CancellationToken::new();
        let (sender, receiver) = watch::channel(None);
        drop(threads.spawn(contact::probe(store.clone(), sender)));
        let task = threads.spawn(hold(address, store.clone(), readiness, receiver, world, stop.clone()));
        Self { address, store, listener: SockRef::from(listener).try_clone(), stop, task }
    }

    /// Lets another master take the address. `close` then runs while this machine
    /// still has it too, so that idle clients are told to reconnect.
    pub async fn hand_over(self, close: impl FnOnce()) {
        let Self { address, store, listener, stop, task } = self;
        let holds = claim(&store.view().snapshot(), address).0.is_some_and(|(id, _)| id == store.id());
        if holds && store.members().len() > 1 {
            match listener.and_then(|listener| syn_filter::attach(&listener, address)) {
                Ok(()) => sleep(QUIESCE).await,
                Err(error) => warn!(%address, %error, "cannot pause new connections while the virtual IP moves"),
            }
        } else {
            drop(listener);
        }
        stop.cancel();
        let Ok(mut announcer) = task.await else { return };
        sleep(OVERLAP).await;
        close();
        sleep(OVERLAP).await;
        announcer.step(&Assigned::new()).await;
    }
}

async fn hold(
    address: IpAddr,
    store: RaftStore,
    readiness: Arc<dyn HealthCheck>,
    contacts: watch::Receiver<Option<Contact>>,
    world: World,
    stop: CancellationToken,
) -> Announcer {
    let mut announcer = Announcer::new(None, LIFETIME, Duration::ZERO);
    let (mut known, mut known_since) = (None, Instant::now());
    let (mut ready_at, mut vacant_since, mut stopping_since) = (None, None, None);
    let mut write_at = Instant::now();
    loop {
        let now = Instant::now();
        let contact: Option<Contact> = *contacts.borrow();
        let contact = contact.filter(|it| it.is_current(now) && readiness.check().is_ok());
        let is_ready = contact.is_some();
        ready_at = contact.map(|it| it.last).or(ready_at);
        let (current, link_down) = claim(&store.view().snapshot(), address);
        if current != known {
            (known, known_since) = (current, now);
        }
        let own = current.filter(|(id, _)| *id == store.id()).map(|(_, epoch)| epoch);
        if stop.is_cancelled() {
            let is_alone = store.status().members.len() == 1;
            if own.is_none() || is_alone || now - *stopping_since.get_or_insert(now) > HANDOVER_TIMEOUT {
                return announcer;
            }
        } else {
            announcer.listen();
        }
        // After a start, or a higher claim, the record may be outdated until the master is ready.
        if !is_ready && announcer.last_claim(address).map(|(epoch, _)| epoch) > own {
            ready_at = None;
        }
        let resigns = |ready_at: Instant| stop.is_cancelled() || now - ready_at > UNREADY;
        let epoch = own.zip(ready_at).map(|(epoch, at)| if resigns(at) { RESIGNING } else { epoch });
        announcer.step(&Assigned::from([(address, epoch)])).await;

        let has_link = announcer.has_link(address);
        if own.is_some() && is_ready && has_link == link_down && now >= write_at {
            write_at = now + WRITE_TIMEOUT;
            write_record(&store, &world, address, own, !has_link).await;
            continue;
        }

        // A former holder's claims may still arrive just after a takeover.
        let last_claim = announcer.last_claim(address);
        let is_silent = last_claim.is_none_or(|(_, at)| now - at > SILENCE);
        // An outage of all masters makes the holder resign too, but is no reason to move.
        let resigned =
            last_claim.is_some_and(|(epoch, _)| epoch == RESIGNING) && contact.is_some_and(Contact::is_settled);
        let is_abandoned = now - known_since > SILENCE && (is_silent || resigned);
        let is_vacant = own.is_none() && (current.is_none() || link_down || is_abandoned);
        vacant_since = (is_vacant && is_ready && announcer.can_hold(address)).then(|| vacant_since.unwrap_or(now));
        if let Some(since) = vacant_since.filter(|_| now >= write_at) {
            let status = store.status();
            let is_gone =
                !status.members.iter().any(|it| it.connected && current.is_some_and(|(id, _)| id == it.member.id));
            // Silence alone does not do for a follower: if the network dropped all
            // claims, masters would take the address from each other for ever.
            if status.leader == Some(store.id()) || (is_gone || resigned || link_down) && now - since > FOLLOWER_DELAY {
                write_at = now + WRITE_TIMEOUT;
                write_record(&store, &world, address, current.map(|(_, epoch)| epoch), false).await;
                continue;
            }
        }
        sleep(STEP_PERIOD).await;
    }
}

/// Names this master as the holder, unless the record has changed since the epoch `seen`.
async fn write_record(store: &RaftStore, world: &World, address: IpAddr, seen: Option<u64>, link_down: bool) {
    let name = address.to_string();
    let preconditions = vec![match seen {
        Some(epoch) => Precondition::Revision(HOLDERS.key(&name), Revision(epoch)),
        None => Precondition::Absent(HOLDERS.key(&name)),
    }];
    let ops = vec![HOLDERS.put(&name, &Holder { id: store.id(), link_down })];
    let txn = Txn { request_id: RequestId(world.new_request_id()), actor_term: None, preconditions, ops };
    if let Err(error) = store.propose(txn, WRITE_TIMEOUT).await {
        warn!(%address, %error, "recording the holder of the API's virtual IP failed; retrying");
    }
}

//! The API's virtual IP, which one ready master holds.
//!
//! A record in the store names the holder, and its revision is the holder's epoch.
//! The other masters listen to its claims on the segment. When those stop, or say
//! that it is not ready, a ready master writes itself into the record. So the address
//! does not move with leadership, and stays where it is without a quorum.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use barque_api::Object;
use barque_api::world::World;
use barque_apiserver::HealthCheck;
use barque_config::{ConfigError, ServerConfig};
use barque_network::vip::{Announcer, Assigned, RESIGNING, STEP_PERIOD};
use barque_pki::{Authority, CertificatePaths, Subject, inspect};
use barque_process::{errors, files};
use barque_raft::{MemberRole, RaftStore};
use barque_store::{Draft, Key, MasterId, Op, RequestId, Snapshot, Store, Txn};
use serde_json::json;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::error::ServerError;
use crate::threads::Threads;

/// One record for each address. Not served by the API.
const RESOURCE: &str = "virtualips.barque";
/// How long the address outlives a crashed master, whose kernel refuses connections.
const LIFETIME: Duration = Duration::from_secs(4);
/// A holder is replaced after this long without a claim, which is about four of them.
const SILENCE: Duration = Duration::from_millis(1_800);
/// A holder resigns after being unready for this long: longer than an election.
const UNREADY: Duration = Duration::from_secs(2);
/// How long followers leave a takeover to the leader, which may be on another segment.
const FOLLOWER_DELAY: Duration = Duration::from_secs(1);
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a master that stops waits for a successor.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for the successor to announce itself, and for GOAWAY frames to leave.
const OVERLAP: Duration = Duration::from_millis(300);

/// The holder and its epoch.
pub fn holder(snapshot: &Snapshot, address: IpAddr) -> Option<(MasterId, u64)> {
    let record = snapshot.find(RESOURCE, "", &address.to_string())?;
    Some((MasterId(record.object().get(&["holder"])?.as_u64()?), record.revision().0))
}

/// Reissues the master's certificate if `vip` was added to its configuration later.
pub fn ensure_in_certificate(config: &ServerConfig, world: &World) -> Result<(), ServerError> {
    let Some(vip) = config.vip.filter(|_| config.role() != MemberRole::Witness) else { return Ok(()) };
    let held = inspect::first(&files::read_text(&config.tls.certificate)?);
    let Some(mut subject) = held.as_ref().and_then(Subject::again) else { return Ok(()) };
    if subject.alternative_names.iter().any(|name| name.parse() == Ok(vip)) {
        return Ok(());
    }
    let failed = |why: &str| ConfigError::Option {
        option: "vip",
        problem: format!("cannot add {vip} to tls.certificate: {why}"),
    };
    let key = config.authority_key().ok_or_else(|| failed("this master does not have the CA's key"))?;
    subject.alternative_names.push(vip.to_string());
    let paths = CertificatePaths { certificate: config.tls.certificate.clone(), key: config.tls.key.clone() };
    let issued = Authority::open(&config.tls.ca, &key).and_then(|ca| ca.ensure(&paths, &subject, world.now()));
    Ok(issued.map_err(|error| failed(&errors::chain(&error)))?)
}

/// This master's part in holding the address.
pub struct VirtualIp {
    stop: CancellationToken,
    task: JoinHandle<Announcer>,
}

impl VirtualIp {
    /// `threads` should be free of long work: a late claim moves the address.
    pub fn start(
        address: IpAddr,
        store: RaftStore,
        readiness: Arc<dyn HealthCheck>,
        world: World,
        threads: &Threads,
    ) -> Self {
        let stop = CancellationToken::new();
        Self { task: threads.spawn(hold(address, store, readiness, world, stop.clone())), stop }
    }

    /// Lets another master take the address. `close` then runs while this machine
    /// still has it too, so that idle clients are told to reconnect.
    pub async fn hand_over(self, close: impl FnOnce()) {
        self.stop.cancel();
        let Ok(mut announcer) = self.task.await else { return };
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
    world: World,
    stop: CancellationToken,
) -> Announcer {
    let mut announcer = Announcer::new(None, LIFETIME, Duration::ZERO);
    let (mut known, mut known_since) = (None, Instant::now());
    let (mut ready_at, mut vacant_since, mut stopping_since) = (None, None, None);
    let mut write_at = Instant::now();
    loop {
        let now = Instant::now();
        let is_ready = readiness.check().is_ok();
        ready_at = is_ready.then_some(now).or(ready_at);
        let current = holder(&store.view().snapshot(), address);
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

        // A former holder's claims may still arrive just after a takeover.
        let is_abandoned = now - known_since > SILENCE
            && announcer.last_claim(address).is_none_or(|(epoch, at)| epoch == RESIGNING || now - at > SILENCE);
        let is_vacant = own.is_none() && (current.is_none() || is_abandoned);
        vacant_since = (is_vacant && is_ready && announcer.can_hold(address)).then(|| vacant_since.unwrap_or(now));
        if let Some(since) = vacant_since.filter(|_| now >= write_at) {
            let status = store.status();
            let is_gone =
                !status.members.iter().any(|it| it.connected && current.is_some_and(|(id, _)| id == it.member.id));
            let resigned = announcer.last_claim(address).is_some_and(|(epoch, _)| epoch == RESIGNING);
            // Silence alone does not do for a follower: if the network dropped all
            // claims, masters would take the address from each other for ever.
            if status.leader == Some(store.id()) || (is_gone || resigned) && now - since > FOLLOWER_DELAY {
                write_at = now + WRITE_TIMEOUT;
                take(&store, &world, address).await;
                continue;
            }
        }
        sleep(STEP_PERIOD).await;
    }
}

async fn take(store: &RaftStore, world: &World, address: IpAddr) {
    let name = address.to_string();
    let object = json!({"metadata": {"name": name, "uid": format!("vip-{name}")}, "holder": store.id().0});
    let ops =
        vec![Op::Put(Key::new(RESOURCE, "", name), Draft::encode(&Object::from_value(object).unwrap_or_default()))];
    let txn = Txn { request_id: RequestId(world.new_request_id()), actor_term: None, preconditions: Vec::new(), ops };
    if let Err(error) = store.propose(txn, WRITE_TIMEOUT).await {
        warn!(%address, %error, "taking over the API's virtual IP failed; retrying");
    }
}

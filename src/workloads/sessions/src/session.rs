//! One session, from `Hello` to its end. Three things go on at once and never
//! wait for each other: reading (heartbeats are noted at once), sending
//! assignments at the agent's pace, and committing reports.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use barque_api::machine::{DUPLICATE, MachineIdentity};
use barque_faults::Place;
use barque_proto::fingerprint;
use barque_proto::v1::agent_message::Body as Said;
use barque_proto::v1::master_message::Body;
use barque_proto::v1::{
    AgentMessage, Heartbeat, HeartbeatReply, Hello, MasterMessage, Redirect, Refusal, Settled, StatusBatch, Welcome,
};
use barque_runtime::epoch::Standing;
use barque_runtime::{Record, Revision};
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::{Map, Value};
use tokio::runtime;
use tokio::sync::{Notify, OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Status, Streaming};
use tracing::{Instrument as _, Span, debug, error_span, field, info, warn};

use crate::active::{Active, Handle, NODES};
use crate::duplicates::{self, Denial};
use crate::identity::Identity;
use crate::machine_claims::Process;
use crate::metrics::count;
use crate::reports::{refresh_node, take_batch, take_node_status};
use crate::revocation::Peer;
use crate::sent::Sent;
use crate::server::Inner;
use crate::{deleted_node, node, settling};

/// The way to the agent. Boxed, as batches are on theirs: a channel has room for
/// 32 from the start, which would be kilobytes for each node.
pub type Out = mpsc::Sender<Box<Result<MasterMessage, Status>>>;

/// Longest node name.
const MAX_NAME_BYTES: usize = 253;

/// Why a session ends.
enum End {
    /// The agent went away.
    Gone,
    /// The agent is sent elsewhere.
    Redirect,
    /// The agent is turned away.
    Refused(&'static str, String),
    /// The agent is turned away, and its Node had been deleted by this revision.
    NodeDeleted(Revision, String),
    /// The node has opened another session.
    Replaced,
}

/// Runs a session until it ends, and says to the agent why. Only assignments and reports, for which an agent
/// can wait, are worked on in the runtime of the `controllers`.
pub async fn run(
    inner: Arc<Inner>,
    identity: Identity,
    peer: Peer,
    incoming: Streaming<AgentMessage>,
    out: Out,
    controllers: runtime::Handle,
    _place: OwnedSemaphorePermit,
) {
    let span = error_span!(target: "barque_span", parent: None, "session", node = field::Empty);
    let end = converse(&inner, &identity, peer, incoming, &out, &controllers).instrument(span).await;
    let message = match end {
        End::Gone => return,
        End::Redirect => {
            count(&inner.metrics.redirects);
            Ok(Body::Redirect(Redirect {
                leader: inner.masters.leader_address().unwrap_or_default(),
                masters: inner.masters.addresses(),
            }))
        }
        End::Refused(code, message) => {
            count(&inner.metrics.refusals);
            warn!(?identity, code, reason = %message, "session refused");
            Ok(Body::Refusal(Refusal { code: code.to_owned(), message, node_deleted_by: 0 }))
        }
        End::NodeDeleted(revision, message) => {
            count(&inner.metrics.refusals);
            warn!(?identity, reason = %message, "session refused; the Node was deleted");
            Ok(Body::Refusal(Refusal { code: "Forbidden".to_owned(), message, node_deleted_by: revision.0 }))
        }
        End::Replaced => Err(Status::aborted("the node has opened another session")),
    };
    // The last word must not keep a task alive for an agent that does not read.
    let last = out.send(Box::new(message.map(|body| MasterMessage { body: Some(body) })));
    let _ = timeout(Duration::from_secs(5), last).await;
}

async fn converse(
    inner: &Arc<Inner>,
    identity: &Identity,
    peer: Peer,
    mut incoming: Streaming<AgentMessage>,
    out: &Out,
    controllers: &runtime::Handle,
) -> End {
    let first = match timeout(inner.options.hello_timeout, incoming.message()).await {
        Ok(Ok(Some(message))) => message.body,
        Ok(Ok(None) | Err(_)) => return End::Gone,
        Err(_) => return End::Refused("Timeout", "timed out waiting for Hello".to_owned()),
    };
    let Some(Said::Hello(hello)) = first else {
        return End::Refused("Protocol", "the first message must be a Hello".to_owned());
    };
    barque_faults::reach(Place::SessionOpen);
    let Some(active) = inner.active() else { return End::Redirect };
    if let Err(end) = admit(inner, identity, &active, &hello).and_then(|()| check_node(&active, &peer, &hello)) {
        return end;
    }
    Span::current().record("node", hello.node_name.as_str());
    let mut agent = match node::parse(&hello.node, &hello.node_name) {
        Ok(agent) => agent,
        Err(error) => return End::Refused("InvalidNode", error.to_string()),
    };
    if inner.restricts_labels.load(std::sync::atomic::Ordering::Relaxed)
        && let Err(error) = node::check_labels(&agent, &active.context.store.view().snapshot())
    {
        return End::Refused(
            "InvalidNode",
            format!("{error}; remove it from the agent's labels, and use `kubectl label node`"),
        );
    }
    settling::mark_if_new(&active, &hello, &mut agent);
    let process = Process { id: hello.process, heartbeat: hello.last_heartbeat };
    let entry = match MachineIdentity::of(&agent) {
        Ok(None) => None,
        Ok(Some(machine)) => match duplicates::admit(inner, &active, &hello.node_name, &machine, process).await {
            Ok(entry) => Some(entry),
            Err(Denial::Retry) => return contested(),
            Err(Denial::Duplicate(message)) => return End::Refused(DUPLICATE, message),
        },
        Err(error) => return End::Refused("InvalidNode", format!("the machine's identity cannot be decoded: {error}")),
    };
    match timeout(inner.options.node_timeout, refresh_node(&active, &peer, &agent, &inner.metrics)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) if barque_runtime::client::is_stale_term(&error) => return End::Redirect,
        Ok(Err(error)) => return End::Refused("NodeRejected", error.to_string()),
        Err(_) => return End::Refused("Timeout", "timed out writing the Node object".to_owned()),
    }
    let name: Arc<str> = Arc::from(hello.node_name.as_str());
    inner.liveness.arrive(&name);
    let registered = active.register(&name, hello.serves_services, process);
    drop(entry);
    let is_settled = |node: &Arc<Record>| Standing::of(node, active.term().epoch()) == Standing::Settled;
    if active.context.store.view().snapshot().find(NODES, "", &name).is_some_and(is_settled) {
        *registered.handle.settled.lock() = Some(Arc::default());
    }
    let mut byte = [0u8; 1];
    active.context.world.entropy.fill(&mut byte);
    let session = Arc::new(Session {
        inner: Arc::clone(inner),
        active: Arc::clone(&active),
        name,
        out: out.clone(),
        handle: Arc::clone(&registered.handle),
        agent_status: Mutex::new(Bytes::copy_from_slice(Value::Object(node::status_of(&agent)).to_string().as_bytes())),
        node_changed: Notify::new(),
        masters_told: Mutex::new(inner.masters.addresses()),
        ids_told: Mutex::new(inner.masters.ids()),
        peer,
        stretch: 1.0 + f64::from(byte[0]) / 2560.0,
    });
    // That all nodes come to a new leader, and leave an old one, is no news.
    if hello.assignment_version == 0 || hello.highest_term == active.term().0 {
        info!(node = %session.name, term = %active.term(), "session opened");
    } else {
        debug!(node = %session.name, term = %active.term(), "session opened");
    }
    let sent = Sent::new(hello.held.clone());
    // A session lasts long, and these are large.
    drop((hello, agent));
    let end = session.serve(incoming, sent, controllers).await;
    if matches!(end, End::Redirect) {
        debug!(node = %session.name, "session ended");
    } else {
        info!(node = %session.name, "session ended");
    }
    end
}

fn contested() -> End {
    End::Refused("Contested", "another process was this node a moment ago; try again".to_owned())
}

/// Whether the agent may have a session here.
fn admit(inner: &Inner, identity: &Identity, active: &Active, hello: &Hello) -> Result<(), End> {
    let name = &hello.node_name;
    let valid = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'.');
    if name.is_empty() || name.len() > MAX_NAME_BYTES || !name.bytes().all(valid) {
        return Err(End::Refused("InvalidNode", format!("{name:?} is not a valid node name")));
    }
    if !identity.may_open(name) {
        return Err(End::Refused("Forbidden", format!("the certificate is not that of node {name:?}")));
    }
    let ours = &inner.options.cluster_id;
    if !hello.cluster_id.is_empty() && hello.cluster_id != *ours {
        let message = format!("the node belongs to cluster {:?}, this is {ours:?}", hello.cluster_id);
        return Err(End::Refused("OtherCluster", message));
    }
    if hello.highest_term > active.term().0 {
        // The agent has obeyed a newer leader: this one is out of date.
        return Err(End::Redirect);
    }
    Ok(())
}

/// As [`check_revocation`], and tells an agent that its Node was deleted.
fn check_node(active: &Active, peer: &Peer, hello: &Hello) -> Result<(), End> {
    let snapshot = active.context.store.view().snapshot();
    let Err(revoked) = peer.check(&snapshot, &hello.node_name) else { return Ok(()) };
    Err(match deleted_node::deleted_by(&snapshot, &hello.node_name, &hello.node) {
        Some(revision) => End::NodeDeleted(revision, revoked.to_string()),
        None => End::Refused("Forbidden", revoked.to_string()),
    })
}

fn check_revocation(active: &Active, peer: &Peer, node: &str) -> Result<(), End> {
    let checked = peer.check(&active.context.store.view().snapshot(), node);
    // Agents of every version back off after this code.
    checked.map_err(|revoked| End::Refused("Forbidden", revoked.to_string()))
}

struct Session {
    inner: Arc<Inner>,
    active: Arc<Active>,
    name: Arc<str>,
    out: Out,
    handle: Arc<Handle>,
    /// The node's status as its agent said last, as JSON: decoded it is many times
    /// as large, and it is seldom needed.
    agent_status: Mutex<Bytes>,
    node_changed: Notify,
    /// The masters that the agent knows of. It must hear of new ones while this
    /// one lives: it may know no other.
    masters_told: Mutex<Vec<String>>,
    /// The masters that the agent admits on its port.
    ids_told: Mutex<Vec<u64>>,
    peer: Peer,
    /// Makes its period up to a tenth longer, so that nodes do not beat in step.
    stretch: f64,
}

impl Session {
    async fn serve(
        self: &Arc<Self>,
        incoming: Streaming<AgentMessage>,
        sent: Sent,
        controllers: &runtime::Handle,
    ) -> End {
        let welcome = Welcome {
            term: self.active.term().0,
            cluster_id: self.inner.options.cluster_id.clone(),
            heartbeat_period_ms: self.period_ms(),
            masters: self.masters_told.lock().clone(),
            master_ids: self.ids_told.lock().clone(),
            awaits_settled: self.handle.settled.lock().is_none(),
        };
        if self.send(Body::Welcome(welcome)).await.is_err() {
            return End::Gone;
        }
        let (batches, waiting) = mpsc::channel(self.inner.options.waiting_batches);
        let session = Arc::clone(self);
        let work = async move {
            tokio::select! {
                end = session.assign(sent) => end,
                end = session.commit(waiting) => end,
            }
        };
        let working = AbortOnDropHandle::new(controllers.spawn(work.in_current_span()));
        tokio::select! {
            () = self.active.closed.cancelled() => End::Redirect,
            () = self.handle.replaced.cancelled() => End::Replaced,
            end = self.listen(incoming, batches) => end,
            end = working => end.unwrap_or(End::Gone),
        }
    }

    async fn send(&self, body: Body) -> Result<(), ()> {
        self.out.send(Box::new(Ok(MasterMessage { body: Some(body) }))).await.map_err(|_| ())
    }

    fn period_ms(&self) -> u64 {
        let nodes = self.active.context.store.view().snapshot().count(NODES).max(self.active.session_count());
        let period = self.inner.options.heartbeat_period(nodes).mul_f64(self.stretch);
        u64::try_from(period.as_millis()).unwrap_or(u64::MAX)
    }

    /// Reads what the agent says; never waits for a commit.
    async fn listen(&self, mut incoming: Streaming<AgentMessage>, batches: mpsc::Sender<Box<StatusBatch>>) -> End {
        let mut known_at = None;
        loop {
            let message = match incoming.message().await {
                Ok(Some(message)) => message,
                Ok(None) => return End::Gone,
                Err(status) => {
                    debug!(node = %self.name, %status, "session failed");
                    return End::Gone;
                }
            };
            if let Err(end) = check_revocation(&self.active, &self.peer, &self.name) {
                return end;
            }
            self.inner.liveness.mark(&self.name);
            match message.body {
                Some(Said::Heartbeat(mut heartbeat)) => {
                    if let Some(usage) = heartbeat.usage.take() {
                        self.inner.usage.take(&self.name, usage);
                    }
                    self.follow_process(heartbeat.sequence, heartbeat.settled.take());
                    if let Err(end) = self.heard(&heartbeat, &mut known_at) {
                        return end;
                    }
                }
                Some(Said::Statuses(batch)) => {
                    let limit = self.inner.options.reports_per_batch;
                    if [batch.pods.len(), batch.events.len(), batch.emptied_volumes.len()].iter().any(|n| *n > limit) {
                        return End::Refused("TooLarge", format!("a batch may have {limit} statuses and events"));
                    }
                    if batches.try_send(Box::new(batch)).is_err() {
                        return End::Refused("TooManyBatches", "too many pending status batches".to_owned());
                    }
                }
                Some(Said::Hello(_)) => return End::Refused("Protocol", "unexpected second Hello".to_owned()),
                None => return End::Refused("Protocol", "empty message".to_owned()),
            }
        }
    }

    fn follow_process(&self, sequence: u64, settled: Option<Settled>) {
        let mut last = self.handle.last_heartbeat.lock();
        *last = (Process { heartbeat: sequence, ..last.0 }, Instant::now());
        let Some(settled) = settled else { return };
        let mut known = self.handle.settled.lock();
        if known.is_none() {
            *known = Some(Arc::new(settled));
            self.active.settled.notify_one();
        }
    }

    /// `known_at` is the last change of any Node when this one was found not to be
    /// unknown.
    fn heard(&self, heartbeat: &Heartbeat, known_at: &mut Option<Revision>) -> Result<(), End> {
        count(&self.inner.metrics.heartbeats);
        if let Some(json) = &heartbeat.node_status {
            parse_status(json)?;
            // A copy, so that the buffer which it was read into is not kept with it.
            *self.agent_status.lock() = Bytes::copy_from_slice(json);
            self.node_changed.notify_one();
        } else {
            let snapshot = self.active.context.store.view().snapshot();
            let nodes_at = Some(snapshot.changed(NODES));
            let has_become_unknown =
                |record: &Arc<Record>| Some(record.revision()) > *known_at && node::is_unknown(record.bytes());
            if *known_at != nodes_at && snapshot.find(NODES, "", &self.name).is_some_and(has_become_unknown) {
                self.node_changed.notify_one();
            } else {
                *known_at = nodes_at;
            }
        }
        let masters = self.inner.masters.addresses();
        let mut told = self.masters_told.lock();
        let ids = self.inner.masters.ids();
        let mut ids_told = self.ids_told.lock();
        let reply = HeartbeatReply {
            sequence: heartbeat.sequence,
            term: self.active.term().0,
            heartbeat_period_ms: self.period_ms(),
            masters: if *told == masters { Vec::new() } else { masters.clone() },
            master_ids: if *ids_told == ids { Vec::new() } else { ids.clone() },
        };
        // An agent that does not read gets no reply; it was heard all the same.
        if self.out.try_send(Box::new(Ok(MasterMessage { body: Some(Body::Heartbeat(reply)) }))).is_ok() {
            *told = masters;
            *ids_told = ids;
        }
        Ok(())
    }

    /// Keeps the agent's assignment up to date, at the agent's pace.
    async fn assign(&self, mut sent: Sent) -> End {
        loop {
            let wanted = self.active.wanted(&self.name, &self.handle, sent.common_at());
            if let Err(end) = check_revocation(&self.active, &self.peer, &self.name) {
                return end;
            }
            let difference = sent.difference(&wanted, self.active.term());
            // The next change may be far off, and this may list all Services.
            drop(wanted);
            if let Some(assignment) = difference {
                count(if assignment.complete {
                    &self.inner.metrics.complete_assignments
                } else {
                    &self.inner.metrics.assignment_changes
                });
                let kept = fingerprint::all_in(&assignment.kept).len();
                self.inner.metrics.objects_kept.fetch_add(kept as u64, Ordering::Relaxed);
                if self.send(Body::Assignment(assignment)).await.is_err() {
                    return End::Gone;
                }
            }
            self.handle.wake.notified().await;
        }
    }

    /// Commits reports, one batch after the other.
    async fn commit(&self, mut batches: mpsc::Receiver<Box<StatusBatch>>) -> End {
        let pause = Duration::from_secs(1) / self.inner.options.batches_per_second.max(1);
        // A second's worth of batches may come at once, a flood waits.
        let burst = Duration::from_secs(1);
        let mut next = Instant::now().checked_sub(burst);
        loop {
            tokio::select! {
                batch = batches.recv() => {
                    let Some(batch) = batch else { return End::Gone };
                    let now = Instant::now();
                    let turn = next.max(now.checked_sub(burst)).unwrap_or(now);
                    sleep_until(turn).await;
                    next = Some(turn + pause);
                    // Boxed, here and below, so that a session at rest has no room set aside for it.
                    let receipt = Box::pin(take_batch(&self.active, &self.name, *batch, &self.inner.metrics)).await;
                    barque_faults::reach(Place::SessionStatus);
                    if self.active.context.token.is_revoked() {
                        return End::Redirect;
                    }
                    if self.send(Body::Receipt(receipt)).await.is_err() {
                        return End::Gone;
                    }
                }
                () = self.node_changed.notified() => {
                    let json = self.agent_status.lock().clone();
                    let status = match parse_status(&json) {
                        Ok(status) => status,
                        Err(end) => return end,
                    };
                    let taken = Box::pin(take_node_status(&self.active, &self.name, &status, &self.inner.metrics)).await;
                    if let Err(error) = taken {
                        debug!(node = %self.name, %error, "cannot write the node's status");
                    }
                }
            }
        }
    }
}

fn parse_status(json: &Bytes) -> Result<Map<String, Value>, End> {
    barque_api::json::from_untrusted(json)
        .map_err(|_| End::Refused("InvalidNode", "the node's status is not a JSON object".to_owned()))
}

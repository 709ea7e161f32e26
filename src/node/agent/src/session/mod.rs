//! A node's conversation with the leader: finds it, follows it, sends
//! heartbeats apart from everything else, takes assignments, delivers
//! statuses.

mod echo;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use barque_api::machine::DUPLICATE;
use barque_api::world::World;
use barque_model::backoff::Backoff;
use barque_node_client::masters::{Lease, Masters};
use barque_process::tick;
use barque_proto::v1::agent_message::Body as Say;
use barque_proto::v1::master_message::Body as Heard;
use barque_proto::v1::sessions_client::SessionsClient;
use barque_proto::v1::{AgentMessage, Heartbeat, Hello, MasterMessage};
use tokio::sync::{SemaphorePermit, mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use self::echo::{Echo, expiry};
use crate::assignments::Rejected;
use crate::member::{Foreign, Member};

/// Delays between failed attempts, before jitter.
const RETRY: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
/// Delay after a master refused the node for a reason that will not pass soon.
const REFUSED_DELAY: Duration = Duration::from_secs(3);
/// A session that lasted this long was a good one: no growing delays after it.
const LASTING: Duration = Duration::from_secs(2);
/// A node tries a relay only after so long without a session: most elections are over sooner.
const RELAY_AFTER: Duration = Duration::from_secs(1);
/// So long after a leader has fallen silent, its link is suspect...
const SUSPECT_FOR: Duration = Duration::from_secs(3);
/// ...and it has only this time to accept a connection. Then another master is asked, or relays the session.
const SUSPECT_CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Between two warnings about failed TLS handshakes.
const WARNING_PERIOD: Duration = Duration::from_mins(1);
/// Redirects followed without delay.
const MAX_REDIRECTS: u32 = 3;
/// A master that is alive answers `Hello` within this time, even when it has to
/// write thousands of Nodes first.
const HELLO_TIMEOUT: Duration = Duration::from_secs(8);
/// Messages on their way to the transport.
const SEND_QUEUE: usize = 16;
/// Bytes one message of a master may have: a complete assignment with its
/// ConfigMaps and Secrets (1 MiB each).
const MAX_MESSAGE: usize = 256 << 20;
/// A master has half a period to answer a heartbeat, and at least so long.
const MIN_PATIENCE: Duration = Duration::from_secs(2);
/// Bytes this recent refute probes that find the master's machine dead: those have timed out in the queue of a
/// congested link. It is about a heartbeat period, and less than the probes need to find a machine that did die.
const REFUTES_PROBES: Duration = Duration::from_millis(1_100);
/// A status batch that finds no room in [`SEND_QUEUE`] within this time ends the session.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);
/// A status batch not confirmed within this time ends the session. A leader that responds to heartbeats is far more
/// often busy than stuck, and a new session would only lengthen its queue.
const RECEIPT_TIMEOUT: Duration = Duration::from_mins(5);
/// Statuses that were refused are tried again this often.
const REFUSED_STATUS_RETRY: Duration = Duration::from_secs(2);
/// The leader is told what the node uses at most this often, and not with more
/// than one in so many heartbeats: figures are larger than signs of life.
const USAGE_EVERY: Duration = Duration::from_secs(10);
/// See [`USAGE_EVERY`].
const USAGE_BEATS: u32 = 4;
/// With the first heartbeat after this time it is told in any case: it forgets
/// figures after two minutes.
const USAGE_AT_LEAST: Duration = Duration::from_mins(1);
/// Shortest and longest heartbeat period a master may ask for.
const PERIOD_RANGE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_mins(5));
/// Heartbeats with so long a period are those of thousands of nodes...
const CROWDED: Duration = Duration::from_secs(2);
/// ...and are sent at multiples of this on the wall clock, in milliseconds: the
/// leader is woken once for many. Clocks that differ only cost it that gain.
const TICK_MS: i64 = 100;

/// The way to the master. Boxed: a channel has room for 32 from the start.
type Out = mpsc::Sender<Box<Say>>;

/// One node's side of its sessions.
pub struct Session {
    member: Arc<Member>,
    masters: Arc<Masters>,
    fence_after: Option<Duration>,
    /// One of many: its coming and going is no news.
    quiet: bool,
}

/// What an attempt leaves for the next.
struct Past {
    /// The end of the last session, or the start of the agent.
    cut_off_since: Instant,
    /// How long the next master may take to answer `Hello`.
    hello_timeout: Duration,
    /// The master that redirected the last attempt, and the leader that it named.
    redirect: Option<(String, String)>,
    /// When a failed TLS handshake was last logged.
    warned_at: Option<Instant>,
    /// The leader of the last session, if that ended in silence.
    silent_leader: Option<String>,
}

/// How an attempt ended.
enum End {
    /// The agent stops.
    Shutdown,
    /// The master named another one, or none.
    Redirected(Option<String>),
    /// The session was up and broke.
    Lost,
    /// The session was up and the master has stopped answering.
    Silent,
    /// The session was relayed, and the direct link works again.
    DirectLink,
    /// There was no connection to the master.
    Unreachable,
    /// It did not come up.
    Failed,
    /// The master will not have this node.
    Refused,
}

/// A random duration of half to all of `full`.
fn jittered(full: Duration) -> Duration {
    full.mul_f64(rand::random_range(0.5..=1.0))
}

/// How long a node stays away after a session with this period. Thousands that
/// come back at once keep a new leader from starting its duties, for seconds. A
/// period is about half the grace at most, so there is time for this.
fn absence_after(period: Duration) -> Duration {
    if period < CROWDED { Duration::ZERO } else { period.mul_f64(rand::random_range(0.125..=0.5)) }
}

impl Session {
    /// A session of `member`; `quiet` for one of thousands.
    pub fn new(member: Arc<Member>, masters: Arc<Masters>, fence_after: Option<Duration>, quiet: bool) -> Self {
        Self { member, masters, fence_after, quiet }
    }

    /// Keeps the node connected until `shutdown`.
    pub async fn run(self, shutdown: CancellationToken) {
        let mut delay = RETRY.initial;
        let mut redirects = 0;
        let mut past = Past {
            cut_off_since: Instant::now(),
            hello_timeout: HELLO_TIMEOUT,
            redirect: None,
            warned_at: None,
            silent_leader: None,
        };
        loop {
            let begun = Instant::now();
            let attempt = self.attempt(&mut past);
            let end = tokio::select! { end = attempt => end, () = shutdown.cancelled() => End::Shutdown };
            let pause = match end {
                End::Shutdown => return,
                End::Redirected(Some(_)) if redirects < MAX_REDIRECTS => {
                    redirects += 1;
                    continue;
                }
                End::Lost | End::Silent | End::DirectLink => {
                    if begun.elapsed() > LASTING {
                        delay = RETRY.initial;
                    }
                    jittered(delay)
                }
                End::Redirected(_) | End::Failed | End::Unreachable => jittered(delay),
                End::Refused => jittered(REFUSED_DELAY),
            };
            redirects = 0;
            delay = RETRY.next(delay);
            if self.fence_at(past.cut_off_since).is_some_and(|at| Instant::now() >= at) {
                self.member.fence();
            }
            tokio::select! {
                () = sleep(pause) => {}
                () = shutdown.cancelled() => return,
            }
        }
    }

    fn fence_at(&self, cut_off_since: Instant) -> Option<Instant> {
        self.fence_after.map(|grace| cut_off_since + grace)
    }

    /// Tries one master. If that is the leader and is unreachable, tries it again
    /// through the master that named it, which refuses at once if it has lost it too.
    async fn attempt(&self, past: &mut Past) -> End {
        let redirect = past.redirect.take();
        let leave = self.masters.leave_to_open().await;
        let address = &*self.masters.pick();
        // Simulated nodes that crowd a new leader would only add to its load.
        let relay = redirect.filter(|(_, leader)| !self.quiet && leader == address).map(|(relay, _)| relay);
        let is_suspect = past.silent_leader.as_deref() == Some(address) && past.cut_off_since.elapsed() < SUSPECT_FOR;
        let lease = if is_suspect {
            self.masters.lease_within(address, SUSPECT_CONNECT_TIMEOUT)
        } else {
            self.masters.lease(address)
        };
        let lease = match lease {
            Ok(lease) => lease,
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                tracing::error!(node = self.member.name, master = address, error, "cannot connect");
                return End::Refused;
            }
        };
        let end = self.attempt_over(lease, leave, past).await;
        if let End::Redirected(Some(leader)) = &end {
            past.redirect = Some((address.to_owned(), leader.clone()));
        }
        let may_relay = matches!(end, End::Unreachable) && (is_suspect || past.cut_off_since.elapsed() >= RELAY_AFTER);
        let Some(relay) = relay.filter(|_| may_relay) else { return end };
        let leave = self.masters.leave_to_open().await;
        let Some(lease) = self.masters.lease_through(&relay, address) else { return end };
        let end = self.attempt_over(lease, leave, past).await;
        match &end {
            End::DirectLink => self.masters.learn(Some(address), &[]),
            End::Redirected(Some(_)) => {}
            _ => self.masters.doubt_relay(&relay, address),
        }
        end
    }

    async fn attempt_over(&self, lease: Lease<'_>, leave: SemaphorePermit<'_>, past: &mut Past) -> End {
        let address = lease.address.as_str();
        let mut absence = Duration::ZERO;
        let end = self.converse(&lease, leave, past, &mut absence).await;
        self.member.outbox.reset();
        self.member.end_session();
        let end = match end {
            End::Redirected(Some(leader)) if leader == address => End::Redirected(None),
            end => end,
        };
        match &end {
            End::Redirected(None) => self.masters.doubt(address),
            End::Redirected(Some(_)) => {}
            End::Lost | End::Silent | End::Failed | End::Unreachable => {
                self.masters.doubt(address);
                lease.broken();
            }
            End::Refused => self.masters.doubt(address),
            End::Shutdown | End::DirectLink => {}
        }
        drop(lease);
        if !absence.is_zero() {
            sleep(absence).await;
        }
        end
    }

    async fn converse(
        &self,
        lease: &Lease<'_>,
        leave: SemaphorePermit<'_>,
        past: &mut Past,
        absence: &mut Duration,
    ) -> End {
        let (say, outgoing) = mpsc::channel(SEND_QUEUE);
        let introduction = self.member.introduction();
        let hello = Hello {
            node_name: self.member.name.clone(),
            cluster_id: introduction.cluster_id,
            highest_term: introduction.highest_term,
            node: introduction.node.into(),
            assignment_version: introduction.assignment_version,
            serves_services: introduction.serves_services,
            held: introduction.held.into(),
            process: self.member.process,
            last_heartbeat: self.member.heartbeats.load(Ordering::Relaxed),
        };
        if say.try_send(Box::new(Say::Hello(hello))).is_err() {
            return End::Failed;
        }
        let echo = Echo::default();
        let mut client = SessionsClient::new(echo.on(lease.channel.clone()))
            .max_decoding_message_size(MAX_MESSAGE)
            .max_encoding_message_size(MAX_MESSAGE);
        let opening = async {
            let outgoing = ReceiverStream::new(outgoing).map(|said: Box<Say>| AgentMessage { body: Some(*said) });
            let mut incoming = client.open(outgoing).await?.into_inner();
            let first = incoming.message().await?;
            Ok::<_, tonic::Status>((incoming, first))
        };
        let opened = tokio::select! {
            biased;
            opened = opening => opened,
            () = expiry(past.hello_timeout) => {
                past.hello_timeout = HELLO_TIMEOUT;
                return End::Failed;
            }
        };
        let (mut incoming, first) = match opened {
            Ok(opened) => opened,
            Err(status) => {
                let (node, master, reason) =
                    (&self.member.name, &lease.address, barque_node_client::renewal::cause(&status));
                if !barque_process::errors::is_tls_refusal(&reason) {
                    tracing::debug!(node, master, code = ?status.code(), reason, "master cannot be reached");
                } else if past.warned_at.is_none_or(|at| at.elapsed() >= WARNING_PERIOD) {
                    past.warned_at = Some(Instant::now());
                    tracing::warn!(node, master, reason, "the TLS handshake with a master failed; run `barque doctor`");
                }
                return End::Unreachable;
            }
        };
        drop(leave);
        let welcome = match first.and_then(|message| message.body) {
            Some(Heard::Welcome(welcome)) => welcome,
            Some(Heard::Redirect(redirect)) => {
                let leader = Some(redirect.leader).filter(|leader| !leader.is_empty());
                self.masters.doubt(&lease.address);
                self.masters.learn(leader.as_deref(), &redirect.masters);
                return End::Redirected(leader);
            }
            Some(Heard::Refusal(refusal)) => {
                tracing::error!(
                    node = self.member.name,
                    master = lease.address,
                    code = refusal.code,
                    reason = %refusal.message,
                    "master refused the node"
                );
                let revision = refusal.node_deleted_by;
                if revision > 0 {
                    self.aside(move |member| member.node_deleted(revision)).await;
                }
                if refusal.code == DUPLICATE {
                    self.aside(Member::duplicate).await;
                }
                return refused(&refusal.code);
            }
            _ => return End::Failed,
        };
        // At once: what comes next may wait for the disk.
        let (period, heard_period) = watch::channel(period_of(welcome.heartbeat_period_ms));
        let beats = heartbeats(Arc::clone(&self.member), say.clone(), heard_period, echo.clone());
        let beats = AbortOnDropHandle::new(tokio::spawn(beats));
        let (cluster_id, term, is_awaited) = (welcome.cluster_id, welcome.term, welcome.awaits_settled);
        let welcomed =
            move |member: &Member| member.welcomed(&cluster_id, term).map(|()| member.await_settling(is_awaited));
        match self.aside(welcomed).await {
            Ok(()) => {}
            Err(error @ Foreign::Cluster { .. }) => {
                tracing::error!(node = self.member.name, master = lease.address, %error, "rejecting this master");
                return End::Refused;
            }
            Err(error) => {
                tracing::warn!(node = self.member.name, master = lease.address, %error, "rejecting this master");
                return End::Failed;
            }
        }
        // Tokens and access reviews go there too, and any master serves them.
        self.masters.learn(Some(lease.first_hop()), &welcome.masters);
        self.masters.allowed.set(welcome.master_ids).await;
        if self.quiet {
            tracing::debug!(node = self.member.name, master = lease.address, term = welcome.term, "session opened");
        } else {
            let relay = lease.relay.as_deref();
            tracing::info!(
                node = self.member.name,
                master = lease.address,
                relay,
                term = welcome.term,
                "session opened"
            );
        }
        let end = self.follow(lease, &mut incoming, &say, &period, &echo).await;
        drop(beats);
        // The next master may fall silent too, and its successor soon takes this node for dead.
        let hello_timeout = (*period.borrow() + MIN_PATIENCE).min(HELLO_TIMEOUT);
        let silent_leader = matches!(end, End::Silent).then(|| lease.address.clone());
        *past = Past { cut_off_since: Instant::now(), hello_timeout, redirect: None, warned_at: None, silent_leader };
        // A silent master is missed by each node in its own time.
        if !matches!(end, End::Silent) {
            *absence = absence_after(*period.borrow());
        }
        if self.quiet {
            tracing::debug!(node = self.member.name, master = lease.address, "session ended");
        } else {
            tracing::info!(node = self.member.name, master = lease.address, "session ended");
        }
        end
    }

    async fn follow(
        &self,
        lease: &Lease<'_>,
        incoming: &mut tonic::Streaming<MasterMessage>,
        say: &Out,
        period: &watch::Sender<Duration>,
        echo: &Echo,
    ) -> End {
        let mut machine_lost = std::pin::pin!(self.machine_lost(lease.first_hop(), echo));
        let mut direct_link = std::pin::pin!(lease.direct_link());
        let mut silence = std::pin::pin!(echo.missed());
        let mut receipt_by: Option<Instant> = None;
        // What there is to tell may be about Pods as an earlier leader had them,
        // and this one, in a restored cluster, has not.
        let mut is_assigned = false;
        let mut retry_at = tick::after(REFUSED_STATUS_RETRY);
        // That was the `Welcome`.
        echo.end_message();
        loop {
            // However much there is to be sent meanwhile.
            if Instant::now() >= retry_at {
                retry_at = tick::after(REFUSED_STATUS_RETRY);
                self.member.outbox.retry();
            }
            let may_tell = is_assigned && receipt_by.is_none();
            let batch = if may_tell { self.member.outbox.next_batch() } else { None };
            if let Some(batch) = batch {
                receipt_by = Some(Instant::now() + RECEIPT_TIMEOUT);
                let sending = say.send(Box::new(Say::Statuses(batch)));
                if !matches!(timeout(SEND_TIMEOUT, sending).await, Ok(Ok(()))) {
                    return End::Lost;
                }
            }
            let message = tokio::select! {
                // What has come counts first: a slow disk here is no silence there.
                biased;
                message = incoming.message() => message,
                () = self.member.outbox.changed(), if receipt_by.is_none() => continue,
                () = &mut machine_lost => return End::Silent,
                () = &mut direct_link => return End::DirectLink,
                () = &mut silence => {
                    tracing::warn!(node = self.member.name, "heartbeat from the master timed out");
                    return End::Silent;
                }
                () = sleep_until(receipt_by.unwrap_or(retry_at)) => {
                    if receipt_by.is_none() {
                        continue;
                    }
                    tracing::warn!(node = self.member.name, "the master does not acknowledge status updates");
                    return End::Lost;
                }
            };
            echo.end_message();
            let body = match message {
                Ok(Some(message)) => message.body,
                Ok(None) => return End::Lost,
                Err(status) => {
                    tracing::debug!(node = self.member.name, code = ?status.code(), reason = %status.message(), "session failed");
                    return End::Lost;
                }
            };
            match body {
                Some(Heard::Assignment(assignment)) => {
                    match self.aside(move |member| member.assign(assignment)).await {
                        Ok(()) => is_assigned = true,
                        Err(error @ Rejected::LowerTerm { .. }) => {
                            tracing::warn!(node = self.member.name, %error, "assignment ignored");
                        }
                        Err(error @ Rejected::Malformed(_)) => {
                            tracing::error!(node = self.member.name, %error, "assignment rejected");
                            return End::Refused;
                        }
                        Err(error) => {
                            tracing::warn!(node = self.member.name, %error, "assignment rejected; requesting a full resync");
                            return End::Lost;
                        }
                    }
                }
                Some(Heard::Receipt(receipt)) => {
                    self.member.outbox.receipt(&receipt);
                    if !self.member.outbox.in_flight() {
                        receipt_by = None;
                    }
                }
                Some(Heard::Heartbeat(reply)) => {
                    let asked = period_of(reply.heartbeat_period_ms);
                    period.send_if_modified(|held| std::mem::replace(held, asked) != asked);
                    self.masters.learn(None, &reply.masters);
                    self.masters.allowed.set(reply.master_ids).await;
                }
                Some(Heard::Redirect(redirect)) => {
                    let leader = Some(redirect.leader).filter(|leader| !leader.is_empty());
                    self.masters.learn(leader.as_deref(), &redirect.masters);
                    return End::Redirected(leader);
                }
                Some(Heard::Refusal(refusal)) => {
                    tracing::error!(
                        node = self.member.name,
                        code = refusal.code,
                        reason = %refusal.message,
                        "master ended the session"
                    );
                    return refused(&refusal.code);
                }
                Some(Heard::Welcome(_)) | None => {}
            }
        }
    }

    /// Completes when probes find the machine at `address` dead, and the session does not contradict them.
    async fn machine_lost(&self, address: &str, echo: &Echo) {
        loop {
            self.masters.machine_lost(address).await;
            if !echo.has_heard_within(REFUTES_PROBES) {
                return;
            }
        }
    }

    /// Lets the node do what may take as long as its disk does. Nothing else of
    /// this process waits for it, heartbeats least of all.
    async fn aside<T: Send + 'static>(&self, work: impl FnOnce(&Member) -> T + Send + 'static) -> T {
        if !self.member.keeps_state() {
            return work(&self.member);
        }
        let member = Arc::clone(&self.member);
        match tokio::task::spawn_blocking(move || work(&member)).await {
            Ok(done) => done,
            Err(failure) => std::panic::resume_unwind(failure.into_panic()),
        }
    }
}

/// Some reasons of a refusal pass soon, others do not.
fn refused(code: &str) -> End {
    match code {
        "InvalidNode" | "Forbidden" | "OtherCluster" | "Protocol" | "TooLarge" | DUPLICATE => End::Refused,
        _ => End::Failed,
    }
}

fn period_of(ms: u64) -> Duration {
    Duration::from_millis(ms).clamp(PERIOD_RANGE.0, PERIOD_RANGE.1)
}

/// A pause that begins at `now_ms` on the wall clock, shortened to end at a tick.
fn until_tick(pause: Duration, now_ms: i64) -> Duration {
    let pause_ms = pause.as_millis() as i64;
    let over = (now_ms + pause_ms).rem_euclid(TICK_MS);
    Duration::from_millis((pause_ms - over).max(0) as u64)
}

/// Sends heartbeats on time, whatever else the node is busy with.
async fn heartbeats(member: Arc<Member>, say: Out, mut period: watch::Receiver<Duration>, echo: Echo) {
    let world = World::system();
    loop {
        let full = *period.borrow_and_update();
        // Early rather than late: the leader's patience is counted in periods.
        let pause = full.mul_f64(rand::random_range(0.8..=1.0));
        let pause = if full < CROWDED { pause } else { until_tick(pause, world.now().as_millisecond()) };
        tokio::select! {
            () = sleep(pause) => {}
            () = member.urgent.notified() => {}
            changed = period.changed() => match changed {
                Ok(()) => continue,
                Err(_) => return,
            },
        }
        let beat = Heartbeat {
            sequence: member.heartbeats.fetch_add(1, Ordering::Relaxed) + 1,
            settled: member.settled(),
            assignment_version: member.assignment_version(),
            node_status: member.node_status_change().map(Into::into),
            usage: member.usage((full * USAGE_BEATS).clamp(USAGE_EVERY, USAGE_AT_LEAST)),
        };
        echo.expect(MIN_PATIENCE.max(full / 2));
        if say.send(Box::new(Say::Heartbeat(beat))).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;

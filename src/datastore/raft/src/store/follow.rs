//! The loops that follow what happens: leadership, connections and the disk.

use std::sync::Arc;
use std::time::Duration;

use barque_faults::Place;
use barque_store::{Leadership, MasterId, Term};
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::{RaftMetrics, RaftServerMetrics};
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{Instant as _, ServerState};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use crate::fitness::disks::{HUNG_WRITE, MAX_WRITE};
use crate::log::Growth;
use crate::peers::link::LinkEvent;
use crate::peers::suspicion;
use crate::store::Core;
use crate::store::placement::Reason;
use crate::types::{LogId, Raft, TypeConfig};

/// How often a leader makes sure that it still reaches a quorum.
const QUORUM_CHECK: Duration = Duration::from_millis(100);
/// The same for a new one, whose duties wait for that.
const FIRST_CHECK: Duration = Duration::from_millis(5);
/// How soon it is noticed that Raft has stopped, if its task does not end: it may wait for a disk that hangs.
const STOPPED_CHECK: Duration = Duration::from_millis(500);
/// How often the disk is looked at.
const DISK_CHECK: Duration = Duration::from_millis(250);
/// For handing leadership over because of the disk, and before it is tried again.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(5);

impl Core {
    fn observe(&self) -> Leadership {
        // The server metrics have only the term of the last synced vote, which can be older than their leader.
        let (term, leader, state) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.current_term, metrics.current_leader.map(MasterId), metrics.state)
        };
        let leads = state == ServerState::Leader && leader == Some(self.id);
        // Everything committed under earlier terms lies before the first
        // entry of this one.
        let caught_up = self.state.applied().borrow().term == term;
        let established = leads && caught_up && self.reaches_quorum();
        Leadership { term: Term(term), leader, established }
    }

    /// Whether a quorum has answered not too long ago. A leader that was cut
    /// off, or did not run for a while, must not think itself in charge.
    fn reaches_quorum(&self) -> bool {
        if self.voters().len() == 1 {
            return true;
        }
        self.quorum_acknowledged().is_some_and(|at| at.elapsed() < self.timings.election_max * 4)
            || self.has_quorum_lease()
    }
}

/// Signals changes of the vote, the role and the membership, and closes when Raft has
/// ended. openraft's server metrics also change with every message of a leader, which
/// would wake all their subscribers.
pub(crate) fn server_changes(raft: &Raft) -> watch::Receiver<()> {
    let (mut server, mut full) = (raft.server_metrics(), raft.metrics());
    let (sender, changes) = watch::channel(());
    tokio::spawn(async move {
        let mut last = None;
        loop {
            let mut now = server.borrow_watched().clone();
            now.last_leader_contact = None;
            if last.as_ref() != Some(&now) {
                last = Some(now);
                // Subscribers also read the full metrics, which openraft sends a moment later.
                while lags(&mut full, &server) {
                    if full.changed().await.is_err() {
                        return;
                    }
                }
                sender.send_replace(());
            }
            if server.changed().await.is_err() {
                return;
            }
        }
    });
    changes
}

/// Whether the full metrics still have an earlier vote, leader or role than the server metrics.
fn lags(
    full: &mut WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    server: &WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
) -> bool {
    let seen = {
        let full = full.borrow_and_update();
        full.running_state.is_ok().then_some((full.vote, full.current_leader, full.state))
    };
    let server = server.borrow_watched();
    seen.is_some_and(|seen| seen != (server.vote, server.current_leader, server.state))
}

/// Keeps the published leadership and the links up to date.
pub(crate) async fn follow_leadership(core: Arc<Core>) {
    let (server, mut changes) = (core.raft.server_metrics(), core.server_changes.clone());
    let mut applied = core.state.applied();
    loop {
        let members = server.borrow_watched().membership_config.clone();
        core.links.follow(members.nodes().map(|(id, node)| (MasterId(*id), node)));
        applied.borrow_and_update();
        let now = core.observe();
        let caught_up = applied.borrow().term == now.term.0;
        if caught_up {
            core.write_gaps.lock().applied(now.term.0, Instant::now());
        }
        let before = *core.leadership.borrow();
        if now.leader.is_some() {
            core.beginning.led();
        }
        if before != now {
            barque_faults::reach(Place::Leadership);
            info!(
                term = %now.term, leader = ?now.leader.map(|id| id.0), established = now.established,
                "leadership changed"
            );
            core.changes.note(now);
            core.leadership.send_replace(now);
        }
        core.sample_leader(now);
        let awaits_barrier = now.leader == Some(core.id) && !now.established;
        let pause = match (now.leader == Some(core.id), now.established) {
            (true, false) => FIRST_CHECK,
            (true, true) => QUORUM_CHECK,
            (false, _) => STOPPED_CHECK,
        };
        tokio::select! {
            changed = changes.changed() => if changed.is_err() {
                break;
            },
            changed = applied.changed(), if awaits_barrier || !caught_up => if changed.is_err() {
                break;
            },
            () = core.schedule.tick(pause) => {}
        }
        if let Err(failure) = &core.raft.metrics().borrow_watched().running_state {
            if !matches!(failure, openraft::errors::Fatal::Stopped) {
                error!(%failure, "raft has stopped");
            }
            break;
        }
    }
    core.leadership.send_modify(|leadership| {
        leadership.leader = None;
        leadership.established = false;
    });
    core.ended.cancel();
}

/// Acts on what happens to connections.
pub(crate) async fn follow_links(core: Arc<Core>, mut events: mpsc::UnboundedReceiver<LinkEvent>) {
    while let Some(event) = events.recv().await {
        match event {
            LinkEvent::Up(peer) => {
                // Do not let a peer that came back wait for a retry.
                if core.raft.trigger().reset_backoff([peer.0]).await.is_err() {
                    return;
                }
                tokio::spawn(Arc::clone(&core).compare_epochs(peer));
            }
            LinkEvent::Lost(_) => {}
            LinkEvent::Refused(peer) => {
                tokio::spawn(suspicion::on_refused(Arc::clone(&core), peer));
            }
        }
    }
}

/// Has a log that is too large purged, after a snapshot if it needs one, and makes
/// up for snapshots and purges that were put off.
async fn shorten_log(core: &Core) {
    let leads = core.leadership.borrow().leader == Some(core.id);
    // A witness leads only to hand its log to a master, and has no snapshot to send instead.
    if core.own.witness && leads {
        return;
    }
    let (retention, snapshot) = (core.state.retention(), core.state.snapshot());
    let Growth { first_index, excess, is_overgrown } = core.log.growth();
    // Read after the log's start: both only rise.
    let applied = core.state.summary().applied;
    assert!(first_index <= applied.map_or(0, |id| id.index + 1), "the log starts at {first_index}, after {applied:?}");
    retention.press(excess.is_some() || core.disk.is_low());
    retention.give_up_without(snapshot.filter(|_| is_overgrown));
    let covered_by = |id: Option<LogId>| excess.filter(|last| id.is_some_and(|id| id.index >= *last));
    let purge = if leads {
        covered_by(snapshot)
    } else {
        // Raft forgets to make a purge that it put off as a leader, and takes no order
        // for one that it has planned: so one entry more is asked for.
        let config = core.raft.config();
        let by_count = snapshot
            .and_then(|last| last.index.checked_sub(config.max_in_snapshot_log_to_keep))
            .filter(|last| last + 1 >= first_index + config.purge_batch_size);
        covered_by(snapshot).max(by_count).map(|last| last + 1)
    };
    // A Raft that has stopped writes no more.
    if let Some(last) = purge {
        let _ = core.raft.trigger().purge_log(last).await;
    } else if retention.owes_snapshot() || covered_by(applied).is_some() {
        let _ = core.raft.trigger().snapshot().await;
    }
}

/// Looks after the disk's space.
pub(crate) async fn watch_disk(core: Arc<Core>) {
    let mut tick = core.schedule.every(DISK_CHECK);
    let mut check: Option<JoinHandle<()>> = None;
    loop {
        tick.tick().await;
        // Awaited only now, when it has long ended: at once it would wake this thread again.
        if let Some(last) = check.take()
            && last.await.is_err()
        {
            return;
        }
        shorten_log(&core).await;
        let disk = Arc::clone(&core.disk);
        check = Some(tokio::task::spawn_blocking(move || disk.check()));
    }
}

/// Hands leadership over when the disk is full, fails, or is slower than a quorum's. Not
/// where its space is looked at: a disk that hangs may not answer that either.
pub(crate) async fn leave_bad_disk(core: Arc<Core>) {
    let mut tick = core.schedule.every(DISK_CHECK);
    loop {
        tick.tick().await;
        if core.leadership.borrow().leader != Some(core.id) {
            continue;
        }
        let disks = core.disks();
        let (heirs, reason) = if core.disk.is_low() {
            // Only to those whose disks are known to have room: the others' may be
            // as full, and a leader that hands over serves no reads meanwhile.
            (heirs_with_room(&core).await, Reason::Unfit)
        } else if core.log.has_failed() || core.disk.is_exhausted() {
            (core.heirs(), Reason::Unfit)
        } else if disks.is_outlier(core.timings.slow_disk.min(MAX_WRITE)) {
            let mut heirs = core.heirs();
            heirs.retain(|id| core.observed.disk(*id).is_some_and(|peer| disks.is_slower_than(peer)));
            // Any other would give leadership back.
            let survey = core.recent_survey();
            heirs.retain(|id| survey.is_linked_with_majority(*id));
            (heirs, if disks.write_time() > HUNG_WRITE { Reason::Unfit } else { Reason::SlowDisk })
        } else {
            continue;
        };
        if heirs.is_empty() || !core.may_resign(reason) {
            continue;
        }
        warn!("the disk is full or stalled; transferring leadership");
        match core.resign(heirs, reason, HAND_OVER_PAUSE).await {
            Ok(heir) => info!(transferee = %heir, "transferred leadership"),
            Err(error) => warn!(%error, "leadership transfer failed"),
        }
        sleep(HAND_OVER_PAUSE).await;
    }
}

async fn heirs_with_room(core: &Core) -> Vec<MasterId> {
    let told = core.describe_all().await;
    let has_room = |id: &MasterId| told.get(id).and_then(Option::as_ref).is_some_and(|told| !told.disk_low);
    core.heirs().into_iter().filter(has_room).collect()
}

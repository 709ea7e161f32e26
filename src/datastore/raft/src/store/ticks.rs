//! Drives Raft's timers: a leader's heartbeats, and everybody else's campaigns.
//!
//! [`crate::election`] decides what is due. This loop sleeps until then: being woken
//! is most of what an idle master does.

use std::sync::Arc;

use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, ServerState};
use rand::RngExt;
use tokio::time::{Instant, sleep_until};

use crate::election::timer::QuorumCheck;
use crate::store::timer::HeartbeatTimer;
use crate::store::{Core, witness};

/// Runs until Raft has stopped.
pub(crate) async fn run(core: Arc<Core>) {
    let (server, mut changes) = (core.raft.server_metrics(), core.server_changes.clone());
    let mut quorum = QuorumCheck::default();
    let mut jitter: f64 = rand::rng().random();
    let timer = HeartbeatTimer::new(&core.links.options().wiring);
    loop {
        let leads = server.borrow_watched().state == ServerState::Leader;
        let (timeouts, is_sole_voter) = (core.timeouts(), core.is_sole_voter());
        let due = core.election_deadline(&timeouts, jitter);
        let now = Instant::now();
        let mut next = core.schedule.next_multiple(timeouts.heartbeat);
        if leads {
            let acknowledged = core.quorum_acknowledged();
            if let Some(at) = acknowledged.and_then(|at| now.checked_sub(at.elapsed())) {
                let term = core.vote().leader_id.term;
                core.write_gaps.lock().contact(term, at);
                core.contact.lock().hear(at);
            }
            if is_sole_voter {
                core.contact.lock().hear(now);
            }
            let sends = is_sole_voter || quorum.sends(now, acknowledged, &timeouts);
            for (_, link) in core.links.all() {
                link.pause_heartbeats(!sends);
            }
            if sends && core.raft.trigger().heartbeat().await.is_err() {
                return;
            }
        } else if now < due {
            // A leadership transfer, or lower latency, brings the deadline forward.
            next = due.min(now + core.timings.election_min);
        } else if core.is_complete() && (!core.campaigns_last() || witness::takes_turn(&core, &timeouts, jitter)) {
            jitter = rand::rng().random();
            if core.campaign().await.is_err() {
                return;
            }
        }
        // A campaign that waited for the disk or a peer is no shortage of CPU time.
        let ready = Instant::now();
        tokio::select! {
            () = timer.sleep_until(next), if leads => {}
            () = follow(&core, &mut next), if !leads => {}
            changed = changes.changed() => {
                if changed.is_err() {
                    return;
                }
                // Kept across terms, a long draw would lose every race and never be replaced.
                jitter = rand::rng().random();
                quorum = QuorumCheck::default();
            }
        }
        let woken = Instant::now();
        core.cpu.lock().delays.note(woken, woken.saturating_duration_since(next.max(ready)));
        core.schedule.run_due(woken);
        if !leads {
            // After a local stall, the leader's messages may be waiting unread.
            core.election_timer().regularity.note_event(woken, next, timeouts.heartbeat);
        }
    }
}

/// Sleeps until `next`, which regular heartbeats put off: no deadline is nearer to one than the shortest election
/// timeout. After an irregular one the timer fires again, and so measures whether this master is short of CPU time.
async fn follow(core: &Core, next: &mut Instant) {
    loop {
        tokio::select! {
            biased;
            () = sleep_until(*next) => return,
            () = core.heartbeat.notified() => {}
        }
        core.schedule.run_due(Instant::now());
        let (vote, heard) = (core.log.vote(), *core.followed.lock());
        if let Some(heard) = heard.filter(|_| core.election.lock().regularity.is_regular(vote)) {
            *next = (*next).max(heard + core.timings.election_min);
        }
    }
}

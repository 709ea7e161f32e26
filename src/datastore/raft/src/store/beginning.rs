//! How a master without data begins.
//!
//! A master that has lost its data has also forgotten whom it voted for and
//! what it acknowledged. Were it to vote now, it could help somebody to lead
//! who lacks acknowledged writes. So a master whose log is empty neither votes
//! nor follows until it is clear what it is:
//!
//! * a founder, when all voters that the configuration names have no data
//!   either (see [`super::bootstrap`]);
//! * otherwise a member that is to be built anew. The leader finds that it has
//!   no data, takes its vote away, and lets it in as a learner. It gets its
//!   vote back when it has caught up.
//!
//! A change of the membership is committed without the master that it
//! concerns, so whatever it may have promised before counts no more.
//!
//! The data that it gets begin with a snapshot, and with the membership of that
//! time. It may have been a voter then, even the only one. So it has no say in
//! elections, neither as a voter nor as a candidate, before its log holds what
//! was committed when it was let in: that its vote was taken away.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use barque_faults::{Bug, Place};
use barque_raft_model::epoch::Epoch;
use barque_raft_model::majority;
use barque_raft_model::options::Member;
use barque_store::MasterId;
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tonic::Status;
use tracing::{debug, error, info, warn};

use crate::error::chain;
use crate::peers::link::Link;
use crate::recovery::rejoin::{self, Note};
use crate::store::administer::Order;
use crate::store::bootstrap::{self, Obstacle, Peer};
use crate::store::{Core, MembershipError};
use crate::types::{LogId, PeerNode, Vote};

/// Between two looks at the others.
const LOOK: Duration = Duration::from_millis(20);
/// For one answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Founders wait so long for those that are missing, and for their turn.
const TURN: Duration = Duration::from_millis(500);
/// Who founds a group alone listens so long first: somebody may know better.
const QUIET: Duration = Duration::from_millis(250);
/// Founders that start late still belong to the founding for so long after a
/// leader is there.
const LATE: Duration = Duration::from_millis(200);
/// For a connection to somebody who wants to be elected.
const CONNECTION_TIMEOUT: Duration = Duration::from_millis(100);
/// For letting one master in.
const WELCOME_TIMEOUT: Duration = Duration::from_secs(5);

/// How it stands with a master's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Stage {
    /// It has some, or is let in.
    #[default]
    Member,
    /// It began without any.
    Blank,
    /// It is founding a group.
    Founder,
    /// It is let in, and its data are not complete yet.
    Incomplete,
}

impl Stage {
    pub(crate) fn number(self) -> u32 {
        self as u32
    }

    pub(crate) fn of(number: u32) -> Self {
        match number {
            1 => Self::Blank,
            2 => Self::Founder,
            3 => Self::Incomplete,
            _ => Self::Member,
        }
    }
}

/// See the module's documentation.
pub(crate) struct Beginning {
    stage: AtomicU8,
    /// The data are built anew: there is a group, and the log may end before
    /// what was acknowledged.
    is_rebuilt: AtomicBool,
    /// Where an incomplete log is complete.
    complete_at: AtomicU64,
    /// A member of a group took this master for one.
    called: AtomicBool,
    /// Why a blank master does not bootstrap the configured cluster.
    pub obstacle: Mutex<Option<Obstacle>>,
    led_since: Mutex<Option<Instant>>,
    /// On the leader: members that are built anew, and what their logs must
    /// reach. Until then Raft's own idea of them is the one of before.
    anew: Mutex<BTreeMap<MasterId, u64>>,
}

impl Beginning {
    /// For a log that ends before an index, and is complete at another one.
    pub fn new(next_index: u64, is_rebuilt: bool, complete_at: u64) -> Self {
        let stage = match next_index {
            0 if !barque_faults::bug(Bug::BlankVotes) => Stage::Blank,
            next if next < complete_at => Stage::Incomplete,
            _ => Stage::Member,
        };
        Self {
            stage: AtomicU8::new(stage as u8),
            is_rebuilt: AtomicBool::new(is_rebuilt),
            complete_at: AtomicU64::new(complete_at),
            called: AtomicBool::new(false),
            obstacle: Mutex::default(),
            led_since: Mutex::default(),
            anew: Mutex::default(),
        }
    }

    /// Whether this master is, or was lately, being built anew.
    pub fn is_rebuilt(&self) -> bool {
        self.is_rebuilt.load(Ordering::Acquire)
    }

    /// Whether an incomplete log has become complete by now.
    fn completes(&self, next_index: u64) -> bool {
        let (from, to) = (Stage::Incomplete as u8, Stage::Member as u8);
        next_index >= self.complete_at.load(Ordering::Acquire)
            && self.stage.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    /// Whether a member is being built anew.
    pub fn is_anew(&self, id: MasterId) -> bool {
        self.anew.lock().contains_key(&id)
    }

    /// A member tells how far it is.
    pub fn told(&self, id: MasterId, stage: Stage, next_log_index: u64) {
        let mut anew = self.anew.lock();
        if anew.get(&id).is_some_and(|mark| stage == Stage::Member && next_log_index >= *mark) {
            anew.remove(&id);
        }
    }

    pub fn stage(&self) -> Stage {
        Stage::of(u32::from(self.stage.load(Ordering::Acquire)))
    }

    fn enter(&self, stage: Stage) {
        self.stage.store(stage as u8, Ordering::Release);
    }

    /// Refuses what only a member may do.
    pub fn check(&self) -> Result<(), Status> {
        if self.stage() == Stage::Blank {
            self.called.store(true, Ordering::Release);
            return Err(Status::unavailable("this master has no data and has not been admitted yet"));
        }
        Ok(())
    }

    /// Ends a founding some time after there was a leader first.
    pub fn led(&self) {
        if self.stage() == Stage::Founder {
            let since = *self.led_since.lock().get_or_insert_with(Instant::now);
            if since.elapsed() > LATE {
                self.enter(Stage::Member);
            }
        }
    }
}

impl Core {
    /// Founds a group of these voters, if this master may. Comes back when it
    /// is done, or when this master belongs to a group.
    pub(crate) async fn found(self: Arc<Self>, voters: Vec<Member>) -> Result<(), MembershipError> {
        let nodes: BTreeMap<u64, PeerNode> = voters.iter().map(|voter| (voter.id.0, PeerNode::of(voter))).collect();
        let waits = self.beginning.stage() == Stage::Blank;
        // While it waited it may have been let in.
        if waits && !self.wait_to_found(&voters).await || self.beginning.is_rebuilt() {
            return Ok(());
        }
        match self.raft.initialize(nodes).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(error)) => Err(MembershipError::Refused(chain(&error))),
            Err(RaftError::Fatal(fatal)) => Err(MembershipError::Stopped(chain(&fatal))),
        }
    }

    /// Whether this master is to found the group, once that is known.
    async fn wait_to_found(&self, voters: &[Member]) -> bool {
        if self.beginning.is_rebuilt() {
            return false;
        }
        let others: Vec<_> = voters.iter().filter(|voter| voter.id != self.id).collect();
        let learners = self.planned.lock().clone();
        if others.is_empty() && learners.is_empty() {
            tokio::time::sleep(QUIET).await;
            let alone = !self.beginning.called.load(Ordering::Acquire) && self.callers.bootstrapped().is_none();
            if alone {
                self.beginning.enter(Stage::Founder);
            }
            return alone;
        }
        let (events, _ignored) = mpsc::unbounded_channel();
        let options = self.links.options();
        let links: Vec<_> = others
            .iter()
            .copied()
            .chain(&learners)
            .map(|voter| {
                let address = self.links.address_of(voter.id, &PeerNode::of(voter));
                Link::start(voter.id, address, options.wiring.clone(), options.timings.clone(), events.clone())
            })
            .collect();
        if !learners.is_empty() {
            // Time to connect: learners are not waited for afterwards.
            tokio::time::sleep(QUIET).await;
        }
        let is_founder = self.stop.run_until_cancelled(self.line_up(&links, others.len())).await.unwrap_or(false);
        for link in links {
            link.stop();
        }
        is_founder
    }

    /// The first `other_voters` links lead to voters, the rest to learners.
    async fn line_up(&self, links: &[Arc<Link>], other_voters: usize) -> bool {
        let mut lined_up = None;
        loop {
            let asked = links.iter().map(|link| async {
                let mut client = link.client()?;
                let reply = timeout(ANSWER_TIMEOUT, client.describe(barque_proto::v1::DescribeRequest {})).await;
                let reply = reply.ok()?.ok()?;
                (reply.get_ref().cluster_id == self.cluster_id).then(|| Peer::of(&reply))
            });
            let replies = futures::future::join_all(asked).await;
            let peers: Vec<_> = links
                .iter()
                .zip(replies)
                .map(|(link, peer)| (link.peer(), peer.unwrap_or(Peer::Unreachable)))
                .collect();
            let (voters, learners) = peers.split_at(other_voters);
            if self.log.last().is_some() || matches!(self.beginning.stage(), Stage::Member | Stage::Incomplete) {
                // Another founder was faster, or the leader has let it in.
                return false;
            }
            if self.beginning.stage() == Stage::Blank {
                // Members that joined later are not in the configuration, but they call.
                let obstacle =
                    bootstrap::obstacle(voters, learners).or_else(|| self.callers.bootstrapped().map(Obstacle::Exists));
                *self.beginning.obstacle.lock() = obstacle;
                if obstacle.is_none() {
                    self.beginning.enter(Stage::Founder);
                }
            }
            if self.beginning.stage() == Stage::Founder {
                let since = *lined_up.get_or_insert_with(Instant::now);
                let founders = 1 + voters.iter().filter(|(_, peer)| *peer == Peer::Bootstrapping).count();
                let all = founders == voters.len() + 1;
                let lower = voters.iter().any(|(id, peer)| *peer != Peer::Unreachable && *id < self.id);
                let my_turn = all && !lower || since.elapsed() > TURN;
                if my_turn && founders >= majority(voters.len() + 1) {
                    return true;
                }
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    /// On the leader: lets a member in that has no data.
    pub(crate) async fn welcome(self: &Arc<Self>, id: MasterId) {
        let leadership = *self.leadership.borrow();
        if leadership.leader != Some(self.id) || !leadership.established || self.membership_node(id).is_none() {
            return;
        }
        // While a group is being founded, who has no data is a founder.
        if self.beginning.stage() == Stage::Founder {
            return;
        }
        // One at a time; the next look finds it again.
        let Ok(_turn) = self.welcoming.try_lock() else { return };
        // What was heard of it before may be long out of date. The vote of a
        // member that has caught up must not be taken away: without it there
        // may be no majority that could give it back.
        if self.ask(id).await.is_none_or(|told| told.stage != Stage::Blank) {
            return;
        }
        match timeout(WELCOME_TIMEOUT, self.let_in(id)).await {
            Ok(Ok(())) => info!(%id, "admitted a master without data; rebuilding it"),
            Ok(Err(error)) => warn!(%id, %error, "a master without data cannot be admitted yet"),
            Err(_) => warn!(%id, "timed out admitting a master without data"),
        }
    }

    async fn let_in(self: &Arc<Self>, id: MasterId) -> Result<(), MembershipError> {
        barque_faults::reach(Place::Welcome);
        let mark = self.log.next_index();
        self.beginning.anew.lock().insert(id, mark);
        if self.may_be_voter(id) {
            warn!(%id, "a voter lost its data; it cannot vote until it has caught up");
            self.change(ChangeMembers::RemoveVoters(BTreeSet::from([id.0]))).await?;
        }
        // Somebody else may lead by now, and have given that master its vote back
        // before it lost its data. Whoever is confirmed after that knows all that
        // it can have acknowledged.
        if self.read_index(None).await.is_none() {
            return Err(MembershipError::NotLeader { leader: None });
        }
        // What it had acknowledged is not there any more.
        self.forget_acknowledged(id);
        self.tell(id, Order::Begin).await?;
        self.ask(id).await;
        Ok(())
    }

    /// Whether a member votes in the effective or the committed membership. A demotion
    /// takes effect when it is appended, but another leader may undo it until it is committed.
    fn may_be_voter(&self, id: MasterId) -> bool {
        let receiver = self.raft.metrics();
        let metrics = receiver.borrow_watched();
        let (effective, committed) = (&metrics.membership_config, &metrics.committed_membership_config);
        effective.voter_ids().chain(committed.voter_ids()).any(|voter| voter == id.0)
    }

    /// Before which index of the log this master knows everything to be committed.
    pub(crate) fn next_committed(&self) -> u64 {
        let committed = self.raft.metrics().borrow_watched().local_committed.map(|id| id.index);
        let applied = self.state.summary().applied.map(|id| id.index);
        committed.max(applied).map_or(0, |index| index + 1)
    }

    /// On the master without data: the leader lets it in. `known` is its term, and
    /// before which index it knows everything to be committed: with it, that this
    /// master has no vote. Leaders of before did not say it.
    pub(crate) fn begin(&self, known: Option<(u64, u64)>) -> Result<(), MembershipError> {
        if self.beginning.stage() != Stage::Blank {
            debug!("ignoring an admission: this master already has data");
            return Ok(());
        }
        let refused = |text: String| Err(MembershipError::Refused(text));
        let (term, complete_at) = known.unzip();
        if let Some(epoch) = term.map(Epoch::of).filter(|epoch| *epoch != self.epoch) {
            return refused(format!("the leader is in epoch {epoch}, this master in {}", self.epoch));
        }
        let complete_at = complete_at.unwrap_or_default();
        // Until it has caught up, its log ends before what it had acknowledged,
        // and that is in order.
        if let Err(error) =
            barque_store::aside(|| rejoin::note_begun(&self.data_dir, Note { epoch: self.epoch, complete_at }))
        {
            return refused(chain(&error));
        }
        info!("admitted to the cluster; replicating from the leader");
        self.beginning.is_rebuilt.store(true, Ordering::Release);
        self.beginning.complete_at.store(complete_at, Ordering::Release);
        self.beginning.enter(if complete_at > 0 { Stage::Incomplete } else { Stage::Member });
        Ok(())
    }
}

impl Core {
    /// Refuses what only a member may do whose data are its own.
    pub(crate) fn takes_part(&self) -> Result<(), Status> {
        self.beginning.check()?;
        if self.condemned.is_cancelled() {
            return Err(Status::unavailable("this master's data is unusable; shutting down"));
        }
        if self.guard.original().is_some() {
            return Err(Status::unavailable("this master is a duplicate; shutting down"));
        }
        Ok(())
    }

    /// Refuses what only a member may do that has a say in elections.
    pub(crate) fn elects(&self) -> Result<(), Status> {
        self.takes_part()?;
        if !self.is_complete() {
            return Err(Status::unavailable("this master is being rebuilt and cannot vote yet"));
        }
        Ok(())
    }

    /// Refuses to take part in the election of a candidate whose log ends before
    /// an index if one of the two has an older copy of its data. What a master
    /// that has just started had acknowledged is known to others: it hears the
    /// candidate before it votes for it.
    pub(crate) async fn elects_whom(&self, candidate: MasterId, next: u64) -> Result<(), Status> {
        self.elects()?;
        if barque_faults::bug(Bug::OldCopy) {
            return Ok(());
        }
        let acknowledged = self.acknowledged.lock().get(&candidate).copied().unwrap_or(0);
        if next < acknowledged {
            return Err(Status::failed_precondition(older_copy(next, acknowledged)));
        }
        // Who founds a group has acknowledged nothing, and knows nobody yet.
        if self.log.next_index() == 0 || self.observed.has_told(candidate) {
            return Ok(());
        }
        // Who became a member when this master was away cannot be asked, and may be
        // the only one that can lead.
        let Some(link) = self.links.get(candidate) else { return Ok(()) };
        if link.ready_client(CONNECTION_TIMEOUT).await.is_none() || self.ask(candidate).await.is_none() {
            return Err(Status::unavailable("no contact with the candidate since this master started"));
        }
        self.elects()
    }

    /// Whether the data hold all that elections need.
    pub(crate) fn is_complete(&self) -> bool {
        if self.condemned.is_cancelled() || self.guard.original().is_some() {
            return false;
        }
        if self.beginning.stage() != Stage::Incomplete {
            return true;
        }
        if !self.beginning.completes(self.log.synced_next()) {
            return false;
        }
        info!("rebuild complete; this master can vote");
        // From now on an older copy of them is one.
        match barque_store::aside(|| rejoin::forget(&self.data_dir)) {
            Ok(()) => self.beginning.is_rebuilt.store(false, Ordering::Release),
            Err(error) => warn!(%error, "cannot clear the rebuild marker"),
        }
        true
    }

    /// Compares the log with what a peer knows this master to have
    /// acknowledged. One that ends before that is an older copy, of which
    /// nobody could tell when it was opened.
    pub(crate) fn compare_acknowledged(&self, told: u64) {
        let applied = self.state.summary().applied.map_or(0, |last| last.index + 1);
        let next = self.log.next_index().max(applied);
        let is_member = self.beginning.stage() == Stage::Member && !self.beginning.is_rebuilt();
        if is_member && !barque_faults::bug(Bug::OldCopy) && next > 0 && next < told {
            self.condemn(&older_copy(next, told));
        }
    }

    /// Compares what a leader sends with what is committed here. Raft takes for
    /// granted that a leader has that: it would keep it, and go on with what comes
    /// after it. But a majority may have lost what it had acknowledged, and a state
    /// that nobody else has must not be read any more.
    pub(crate) fn compare_committed(&self, vote: &Vote, sent: impl IntoIterator<Item = LogId>) {
        let Some(committed) = self.log.committed().filter(|committed| contradicts(sent, *committed)) else { return };
        // Who leads no more may send what it likes: it is refused.
        if self.log.vote().is_none_or(|own| own.leader_id.term <= vote.leader_id.term) {
            let next = committed.index + 1;
            self.quarantine(&format!("the leader lacks entries that this master committed before log index {next}"));
        }
    }

    /// As [`Core::condemn`], for data that only an operator may give up.
    pub(crate) fn quarantine(&self, what: &str) {
        self.condemn(&format!("{what}; {}", rejoin::QUARANTINED));
    }

    /// The data are not what they should be: this master takes no part any more.
    /// It stops, and is built anew when it starts.
    pub(crate) fn condemn(&self, what: &str) {
        if self.condemned.is_cancelled() {
            return;
        }
        error!(reason = what, "this master's data is unusable; shutting down");
        // First of all it must not vote or stand any more.
        self.condemned.cancel();
        if let Err(error) = barque_store::aside(|| rejoin::note_damage(&self.data_dir, what)) {
            warn!(%error, "cannot record that the data cannot be used");
        }
    }
}

/// What is wrong with data that end before what their owner had acknowledged.
pub(crate) fn older_copy(next: u64, acknowledged: u64) -> String {
    format!("an older copy: it ends before log index {next}, this master had acknowledged {acknowledged}")
}

/// Whether a log lacks an entry that is committed elsewhere, as far as some of its
/// ids can tell, which come one after another.
fn contradicts(log: impl IntoIterator<Item = LogId>, entry: LogId) -> bool {
    let last = log.into_iter().take_while(|id| id.index <= entry.index).last();
    // Later terms begin after all that is committed.
    last.is_some_and(|id| id > entry || id.index == entry.index && id != entry)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps out a master that goes on with a state that nobody else has.
    #[test]
    fn logs_that_lack_an_entry_are_recognized() {
        for (log, expected) in [
            (vec![], false),
            (vec![(1, 3), (1, 4)], false),
            (vec![(1, 4), (3, 5), (4, 6)], false),
            (vec![(4, 6), (4, 7)], false),
            (vec![(1, 4), (4, 5), (4, 6)], true),
            (vec![(2, 5)], true),
            // It ends before that entry, and goes on in a later term.
            (vec![(1, 2), (4, 3)], true),
        ] {
            let ids = log.iter().map(|(term, index)| LogId::new_term_index(*term, *index));
            assert_eq!(contradicts(ids, LogId::new_term_index(3, 5)), expected, "{log:?}");
        }
    }

    #[test]
    fn stages_keep_their_numbers() {
        for stage in [Stage::Member, Stage::Blank, Stage::Founder] {
            assert_eq!(Stage::of(stage.number()), stage);
        }
    }
}

//! What operators ask for: members in and out, and another leader. Any master
//! takes the order and passes it on to the leader, which judges and acts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use barque_model::backoff::Backoff;
use barque_model::member::MemberRole;
use barque_proto::v1::Envelope;
use barque_raft_model::majority;
use barque_raft_model::options::Member;
use barque_store::{Leadership, MasterId, StoreError};
use futures::future::maybe_done;
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};
use tokio::sync::watch::error::RecvError;
use tokio::time::{Instant, timeout_at};
use tracing::{debug, info, warn};

use crate::error::chain;
use crate::fitness::survey::Survey;
use crate::peers::network::{content, envelope};
use crate::store::register::{Stage, rows};
use crate::store::status::{MemberStatus, Status};
use crate::store::{Core, MembershipError};
use crate::types::PeerNode;

/// A member that lacks no more entries than this has nearly caught up.
pub(crate) const CAUGHT_UP: u64 = 128;
/// Pause before the leader is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Pause between looks at a condition.
const POLL: Duration = Duration::from_millis(20);
/// How long an order waits for a connection.
const CONNECT_PATIENCE: Duration = Duration::from_millis(200);
/// Longest that an order from another master may take.
const MAX_WAIT: Duration = Duration::from_mins(1);
/// A leader is given so much time to become established.
const ESTABLISH_WAIT: Duration = Duration::from_secs(2);
/// For a hand-over writes are kept back this long at first, until those on their
/// way are done and the heir has everything; if that is not enough they have
/// their way for as long, and next time it may take twice as long.
const FIRST_HOLD: Duration = Duration::from_millis(25);
/// An heir that needs longer is none.
const LONGEST_HOLD: Duration = Duration::from_millis(200);
/// How often it is looked whether the heir has everything.
const SETTLE_POLL: Duration = Duration::from_millis(1);
/// For the records of members after a change.
const REGISTER_WAIT: Duration = Duration::from_secs(5);

/// An order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Order {
    /// A new member, without a vote at first.
    Add(Member),
    /// What a member says of itself has changed.
    Describe { id: MasterId, zone: String, address: Option<String>, url: Option<String> },
    /// A learner shall vote.
    Promote { id: MasterId },
    /// A member leaves for good.
    Remove { id: MasterId, force: bool },
    /// Somebody else shall lead; whoever is best if it does not say who.
    Transfer { to: Option<MasterId> },
    /// The leader lets a master in that has no data; see `beginning`.
    Begin,
}

/// Header of an order: the sender's term, and before which index of the log it
/// knows everything to be committed ("7/1234").
const COMMITTED: &str = "barque-committed";

/// An order on its way to the leader.
#[derive(Serialize, Deserialize)]
pub(crate) struct Forwarded {
    wait_ms: u64,
    order: Order,
}

/// Why a removal cannot be, or must be forced.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Objection {
    /// It is never right.
    Never(String),
    /// It may be forced.
    Unsafe(String),
}

/// Judges the removal of a voter by who can be reached.
pub(crate) fn judge_removal(members: &[MemberStatus], id: MasterId) -> Result<(), Objection> {
    let voters: Vec<_> = members.iter().filter(|m| m.voter).collect();
    let rest: Vec<_> = voters.iter().filter(|m| m.member.id != id).collect();
    if rest.len() == voters.len() {
        return Ok(());
    }
    let name = voters.iter().find(|m| m.member.id == id).map_or("", |m| m.member.name.as_str());
    if rest.is_empty() {
        return Err(Objection::Never(format!("{name} is the only voter")));
    }
    if rest.iter().all(|m| m.member.role == MemberRole::Witness) {
        return Err(Objection::Never(format!(
            "{name} is the only voter that keeps the objects: the rest are witnesses"
        )));
    }
    let reachable = voters.iter().filter(|m| m.connected).count();
    if reachable < majority(voters.len()) {
        return Err(Objection::Never(format!(
            "only {reachable} of {} voters can be reached, and the change itself needs {}",
            voters.len(),
            majority(voters.len())
        )));
    }
    let left = rest.iter().filter(|m| m.connected).count();
    if left < majority(rest.len()) {
        let missing: Vec<_> = rest.iter().filter(|m| !m.connected).map(|m| m.member.name.as_str()).collect();
        return Err(Objection::Unsafe(format!(
            "without {name} there would be {} voters, of which {} are needed and {left} can be reached ({} cannot): \
             the cluster would stop",
            rest.len(),
            majority(rest.len()),
            missing.join(", ")
        )));
    }
    Ok(())
}

/// Judges the removal of a voter by the disks and links of the rest.
fn judge_fitness(survey: &Survey, id: MasterId) -> Result<(), Objection> {
    let mut rest = survey.clone();
    rest.members.retain(|it| it.member.id != id);
    let unfit = rest.members.iter().filter_map(|it| Some((&it.member.name, rest.unfit(it.member.id)?)));
    let mut faults: Vec<String> = unfit.map(|(name, why)| format!("{name} is unfit, because {why}")).collect();
    faults.extend(rest.cut_links().iter().map(|(a, b)| format!("the link between {a} and {b} is down")));
    if faults.is_empty() || rest.survives(|_| false) {
        return Ok(());
    }
    Err(Objection::Unsafe(format!("the remaining voters would have no quorum: {}", faults.join("; "))))
}

/// Judges a new member, of whose id the records say how far it is. It may be a
/// member already.
fn judge_addition(members: &[MemberStatus], stage: Option<Stage>, new: &Member) -> Result<(), MembershipError> {
    let Member { id, name, address, .. } = new;
    let members = || members.iter().map(|known| &known.member);
    let is_member = members().any(|known| known.id == *id);
    // That a member has left is recorded a moment later.
    if stage == Some(Stage::Removed) || stage == Some(Stage::Member) && !is_member {
        return refused(format!("the id {id} belonged to a former member; ids cannot be reused"));
    }
    for known in members() {
        if known.id == *id && known.name == *name {
            return Ok(());
        }
        if known.id == *id || known.name == *name {
            return refused(format!("there is a member {} with the id {} already", known.name, known.id));
        }
        if known.address == *address {
            return refused(format!("{} is the address of {}", known.address, known.name));
        }
    }
    Ok(())
}

/// Why a member cannot lead, however long one waits; `None` if it can.
pub(crate) fn never_leads(member: &MemberStatus) -> Option<String> {
    let name = &member.member.name;
    if member.member.role == MemberRole::Witness {
        Some(format!("{name} is a witness: it keeps no objects"))
    } else if !member.voter {
        Some(format!("{name} has no vote: promote it first"))
    } else {
        None
    }
}

/// Why a member cannot lead now; `None` if it can.
pub(crate) fn cannot_lead(member: &MemberStatus) -> Option<String> {
    let silent = || (!member.connected).then(|| format!("{} is not connected", member.member.name));
    never_leads(member).or_else(silent).or_else(|| lagging(member))
}

fn lagging(member: &MemberStatus) -> Option<String> {
    let name = &member.member.name;
    match member.lag {
        Some(lag) if lag <= CAUGHT_UP => None,
        Some(lag) => Some(format!("{name} lacks {lag} log entries")),
        None => Some(format!("{name} has not responded yet")),
    }
}

fn find(status: &Status, id: MasterId) -> Result<&MemberStatus, MembershipError> {
    let found = status.members.iter().find(|m| m.member.id == id);
    found.ok_or_else(|| MembershipError::NotFound(format!("there is no member with the id {id}")))
}

fn refused<T>(text: impl Into<String>) -> Result<T, MembershipError> {
    Err(MembershipError::Refused(text.into()))
}

fn unrecorded(error: &StoreError) -> MembershipError {
    MembershipError::Hindered(format!("the members cannot be recorded: {error}"))
}

impl Core {
    /// Has an order carried out by the leader, whoever that is.
    pub(crate) async fn administer(self: &Arc<Self>, order: Order, wait: Duration) -> Result<(), MembershipError> {
        let deadline = Instant::now() + wait;
        let mut leadership = self.leadership.subscribe();
        let mut perhaps = false;
        loop {
            let now = *leadership.borrow_and_update();
            let result = match now.leader {
                Some(leader) if leader == self.id => self.carry_out(order.clone(), deadline).await,
                Some(leader) => self.pass_on(leader, &order, deadline).await,
                None => Err(MembershipError::NotLeader { leader: None }),
            };
            let is_due = Instant::now() >= deadline;
            match result {
                Err(MembershipError::NotLeader { .. }) if !is_due => {}
                // The leader was lost over it. The next one finds done what has
                // taken effect; only a hand-over to anybody would be a second one.
                Err(MembershipError::OutcomeUnknown) if !is_due && !matches!(order, Order::Transfer { to: None }) => {
                    perhaps = true;
                }
                // Not to the very end: the last attempt needs time to tell the reason.
                Err(MembershipError::Hindered(_)) if Instant::now() + RETRY_PAUSE * 2 < deadline => {}
                Err(MembershipError::NotLeader { .. } | MembershipError::Hindered(_)) if perhaps => {
                    return Err(MembershipError::OutcomeUnknown);
                }
                other => return other,
            }
            let pause = deadline.min(Instant::now() + RETRY_PAUSE);
            let _ = timeout_at(pause, leadership.changed()).await;
        }
    }

    async fn pass_on(&self, leader: MasterId, order: &Order, deadline: Instant) -> Result<(), MembershipError> {
        let not_leader = MembershipError::NotLeader { leader: Some(leader) };
        let Some(link) = self.links.get(leader) else { return Err(not_leader) };
        let Some(mut client) = link.ready_client(CONNECT_PATIENCE).await else { return Err(not_leader) };
        let wait = deadline.saturating_duration_since(Instant::now());
        let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        let mut forwarded = tonic::Request::new(envelope(&Forwarded { wait_ms, order: order.clone() }));
        let known = format!("{}/{}", self.vote().leader_id.term, self.next_committed());
        forwarded.metadata_mut().insert(COMMITTED, known.parse().expect("digits"));
        match timeout_at(deadline, client.administer(forwarded)).await {
            Ok(Ok(reply)) => content::<Result<(), MembershipError>>(reply.get_ref())
                .unwrap_or_else(|status| refused(status.message().to_owned())),
            _ => Err(MembershipError::OutcomeUnknown),
        }
    }

    /// Has a peer do something itself.
    pub(crate) async fn tell(&self, peer: MasterId, order: Order) -> Result<(), MembershipError> {
        self.pass_on(peer, &order, Instant::now() + CONNECT_PATIENCE * 5).await
    }

    /// An order that another master passes on.
    pub(crate) async fn order_of_peer(
        self: &Arc<Self>,
        sender: MasterId,
        request: &tonic::Request<Envelope>,
    ) -> Result<Envelope, tonic::Status> {
        let Forwarded { wait_ms, order } = content(request.get_ref())?;
        self.authorize_order(sender, &order)?;
        if order == Order::Begin {
            let known = request.metadata().get(COMMITTED).and_then(|value| value.to_str().ok()?.split_once('/'));
            let known = known.and_then(|(term, index)| Some((term.parse().ok()?, index.parse().ok()?)));
            return Ok(envelope(&self.begin(known)));
        }
        let wait = Duration::from_millis(wait_ms).min(MAX_WAIT);
        let result = self.carry_out(order, Instant::now() + wait).await;
        // What a master that ends holds against an order says nothing of the order, nor
        // of who asks: the next leader is to judge it.
        let ends = self.check_alive().is_err() || matches!(result, Err(MembershipError::Stopped(_)));
        Ok(envelope(&result.map_err(|error| match error {
            MembershipError::NotLeader { .. } => error,
            _ if ends => MembershipError::OutcomeUnknown,
            _ => error,
        })))
    }

    async fn carry_out(self: &Arc<Self>, order: Order, deadline: Instant) -> Result<(), MembershipError> {
        // A new leader knows who belongs to the group when it knows the whole log.
        // One that has lost its majority may never be established again, and has
        // to say so.
        let settled = (deadline - (deadline - Instant::now()) / 2).min(Instant::now() + ESTABLISH_WAIT);
        let mut leadership = self.leadership.subscribe();
        let known = leadership.wait_for(|now| now.established || now.leader != Some(self.id));
        let _ = timeout_at(settled, known).await.map(drop);
        let leader = self.leadership.borrow().leader;
        if leader != Some(self.id) {
            return Err(MembershipError::NotLeader { leader });
        }
        match timeout_at(deadline, self.act(&order, deadline)).await {
            Ok(Ok(())) => {
                info!(command = ?order, "membership command completed");
                Ok(())
            }
            // Tried again, wherever the leader is then.
            Ok(Err(error @ (MembershipError::NotLeader { .. } | MembershipError::Hindered(_)))) => {
                debug!(command = ?order, %error, "membership command failed; retrying");
                Err(error)
            }
            Ok(Err(error)) => {
                info!(command = ?order, %error, "membership command failed");
                Err(error)
            }
            Err(_) => Err(MembershipError::OutcomeUnknown),
        }
    }

    async fn act(self: &Arc<Self>, order: &Order, deadline: Instant) -> Result<(), MembershipError> {
        match order {
            Order::Add(member) => self.add(member).await,
            Order::Describe { id, zone, address, url } => {
                let (id, zone, address, url) = (*id, zone.clone(), address.clone(), url.clone());
                let describe = move |core: &Self| {
                    let mut node = core.node(id)?;
                    node.zone = zone;
                    node.address = address.unwrap_or(node.address);
                    node.url = url.unwrap_or(node.url);
                    Ok(ChangeMembers::SetNodes(BTreeMap::from([(id.0, node)])))
                };
                self.change_then(describe).await
            }
            Order::Promote { id } => self.promote(*id, deadline).await,
            Order::Remove { id, force } => self.remove(*id, *force).await,
            Order::Transfer { to } => self.transfer(*to, deadline).await,
            Order::Begin => refused("this master has data"),
        }
    }

    /// A member's entry.
    fn node(&self, id: MasterId) -> Result<PeerNode, MembershipError> {
        let node = self.membership_node(id);
        node.ok_or_else(|| MembershipError::NotFound(format!("there is no member with the id {id}")))
    }

    /// One change of the membership. It may have two steps, so it goes on when
    /// its caller has given up. A demoted voter stays a member.
    pub(crate) async fn change(self: &Arc<Self>, change: ChangeMembers<u64, PeerNode>) -> Result<(), MembershipError> {
        self.change_then(|_| Ok(change)).await
    }

    /// The same with a change that is made up when it has its turn: one that
    /// names a member would bring it back if it was removed meanwhile.
    async fn change_then(
        self: &Arc<Self>,
        change: impl FnOnce(&Self) -> Result<ChangeMembers<u64, PeerNode>, MembershipError> + Send + 'static,
    ) -> Result<(), MembershipError> {
        let core = Arc::clone(self);
        let changing = tokio::spawn(async move {
            let _turn = core.turns.lock().await;
            let change = change(&core)?;
            Ok(core.raft.change_membership(change, true).await.map(drop)?)
        });
        changing.await.map_err(|error| MembershipError::Stopped(error.to_string()))?
    }

    /// Ends a change that an earlier leader left half done. Who loses its vote by
    /// that stays a member: it has only lost its data. One that is being removed
    /// says so in its entry.
    pub(crate) async fn finish_change(self: &Arc<Self>) -> Result<(), MembershipError> {
        self.change(ChangeMembers::AddVoterIds(BTreeSet::new())).await
    }

    async fn add(self: &Arc<Self>, member: &Member) -> Result<(), MembershipError> {
        let new = member.clone();
        let add = move |core: &Self| {
            let row = rows(&core.view.snapshot())
                .map_err(|error| unrecorded(&error.into()))?
                .into_iter()
                .find(|row| row.id == new.id);
            judge_addition(&core.status().members, row.map(|row| row.stage), &new)?;
            // Leaves one alone that is a member already.
            Ok(ChangeMembers::AddNodes(BTreeMap::from([(new.id.0, PeerNode::of(&new))])))
        };
        self.change_then(add).await
    }

    /// On the leader: why a member cannot have a vote now; `None` if it can, or has one.
    pub(crate) async fn promotion_obstacle(&self, id: MasterId) -> Result<Option<String>, MembershipError> {
        let status = self.status();
        let member = find(&status, id)?;
        if member.voter {
            return Ok(None);
        }
        let silent = || Some(format!("{} is not connected", member.member.name));
        if !member.connected {
            return Ok(silent());
        }
        if let Some(lag) = lagging(member) {
            return Ok(Some(lag));
        }
        // What it said a moment ago does not count.
        if self.ask(id).await.is_none() {
            return Ok(silent());
        }
        Ok(self.recent_survey().promotion_obstacle(&member.member, self.id))
    }

    async fn promote(self: &Arc<Self>, id: MasterId, deadline: Instant) -> Result<(), MembershipError> {
        self.wait_until_clear(|| self.promotion_obstacle(id), deadline).await?;
        let status = self.status();
        // A promotion shows as soon as it is appended, but is done only once it is committed.
        let is_committed =
            self.raft.metrics().borrow_watched().committed_membership_config.voter_ids().any(|voter| voter == id.0);
        if find(&status, id)?.voter && is_committed {
            return Ok(());
        }
        let promote = move |core: &Self| {
            let mut node = core.node(id)?;
            if node.leaves {
                return refused(format!("{} is being removed", node.name));
            }
            if node.role == MemberRole::Learner {
                node.role = MemberRole::Voter;
            }
            let set = ChangeMembers::SetNodes(BTreeMap::from([(id.0, node)]));
            let vote = ChangeMembers::AddVoterIds(BTreeSet::from([id.0]));
            Ok(ChangeMembers::Batch(vec![set, vote]))
        };
        self.change_then(promote).await
    }

    /// Waits until nothing stands in the way; what does then is the refusal.
    async fn wait_until_clear<F: Future<Output = Result<Option<String>, MembershipError>>>(
        &self,
        obstacle: impl Fn() -> F,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        // Some of the time is for what comes afterwards.
        let now = Instant::now();
        let until = now + deadline.saturating_duration_since(now) / 2;
        loop {
            // Only a leader knows how far the others are.
            let leader = self.leadership.borrow().leader;
            if leader != Some(self.id) {
                return Err(MembershipError::NotLeader { leader });
            }
            match obstacle().await? {
                None => return Ok(()),
                Some(text) if Instant::now() >= until => return refused(text),
                Some(_) => tokio::time::sleep(POLL).await,
            }
        }
    }

    async fn remove(self: &Arc<Self>, id: MasterId, force: bool) -> Result<(), MembershipError> {
        let status = self.status();
        if status.members.iter().all(|m| m.member.id != id) {
            let row = rows(&self.view.snapshot())
                .map_err(|error| unrecorded(&error.into()))?
                .into_iter()
                .find(|row| row.id == id);
            return match row.map(|row| row.stage) {
                // It has not come, and shall not.
                Some(Stage::Named) => self.give_up_id(id, REGISTER_WAIT).await.map_err(|error| unrecorded(&error)),
                Some(Stage::Removed | Stage::Member) => Ok(()),
                None => Err(MembershipError::NotFound(format!("there is no member with the id {id}"))),
            };
        }
        let mut judgement = judge_removal(&status.members, id);
        if judgement.is_ok() && find(&status, id)?.voter {
            judgement = judge_fitness(&self.synced_survey().await, id);
        }
        match judgement {
            Ok(()) => {}
            Err(Objection::Unsafe(why)) if force => warn!(%id, reason = why, "a removal was forced"),
            Err(Objection::Unsafe(why)) => return Err(MembershipError::Unsafe(why)),
            Err(Objection::Never(why)) => return refused(why),
        }
        if id == self.id {
            // It cannot see its own removal through: its heir does.
            let leads = self.hand_to_one_of(self.heirs(), MAX_WAIT).await?;
            return Err(MembershipError::NotLeader { leader: Some(leads) });
        }
        // Who is not recorded as a member yet could not be recorded as a former
        // one, and would never hear of it.
        let term = self.leadership.borrow().term;
        self.keep_register(term, REGISTER_WAIT).await.map_err(|error| unrecorded(&error))?;
        let leave = move |core: &Self| {
            let ids = BTreeSet::from([id.0]);
            let voter = core.membership_node(id).filter(|_| core.voters().contains(&id));
            let Some(node) = voter else { return Ok(ChangeMembers::RemoveNodes(ids)) };
            // A voter is demoted first, so that it learns of it and does not campaign.
            // The mark lets another leader complete the removal.
            let leaving = BTreeMap::from([(id.0, PeerNode { leaves: true, ..node })]);
            Ok(ChangeMembers::Batch(vec![ChangeMembers::SetNodes(leaving), ChangeMembers::RemoveVoters(ids)]))
        };
        self.change_then(leave).await?;
        if self.membership_node(id).is_some() {
            self.change(ChangeMembers::RemoveNodes(BTreeSet::from([id.0]))).await?;
        }
        let term = self.leadership.borrow().term;
        if let Err(error) = self.keep_register(term, REGISTER_WAIT).await {
            // The leader does it again and again.
            warn!(%id, %error, "cannot record the member's removal yet");
        }
        Ok(())
    }

    async fn transfer(&self, to: Option<MasterId>, deadline: Instant) -> Result<(), MembershipError> {
        let Some(to) = to else { return self.hand_to_one_of(self.heirs(), MAX_WAIT).await.map(drop) };
        // A witness may lead for a moment, and is refused all the same.
        if let Some(why) = never_leads(find(&self.status(), to)?) {
            return refused(why);
        }
        if to == self.id {
            return Ok(());
        }
        let obstacle = || async {
            let status = self.status();
            let member = find(&status, to)?;
            let name = &member.member.name;
            let unfit = self.observed.unfit(to).filter(|why| why.is_of_disk());
            let unlinked = || {
                let is_linked = self.recent_survey().is_linked_with_majority(to);
                (!is_linked).then(|| format!("{name} is not linked both ways with a majority of the voters"))
            };
            Ok(unfit.map(|why| format!("{name} is unfit: {why}")).or_else(|| cannot_lead(member)).or_else(unlinked))
        };
        self.wait_until_clear(obstacle, deadline).await?;
        let leads = self.hand_to(to, MAX_WAIT).await?;
        if leads == to { Ok(()) } else { refused(format!("master {leads} won the election instead of master {to}")) }
    }

    /// Keeps new entries back until the heir has all that are on their way: it
    /// must not stand for election without the last ones. Writes wait as long as
    /// the result is held.
    async fn settle(&self, heir: MasterId) -> Option<impl Send> {
        let all = u32::try_from(self.bounds.entries_in_flight).unwrap_or(u32::MAX);
        let has_everything = || {
            let status = self.status();
            find(&status, heir).is_ok_and(|member| member.lag == Some(0))
        };
        let backoff = Backoff::uncapped(self.transfer_timeouts(heir).durable(FIRST_HOLD));
        let mut hold = backoff.initial;
        loop {
            // Who waits for all of them keeps new ones back already.
            let mut kept_back = Box::pin(maybe_done(Arc::clone(&self.entries).acquire_many_owned(all)));
            let settling = async {
                kept_back.as_mut().await;
                while !has_everything() {
                    tokio::time::sleep(SETTLE_POLL).await;
                }
            };
            let is_settled = timeout_at(Instant::now() + hold, settling).await.is_ok();
            let is_last = hold >= LONGEST_HOLD;
            // A bad disk may keep this master from ever being done with entries that
            // the heir has; it answers for them then.
            if is_settled || is_last && has_everything() {
                return Some(kept_back);
            }
            if is_last {
                return None;
            }
            drop(kept_back);
            tokio::time::sleep(hold).await;
            hold = backoff.next(hold);
        }
    }

    /// Hands over to the first of these voters that keeps up, and waits until
    /// somebody else leads; gives who.
    pub(crate) async fn hand_to_one_of(
        &self,
        heirs: Vec<MasterId>,
        wait: Duration,
    ) -> Result<MasterId, MembershipError> {
        let deadline = Instant::now() + wait;
        let mut result = refused("no other voter is connected and has caught up");
        for heir in heirs {
            result = self.hand_to(heir, deadline.saturating_duration_since(Instant::now())).await;
            match &result {
                Err(error @ MembershipError::Refused(_)) => {
                    info!(transferee = %heir, %error, "leadership transfer failed");
                }
                _ => break,
            }
        }
        result
    }

    /// Hands over and waits until somebody else leads; gives who. An heir that
    /// cannot keep up is refused: without all entries it would not be elected,
    /// and nobody would take writes until the others' patience ends. For the same
    /// reason the next best is asked when the heir does not stand for election.
    pub(crate) async fn hand_to(&self, heir: MasterId, wait: Duration) -> Result<MasterId, MembershipError> {
        let mut leadership = self.leadership.subscribe();
        let (own, term) = (self.id, leadership.borrow_and_update().term);
        let elsewhere = move |now: &Leadership| now.leader.is_some_and(|leader| leader != own);
        let kept_back = tokio::select! {
            biased;
            now = leadership.wait_for(elsewhere) => return now.map(|now| now.leader.unwrap_or(heir)).map_err(closed),
            kept_back = self.settle(heir) => kept_back,
        };
        if kept_back.is_none() {
            return refused(format!("master {heir} does not keep up with the writes"));
        }
        let sent = self.raft.trigger().transfer_leader(heir.0).await;
        sent.map_err(|fatal| MembershipError::Stopped(chain(&fatal)))?;
        // From here on Raft itself takes none until somebody is elected.
        drop(kept_back);
        let deadline = Instant::now() + wait;
        let mut others = self.heirs().into_iter().filter(|other| *other != heir);
        loop {
            let next = others.next();
            // Soon enough to come before an ordinary election.
            let turn = self.transfer_timeouts(heir).durable(self.timings.election_min / 2);
            let until = next.map_or(deadline, |_| deadline.min(Instant::now() + turn));
            let done = leadership.wait_for(|now| elsewhere(now) || now.leader == Some(own) && now.term > term);
            match timeout_at(until, done).await {
                Ok(Ok(now)) if now.leader == Some(own) => return refused(format!("master {heir} was not elected")),
                Ok(Ok(now)) => return Ok(now.leader.unwrap_or(heir)),
                Ok(Err(error)) => return Err(closed(error)),
                Err(_) => {}
            }
            let Some(next) = next else { return Err(MembershipError::OutcomeUnknown) };
            // Whoever has voted meanwhile pays no attention to this.
            let sent = self.raft.trigger().transfer_leader(next.0).await;
            sent.map_err(|fatal| MembershipError::Stopped(chain(&fatal)))?;
        }
    }
}

fn closed(_: RecvError) -> MembershipError {
    MembershipError::Stopped("the replica was closed".to_owned())
}

#[cfg(test)]
#[path = "administer_tests.rs"]
mod tests;

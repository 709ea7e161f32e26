//! Lets one member restart at a time, and only if the others keep a quorum.
//!
//! The lock expires, so that a member that never returns does not block the rest. A wrong
//! clock can only end it early or late: whoever takes it next checks the quorum again.

use std::time::Duration;

use barque_api::world::World;
use barque_model::member::MemberRole;
use barque_raft::{MemberStatus, RaftStore, Survey};
use barque_raft_model::majority;
use barque_store::tables::{DecodeError, MEMBERS, Stage, Table, registry};
use barque_store::{MasterId, Revision, Snapshot, Store, StoreError};
use serde::{Deserialize, Serialize};

use crate::records;

const LOCKS: Table<Lock> = Table::new(registry::RESTART_LOCKS);
const NAME: &str = "members";
const MAX_TTL: Duration = Duration::from_mins(15);
const BARRIER_TIMEOUT: Duration = Duration::from_secs(5);

/// The purpose of a member that stops for good. It takes over a lock that the member has for another.
pub const REMOVAL: &str = "removal";

/// Why a member may not restart now.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages explain the fields")]
pub enum Blocked {
    /// Another restart is under way.
    #[error("{name} is restarting ({purpose})")]
    Held { name: String, purpose: String },
    /// Too few other voters are healthy.
    #[error("a restart would lose the quorum while {} is down or behind", missing.join(", "))]
    Quorum { missing: Vec<String> },
    /// There are too few voters to spare one, and another is on its way.
    #[error("a restart would lose the quorum until {name} votes: start that member, or remove it")]
    Joining { name: String },
    /// There are too few voters to spare one, which nobody knew who asked for the restart.
    #[error(
        "a restart would lose the quorum since {name} was removed: add a third voter, or restart each master \
         yourself and accept a pause of the API"
    )]
    Shrunk { name: String },
    /// The lock changed meanwhile.
    #[error("another master took the restart lock first")]
    Contended,
    /// The store does not respond.
    #[error(transparent)]
    Store(#[from] StoreError),
}

#[derive(Serialize, Deserialize)]
struct Lock {
    member: u64,
    purpose: String,
    /// Unix time, in seconds.
    expires: i64,
}

impl Lock {
    fn belongs_to(&self, member: MasterId, purpose: &str) -> bool {
        self.member == member.0 && self.purpose == purpose
    }

    /// An expiry far in the future was written under a wrong clock.
    fn is_valid(&self, now: i64) -> bool {
        (1..=2 * MAX_TTL.as_secs() as i64).contains(&(self.expires - now))
    }
}

/// The name of the member that has the lock, as far as this replica knows.
pub fn holder(store: &RaftStore, world: &World) -> Result<Option<String>, DecodeError> {
    let lock = LOCKS.get(&store.view().snapshot(), NAME)?.filter(|lock| lock.is_valid(world.now().as_second()));
    Ok(lock.and_then(|lock| store.members().into_iter().find(|it| it.id.0 == lock.member)).map(|member| member.name))
}

/// Whether the others keep a quorum while a voter restarts. One or two healthy
/// voters cannot restart without a pause, and must be able to all the same.
fn may_restart(survey: &Survey, member: MasterId) -> Result<(), Blocked> {
    let has_diverged = |id: MasterId| survey.descriptions.get(&id).is_some_and(|it| it.diverged);
    let others = survey.members.iter().filter(|it| it.voter && it.member.id != member).map(|it| &it.member);
    let unfit = others.filter(|it| survey.unfit(it.id).is_some() || has_diverged(it.id));
    let mut missing: Vec<String> = unfit.map(|it| it.name.clone()).collect();
    if missing.is_empty() {
        let mut voters = survey.clone();
        voters.members.retain(|it| it.voter);
        missing.extend(voters.cut_links().iter().map(|(a, b)| format!("the link between {a} and {b}")));
    }
    let is_safe = missing.is_empty() || survey.survives(|it| it.id == member || has_diverged(it.id));
    if is_safe { Ok(()) } else { Err(Blocked::Quorum { missing }) }
}

/// Why one or two voters may not pause the API for a restart. Whoever runs so few has accepted such pauses, but not
/// for a cluster that is only passing through that size, as in a replacement.
fn membership_obstacle(
    members: &[MemberStatus],
    snapshot: &Snapshot,
    requested_at: Option<Revision>,
) -> Result<Option<Blocked>, DecodeError> {
    let voters = members.iter().filter(|it| it.voter).count();
    if voters > majority(voters) {
        return Ok(None);
    }
    if let Some(joining) = members.iter().find(|it| !it.voter && it.member.role != MemberRole::Learner) {
        return Ok(Some(Blocked::Joining { name: joining.member.name.clone() }));
    }
    let Some(requested_at) = requested_at else { return Ok(None) };
    for record in MEMBERS.records(snapshot) {
        let former = MEMBERS.decode(record)?;
        let has_left = match former.stage {
            Stage::Removed => record.revision() > requested_at,
            // The register follows the membership with a delay.
            Stage::Member => members.iter().all(|it| it.member.id.to_string() != *record.key().object.name),
            Stage::Named => false,
        };
        if has_left {
            return Ok(Some(Blocked::Shrunk { name: former.name }));
        }
    }
    Ok(None)
}

async fn check_quorum(
    store: &RaftStore,
    world: &World,
    member: MasterId,
    requested_at: Option<Revision>,
) -> Result<(), Blocked> {
    let survey = store.survey().await;
    if !survey.members.iter().any(|it| it.voter && it.member.id == member) {
        return Ok(());
    }
    may_restart(&survey, member)?;
    let obstacle = membership_obstacle(&survey.members, &store.view().snapshot(), requested_at);
    obstacle.map_err(StoreError::from)?.map_or(Ok(()), Err)?;
    // A verdict takes seconds. So the others prove that they sync a new entry now.
    records::commit(store, world, Vec::new(), Vec::new()).await?;
    store.read_barrier(BARRIER_TIMEOUT).await?;
    may_restart(&store.synced_survey().await, member)
}

/// Takes or renews the lock for a member's restart. `requested_at` is the revision of the record that asks for
/// the restart, unless somebody is asking now.
pub async fn acquire(
    store: &RaftStore,
    world: &World,
    member: MasterId,
    purpose: &str,
    ttl: Duration,
    requested_at: Option<Revision>,
) -> Result<(), Blocked> {
    take(store, world, member, purpose, ttl, check_quorum(store, world, member, requested_at)).await
}

/// As [`acquire`], for a caller with its own rule about members that are down.
pub async fn acquire_without_quorum_check(
    store: &RaftStore,
    world: &World,
    member: MasterId,
    purpose: &str,
    ttl: Duration,
) -> Result<(), Blocked> {
    take(store, world, member, purpose, ttl, async { Ok(()) }).await
}

async fn take(
    store: &RaftStore,
    world: &World,
    member: MasterId,
    purpose: &str,
    ttl: Duration,
    check: impl Future<Output = Result<(), Blocked>>,
) -> Result<(), Blocked> {
    store.read_barrier(BARRIER_TIMEOUT).await?;
    let (snapshot, now) = (store.view().snapshot(), world.now().as_second());
    if let Some(lock) = LOCKS.get(&snapshot, NAME).map_err(StoreError::from)?
        && lock.is_valid(now)
        && !lock.belongs_to(member, purpose)
        && (purpose != REMOVAL || lock.member != member.0)
        && let Some(holder) = store.members().into_iter().find(|it| it.id.0 == lock.member)
    {
        return Err(Blocked::Held { name: holder.name, purpose: lock.purpose });
    }
    check.await?;
    let unchanged = LOCKS.unchanged(&snapshot, NAME);
    let lock = Lock { member: member.0, purpose: purpose.to_owned(), expires: now + ttl.min(MAX_TTL).as_secs() as i64 };
    let ops = vec![LOCKS.put(NAME, &lock)];
    if records::commit(store, world, vec![unchanged], ops).await? { Ok(()) } else { Err(Blocked::Contended) }
}

/// Gives the lock up, if this master sees it held for that member and purpose.
pub async fn release(store: &RaftStore, world: &World, member: MasterId, purpose: &str) -> Result<(), StoreError> {
    let snapshot = store.view().snapshot();
    if LOCKS.get(&snapshot, NAME)?.is_some_and(|lock| lock.belongs_to(member, purpose)) {
        records::commit(store, world, vec![LOCKS.unchanged(&snapshot, NAME)], vec![LOCKS.delete(NAME)]).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn survey(voters: u64) -> Survey {
        let ids = || (1..=voters).map(MasterId);
        let member = |id| barque_raft_model::options::Member { id, name: format!("m{id}"), ..Default::default() };
        let members = ids().map(|id| MemberStatus { member: member(id), voter: true, connected: true, lag: None });
        let described =
            ids().map(|id| (id, barque_raft::Description { reaches: ids().collect(), ..Default::default() }));
        Survey::new(members.collect(), described.collect())
    }

    #[test]
    fn the_voter_that_joins_two_others_does_not_restart() {
        let mut survey = survey(3);
        survey.descriptions.get_mut(&MasterId(2)).unwrap().reaches.pop();
        let refusal = may_restart(&survey, MasterId(1)).unwrap_err().to_string();
        assert!(refusal.contains("the link between m2 and m3"), "{refusal}");
        assert!(may_restart(&survey, MasterId(2)).is_ok());
    }

    #[test]
    fn a_restart_needs_a_spare_voter_unless_all_are_healthy() {
        for (voters, unhealthy, expected) in
            [(1, 0, true), (2, 0, true), (2, 1, false), (3, 0, true), (3, 1, false), (5, 1, true), (5, 2, false)]
        {
            let mut survey = survey(voters);
            survey.verdicts.extend((2..2 + unhealthy).map(|id| (MasterId(id), barque_raft::Unfit::DiskStalled)));
            assert_eq!(may_restart(&survey, MasterId(1)).is_ok(), expected, "{unhealthy} of {voters}");
        }
    }

    #[test]
    fn two_voters_do_not_restart_in_the_middle_of_a_replacement() {
        let member = |id: u64, voter| {
            let member =
                barque_raft_model::options::Member { id: MasterId(id), name: format!("m{id}"), ..Default::default() };
            MemberStatus { member, voter, connected: true, lag: None }
        };
        let obstacle = |members: &[MemberStatus], stage, requested_at: u64| {
            let mut replica = barque_store::Replica::new(barque_store::Limits::default());
            let ops = vec![MEMBERS.put("3", &barque_store::tables::Member::new("m3", stage))];
            let request_id = barque_store::RequestId(1);
            replica.apply(
                barque_store::Term(1),
                &[barque_store::Txn { request_id, actor_term: None, preconditions: vec![], ops }],
            );
            let requested_at = Revision(replica.state().revision().0 - 1 + requested_at);
            membership_obstacle(members, replica.state(), Some(requested_at)).unwrap()
        };
        let (before, after) = (0, 2);
        let two = [member(1, true), member(2, true)];
        assert!(matches!(obstacle(&two, Stage::Member, before), Some(Blocked::Shrunk { .. })));
        assert!(matches!(obstacle(&two, Stage::Removed, before), Some(Blocked::Shrunk { .. })));
        assert!(obstacle(&two, Stage::Removed, after).is_none());
        let with_fourth = |votes| [member(1, true), member(2, true), member(4, votes)];
        assert!(matches!(obstacle(&with_fourth(false), Stage::Removed, after), Some(Blocked::Joining { .. })));
        assert!(obstacle(&with_fourth(true), Stage::Removed, before).is_none());
    }

    #[test]
    fn a_lock_from_the_past_or_the_far_future_is_void() {
        let lock = Lock { member: 1, purpose: String::new(), expires: 10_000 };
        assert_eq!([0, 9_900, 10_000].map(|now| lock.is_valid(now)), [false, true, false]);
    }
}

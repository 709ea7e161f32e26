//! Lets one member restart at a time, and only if the others keep a quorum.
//!
//! The lock expires, so that a member that never returns does not block the rest. A wrong
//! clock can only end it early or late: whoever takes it next checks the quorum again.

use std::time::Duration;

use barque_api::world::World;
use barque_raft::{RaftStore, majority};
use barque_store::tables::{Table, registry};
use barque_store::{MasterId, Store, StoreError};
use serde::{Deserialize, Serialize};

use crate::records;

const LOCKS: Table<Lock> = Table::new(registry::RESTART_LOCKS);
const NAME: &str = "members";
const MAX_TTL: Duration = Duration::from_mins(15);
const BARRIER_TIMEOUT: Duration = Duration::from_secs(5);
/// Log entries that a healthy voter may lack.
const MAX_LAG: u64 = 1_000;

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

/// Whether a voter may restart while so many of the others are unhealthy. One or two
/// voters cannot restart without a pause, and must be able to all the same.
fn may_restart(voters: usize, unhealthy: usize) -> bool {
    unhealthy == 0 || voters - unhealthy > majority(voters)
}

async fn check_quorum(store: &RaftStore, member: MasterId) -> Result<(), Blocked> {
    let described = store.describe_all().await;
    let mut voters = store.status().members;
    voters.retain(|it| it.voter);
    if voters.iter().all(|it| it.member.id != member) {
        return Ok(());
    }
    let newest = described.values().flatten().map(|it| it.next_committed_index).max().unwrap_or(0);
    let is_healthy = |id: MasterId| {
        let description = described.get(&id).and_then(Option::as_ref);
        description.is_some_and(|it| !it.diverged && it.leader.is_some() && it.next_log_index + MAX_LAG >= newest)
    };
    let unhealthy = voters.iter().filter(|it| it.member.id != member && !is_healthy(it.member.id));
    let missing: Vec<String> = unhealthy.map(|it| it.member.name.clone()).collect();
    if may_restart(voters.len(), missing.len()) { Ok(()) } else { Err(Blocked::Quorum { missing }) }
}

/// Takes or renews the lock for a member's restart.
pub async fn acquire(
    store: &RaftStore,
    world: &World,
    member: MasterId,
    purpose: &str,
    ttl: Duration,
) -> Result<(), Blocked> {
    take(store, world, member, purpose, ttl, true).await
}

/// As [`acquire`], for a caller with its own rule about members that are down.
pub async fn acquire_without_quorum_check(
    store: &RaftStore,
    world: &World,
    member: MasterId,
    purpose: &str,
    ttl: Duration,
) -> Result<(), Blocked> {
    take(store, world, member, purpose, ttl, false).await
}

async fn take(
    store: &RaftStore,
    world: &World,
    member: MasterId,
    purpose: &str,
    ttl: Duration,
    keeps_quorum: bool,
) -> Result<(), Blocked> {
    store.read_barrier(BARRIER_TIMEOUT).await?;
    let (snapshot, now) = (store.view().snapshot(), world.now().as_second());
    if let Some(lock) = LOCKS.get(&snapshot, NAME).map_err(StoreError::from)?
        && lock.is_valid(now)
        && !lock.belongs_to(member, purpose)
        && let Some(holder) = store.members().into_iter().find(|it| it.id.0 == lock.member)
    {
        return Err(Blocked::Held { name: holder.name, purpose: lock.purpose });
    }
    if keeps_quorum {
        check_quorum(store, member).await?;
    }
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

    #[test]
    fn a_restart_needs_a_spare_voter_unless_all_are_healthy() {
        for (voters, unhealthy, expected) in
            [(1, 0, true), (2, 0, true), (2, 1, false), (3, 0, true), (3, 1, false), (5, 1, true), (5, 2, false)]
        {
            assert_eq!(may_restart(voters, unhealthy), expected, "{unhealthy} of {voters}");
        }
    }

    #[test]
    fn a_lock_from_the_past_or_the_far_future_is_void() {
        let lock = Lock { member: 1, purpose: String::new(), expires: 10_000 };
        assert_eq!([0, 9_900, 10_000].map(|now| lock.is_valid(now)), [false, true, false]);
    }
}

//! Which ids members have, or had: one record for each in the store, beside
//! the objects of the API. A record stays when its member goes, so an id is
//! used once, and a former member is known as such.

use std::sync::Arc;
use std::time::Duration;

pub(crate) use barque_store::tables::Stage;
use barque_store::tables::{self, COUNTERS, Counter, DecodeError, Member, NEXT_MEMBER};
use barque_store::{Key, MasterId, Op, Precondition, RequestId, Snapshot, StoreError, Term, Txn, TxnOutcome};

use crate::store::Core;

/// Resource of the records; no kind of the API is stored under it.
pub const MEMBERS: &str = tables::MEMBERS.resource();
/// Part of the message by which a peer tells a former member.
pub(crate) const REMOVED: &str = "was removed from the cluster";
/// Attempts to get an id while others get theirs.
const ATTEMPTS: usize = 32;
/// Between them, while the members are not known.
const PAUSE: Duration = Duration::from_millis(20);

/// A record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Row {
    pub id: MasterId,
    pub name: String,
    pub stage: Stage,
}

fn key(id: MasterId) -> Key {
    tables::MEMBERS.key(&id.to_string())
}

fn put(row: &Row) -> Op {
    tables::MEMBERS.put(&row.id.to_string(), &Member::new(row.name.as_str(), row.stage))
}

/// All records.
pub(crate) fn rows(snapshot: &Snapshot) -> Result<Vec<Row>, DecodeError> {
    let row = |(name, member): (&str, Member)| {
        let id = name.parse().map_err(|_| DecodeError::new(tables::MEMBERS.key(name)))?;
        Ok(Row { id: MasterId(id), name: member.name, stage: member.stage })
    };
    tables::MEMBERS.all(snapshot)?.into_iter().map(row).collect()
}

fn txn(term: Option<Term>, preconditions: Vec<Precondition>, ops: Vec<Op>) -> Txn {
    Txn { request_id: RequestId(rand::random()), actor_term: term, preconditions, ops }
}

/// The transaction that takes the next id, which is beyond all `known` ones.
fn next(snapshot: &Snapshot, known: u64, name: &str) -> Result<(MasterId, Txn), DecodeError> {
    let value = COUNTERS.get(snapshot, NEXT_MEMBER)?.map_or(1, |counter| counter.next);
    let used = rows(snapshot)?.into_iter().map(|row| row.id.0).max().unwrap_or(0);
    let id = MasterId(value.max(used + 1).max(known + 1));
    let row = Row { id, name: name.to_owned(), stage: Stage::Named };
    let ops = vec![COUNTERS.put(NEXT_MEMBER, &Counter::new(id.0 + 1)), put(&row)];
    Ok((id, txn(None, vec![COUNTERS.unchanged(snapshot, NEXT_MEMBER), Precondition::Absent(key(id))], ops)))
}

/// What the records must be changed to, for a membership: ids of members, and
/// their names.
fn changes(snapshot: &Snapshot, members: &[(MasterId, String)], term: Term) -> Result<Vec<Txn>, DecodeError> {
    let rows = rows(snapshot)?;
    let mut changed: Vec<(Row, Precondition)> = Vec::new();
    for (id, name) in members {
        match rows.iter().find(|row| row.id == *id) {
            None => {
                let row = Row { id: *id, name: name.clone(), stage: Stage::Member };
                changed.push((row, Precondition::Absent(key(*id))));
            }
            // What is removed and yet a member is so for a moment only.
            Some(row) if row.stage == Stage::Named => {
                changed.push((Row { stage: Stage::Member, ..row.clone() }, Precondition::Exists(key(*id))));
            }
            Some(_) => {}
        }
    }
    for row in rows.iter().filter(|row| row.stage == Stage::Member) {
        if members.iter().all(|(id, _)| *id != row.id) {
            changed.push((Row { stage: Stage::Removed, ..row.clone() }, Precondition::Exists(key(row.id))));
        }
    }
    Ok(changed.into_iter().map(|(row, condition)| txn(Some(term), vec![condition], vec![put(&row)])).collect())
}

impl Core {
    /// Takes an id that nobody has or had.
    pub(crate) async fn take_id(&self, name: &str, wait: Duration) -> Result<MasterId, StoreError> {
        for _ in 0..ATTEMPTS {
            self.read_barrier(wait).await?;
            let known = self.status().members.iter().map(|member| member.member.id.0).max();
            // There is no group without members: it is not known yet who they are.
            let Some(known) = known else {
                tokio::time::sleep(PAUSE).await;
                continue;
            };
            let (id, txn) = next(&self.view.snapshot(), known, name)?;
            if let TxnOutcome::Committed { .. } = self.propose(txn, wait).await? {
                return Ok(id);
            }
        }
        Err(StoreError::Overloaded)
    }

    /// Gives an id up that never became a member's.
    pub(crate) async fn give_up_id(&self, id: MasterId, wait: Duration) -> Result<(), StoreError> {
        let snapshot = self.view.snapshot();
        let Some(row) = rows(&snapshot)?.into_iter().find(|row| row.id == id && row.stage == Stage::Named) else {
            return Ok(());
        };
        let row = Row { stage: Stage::Removed, ..row };
        let change = txn(None, vec![Precondition::Exists(key(id))], vec![put(&row)]);
        self.propose(change, wait).await.map(drop)
    }

    /// On the leader: lets the records say what the membership says.
    pub(crate) async fn keep_register(self: &Arc<Self>, term: Term, wait: Duration) -> Result<(), StoreError> {
        let members: Vec<_> =
            self.status().members.into_iter().map(|member| (member.member.id, member.member.name)).collect();
        for change in changes(&self.view.snapshot(), &members, term)? {
            self.propose(change, wait).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "register_tests.rs"]
mod tests;

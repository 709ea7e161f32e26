//! Which ids members have, or had: one record for each in the store, beside
//! the objects of the API. A record stays when its member goes, so an id is
//! used once, and a former member is known as such.

use std::sync::Arc;
use std::time::Duration;

use barque_model::Object;
use barque_store::{
    Draft, Key, MasterId, Op, Precondition, RequestId, Revision, Snapshot, StoreError, Term, Txn, TxnOutcome,
};
use serde_json::{Value, json};

use crate::store::Core;

/// Resource of the records; no kind of the API is stored under it.
pub const MEMBERS: &str = "members.barque";
/// Resource of the counter.
const COUNTERS: &str = "counters.barque";
const NEXT_MEMBER: &str = "next-member";
/// Part of the message by which a peer tells a former member.
pub(crate) const REMOVED: &str = "was removed from the cluster";
/// Attempts to get an id while others get theirs.
const ATTEMPTS: usize = 32;
/// Between them, while the members are not known.
const PAUSE: Duration = Duration::from_millis(20);

/// How far a member is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Its id is taken; it is not in the membership yet.
    Named,
    /// It is in the membership.
    Member,
    /// It was removed.
    Removed,
}

impl Stage {
    fn as_str(self) -> &'static str {
        match self {
            Self::Named => "named",
            Self::Member => "member",
            Self::Removed => "removed",
        }
    }

    fn parse(text: &str) -> Option<Self> {
        [Self::Named, Self::Member, Self::Removed].into_iter().find(|stage| stage.as_str() == text)
    }
}

/// A record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Row {
    pub id: MasterId,
    pub name: String,
    pub stage: Stage,
}

fn key(id: MasterId) -> Key {
    Key::new(MEMBERS, "", id.to_string())
}

fn counter_key() -> Key {
    Key::new(COUNTERS, "", NEXT_MEMBER)
}

fn draft(value: Value) -> Draft {
    Draft::encode(&Object::from_value(value).unwrap_or_default())
}

fn row_draft(row: &Row) -> Draft {
    let name = row.id.to_string();
    draft(json!({
        "metadata": {"name": name, "uid": format!("member-{name}")},
        "member": row.name, "stage": row.stage.as_str(),
    }))
}

fn row_of(object: &Object) -> Option<Row> {
    let id = object.name().parse().ok()?;
    let text = |field: &str| object.get(&[field]).and_then(Value::as_str);
    Some(Row { id: MasterId(id), name: text("member")?.to_owned(), stage: Stage::parse(text("stage")?)? })
}

/// All records.
pub(crate) fn rows(snapshot: &Snapshot) -> Vec<Row> {
    snapshot.list(MEMBERS, None).filter_map(|record| row_of(record.object())).collect()
}

/// Whether an id is that of a former member.
#[must_use]
pub fn is_removed(snapshot: &Snapshot, id: MasterId) -> bool {
    // Asked with every request of a peer: no copy of the record is made.
    let record = snapshot.find(MEMBERS, "", &id.to_string());
    record.is_some_and(|record| record.object().text(&["stage"]) == Stage::Removed.as_str())
}

fn txn(term: Option<Term>, preconditions: Vec<Precondition>, ops: Vec<Op>) -> Txn {
    Txn { request_id: RequestId(rand::random()), actor_term: term, preconditions, ops }
}

/// The counter's value, and its revision if it exists.
fn counter(snapshot: &Snapshot) -> (u64, Option<Revision>) {
    let record = snapshot.get(&counter_key());
    let next = record.and_then(|record| record.object().get(&["next"]).and_then(Value::as_u64));
    (next.unwrap_or(1), record.map(|record| record.revision()))
}

/// The transaction that takes the next id, which is beyond all `known` ones.
fn next(snapshot: &Snapshot, known: u64, name: &str) -> (MasterId, Txn) {
    let (value, revision) = counter(snapshot);
    let used = rows(snapshot).into_iter().map(|row| row.id.0).max().unwrap_or(0);
    let id = value.max(used + 1).max(known + 1);
    let unchanged = match revision {
        Some(revision) => Precondition::Revision(counter_key(), revision),
        None => Precondition::Absent(counter_key()),
    };
    let counter = draft(json!({
        "metadata": {"name": NEXT_MEMBER, "uid": NEXT_MEMBER}, "next": id + 1,
    }));
    let id = MasterId(id);
    let row = Row { id, name: name.to_owned(), stage: Stage::Named };
    let ops = vec![Op::Put(counter_key(), counter), Op::Put(key(id), row_draft(&row))];
    (id, txn(None, vec![unchanged, Precondition::Absent(key(id))], ops))
}

/// What the records must be changed to, for a membership: ids of members, and
/// their names.
fn changes(snapshot: &Snapshot, members: &[(MasterId, String)], term: Term) -> Vec<Txn> {
    let rows = rows(snapshot);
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
    changed
        .into_iter()
        .map(|(row, condition)| txn(Some(term), vec![condition], vec![Op::Put(key(row.id), row_draft(&row))]))
        .collect()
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
            let (id, txn) = next(&self.view.snapshot(), known, name);
            if let TxnOutcome::Committed { .. } = self.propose(txn, wait).await? {
                return Ok(id);
            }
        }
        Err(StoreError::Overloaded)
    }

    /// Gives an id up that never became a member's.
    pub(crate) async fn give_up_id(&self, id: MasterId, wait: Duration) -> Result<(), StoreError> {
        let snapshot = self.view.snapshot();
        let Some(row) = rows(&snapshot).into_iter().find(|row| row.id == id && row.stage == Stage::Named) else {
            return Ok(());
        };
        let row = Row { stage: Stage::Removed, ..row };
        let change = txn(None, vec![Precondition::Exists(key(id))], vec![Op::Put(key(id), row_draft(&row))]);
        self.propose(change, wait).await.map(drop)
    }

    /// On the leader: lets the records say what the membership says.
    pub(crate) async fn keep_register(self: &Arc<Self>, term: Term, wait: Duration) -> Result<(), StoreError> {
        let members: Vec<_> =
            self.status().members.into_iter().map(|member| (member.member.id, member.member.name)).collect();
        for change in changes(&self.view.snapshot(), &members, term) {
            self.propose(change, wait).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "register_tests.rs"]
mod tests;

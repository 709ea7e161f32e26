//! Transactions over several objects: each appends a number to two lists at one
//! stroke, or to none, and all lists are read at one moment.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use barque_api::Object;
use barque_chaos::history::cycles::Transaction;
use barque_chaos::history::{Action, Outcome};
use barque_store::{Draft, Op, Precondition, Record, RequestId, Revision, Store, StoreError, Txn};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{Clients, GENERATION, NAMESPACE, READ_WAIT, answer, key};
use crate::bugs::Bug;
use crate::master::Door;

/// Where lists live: nobody else cares for this kind.
const RESOURCE: &str = "podtemplates";
/// Lists in use at a time.
const LISTS: u64 = 3;

/// Lists by name, each with its revision.
type Lists = BTreeMap<String, (Revision, Vec<u64>)>;

/// Those of these names that there are, all at one moment.
async fn look(door: &Door, names: &[String]) -> Option<Lists> {
    let (store, names) = (door.store.clone(), names.to_vec());
    let read = door.ask(async move {
        store.read_barrier(READ_WAIT).await.ok()?;
        let snapshot = store.view().snapshot();
        let there = names.into_iter().filter_map(|name| {
            let record = snapshot.get(&key(RESOURCE, &name))?;
            let list = (record.revision(), elements(record));
            Some((name, list))
        });
        Some(there.collect::<Lists>())
    });
    read.await.flatten()
}

fn elements(record: &Record) -> Vec<u64> {
    let elements = record.object().get(&["data", "elements"]).and_then(Value::as_array);
    elements.into_iter().flatten().filter_map(Value::as_u64).collect()
}

/// What a list must be, and what it becomes.
fn change(name: &str, before: Option<&(Revision, Vec<u64>)>, element: u64) -> (Precondition, Op) {
    let key = key(RESOURCE, name);
    let condition = match before {
        Some((revision, _)) => Precondition::Revision(key.clone(), *revision),
        None => Precondition::Absent(key.clone()),
    };
    let elements: Vec<u64> = before.into_iter().flat_map(|(_, elements)| elements).copied().chain([element]).collect();
    let metadata = json!({"name": name, "namespace": NAMESPACE, "uid": name});
    let object = Object::from_value(json!({"metadata": metadata, "data": {"elements": elements}}));
    (condition, Op::Put(key, Draft::encode(&object.expect("an object"))))
}

impl Clients {
    /// Reads lists and appends to them until the end.
    pub async fn lists(self: Arc<Self>, process: u32, seed: u64) {
        let mut random = StdRng::seed_from_u64(seed ^ u64::from(process) << 32);
        let mut held = None;
        while !self.stop.is_cancelled() {
            sleep(Duration::from_millis(random.random_range(1..120))).await;
            let door = self.some_door(&mut random, &mut held).await;
            let call = self.judge.now();
            let mut names: Vec<String> = (0..LISTS).map(|list| format!("l{}-{list}", call / GENERATION)).collect();
            let Some(there) = look(&door, &names).await else { continue };
            let mut transaction = Transaction { call, ..Transaction::default() };
            let mut outcome = Outcome::Done { value: None, revision: None };
            let element = self.fresh();
            if random.random_bool(0.6) {
                names.swap_remove(random.random_range(0..names.len()));
                let changes = names.iter().map(|name| change(name, there.get(name), element)).collect();
                outcome = self.commit(&door, changes, &mut random).await;
                self.judge.note(format_args!("client {process} appends {element} to {names:?}: {outcome:?}"));
                transaction.appended = names.iter().map(|name| (name.clone(), vec![element])).collect();
            }
            let mut notes = self.notes.lock();
            match outcome {
                Outcome::Done { .. } => {
                    // What it changes was still as it was read; the rest may not have been.
                    let list = |name: &String| there.get(name).map(|list| list.1.clone()).unwrap_or_default();
                    transaction.read = names.iter().map(|name| (name.clone(), list(name))).collect();
                    transaction.back = Some(self.judge.now());
                }
                Outcome::Unknown => {}
                _ => {
                    notes.failed.insert(element);
                    continue;
                }
            }
            notes.transactions.push(transaction);
        }
    }

    /// Carries out all changes, or none.
    async fn commit(&self, door: &Door, changes: Vec<(Precondition, Op)>, random: &mut StdRng) -> Outcome {
        let torn = self.bug == Some(Bug::TornTransactions);
        let parts: Vec<Vec<_>> = if torn { changes.into_iter().map(|one| vec![one]).collect() } else { vec![changes] };
        let mut outcome = Outcome::Refused;
        for part in parts {
            let (preconditions, ops) = part.into_iter().unzip();
            let txn = Txn { request_id: RequestId(random.random()), actor_term: None, preconditions, ops };
            let store = door.store.clone();
            let result = door.ask(async move { store.propose(txn, READ_WAIT).await }).await;
            outcome = answer(&Action::Read, result.unwrap_or(Err(StoreError::OutcomeUnknown)));
            if !matches!(outcome, Outcome::Done { .. }) {
                break;
            }
        }
        outcome
    }
}

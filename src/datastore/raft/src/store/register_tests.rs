//! Ids are used once.

use barque_store::tables::{Table, is_removed, registry};
use barque_store::{Limits, MemoryStore, Store};

use super::*;

const WAIT: Duration = Duration::from_secs(5);

fn members(ids: &[u64]) -> Vec<(MasterId, String)> {
    ids.iter().map(|id| (MasterId(*id), format!("m{id}"))).collect()
}

async fn apply(store: &MemoryStore, txn: Txn) -> TxnOutcome {
    store.propose(Txn { actor_term: None, ..txn }, WAIT).await.expect("stored")
}

async fn keep(store: &MemoryStore, ids: &[u64]) -> usize {
    let due = changes(&store.view().snapshot(), &members(ids), Term(1)).unwrap();
    let count = due.len();
    for change in due {
        assert!(matches!(apply(store, change).await, TxnOutcome::Committed { .. }));
    }
    count
}

#[tokio::test]
async fn ids_grow_and_none_comes_back() {
    let store = MemoryStore::new(Limits::default());
    assert_eq!(keep(&store, &[1, 2, 3]).await, 3);
    assert_eq!(keep(&store, &[1, 2, 3]).await, 0);
    let (four, take) = next(&store.view().snapshot(), 3, "m4").unwrap();
    assert_eq!(four, MasterId(4));
    // Of two that take the same id one is refused.
    let rival = next(&store.view().snapshot(), 3, "other").unwrap().1;
    assert!(matches!(apply(&store, take).await, TxnOutcome::Committed { .. }));
    assert!(!matches!(apply(&store, rival).await, TxnOutcome::Committed { .. }));
    assert!(!is_removed(&store.view().snapshot(), four));
    // It becomes a member, and leaves.
    assert_eq!(keep(&store, &[1, 2, 3, 4]).await, 1);
    assert_eq!(keep(&store, &[1, 2, 3]).await, 1);
    assert!(is_removed(&store.view().snapshot(), four));
    assert_eq!(next(&store.view().snapshot(), 3, "m5").unwrap().0, MasterId(5));
}

#[tokio::test]
async fn an_id_that_is_taken_but_not_yet_a_members_stays_taken() {
    let store = MemoryStore::new(Limits::default());
    let (one, take) = next(&store.view().snapshot(), 0, "m1").unwrap();
    assert_eq!(one, MasterId(1));
    let _ = apply(&store, take).await;
    assert_eq!(keep(&store, &[]).await, 0);
    assert!(!is_removed(&store.view().snapshot(), one));
    assert_eq!(next(&store.view().snapshot(), 0, "m2").unwrap().0, MasterId(2));
}

#[test]
fn no_id_is_given_out_beside_a_record_that_cannot_be_decoded() {
    let mut snapshot = Snapshot::default();
    snapshot.stage(&Table::new(registry::MEMBERS).put("9", &serde_json::json!({"member": "m9", "stage": "later"})));
    assert_eq!(next(&snapshot, 3, "m4").unwrap_err().key, key(MasterId(9)));
}

//! Tokens as people handle them.

use barque_admin::token::key_hash;
use barque_pki::Authority;
use barque_store::{Draft, Key, Limits, MemoryStore, RequestId, Txn};
use serde_json::json;

use super::super::WAIT;
use super::*;

#[test]
fn a_token_survives_being_copied_and_nothing_else_is_one() {
    let (token, _) = make(&World::system(), Entrant::Voter, false, 5, "0a".repeat(32));
    let text = token.to_string();
    assert_eq!(Token::parse(&format!(" {text}\n")), Some(token));
    for bad in
        ["", "abc", &text[1..], &text[..text.len() - 1], &text.replace("barque1", "barque2"), &format!("{text}.x")]
    {
        assert_eq!(Token::parse(bad), None, "{bad}");
    }
}

#[test]
fn only_an_administrators_token_takes_an_absent_nodes_name() {
    let (world, mut snapshot) = (World::system(), Snapshot::default());
    let node = Object::from_value(json!({"metadata": {"name": "n1", "uid": "n1"}})).unwrap();
    snapshot.stage(&Op::Put(Key::new("nodes", "", "n1"), Draft::encode(&node)));
    for op in barque_controllers::nodes_after_restore(&snapshot, &std::collections::BTreeSet::new(), world.now()) {
        snapshot.stage(&op);
    }
    let absent = Arc::clone(snapshot.find("nodes", "", "n1").unwrap().object());
    for by_admin in [false, true] {
        let row = Row { by_admin, ..make(&world, Entrant::Node, false, 5, "00".repeat(32)).1 };
        snapshot.stage(&TOKENS.put(&row.id, &row));
        let stored = Row::of(TOKENS.record(&snapshot, &row.id).unwrap()).unwrap();
        assert_eq!(stored.may_take_absent(&absent, world.now()), by_admin);
        assert!(!stored.may_take_absent(&node, world.now()));
    }
}

#[test]
fn only_the_authority_that_the_token_names_is_trusted() {
    let (ours, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let now = World::system().now();
    let ours = Authority::open_or_create(ours.path(), now).unwrap().certificate_pem;
    let other = Authority::open_or_create(other.path(), now).unwrap().certificate_pem;
    let (token, _) = make(&World::system(), Entrant::Voter, false, 5, authority_hash(&ours).unwrap());
    assert_eq!(token.trusted(&ours).len(), 1);
    assert!(token.trusted(&other).is_empty());
    // Somebody in between may add what he likes.
    let mixed = token.trusted(&format!("{other}\n{ours}"));
    assert_eq!(mixed.len(), 1);
    assert_eq!(key_hash(&mixed[0]), authority_hash(&ours));
}

#[tokio::test]
async fn a_token_is_good_until_it_expires_and_only_with_its_secret() {
    let (world, store) = (World::system(), MemoryStore::new(Limits::default()));
    let (token, row) = make(&world, Entrant::Node, true, 1, "00".repeat(32));
    let txn =
        Txn { request_id: RequestId(1), actor_term: None, preconditions: vec![], ops: vec![TOKENS.put(&row.id, &row)] };
    store.propose(txn, WAIT).await.unwrap();
    let snapshot = store.view().snapshot();
    let stored = String::from_utf8_lossy(TOKENS.record(&snapshot, &row.id).unwrap().bytes()).into_owned();
    let (id, expires, hash) = (&row.id, row.expires.as_second(), &row.secret_hash);
    let metadata =
        format!(r#""metadata":{{"name":"{id}","uid":"token-{id}","resourceVersion":"{}"}}"#, snapshot.revision());
    let released = format!(
        r#"{{"approval":true,"byAdmin":false,"expires":{expires},{metadata},"role":"node","secretHash":"{hash}"}}"#
    );
    assert_eq!(stored, released);
    assert!(!stored.contains(&token.secret), "the secret is stored");
    let now = world.now();
    let found = check(&snapshot, &token.id, &token.secret, now).unwrap();
    assert_eq!((found.role, found.approval, found.id.as_str()), (Entrant::Node, true, token.id.as_str()));
    let refused = |id: &str, secret: &str, at: Timestamp| check(&snapshot, id, secret, at).unwrap_err().code();
    assert_eq!(refused(&token.id, "wrong", now), 401);
    assert_eq!(refused("other", &token.secret, now), 401);
    assert_eq!(refused(&token.id, &token.secret, Timestamp::from_second(now.as_second() + 61).unwrap()), 401);
}

#[test]
fn a_token_from_the_future_is_refused() {
    let world = World::system();
    let (_, row) = make(&world, Entrant::Voter, false, MAX_MINUTES, "0a".repeat(32));
    assert!(row.is_valid(world.now()) && !row.is_valid(world.now() - std::time::Duration::from_hours(1)));
}

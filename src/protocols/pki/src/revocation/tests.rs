//! Checks and the monitor, over an in-memory store.

use std::sync::Arc;
use std::time::Duration;

use barque_model::Object;
use barque_model::world::World;
use barque_store::{Draft, Key, Limits, MemoryStore, Op, Precondition, RequestId, Store, Txn, TxnOutcome};
use rcgen::{CertificateParams, DnType, KeyPair};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::revocation::records::{self, REVOKED_NODES, RevokedKey, RevokedNode};
use crate::revocation::{Credential, Monitor, Revoked};

const DEADLINE: Duration = Duration::from_mins(1);

fn with_key(subject: &str, key: &KeyPair) -> Credential {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, subject);
    Credential::from_pem(&params.self_signed(key).unwrap().pem()).unwrap()
}

fn credential(subject: &str) -> Credential {
    with_key(subject, &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
}

async fn commit(store: &MemoryStore, preconditions: Vec<Precondition>, op: Op) -> bool {
    let request_id = RequestId(World::system().new_request_id());
    let txn = Txn { request_id, actor_term: None, preconditions, ops: vec![op] };
    matches!(store.propose(txn, DEADLINE).await.unwrap(), TxnOutcome::Committed { .. })
}

async fn put(store: &MemoryStore, resource: &str, name: &str, mut value: Value) {
    value["metadata"]["name"] = json!(name);
    value["metadata"]["uid"] = json!(name);
    let draft = Draft::encode(&Object::from_value(value).unwrap());
    assert!(commit(store, vec![], Op::Put(Key::new(resource, "", name), draft)).await);
}

#[tokio::test]
async fn a_revoked_key_is_refused_in_any_certificate() {
    let store = MemoryStore::new(Limits::default());
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    commit(&store, vec![], RevokedKey::default().put(&with_key("ci", &key).key)).await;
    let snapshot = store.view().snapshot();
    assert_eq!(with_key("other", &key).check(&snapshot), Err(Revoked::Key("other".into())));
    assert_eq!(credential("ci").check(&snapshot), Ok(()));
}

#[tokio::test]
async fn a_renewal_that_races_a_revocation_admits_nothing() {
    let store = MemoryStore::new(Limits::default());
    let [old, joined, renewed] = ["system:node:a"; 3].map(credential);
    let accepted = || [&old, &joined, &renewed].map(|each| each.check(&store.view().snapshot()).is_ok());
    put(&store, REVOKED_NODES, "a", json!({"deleted": true, "admittedKeys": [joined.key]})).await;
    assert_eq!(accepted(), [false, true, false]);
    let before = store.view().snapshot();
    let (unchanged, op) = records::admit(before.find(REVOKED_NODES, "", "a").unwrap(), vec![renewed.key.clone()]);
    commit(&store, vec![], RevokedNode::default().put("a")).await;
    assert!(!commit(&store, vec![unchanged], op).await);
    assert_eq!(accepted(), [false; 3]);
}

#[tokio::test]
async fn deletion_revokes_only_nodes_with_agents_and_only_at_level_3() {
    let store = MemoryStore::new(Limits::default());
    put(&store, "nodes", "agent", json!({"metadata": {"annotations": {"barque.dev/agent-labels": "{}"}}})).await;
    put(&store, "nodes", "manual", json!({})).await;
    for (level, node, revokes) in [(2, "agent", false), (3, "manual", false), (3, "agent", true)] {
        put(&store, "features.barque", "level", json!({"level": level})).await;
        let snapshot = store.view().snapshot();
        let op = records::on_node_deletion(&snapshot, snapshot.find("nodes", "", node).unwrap());
        assert_eq!(op.is_some(), revokes, "{node} at level {level}");
    }
}

#[tokio::test]
async fn blocked_reads_and_writes_of_a_revoked_connection_fail() {
    let store = MemoryStore::new(Limits::default());
    let monitor = Monitor::start(Arc::clone(store.view()), Duration::ZERO);
    let connect = |subject: &str| {
        let (near, far) = tokio::io::duplex(1);
        (monitor.watch(near, Some(Arc::new(credential(subject)))), far)
    };
    let ((removed, _silent), (mut member, _peer)) = (connect("barque:master:2"), connect("barque:master:1"));
    let (mut reader, mut writer) = tokio::io::split(removed);
    let reading = tokio::spawn(async move { reader.read_u8().await.map(drop) });
    let writing = tokio::spawn(async move { writer.write_all(b"too much").await });
    tokio::task::yield_now().await;
    put(&store, records::MEMBERS, "2", json!({"stage": "removed"})).await;
    for blocked in [reading, writing] {
        let error = timeout(DEADLINE, blocked).await.unwrap().unwrap().unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionAborted);
    }
    member.write_u8(1).await.unwrap();
}

/// Frozen: records as feature level 3 stores them, with the key's hash from OpenSSL.
#[tokio::test]
async fn stored_revocations_keep_their_meaning() {
    const KEY: &str = "0982f0fa2851de3f42ae20c6658c43561e0a21bebce2110a285270a0969919e7";
    const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----
MIIBhDCCASugAwIBAgIUXbJgggYmkrVcDtUmUBRw0uBQ5S0wCgYIKoZIzj0EAwIw
GDEWMBQGA1UEAwwNc3lzdGVtOm5vZGU6YTAeFw0yNjEyMjgwMzMyMjFaFw0yNzAx
MjcwMzMyMjFaMBgxFjAUBgNVBAMMDXN5c3RlbTpub2RlOmEwWTATBgcqhkjOPQIB
BggqhkjOPQMBBwNCAASRpejyJexxd+fZjhE7Ace/luS49e7juQKgbmJtK/YxIQvC
EdDF32GlXa/bLCB+gcEX0iGs0APve8Z9+xDU0C0/o1MwUTAdBgNVHQ4EFgQU8oaL
Thu8JFJwi8i1O7v0kXCrhC8wHwYDVR0jBBgwFoAU8oaLThu8JFJwi8i1O7v0kXCr
hC8wDwYDVR0TAQH/BAUwAwEB/zAKBggqhkjOPQQDAgNHADBEAiBVbiDa7XpNV2BP
2I9Jy8duPdJBNK30/MFmlvIlik69eAIgcV96I9PSASl2NfRH4SkRE7g8j2BzW9x7
Oh2Umt+mrbA=
-----END CERTIFICATE-----";
    let store = MemoryStore::new(Limits::default());
    let check = || Credential::from_pem(CERTIFICATE).unwrap().check(&store.view().snapshot());
    put(&store, "revokednodes.barque", "a", json!({"deleted": true, "admittedKeys": []})).await;
    assert_eq!(check(), Err(Revoked::Node("a".into())));
    put(&store, "revokednodes.barque", "a", json!({"deleted": true, "admittedKeys": [KEY]})).await;
    assert_eq!(check(), Ok(()));
    put(&store, "revokedkeys.barque", KEY, json!({"subject": "system:node:a"})).await;
    assert_eq!(check(), Err(Revoked::Key("system:node:a".into())));
}

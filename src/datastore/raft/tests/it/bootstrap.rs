//! A cluster is bootstrapped once, clusters that were bootstrapped separately never
//! merge, and a member is found at a new address.

use std::fs;
use std::time::Duration;

use barque_model::member::MemberRole;
use barque_model::world::World;
use barque_raft::recovery::{self, Plan};
use barque_raft::{Options, RaftStore, Stage};
use barque_raft_model::epoch::Epoch;
use barque_raft_model::options::Member;
use barque_store::{MasterId, Store, StoreError};
use serde_json::Value;

use crate::group::{Group, PATIENCE, eventually, put, revision_of, value_of};

/// For a request that must fail; several times what a bootstrap takes.
const REFUSAL: Duration = Duration::from_secs(2);

fn members(group: &Group) -> Vec<Member> {
    let role = |id| if group.options(id).witness { MemberRole::Witness } else { MemberRole::Voter };
    group.masters.keys().map(|id| Member { role: role(*id), ..group.member(*id) }).collect()
}

async fn start(group: &mut Group, ids: &[u64]) {
    for id in ids {
        group.run(*id).await;
    }
    for id in ids {
        group.store(*id).initialize(&members(group)).await.unwrap();
    }
}

async fn says(group: &Group, id: u64, text: &str) {
    let reason = eventually(text, || group.store(id).diagnosis().filter(|reason| reason.contains(text))).await;
    assert!(reason.contains("barque recover"), "{reason}");
}

fn identity(group: &Group, id: u64) -> Value {
    serde_json::from_slice(&fs::read(group.dir(id).join("identity.json")).unwrap()).unwrap()
}

async fn bootstrap_id(group: &Group) -> Value {
    eventually("all running members have saved the same bootstrap id", || {
        let ids: Vec<_> = group.running().into_iter().map(|id| identity(group, id)["bootstrap"].clone()).collect();
        ids.iter().all(|id| !id.is_null() && *id == ids[0]).then(|| ids[0].clone())
    })
    .await
}

async fn with_precious_object() -> Group {
    let group = Group::start(3).await;
    revision_of(group.write(3, put("precious", "x")).await.unwrap());
    bootstrap_id(&group).await;
    group
}

/// Recovers the stopped master 3, and checks that all get its data.
async fn recover(group: &mut Group) {
    let plan = Plan { members: members(group), known: Epoch::default(), now: World::system().now() };
    recovery::recover(&group.options(3), &plan, None).unwrap();
    start(group, &[3]).await;
    for id in [1, 2] {
        tokio::time::timeout(PATIENCE, group.store(id).superseded()).await.expect("it hears of the new epoch");
        group.kill(id).await;
        start(group, &[id]).await;
        eventually("the object is back", || value_of(group.store(id), "precious")).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_with_empty_disks_waits_for_recovery() {
    let mut group = with_precious_object().await;
    group.isolate(3, true);
    group.wipe(&[1, 2]).await;
    start(&mut group, &[1, 2]).await;
    says(&group, 1, "master 3 does not respond").await;
    assert!(group.store(1).propose(put("later", "x"), REFUSAL).await.is_err());

    group.isolate(3, false);
    says(&group, 2, "the cluster exists").await;
    says(&group, 3, "2 of 3 voters have no data").await;
    assert_eq!([1, 2].map(|id| group.store(id).stage()), [Stage::Blank; 2]);
    group.kill(3).await;
    assert_eq!(recovery::consult(&group.options(3)).await, None, "empty masters need no --force");
    recover(&mut group).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_set_its_data_aside_does_not_count_as_new() {
    let mut group = with_precious_object().await;
    group.wipe(&[1, 2]).await;
    group.kill(3).await;
    recovery::set_damaged_aside(group.dir(3)).unwrap();
    start(&mut group, &[1, 2, 3]).await;
    says(&group, 1, "master 3 says that the cluster exists").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_waits_for_its_witness_which_learns_the_id() {
    let mut group = Group::prepare(3, |options| options.witness = options.id.0 == 3).await;
    start(&mut group, &[1, 2]).await;
    says(&group, 1, "master 3 does not respond").await;
    start(&mut group, &[3]).await;
    bootstrap_id(&group).await;
    revision_of(group.write(1, put("a", "x")).await.unwrap());
}

/// All three start without their volumes, and then one gets its own back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_cluster_does_not_touch_the_only_true_copy() {
    let mut group = with_precious_object().await;
    let first = bootstrap_id(&group).await;
    let volume = group.dir(3).with_extension("volume");
    group.kill(3).await;
    fs::rename(group.dir(3), &volume).unwrap();
    group.wipe(&[1, 2]).await;
    start(&mut group, &[1, 2, 3]).await;
    assert_ne!(bootstrap_id(&group).await, first);
    // A longer log, which master 3 is known to have acknowledged, and a later term.
    for number in 0..20 {
        revision_of(group.write(3, put("later", &number.to_string())).await.unwrap());
    }
    group.hand_over(None).await;
    group.store(1).describe_all().await;
    group.wipe(&[3]).await;
    fs::rename(&volume, group.dir(3)).unwrap();
    start(&mut group, &[3]).await;

    says(&group, 3, "another bootstrap id").await;
    assert!(matches!(group.store(3).read_barrier(REFUSAL).await, Err(StoreError::Damaged(_))));
    revision_of(group.write(1, put("later", "x")).await.unwrap());
    group.kill(3).await;
    assert!(recovery::consult(&group.options(3)).await.is_some(), "replacing a running cluster needs --force");
    recover(&mut group).await;
    assert_eq!(value_of(group.store(3), "later"), None);
}

/// The sample for a single node lists one member, however the cluster has grown since.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_bootstrapped_alone_stops_serving_when_its_cluster_returns() {
    let mut group = with_precious_object().await;
    group.isolate(1, true);
    group.wipe(&[1]).await;
    group.run(1).await;
    group.store(1).initialize(&[group.member(1)]).await.unwrap();
    eventually("it has an id of its own", || identity(&group, 1).get("bootstrap").cloned()).await;
    group.isolate(1, false);
    says(&group, 1, "another bootstrap id").await;
    assert!(matches!(group.write(1, put("a", "x")).await, Err(StoreError::Damaged(_))));
    revision_of(group.write(2, put("a", "x")).await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_whose_state_a_majority_contradicts_stops_and_keeps_its_data() {
    // Only master 3 forgets request ids, so it alone applies a repeated request.
    let forgetful = |options: &mut Options| {
        if options.id.0 == 3 {
            options.limits.remembered_requests = 1;
        }
    };
    let mut group = Group::start_with(3, forgetful).await;
    group.hand_over(Some(3)).await;
    let repeated = put("a", "first");
    for txn in [repeated.clone(), put("a", "second"), put("b", "x"), repeated] {
        revision_of(group.write(3, txn).await.unwrap());
    }
    tokio::time::timeout(PATIENCE, group.store(3).stopped()).await.expect("it stops").expect("with a reason");
    assert!(matches!(group.store(3).read_barrier(REFUSAL).await, Err(StoreError::Damaged(_))));
    eventually("the reason is saved", || recovery::is_quarantined(group.dir(3)).then_some(())).await;
    group.kill(3).await;
    let refused = RaftStore::open(group.options(3)).await.err().unwrap();
    assert!(refused.to_string().contains("a majority has another state"), "{refused}");
    recovery::inspect(&group.options(3)).expect("`barque recover` can read the data");
    revision_of(group.write(1, put("c", "x")).await.unwrap());
}

/// With two members there is no leader to tell until the other one finds the first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_leader_rejoins_under_a_new_address() {
    for size in [3, 2] {
        let mut group = Group::start_with(size, |options| options.peers.clear()).await;
        let moved = group.leader().await;
        let other = group.other(moved);
        group.kill(moved).await;
        if size == 3 {
            group.leader().await;
        }
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut options = group.options(moved);
        options.address = Some(address.clone());
        let store = RaftStore::open(options).await.unwrap();
        let server = tonic::transport::Server::builder().add_service(store.peer_service());
        tokio::spawn(server.serve_with_incoming(barque_raft::incoming(listener, group.authority().master(moved))));

        revision_of(store.propose(put("a", "x"), PATIENCE).await.unwrap());
        eventually("the membership has the new address", || {
            group.store(other).members().into_iter().find(|m| m.id == MasterId(moved) && m.address == address)
        })
        .await;
        store.halt().await;
    }
}

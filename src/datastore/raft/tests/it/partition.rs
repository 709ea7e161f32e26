//! Masters that are cut off, and strangers.

use std::time::Duration;

use barque_proto::v1::{DescribeRequest, Envelope, ReadIndexRequest};
use barque_raft::peers::link::{Link, LinkEvent};
use barque_raft::{Options, Timings, TypeConfig as C};
use barque_raft_model::tls::{MASTERS_GROUP, PeerTls};
use barque_store::{MasterId, Store, codec};
use openraft::raft::{TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse, VoteResponse};
use openraft::type_config::alias::{LogIdOf, VoteOf};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Code;

use crate::group::{Group, PATIENCE, eventually, patient, put, revision_of, value_of};

/// Only the third one stands for election soon.
fn hasty_third(options: &mut Options) {
    if options.id != MasterId(3) {
        patient(options);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_was_cut_off_does_not_disturb_the_others_when_it_returns() {
    let group = Group::start_with(3, hasty_third).await;
    let isolated = 3;
    if group.leader().await == isolated {
        group.hand_over(Some(1)).await;
    }
    let leader = group.leader().await;
    let term = group.store(leader).leadership().borrow().term;
    group.isolate(isolated, true);
    // Long enough for several elections, if it held any.
    let begin = Instant::now();
    let mut writes = 0;
    while begin.elapsed() < Duration::from_secs(3) {
        revision_of(group.write(leader, put("a", &writes.to_string())).await.unwrap());
        writes += 1;
    }
    assert_eq!(group.store(isolated).status().term, term, "it raised its term while nobody could answer");
    group.isolate(isolated, false);
    group.agree().await;
    let last = (writes - 1).to_string();
    assert_eq!(value_of(group.store(isolated), "a"), Some(last));
    for id in 1..=3 {
        let leadership = *group.store(id).leadership().borrow();
        assert_eq!((leadership.term, leadership.leader), (term, Some(MasterId(leader))));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_cut_off_is_replaced_and_serves_no_old_state() {
    let group = Group::start(3).await;
    revision_of(group.write(1, put("a", "old")).await.unwrap());
    let (old, term) = loop {
        let leader = group.leader().await;
        group.isolate(leader, true);
        let leadership = *group.store(leader).leadership().borrow();
        if leadership.leader == Some(MasterId(leader)) {
            break (leader, leadership.term);
        }
        // Another one was elected just before.
        group.isolate(leader, false);
    };
    let store = group.store(old).clone();
    eventually("the old leader reaches nobody", || {
        let members = group.store(old).status().members;
        members.iter().all(|member| !member.connected || member.member.id == MasterId(old)).then_some(())
    })
    .await;
    let abandoned = tokio::spawn(async move {
        let mut txn = put("b", "abandoned");
        txn.actor_term = Some(term);
        store.propose(txn, PATIENCE).await
    });
    let others: Vec<u64> = (1..=3).filter(|id| *id != old).collect();
    let new = group.leader_among(&others).await;
    revision_of(group.write(new, put("a", "new")).await.unwrap());
    let stale = group.store(old).read_barrier(Duration::from_millis(500)).await;
    assert!(stale.is_err(), "the old leader confirmed a read: {stale:?}");
    let mut leadership = group.store(old).leadership();
    tokio::time::timeout(PATIENCE, leadership.wait_for(|l| !l.established)).await.unwrap().unwrap();
    group.isolate(old, false);
    group.store(old).read_barrier(PATIENCE).await.unwrap();
    assert_eq!(value_of(group.store(old), "a").as_deref(), Some("new"));
    // Decided under the old term, retried under the new one: refused.
    let outcome = abandoned.await.unwrap();
    assert!(
        matches!(outcome, Ok(barque_store::TxnOutcome::StaleTerm { .. })),
        "a decision of an old term took effect: {outcome:?}"
    );
    group.agree().await;
    assert_eq!(value_of(group.store(new), "b"), None);
}

/// A follower's question is its acknowledgement: with the leader it is a
/// majority of three.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_asks_for_a_read_index_confirms_it() {
    let group = Group::start_without_elections().await;
    let leader = group.leader().await;
    let term = group.store(leader).leadership().borrow().term.0;
    let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    let revision = group.agree().await;
    // The leader is asked, but can ask nobody itself.
    for other in &others {
        group.cut_questions(leader, *other, true);
    }
    eventually("the leader reaches nobody", || {
        let members = group.store(leader).status().members;
        members.iter().all(|member| !member.connected || member.member.id == MasterId(leader)).then_some(())
    })
    .await;
    let read = group.store(others[0]).read_barrier(PATIENCE).await;
    assert_eq!(read.unwrap(), revision);
    // Nobody else's word counts: not that of one in another term, nor of one that
    // does not say whom it follows, nor the leader's own.
    let (asker, _events) = link(&group, leader, group.authority().master(others[0]));
    let client = asker.ready_client(PATIENCE).await.unwrap();
    let questions = [None, Some(term - 1), Some(term + 1)].map(|follows_term| {
        let mut client = client.clone();
        async move { client.read_index(ReadIndexRequest { follows_term }).await }
    });
    let own = group.store(leader).read_barrier(Duration::from_millis(500));
    let (answers, own) = tokio::join!(futures::future::join_all(questions), own);
    assert!(answers.iter().all(Result::is_err), "confirmed without a majority: {answers:?}");
    assert!(own.is_err(), "the leader confirmed its own read: {own:?}");
    asker.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_and_one_follower_of_five_serve_no_old_state() {
    let group = Group::start_with(5, patient).await;
    revision_of(group.write(1, put("a", "old")).await.unwrap());
    let old = group.leader().await;
    let loyal = group.other(old);
    let others: Vec<u64> = (1..=5).filter(|id| ![old, loyal].contains(id)).collect();
    let cut = |cut: bool| {
        for other in &others {
            group.cut(old, *other, cut);
            group.cut(loyal, *other, cut);
        }
    };
    cut(true);
    let new = group.leader_among(&others).await;
    revision_of(group.write(new, put("a", "new")).await.unwrap());
    for id in [old, loyal] {
        let stale = group.store(id).read_barrier(Duration::from_millis(500)).await;
        assert!(stale.is_err(), "master {id} confirmed a read: {stale:?}");
    }
    cut(false);
    for id in [old, loyal] {
        group.store(id).read_barrier(PATIENCE).await.unwrap();
        assert_eq!(value_of(group.store(id), "a").as_deref(), Some("new"));
    }
}

fn link(group: &Group, to: u64, tls: PeerTls) -> (std::sync::Arc<Link>, mpsc::UnboundedReceiver<LinkEvent>) {
    let (events, receiver) = mpsc::unbounded_channel();
    let address = group.member(to).address;
    (Link::start(MasterId(to), address, tls, Timings::default(), events), receiver)
}

/// Asks a voter for its vote in the format of the released versions, with a log that
/// lacks nothing.
async fn grants_vote(group: &Group, voter: u64, candidate: u64, term: u64, is_transfer: bool) -> bool {
    let request = (VoteOf::<C>::new(term, candidate), Some(LogIdOf::<C>::new_term_index(term, 1 << 20)), is_transfer);
    let (link, _events) = link(group, voter, group.authority().master(candidate));
    let mut client = link.ready_client(PATIENCE).await.unwrap();
    let reply = client.vote(Envelope { payload: codec::encode(&request).into() }).await.unwrap();
    link.stop();
    codec::decode::<VoteResponse<C>>(&reply.get_ref().payload).unwrap().vote_granted
}

/// Keeps out a leadership transfer that arrives after another leader was elected, and
/// overrides that leader's lease.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delayed_transfer_does_not_depose_a_newer_leader() {
    let group = Group::start_with(3, patient).await;
    let term_at = |id| group.store(id).leadership().borrow().term.0;
    let old = group.leader().await;
    let old_term = term_at(old);
    let new = group.other(old);
    let transferee = (1..=3).find(|id| ![old, new].contains(id)).unwrap();
    group.hand_over(Some(new)).await;
    group.agree().await;
    assert_eq!(group.leader().await, new);
    let term = term_at(new);
    eventually("the voters have heard of the transferee", || {
        [old, new].iter().all(|id| group.store(*id).descriptions().contains_key(&MasterId(transferee))).then_some(())
    })
    .await;

    // The old leader's request is delayed: the transferee does not campaign.
    let request = TransferLeaderRequest::<C>::new(VoteOf::<C>::new_committed(old_term, old), transferee, None);
    let (from_old, _events) = link(&group, transferee, group.authority().master(old));
    let mut client = from_old.ready_client(PATIENCE).await.unwrap();
    let reply = client.transfer_leader(Envelope { payload: codec::encode(&request).into() }).await.unwrap();
    from_old.stop();
    let response: TransferLeaderResponse<C> = codec::decode(&reply.get_ref().payload).unwrap();
    assert!(matches!(response, Err(TransferLeaderError::VoteChanged { .. })), "{response:?}");

    // The transferee's vote requests are delayed, or it tries again in an ordinary election.
    for voter in [old, new] {
        assert!(!grants_vote(&group, voter, transferee, old_term + 1, true).await, "delayed, at {voter}");
        assert!(!grants_vote(&group, voter, transferee, term + 1, false).await, "ordinary, at {voter}");
    }
    revision_of(group.write(old, put("a", "x")).await.unwrap());
    assert_eq!([1, 2, 3].map(term_at), [term; 3]);

    assert!(grants_vote(&group, old, transferee, term + 1, true).await, "a transfer of the current leader");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_masters_are_heard_and_only_for_themselves() {
    let group = Group::start(1).await;
    // An agent has a certificate of the same authority, an administrator is
    // even in the same group.
    for tls in [
        group.authority().issue("system:node:n1", Some("system:nodes")),
        group.authority().issue("admin", Some(MASTERS_GROUP)),
        group.authority().issue("barque:master:1", None),
    ] {
        let (link, _events) = link(&group, 1, tls);
        let mut client = link.ready_client(PATIENCE).await.unwrap();
        let refused = client.describe(DescribeRequest {}).await.unwrap_err();
        assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
        link.stop();
    }
    // A stranger's authority does not even get a connection.
    let stranger = crate::authority::Authority::new();
    let (stranger, _events) = link(&group, 1, stranger.master(2));
    assert!(stranger.ready_client(Duration::from_millis(500)).await.is_none_or(|_| false));
    stranger.stop();
    // Master 2 speaks for master 3.
    let (two, _events) = link(&group, 1, group.authority().master(2));
    let mut client = two.ready_client(PATIENCE).await.unwrap();
    assert_eq!(client.describe(DescribeRequest {}).await.unwrap().get_ref().cluster_id, "test");
    let vote = openraft::raft::VoteRequest::<C>::new(openraft::Vote::new(99, 3), None);
    let envelope = Envelope { payload: codec::encode(&vote).into() };
    let refused = client.vote(envelope).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    assert!(group.store(1).status().term.0 < 99);
    // Rubbish is refused, not fatal.
    let refused = client.append(Envelope { payload: vec![1, 255, 3].into() }).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");
    two.stop();
    // Whoever answers at an address must be the master expected there.
    let address = group.member(1).address;
    let (events, _receiver) = mpsc::unbounded_channel();
    let wrong = Link::start(MasterId(7), address, group.authority().master(2), Timings::default(), events);
    assert!(wrong.extra_client().await.is_err());
    wrong.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gossip_reaches_the_others() {
    let group = Group::start(3).await;
    let mut receiver = group.store(2).gossip_receiver();
    eventually("connected", || {
        let members = group.store(1).status().members;
        members.iter().all(|member| member.connected).then_some(())
    })
    .await;
    let ages = [("node-1".to_owned(), Duration::from_millis(1500))];
    let telling = async {
        loop {
            group.store(1).gossip(barque_store::Term(4), &ages).await;
            // The next message makes up for a lost one.
            if let Ok(heard) = receiver.try_recv() {
                return heard;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let heard = tokio::time::timeout(PATIENCE, telling).await.unwrap();
    assert_eq!((heard.from, heard.term, heard.ages.as_slice()), (MasterId(1), barque_store::Term(4), &ages[..]));
}

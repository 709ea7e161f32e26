//! The bytes of every variant, and messages recorded from released versions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::fs;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use openraft::EntryPayload;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};

use super::*;
use crate::store::MembershipError;
use crate::store::administer::Forwarded;
use crate::store::propose::{ForwardReply, ForwardRequest};
use crate::types::{Batch, Entry, LogId, Membership, NOBODY, PeerNode, SnapshotMeta, TypeConfig as C, Vote};

const ID: &[u8] = &[7, 251, 44, 1];
const SOME_ID: &[u8] = &[1, 7, 251, 44, 1];
const VOTE: &[u8] = &[8, 1, 3, 1];
const MEMBERS: &[u8] = &[2, 1, 3, 2, 3, 4, 2, 3, 1, b'n', 1, b'a', 0, 4, 1, b'n', 1, b'a', 0];

fn id() -> LogId {
    LogId::new_term_index(7, 300)
}

fn vote() -> Vote {
    Vote::new_committed(8, 3)
}

fn members() -> openraft::Membership<u64, PeerNode> {
    let node = PeerNode { name: "n".to_owned(), address: "a".to_owned(), ..PeerNode::default() };
    let voters = vec![BTreeSet::from([3]), BTreeSet::from([3, 4])];
    openraft::Membership::new(voters, BTreeMap::from([(3_u64, node.clone()), (4, node)])).unwrap()
}

#[track_caller]
fn check<T: Format + Debug>(value: T, parts: &[&[u8]]) {
    let bytes = [vec![codec::FORMAT_VERSION], parts.concat()].concat();
    assert_eq!(encode(&value), bytes);
    assert_eq!(format!("{:?}", decode::<T>(&bytes).unwrap()), format!("{value:?}"));
}

#[test]
fn stored_types_keep_their_bytes() {
    check(id(), &[ID]);
    check(vote(), &[VOTE]);
    check(Vote::new(8, 3), &[&[8, 1, 3, 0]]);
    check(Membership::default(), &[&[0, 0, 0]]);
    check(Membership::new(Some(id()), members()), &[SOME_ID, MEMBERS]);
    check(Entry { log_id: id(), payload: EntryPayload::Blank }, &[ID, &[0]]);
    check(Entry { log_id: id(), payload: EntryPayload::Normal(Batch::new(Vec::new())) }, &[ID, &[1, 2, 1, 0]]);
    check(Entry { log_id: id(), payload: EntryPayload::Membership(members()) }, &[ID, &[2], MEMBERS]);
}

#[test]
fn messages_keep_their_bytes() {
    let (vote, last_log_id) = (vote(), Some(id()));
    let entries = vec![Entry { log_id: id(), payload: EntryPayload::Blank }];
    let append = AppendEntriesRequest::<C> { vote, prev_log_id: None, entries, leader_commit: last_log_id };
    check(append, &[VOTE, &[0, 1], ID, &[0], SOME_ID]);
    check(AppendResponse::Success, &[&[0]]);
    check(AppendResponse::PartialSuccess(last_log_id), &[&[1], SOME_ID]);
    check(AppendResponse::Conflict, &[&[2]]);
    check(AppendResponse::HigherVote(vote), &[&[3], VOTE]);
    check::<AppendResult<C>>(Ok(last_log_id), &[&[0], SOME_ID]);
    check::<AppendResult<C>>(Err(AppendError::Conflict { log_id: id(), hint: None }), &[&[1, 0], ID]);
    check::<AppendResult<C>>(Err(AppendError::HigherVote(vote)), &[&[1, 1], VOTE]);

    check(VoteRequest::<C>::new(vote, last_log_id), &[VOTE, SOME_ID, &[0]]);
    let leadership_transfer_from = Some(Vote::new_committed(7, NOBODY));
    check(VoteRequest::<C> { vote, last_log_id, leadership_transfer_from }, &[VOTE, SOME_ID, &[1]]);
    check(VoteResponse::<C> { vote, vote_granted: false, last_log_id }, &[VOTE, &[0], SOME_ID]);

    let meta = SnapshotMeta { last_log_id, last_membership: Membership::new(None, members()) };
    check((vote, meta), &[VOTE, SOME_ID, &[0], MEMBERS, &[0]]);
    check(SnapshotResponse::<C>::new(vote), &[VOTE]);

    check(TransferLeaderRequest::<C>::new(vote, 4, last_log_id), &[VOTE, &[4], SOME_ID]);
    check::<TransferLeaderResponse<C>>(Ok(()), &[&[0]]);
    let changed = TransferLeaderError::VoteChanged { expected: vote, actual: Vote::new(9, 4) };
    check::<TransferLeaderResponse<C>>(Err(changed), &[&[1, 0], VOTE, &[9, 1, 4, 0]]);
    let behind = TransferLeaderError::LogNotFlushed { expected: last_log_id, actual: None };
    check::<TransferLeaderResponse<C>>(Err(behind), &[&[1, 1], SOME_ID, &[0]]);
}

#[test]
fn fields_that_released_versions_lack_are_not_sent() {
    let leadership_transfer_from = Some(Vote::new_committed(7, 4));
    let transfer = VoteRequest::<C> { vote: vote(), last_log_id: None, leadership_transfer_from };
    assert_eq!(encode(&transfer)[1..], [VOTE, &[0, 1]].concat());
    let conflict = |hint| encode(&AppendError::<C>::Conflict { log_id: id(), hint });
    assert_eq!(conflict(Some(ConflictHint::new(vec![id()]))), conflict(None));
}

#[test]
fn a_unary_append_response_takes_its_log_ids_from_the_request() {
    let request =
        |prev_log_id| AppendEntriesRequest::<C> { vote: vote(), prev_log_id, entries: Vec::new(), leader_commit: None };
    let conflict = AppendError::<C>::Conflict { log_id: id(), hint: None };
    for result in [Ok(Some(id())), Err(conflict), Err(AppendError::HigherVote(vote()))] {
        assert_eq!(AppendResponse::of(result.clone()).into_result(&request(Some(id()))), Some(result));
    }
    assert_eq!(AppendResponse::Conflict.into_result(&request(None)), None);
}

#[test]
fn representations_without_a_value_are_refused() {
    assert!(decode::<Vote>(&[1, 8, 0, 1]).is_err(), "no candidate");
    assert!(decode::<Membership>(&[1, 0, 1, 1, 3, 0]).is_err(), "voter 3 is not a member");
    assert!(decode::<Membership>(&[1, 0, 1, 0, 0]).is_err(), "an empty voter set");
}

fn recode_raft<T: Format>(bytes: &[u8]) -> Vec<u8> {
    encode(&decode::<T>(bytes).unwrap())
}

fn recode<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Vec<u8> {
    codec::encode(&codec::decode::<T>(bytes).unwrap())
}

/// Includes the transactions, which an entry carries as opaque bytes.
fn recode_append(bytes: &[u8]) -> Vec<u8> {
    let request: AppendEntriesRequest<C> = decode(bytes).unwrap();
    for entry in &request.entries {
        if let EntryPayload::Normal(batch) = &entry.payload {
            let txns = batch.take_txns().unwrap();
            let sent: Vec<u8> = codec::decode(&codec::encode(batch)).unwrap();
            // Another version of the compressor may choose other bytes.
            assert!(sent[0] == codec::COMPRESSED_VERSION || sent == codec::encode(&txns));
        }
    }
    encode(&request)
}

#[test]
fn payloads_of_released_versions_decode_and_encode_to_the_same_bytes() {
    let codecs: [(&str, fn(&[u8]) -> Vec<u8>); 16] = [
        ("Append request", recode_append),
        ("Append response", recode_raft::<AppendResponse>),
        ("StreamAppend request", recode_append),
        ("StreamAppend response", recode_raft::<AppendResult<C>>),
        ("Vote request", recode_raft::<VoteRequest<C>>),
        ("Vote response", recode_raft::<VoteResponse<C>>),
        ("PreVote request", recode_raft::<VoteRequest<C>>),
        ("PreVote response", recode_raft::<VoteResponse<C>>),
        ("InstallSnapshot request", recode_raft::<(Vote, SnapshotMeta)>),
        ("InstallSnapshot response", recode_raft::<SnapshotResponse<C>>),
        ("TransferLeader request", recode_raft::<TransferLeaderRequest<C>>),
        ("TransferLeader response", recode_raft::<TransferLeaderResponse<C>>),
        ("Propose request", recode::<ForwardRequest>),
        ("Propose response", recode::<ForwardReply>),
        ("Administer request", recode::<Forwarded>),
        ("Administer response", recode::<Result<(), MembershipError>>),
    ];
    for release in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/data/releases")).unwrap() {
        let file = fs::read(release.unwrap().path().join("raft-payloads.json")).unwrap();
        let recorded: BTreeMap<String, Vec<String>> = serde_json::from_slice(&file).unwrap();
        assert_eq!(recorded.len(), codecs.len(), "{:?}", recorded.keys());
        for (kind, again) in codecs {
            for payload in &recorded[kind] {
                assert_eq!(&STANDARD.encode(again(&STANDARD.decode(payload).unwrap())), payload, "{kind}");
            }
        }
    }
}

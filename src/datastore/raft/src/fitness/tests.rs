//! Verdicts, and what they mean for a group.

use barque_model::member::MemberRole;
use barque_raft_model::options::Member;

use super::contact::Contact;
use super::*;
use crate::election::timeouts::{Latency, Timeouts};
use crate::options::Timings;

const SECOND: Duration = Duration::from_secs(1);

/// A letter for each voter: fit, low on space, hung disk, out of sync, dead, or witness.
fn survey(voters: &str, cut: &[(u64, u64)]) -> Survey {
    let mut survey = Survey::new(Vec::new(), BTreeMap::new());
    for (own, state) in (1..).zip(voters.chars()) {
        let (id, role) = (MasterId(own), if state == 'w' { MemberRole::Witness } else { MemberRole::Voter });
        let member = Member { id, name: format!("m{own}"), role, ..Member::default() };
        survey.members.push(MemberStatus { member, voter: true, connected: state != 'd', lag: None });
        let peers = (1..).zip(voters.chars()).filter(|(peer, state)| *state != 'd' && !cut.contains(&(own, *peer)));
        let reaches = peers.map(|(peer, _)| MasterId(peer)).collect();
        survey.descriptions.extend(
            (state != 'd').then(|| (id, Description { id, reaches, disk_low: state == 'l', ..Description::default() })),
        );
        survey.verdicts.extend((state == 'h').then_some((id, Unfit::DiskStalled)));
        survey.verdicts.extend((state == 'o').then_some((id, Unfit::OutOfSync)));
    }
    survey
}

#[test]
fn the_number_that_can_fail_holds_for_the_worst_choice() {
    let check = |voters, cut: &[(u64, u64)], expected| {
        assert_eq!(survey(voters, cut).tolerates(), expected, "{voters}, cut: {cut:?}");
    };
    check("", &[], 0);
    check("f", &[], 0);
    check("fff", &[], 1);
    check("ffw", &[], 1);
    check("fww", &[], 0);
    check("ffh", &[], 0);
    check("ffl", &[], 1);
    check("fll", &[], 0);
    check("fdd", &[], 0);
    check("fff", &[(2, 3)], 0);
    check("fffff", &[], 2);
    check("ffffh", &[], 1);
    check("fffhd", &[], 0);
    // Without 1 and 2, only 3 reaches a majority, and its log may be the shortest.
    check("fffff", &[(5, 4)], 1);
}

#[test]
fn a_cut_link_is_told_from_a_dead_member() {
    assert_eq!(Vec::from_iter(survey("fff", &[(3, 2)]).cut_links()), [("m2", "m3")]);
    assert!(survey("ffd", &[]).cut_links().is_empty());
    let mut seen_by_second = survey("fff", &[(2, 3)]);
    seen_by_second.descriptions.remove(&MasterId(3));
    assert_eq!(Vec::from_iter(seen_by_second.cut_links()), [("m2", "m3")]);
}

#[test]
fn a_link_counts_only_if_it_works_both_ways() {
    let closed_port = survey("fff", &[(2, 1), (3, 1)]);
    let calls = closed_port.blocked_calls().into_iter().map(|(from, to)| (from.id.0, to.id.0));
    assert_eq!(calls.collect::<Vec<_>>(), [(2, 1), (3, 1)]);
    assert_eq!([1, 2, 3].map(|id| closed_port.linked_voters(MasterId(id)).count()), [1, 2, 2]);
}

#[test]
fn a_learner_is_promoted_only_while_it_is_fit_and_linked() {
    let obstacle = |members, cut: &[(u64, u64)]| {
        let mut survey = survey(members, cut);
        survey.members[1].voter = false;
        survey.promotion_obstacle(&survey.members[1].member, MasterId(1))
    };
    assert_eq!(obstacle("ff", &[]), None);
    assert_eq!(obstacle("fffd", &[]), None);
    assert_eq!(obstacle("fff", &[(2, 3)]), None);
    assert_eq!(obstacle("ff", &[(2, 1)]).unwrap(), "m2 and the leader cannot call each other both ways");
    assert_eq!(obstacle("fh", &[]).unwrap(), "m2 is unfit: its disk does not finish writes");
    let minority = obstacle("fffff", &[(2, 3), (4, 2), (5, 2)]);
    assert_eq!(minority.unwrap(), "m2 is not linked both ways with a majority of the voters");
}

#[test]
fn clients_are_sent_away_only_if_another_master_may_be_better() {
    for voters in ["hff", "odd", "odw", "ooddd"] {
        assert!(survey(voters, &[]).may_serve_without(MasterId(1)), "{voters}");
    }
    for voters in ["h", "od", "hhh", "ooo", "ood", "hhw"] {
        assert!(!survey(voters, &[]).may_serve_without(MasterId(1)), "{voters}");
    }
}

#[test]
fn an_election_makes_nobody_unfit_however_the_timings_are_tuned() {
    let slow = Timings { election_min: SECOND * 5, election_max: SECOND * 10, ..Timings::default() };
    let far = Latency { round_trip: SECOND / 2, sync: SECOND, delayed: true, ..Latency::default() };
    let usual = Timeouts::new(&Timings::default(), Latency::default());
    for timeouts in [usual, Timeouts::new(&slow, Latency::default()), Timeouts::new(&Timings::default(), far)] {
        let silence = timeouts.lossy_lease() + timeouts.pre_vote(1.0) + timeouts.election(0, 1.0);
        assert_eq!(Signs { silence, ..Signs::default() }.verdict(timeouts.leader_change()), None);
    }
    let isolated = Signs { silence: SECOND * 4, ..Signs::default() };
    assert_eq!(isolated.verdict(usual.leader_change()), Some(Unfit::OutOfSync));
}

#[test]
fn heartbeats_do_not_excuse_reads_that_keep_failing() {
    let (mut contact, start) = (Contact::default(), Instant::now());
    let at = |seconds: u32| start + SECOND * seconds;
    for second in 0..5 {
        contact.begin_read(at(second));
        contact.hear(at(second + 1));
        contact.end_read(at(second + 1), false);
    }
    assert_eq!((contact.silence(at(5)), contact.reads_failing(at(5))), (Duration::ZERO, SECOND * 5));
    assert_eq!(contact.reads_failing(at(9)), Duration::ZERO, "nobody reads any more");
    contact.begin_read(at(5));
    assert_eq!(contact.reads_failing(at(9)), SECOND * 9);
    contact.end_read(at(9), true);
    assert_eq!(contact.reads_failing(at(9)), Duration::ZERO);
}

#[test]
fn a_verdict_that_only_a_later_version_knows_counts() {
    let mut headers = MetadataMap::new();
    for (header, expected) in [("null", None), ("\"disk-full\"", Some(Unfit::DiskFull)), ("\"x\"", Some(Unfit::Other))]
    {
        headers.insert(HEADER, header.parse().unwrap());
        assert_eq!(of_peer(&headers), expected);
    }
}

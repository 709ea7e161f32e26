//! What operators see.

use barque_raft_model::options::Member;
use barque_store::Term;

use super::*;

fn member(id: u64, role: MemberRole) -> MemberStatus {
    let member = Member { id: MasterId(id), name: format!("m{id}"), role, ..Member::default() };
    MemberStatus { member, voter: role.votes(), connected: true, lag: None }
}

fn told(id: u64, role: &str, log: u64) -> (MasterId, Option<Description>) {
    let told = Description {
        id: MasterId(id),
        role: role.to_owned(),
        term: Term(7),
        next_log_index: log,
        feature_level: 1,
        ..Description::default()
    };
    (MasterId(id), Some(told))
}

fn survey(members: &[MemberStatus], told: &[(MasterId, Option<Description>)]) -> Survey {
    let up: Vec<MasterId> = told.iter().filter(|it| it.1.is_some()).map(|it| it.0).collect();
    let linked = told.iter().filter_map(|(id, it)| Some((*id, Description { reaches: up.clone(), ..it.clone()? })));
    Survey::new(members.to_vec(), linked.collect())
}

fn status(members: &[MemberStatus], told: &[(MasterId, Option<Description>)]) -> ClusterStatus {
    compose("c", MasterId(1), 1, &survey(members, told))
}

#[test]
fn a_hung_disk_and_a_cut_link_leave_no_voter_to_spare() {
    let members = [1, 2, 3].map(|id| member(id, MemberRole::Voter));
    let mut hung = survey(&members, &[told(1, "leader", 9), told(2, "follower", 9), told(3, "follower", 9)]);
    let mut cut = hung.clone();
    hung.verdicts.insert(MasterId(3), barque_raft::Unfit::DiskStalled);
    cut.descriptions.get_mut(&MasterId(2)).unwrap().reaches.pop();
    for (survey, problem) in
        [(hung, "m3 is unfit: its disk does not finish writes"), (cut, "the link between m2 and m3 is down")]
    {
        let status = compose("c", MasterId(1), 1, &survey);
        assert_eq!((status.reachable, status.tolerates), (3, 0));
        assert_eq!(status.problems, ["losing one more voter would lose quorum", problem]);
    }
}

#[test]
fn a_broken_link_names_the_blocked_direction_and_port() {
    let mut members = [1, 2, 3].map(|id| member(id, MemberRole::Voter));
    members[2].member.address = "10.0.0.3:6444".to_owned();
    let mut cut = survey(&members, &[told(1, "leader", 9), told(2, "follower", 9), told(3, "follower", 9)]);
    cut.descriptions.get_mut(&MasterId(2)).unwrap().reaches.pop();
    let findings = findings::of_members(&compose("c", MasterId(1), 1, &cut), &cut);
    let link = findings.iter().find(|it| it.code == "MasterLinkDown").unwrap();
    assert_eq!(
        link.remedy,
        "allow TCP from m2 to m3 at 10.0.0.3:6444, or check that address and the MTU; run `barque doctor` on both machines"
    );
}

#[test]
fn every_master_shows_one_that_nobody_can_call_as_unreachable_but_not_as_down() {
    let members = [1, 2, 3].map(|id| member(id, MemberRole::Voter));
    let mut moved = survey(&members, &[told(1, "leader", 9), told(2, "follower", 9), told(3, "follower", 9)]);
    for caller in [1, 2] {
        moved.descriptions.get_mut(&MasterId(caller)).unwrap().reaches.pop();
    }
    for own in [1, 2, 3] {
        let status = compose("c", MasterId(own), 1, &moved);
        assert_eq!(status.members.iter().map(|it| it.reachable).collect::<Vec<_>>(), [true, true, false]);
        assert_eq!(status.reachable, 2);
        let codes: Vec<_> = findings::of_members(&status, &moved).into_iter().map(|it| it.code).collect();
        assert_eq!(codes, ["NoFaultTolerance", "MasterLinkDown", "MasterLinkDown"]);
    }
}

#[test]
fn slow_disks_are_named_once_writes_wait_for_them() {
    let members = [1, 2, 3].map(|id| member(id, MemberRole::Voter));
    let mut slow = survey(&members, &[told(1, "leader", 9), told(2, "follower", 9), told(3, "follower", 9)]);
    let sync = barque_raft::Measured { last: std::time::Duration::from_millis(2500), ..Default::default() };
    for (id, expected) in [(2, vec![]), (3, vec!["writes finish late: a disk sync takes up to 2.5 s on m2, m3"])] {
        slow.descriptions.get_mut(&MasterId(id)).unwrap().sync = Some(sync);
        assert_eq!(compose("c", MasterId(1), 1, &slow).problems, expected);
    }
}

#[test]
fn a_healthy_cluster_has_no_problems() {
    let members = [1, 2, 3].map(|id| member(id, MemberRole::Voter));
    let status = status(&members, &[told(1, "follower", 90), told(2, "leader", 100), told(3, "follower", 100)]);
    assert_eq!((status.leader.as_deref(), status.term, status.tolerates), (Some("m2"), 7, 1));
    let lags: Vec<_> = status.members.iter().map(|m| m.lag).collect();
    assert_eq!(lags, [Some(10), Some(0), Some(0)]);
    assert!(status.problems.is_empty(), "{:?}", status.problems);
}

#[test]
fn what_is_wrong_is_said() {
    let members = [1, 2, 3].map(|id| member(id, MemberRole::Voter));
    let one = status(&members, &[told(1, "follower", 90), told(2, "leader", 100), (MasterId(3), None)]);
    assert_eq!(one.problems, ["losing one more voter would lose quorum", "m3 does not respond"]);
    assert!(!one.members[2].reachable && one.members[2].lag.is_none());
    let two = status(&members, &[told(1, "candidate", 90)]);
    assert_eq!(two.problems[0], "quorum is lost: only 1 of 3 voters respond, 2 are needed; writes are unavailable");
    assert_eq!(two.leader, None);
}

#[test]
fn who_holds_the_feature_level_back_is_named() {
    let members = [1, 2, 3].map(|id| member(id, MemberRole::Voter));
    let mut told = [told(1, "follower", 9), told(2, "leader", 9), told(3, "follower", 9)];
    for told in told.iter_mut().take(2) {
        told.1.as_mut().unwrap().feature_level = 2;
    }
    let status = status(&members, &told);
    assert_eq!(status.feature_level, 1);
    assert_eq!(
        status.problems,
        ["m3 supports feature level 1 and others 2: the cluster stays at 1 until all are upgraded"]
    );
}

#[test]
fn of_two_that_think_they_lead_the_later_one_does() {
    let members = [1, 2, 3].map(|id| member(id, MemberRole::Voter));
    let mut old = told(1, "leader", 90);
    if let Some(old) = &mut old.1 {
        old.term = Term(6);
    }
    let status = status(&members, &[old, told(2, "leader", 100), told(3, "follower", 100)]);
    let roles: Vec<_> = status.members.iter().map(|m| m.role.as_str()).collect();
    assert_eq!(roles, ["follower", "leader", "follower"]);
}

#[test]
fn learners_and_witnesses_are_called_so() {
    let members = [member(1, MemberRole::Voter), member(2, MemberRole::Witness), member(3, MemberRole::Learner)];
    let mut status = status(&members, &[told(1, "leader", 9), told(2, "follower", 9), told(3, "learner", 9)]);
    let roles: Vec<_> = status.members.iter().map(|m| m.role.as_str()).collect();
    assert_eq!(roles, ["leader", "witness", "learner"]);
    assert_eq!((status.voters, status.needed), (2, 2));
    status.members[1].voter = false;
    assert!(
        findings::of_members(&status, &survey(&members, &[])).iter().any(|it| it.problem == "m2 is not a voter yet")
    );
}

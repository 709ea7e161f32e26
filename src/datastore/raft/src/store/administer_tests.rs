//! Which members and leaders are refused, and in which words.

use super::*;

fn member(id: u64, connected: bool) -> MemberStatus {
    let member = Member { id: MasterId(id), name: format!("m{id}"), ..Member::default() };
    MemberStatus { member, voter: true, connected, lag: connected.then_some(0) }
}

fn role(role: MemberRole, of: MemberStatus) -> MemberStatus {
    MemberStatus { member: Member { role, ..of.member }, ..of }
}

#[test]
fn a_removal_must_leave_a_majority_that_can_be_reached() {
    let three = [member(1, true), member(2, true), member(3, false)];
    // The dead one may go; a living one may not, as two of two are needed.
    assert_eq!(judge_removal(&three, MasterId(3)), Ok(()));
    let why = "without m2 there would be 2 voters, of which 2 are needed and 1 can be reached (m3 cannot): \
               the cluster would stop";
    assert_eq!(judge_removal(&three, MasterId(2)), Err(Objection::Unsafe(why.to_owned())));
    let healthy = [member(1, true), member(2, true), member(3, true)];
    assert_eq!(judge_removal(&healthy, MasterId(1)), Ok(()));
    let five = [member(1, true), member(2, true), member(3, true), member(4, false), member(5, false)];
    assert_eq!(judge_removal(&five, MasterId(4)), Ok(()));
    assert!(matches!(judge_removal(&five, MasterId(1)), Err(Objection::Unsafe(_))));
}

#[test]
fn what_never_works_cannot_be_forced() {
    let alone = [member(1, true)];
    assert_eq!(judge_removal(&alone, MasterId(1)), Err(Objection::Never("m1 is the only voter".to_owned())));
    let lost = [member(1, true), member(2, false), member(3, false)];
    let Err(Objection::Never(why)) = judge_removal(&lost, MasterId(2)) else { panic!("allowed") };
    assert_eq!(why, "only 1 of 3 voters can be reached, and the change itself needs 2");
    let witness = [member(1, true), role(MemberRole::Witness, member(2, true))];
    assert!(matches!(judge_removal(&witness, MasterId(1)), Err(Objection::Never(_))));
    assert_eq!(judge_removal(&witness, MasterId(2)), Ok(()));
}

#[test]
fn a_learner_may_always_go() {
    let learner = MemberStatus { voter: false, ..role(MemberRole::Learner, member(4, false)) };
    let all = [member(1, true), member(2, false), learner];
    assert_eq!(judge_removal(&all, MasterId(4)), Ok(()));
}

#[test]
fn nobody_becomes_a_member_twice() {
    let members = [member(1, true), member(2, true)];
    let judge = |stage, id: u64, name: &str| {
        let address = format!("m{id}:1");
        let new = Member { id: MasterId(id), name: name.to_owned(), address, ..Member::default() };
        judge_addition(&members, stage, &new)
    };
    assert_eq!(judge(Some(Stage::Named), 3, "m3"), Ok(()));
    assert_eq!(judge(Some(Stage::Member), 2, "m2"), Ok(()), "it is asked for again");
    // Whoever has left, though the records may not say so yet.
    for stage in [Stage::Member, Stage::Removed] {
        let refused = judge(Some(stage), 3, "m3");
        assert!(matches!(refused, Err(MembershipError::Refused(ref why)) if why.contains("former")), "{refused:?}");
    }
    let refused = judge(None, 3, "m2");
    assert!(matches!(refused, Err(MembershipError::Refused(ref why)) if why.contains("already")), "{refused:?}");
}

#[test]
fn who_cannot_lead_is_told_why() {
    assert_eq!(cannot_lead(&member(1, true)), None);
    let why = |member: MemberStatus| cannot_lead(&member).expect("refused");
    assert_eq!(why(member(1, false)), "m1 is not connected");
    assert_eq!(why(role(MemberRole::Witness, member(1, true))), "m1 is a witness: it keeps no objects");
    assert_eq!(why(MemberStatus { voter: false, ..member(1, true) }), "m1 has no vote: promote it first");
    assert_eq!(why(MemberStatus { lag: Some(5_000), ..member(1, true) }), "m1 lacks 5000 log entries");
    assert_eq!(why(MemberStatus { lag: None, ..member(1, true) }), "m1 has not responded yet");
}

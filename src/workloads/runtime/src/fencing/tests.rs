//! The rules of renewal and release, case by case.

use std::time::Duration;

use super::*;

pub(super) fn pod(name: &str) -> PodRef {
    PodRef { namespace: "default".to_owned(), name: name.to_owned(), uid: format!("uid-{name}") }
}

pub(super) fn terms(pods: &[&str], wait_ms: Option<u64>) -> Terms {
    Terms { pods: pods.iter().copied().map(pod).collect(), wait_ms }
}

/// The Node exists, and the Pod `db` is bound to it.
pub(super) fn facts(is_ready: bool) -> Facts {
    Facts { node_uid: Some("node".to_owned()), is_ready, bound: BTreeSet::from([pod("db")]), ..Facts::default() }
}

fn lease(suspended: bool) -> Lease {
    let terms = terms(&["db"], Some(35_000));
    Lease { generation: 2, terms, node_uid: "node".to_owned(), suspended, ..Lease::default() }
}

fn after(milliseconds: u64) -> Observations {
    Observations { suspended_for: Duration::from_millis(milliseconds), has_ready_node: true, ..Observations::default() }
}

fn released() -> Lease {
    Lease { fenced: BTreeSet::from([pod("db")]), ..lease(true) }
}

#[test]
fn a_record_is_read_as_it_was_written() {
    for lease in [lease(false), released()] {
        let Op::Put(key, draft) = lease.put("n") else { panic!("not a put") };
        assert_eq!(Lease::of(&Record::seal(key, &draft, Revision(7))).as_deref(), Some(&lease));
    }
}

#[test]
fn the_same_terms_cause_no_write_even_with_revoked_pods() {
    let wanted = terms(&["db", "gone"], Some(35_000));
    let first = renew(None, 1, &wanted, &facts(true)).unwrap();
    let second = renew(first.write.as_ref(), 1, &wanted, &facts(true)).unwrap();
    assert_eq!(second.revoked, ["uid-gone"]);
    assert_eq!((second.outcome, second.write), (Outcome::Granted, None));
}

#[test]
fn older_generations_and_other_terms_under_the_same_one_are_stale() {
    for (generation, wait_ms) in [(1, Some(35_000)), (2, None)] {
        let renewal = renew(Some(&lease(true)), generation, &terms(&["db"], wait_ms), &facts(true)).unwrap();
        assert_eq!((renewal.outcome, renewal.generation, renewal.write), (Outcome::Stale, 2, None));
    }
}

#[test]
fn a_delayed_request_cannot_undo_the_end_of_a_lease() {
    for before in [None, Some(lease(false))] {
        let ended = renew(before.as_ref(), 3, &Terms::default(), &facts(true)).unwrap().write;
        let delayed = renew(ended.as_ref(), 2, &lease(false).terms, &facts(true)).unwrap();
        assert_eq!(delayed.outcome, Outcome::Stale);
    }
}

#[test]
fn only_a_ready_node_resumes_but_any_changes_its_terms() {
    let suspended = lease(true);
    let unready = renew(Some(&suspended), 2, &suspended.terms, &facts(false)).unwrap();
    assert_eq!((unready.outcome, unready.write), (Outcome::Suspended, None));
    let ready = renew(Some(&suspended), 2, &suspended.terms, &facts(true)).unwrap();
    assert_eq!((ready.outcome, ready.write), (Outcome::Granted, Some(lease(false))));
    let stopping = renew(Some(&suspended), 3, &terms(&["db"], None), &facts(false)).unwrap();
    assert_eq!(stopping.outcome, Outcome::Suspended);
    assert_eq!(next_step(&stopping.write.unwrap(), &facts(false), &after(u64::MAX)), None);
}

#[test]
fn a_late_or_unready_node_is_suspended() {
    let suspension = Some(Step::Suspend(lease(true)));
    assert_eq!(next_step(&lease(false), &facts(true), &after(0)), None);
    assert_eq!(next_step(&lease(false), &facts(true), &Observations { is_late: true, ..after(0) }), suspension);
    assert_eq!(next_step(&lease(false), &facts(false), &after(0)), suspension);
}

#[test]
fn pods_are_released_once_after_the_wait_and_two_percent() {
    assert_eq!(next_step(&lease(true), &facts(false), &after(35_699)), None);
    assert_eq!(next_step(&lease(true), &facts(false), &after(35_700)), Some(Step::Release(released())));
    assert_eq!(next_step(&released(), &facts(false), &after(35_700)), None);
    let back = renew(Some(&released()), 3, &terms(&["db"], None), &facts(true)).unwrap();
    assert_eq!(back.revoked, ["uid-db"]);
    assert_eq!(back.write.unwrap().fenced, released().fenced);
}

#[test]
fn nothing_is_released_without_a_place_or_a_need() {
    let alone = Observations { has_ready_node: false, ..after(60_000) };
    assert_eq!(next_step(&lease(true), &facts(false), &alone), None);
    assert_eq!(next_step(&lease(true), &facts(true), &after(60_000)), None);
    let ended = Facts { ended: BTreeSet::from([pod("db")]), ..facts(false) };
    assert_eq!(next_step(&lease(true), &ended, &after(60_000)), None);
}

#[test]
fn a_restored_record_is_not_released_by_time_until_its_node_writes_it() {
    let restored = Facts { epoch: 9, ..facts(false) };
    assert_eq!(next_step(&lease(true), &restored, &after(60_000)), None);
    let powered_off = Observations { is_powered_off: true, ..after(0) };
    assert_eq!(next_step(&lease(true), &restored, &powered_off), Some(Step::Release(released())));
    let written = renew(Some(&lease(true)), 2, &lease(true).terms, &restored).unwrap().write.unwrap();
    assert!(matches!(next_step(&written, &restored, &after(60_000)), Some(Step::Release(_))));
}

#[test]
fn a_later_node_of_the_same_name_waits_for_the_earlier_lease() {
    let later = Facts { node_uid: Some("later".to_owned()), ..facts(true) };
    let wanted = lease(false).terms;
    assert_eq!(renew(Some(&lease(false)), 9, &wanted, &later), Err(Refusal::EarlierNode));
    assert_eq!(next_step(&lease(false), &later, &after(0)), Some(Step::Suspend(lease(true))));
    assert_eq!(next_step(&lease(true), &later, &after(35_000)), None);
    let Some(Step::Expire(expired)) = next_step(&lease(true), &later, &after(36_000)) else { panic!("it stays") };
    let renewal = renew(Some(&expired), 9, &wanted, &later).unwrap();
    assert_eq!((renewal.outcome, renewal.revoked.len()), (Outcome::Granted, 0));
}

#[test]
fn the_record_of_a_deleted_node_goes_with_its_last_pod() {
    let deleted = Facts { node_uid: None, ..facts(false) };
    assert_eq!(renew(Some(&released()), 3, &Terms::default(), &deleted), Err(Refusal::NoNode));
    assert_eq!(next_step(&released(), &deleted, &after(0)), None);
    assert_eq!(next_step(&released(), &Facts::default(), &after(0)), Some(Step::Remove));
}

#[test]
fn a_pod_in_no_lease_is_released_at_once_and_never_covered() {
    let db = [pod("db")];
    let (released, count) = release_unleased(None, &facts(false), &db).unwrap();
    let late = renew(Some(&released), 1, &terms(&["db"], None), &facts(true)).unwrap();
    assert_eq!((count, late.revoked), (1, vec!["uid-db".to_owned()]));
    assert_eq!(release_unleased(Some(&released), &facts(false), &db), None);
    assert_eq!(release_unleased(None, &facts(true), &db), None);
    let without_wait = Lease { terms: terms(&["db"], None), ..lease(true) };
    assert_eq!(release_unleased(Some(&without_wait), &facts(false), &db), None, "it may have started");
    assert_eq!(release_unleased(Some(&lease(true)), &facts(false), &[pod("new")]), None, "the wait goes on");
}

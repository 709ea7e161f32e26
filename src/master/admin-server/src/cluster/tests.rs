use super::*;

#[test]
fn names_and_addresses_are_checked() {
    for name in ["m4", "east-1", "a"] {
        assert!(check_name(name).is_ok(), "{name}");
    }
    for name in ["", "4", "M4", "a_b", "-a", "a-", "a.b", &"a".repeat(64)] {
        assert!(check_name(name).is_err(), "{name}");
    }
    assert!(check_address("10.0.0.1:6444").is_ok() && check_address("[::1]:6444").is_ok());
    for address in ["10.0.0.1", ":6444", "a:0", "a:x", "a:70000"] {
        assert!(check_address(address).is_err(), "{address}");
    }
}

#[test]
fn refusals_say_what_may_be_forced() {
    let unsafe_one = membership_error(&MembershipError::Unsafe("without m2 the cluster would stop".to_owned()));
    assert_eq!(unsafe_one.code(), 409);
    assert_eq!(unsafe_one.message, "refused: without m2 the cluster would stop (it can be forced)");
    assert!(unsafe_one.has_cause(FORCIBLE_CAUSE));
    assert_eq!(membership_error(&MembershipError::Refused("x".to_owned())).code(), 409);
    assert_eq!(membership_error(&MembershipError::NotLeader { leader: None }).code(), 503);
    assert_eq!(membership_error(&MembershipError::Hindered("x".to_owned())).code(), 503);
    assert_eq!(membership_error(&MembershipError::NotFound("x".to_owned())).code(), 404);
    assert_eq!(membership_error(&MembershipError::OutcomeUnknown).code(), 504);
}

//! When an expiry is announced, and the warnings about the kubeconfig in use.

use barque_kubeconfig::Selected;
use barque_model::k8s_openapi::jiff::Timestamp;
use barque_model::world::format_time;
use barque_pki::inspect;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

const DAY_SECONDS: i64 = 86_400;
/// An expiry is announced so many days before. What renews itself does so earlier.
pub const NOTICE_DAYS: i64 = 30;
/// A credential with no longer a lifetime is short-lived on purpose.
const SHORT_LIFETIME_DAYS: i64 = 45;

/// `expires in …` or `expired …`, if that is worth a warning. `start` is when it became valid.
pub fn notice(start: Option<Timestamp>, end: Timestamp, now: Timestamp) -> Option<String> {
    let is_short = start.is_some_and(|start| end.as_second() - start.as_second() <= SHORT_LIFETIME_DAYS * DAY_SECONDS);
    if let Some(start) = start.filter(|start| barque_model::clock::is_future(now, *start)) {
        return Some(format!("is not valid before {} (is the clock right?)", format_time(start)));
    }
    let at = format_time(end);
    match (end.as_second() - now.as_second()).div_euclid(DAY_SECONDS) {
        ..0 => Some(format!("expired at {at}")),
        days if is_short || days >= NOTICE_DAYS => None,
        0 | 1 => Some(format!("expires at {at}")),
        days => Some(format!("expires in {days} days, at {at}")),
    }
}

/// As [`notice`], for a token that is a JWT.
fn token_notice(token: &str, now: Timestamp) -> Option<String> {
    let claims: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?).ok()?;
    let time = |claim: &str| Timestamp::from_second(claims[claim].as_i64()?).ok();
    notice(time("iat").or(Some(now)), time("exp")?, now)
}

/// What expires soon in a kubeconfig's context.
pub(crate) fn warnings(selected: &Selected, now: Timestamp) -> Vec<String> {
    // During a rotation the newer CA counts.
    let last_ca = inspect::all(selected.ca.as_deref().unwrap_or_default()).into_iter().max_by_key(|ca| ca.not_after);
    let own = selected.certificate.as_deref().and_then(inspect::first);
    let [last_ca, own] =
        [last_ca, own].map(|found| found.and_then(|it| notice(Some(it.not_before), it.not_after, now)));
    let token = selected.token.as_deref().and_then(|token| token_notice(token, now));
    let replace = "get a new kubeconfig (see docs/operate/certificates.md)";
    let rotate = "run `barque cluster rotate-ca`, or get a new kubeconfig if that was done";
    [("client certificate", own, replace), ("token", token, replace), ("CA", last_ca, rotate)]
        .into_iter()
        .filter_map(|(what, when, remedy)| Some(format!("the kubeconfig's {what} {}: {remedy}", when?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(number: i64) -> Timestamp {
        Timestamp::from_second(number * DAY_SECONDS).unwrap()
    }

    #[test]
    fn only_long_lived_credentials_are_announced() {
        let check = |end, now| notice(Some(day(0)), day(end), day(now)).unwrap_or_default();
        assert_eq!(check(365, 335), "");
        assert!(check(365, 336).starts_with("expires in 29 days, at 1971-01-01"));
        assert!(check(365, 364).starts_with("expires at "));
        assert_eq!(check(30, 29), "");
        assert!(check(30, 31).starts_with("expired at "));
    }

    #[test]
    fn a_jwt_tells_its_expiry() {
        let claims = serde_json::json!({"iat": 0, "exp": 90 * DAY_SECONDS});
        let token = format!("e30.{}.x", URL_SAFE_NO_PAD.encode(claims.to_string()));
        assert!(token_notice(&token, day(80)).unwrap().starts_with("expires in 10 days"));
        assert_eq!((token_notice(&token, day(10)), token_notice("abcdef.0123", day(80))), (None, None));
    }
}

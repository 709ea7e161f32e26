//! When an expiry is announced, and the warnings about the cluster's certificates and the kubeconfig in use.

use std::collections::{BTreeMap, BTreeSet};

use barque_api::validation::Fields as _;
use barque_model::k8s_openapi::jiff::Timestamp;
use barque_model::world::format_time;
use barque_outbound::kubeconfig::Selected;
use barque_pki::inspect;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

const DAY_SECONDS: i64 = 86_400;
/// An expiry is announced so many days before. What renews itself does so earlier.
pub const NOTICE_DAYS: i64 = 30;
/// A credential with no longer a lifetime is short-lived on purpose.
const SHORT_LIFETIME_DAYS: i64 = 45;
/// Agents and witnesses check in every five minutes; an older report may be of a replaced certificate.
const MAX_AGE_SECONDS: u64 = 900;
const MAX_LINES: usize = 8;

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

/// A certificate that expires soon, or is not valid now.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Overdue {
    /// What the user is told.
    pub line: String,
    /// The certificate's name, which stays the same while it runs out.
    pub subject: String,
    /// False if it has expired, or is from the future.
    pub is_valid: bool,
}

fn line(master: &str, certificate: &Value, now: Timestamp) -> Option<Overdue> {
    let time = |field: &str| certificate.text(field).parse::<Timestamp>().ok();
    let (start, end) = (time("notBefore"), time("notAfter")?);
    let when = notice(start, end, now)?;
    let (name, path) = (certificate.text("subject"), certificate.text("path"));
    let not_renewed = "it was not renewed; see docs/operate/certificates.md";
    let (subject, remedy) = match certificate.text("role") {
        "authority" => (format!("the CA {name}"), "run `barque cluster rotate-ca`"),
        "front-proxy-authority" => ("the CA of the front proxy".to_owned(), "replace it"),
        "agent" | "witness" => (format!("the certificate of {name}"), not_renewed),
        _ => (format!("{path} on {master}"), not_renewed),
    };
    let is_early = start.is_some_and(|start| barque_model::clock::is_future(now, start));
    // A machine without a real-time clock starts in the past. A new certificate would be from the past too.
    let remedy = if is_early { "synchronize the clocks; see docs/operate/clocks.md" } else { remedy };
    let is_valid = !is_early && end.as_second() >= now.as_second();
    Some(Overdue { line: format!("{subject} {when}: {remedy}"), subject, is_valid })
}

/// The certificates that expire soon, from the masters' responses to `/certificates`. If there are many, the last
/// entry stands for the others.
pub fn overdue_certificates(reports: &[Value], now: Timestamp) -> Vec<Overdue> {
    let mut found = BTreeSet::new();
    for report in reports {
        found.extend(report.list("certificates").iter().filter_map(|it| line(report.text("answeredBy"), it, now)));
    }
    // Of the masters' reports about one agent, the latest counts.
    let age = |shown: &Value| shown["secondsAgo"].as_u64().unwrap_or_default();
    let mut latest: BTreeMap<&str, &Value> = BTreeMap::new();
    for shown in reports.iter().flat_map(|report| report.list("agents").iter().chain(report.list("witnesses"))) {
        let known = latest.entry(shown.text("subject")).or_insert(shown);
        if age(shown) < age(known) {
            *known = shown;
        }
    }
    found.extend(latest.into_values().filter(|it| age(it) <= MAX_AGE_SECONDS).filter_map(|it| line("", it, now)));
    let more = found.len().saturating_sub(MAX_LINES);
    let more = (more > 0).then(|| Overdue {
        line: format!("{more} more certificates expire soon: see `barque cluster certs`"),
        subject: "others".to_owned(),
        is_valid: true,
    });
    found.into_iter().take(MAX_LINES).chain(more).collect()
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
    use serde_json::json;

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
    fn a_ca_from_the_future_is_blamed_on_the_clock() {
        let ca = json!({"role": "authority", "notBefore": day(3).to_string(), "notAfter": day(3650).to_string()});
        let said = line("m1", &ca, day(0)).unwrap().line;
        assert!(said.ends_with("(is the clock right?): synchronize the clocks; see docs/operate/clocks.md"), "{said}");
    }

    #[test]
    fn a_jwt_tells_its_expiry() {
        let claims = json!({"iat": 0, "exp": 90 * DAY_SECONDS});
        let token = format!("e30.{}.x", URL_SAFE_NO_PAD.encode(claims.to_string()));
        assert!(token_notice(&token, day(80)).unwrap().starts_with("expires in 10 days"));
        assert_eq!((token_notice(&token, day(10)), token_notice("abcdef.0123", day(80))), (None, None));
    }

    #[test]
    fn what_was_not_renewed_is_named_once() {
        let (soon, late) = ("2030-01-11T00:00:00Z", "2031-01-01T00:00:00Z");
        let own = |role: &str, start: &str| json!({"role": role, "subject": "s", "path": "/p", "notBefore": start, "notAfter": soon});
        let agent = |name: &str, end: &str, age: u64| json!({"role": "agent", "subject": name, "notAfter": end, "secondsAgo": age});
        let (long, short) = ("2029-01-01T00:00:00Z", "2029-12-31T00:00:00Z");
        let reports = [
            json!({"answeredBy": "m1", "certificates": [own("authority", long), own("master", short)],
                   "agents": [agent("renewed", soon, 200), agent("gone", soon, 9_000), agent("late", soon, 5)]}),
            json!({"answeredBy": "m2", "certificates": [own("authority", long), own("kubeconfig", long)],
                   "agents": [agent("renewed", late, 10)]}),
        ];
        let found = overdue_certificates(&reports, "2030-01-01T00:00:00Z".parse().unwrap());
        let found: Vec<String> = found.into_iter().map(|overdue| overdue.line).collect();
        let named: Vec<&str> = found.iter().map(|line| line.split_once(" expires in 10 days").unwrap().0).collect();
        assert_eq!(named, ["/p on m2", "the CA s", "the certificate of late"]);
    }
}

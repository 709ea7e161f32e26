//! The certificates that expire soon, from the masters' reports. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use barque_admin::expiry::notice;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::validation::Fields as _;
use serde_json::Value;

/// Agents and witnesses check in every five minutes; an older report may be of a replaced certificate.
const MAX_AGE_SECONDS: u64 = 900;
const MAX_LINES: usize = 8;

fn line(master: &str, certificate: &Value, now: Timestamp) -> Option<String> {
    let time = |field: &str| certificate.text(field).parse::<Timestamp>().ok();
    let when = notice(time("notBefore"), time("notAfter")?, now)?;
    let (subject, path) = (certificate.text("subject"), certificate.text("path"));
    let what = match certificate.text("role") {
        "authority" => return Some(format!("the CA {subject} {when}: run `barque cluster rotate-ca`")),
        "front-proxy-authority" => return Some(format!("the CA of the front proxy {when}: replace it")),
        "agent" | "witness" => format!("the certificate of {subject}"),
        _ => format!("{path} on {master}"),
    };
    Some(format!("{what} {when}: it was not renewed; see docs/operate/certificates.md"))
}

/// A line for each.
pub fn lines(reports: &[Value], now: Timestamp) -> Vec<String> {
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
    let more = (more > 0).then(|| format!("{more} more certificates expire soon: see `barque cluster certs`"));
    found.into_iter().take(MAX_LINES).chain(more).collect()
}

/// Names a master that trusts other CAs than the first.
pub fn disagreement(reports: &[Value]) -> Option<String> {
    fn trusted(report: &Value) -> BTreeSet<&str> {
        let cas = report.list("certificates").iter().filter(|it| it.text("role") == "authority");
        cas.map(|it| it.text("fingerprint")).collect()
    }
    let (first, others) = reports.split_first()?;
    let other = others.iter().find(|it| trusted(it) != trusted(first))?;
    Some(format!("{} trusts other CAs than {}", other.text("answeredBy"), first.text("answeredBy")))
}

/// When the first of the masters' CAs and certificates expires.
pub fn summary(reports: &[Value]) -> Option<String> {
    let days = reports.iter().flat_map(|report| report.list("certificates")).filter_map(|it| it["daysLeft"].as_i64());
    Some(format!("those of the masters are valid for at least {} days", days.min()?))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn masters_must_trust_the_same_cas() {
        let master = |name: &str, cas: &[&str]| {
            let cas: Vec<Value> = cas.iter().map(|it| json!({"role": "authority", "fingerprint": it})).collect();
            json!({"answeredBy": name, "certificates": cas})
        };
        assert_eq!(disagreement(&[master("m1", &["a", "b"]), master("m2", &["b", "a"])]), None);
        let apart = [master("m1", &["a"]), master("m2", &["a"]), master("m3", &["a", "b"])];
        assert_eq!(disagreement(&apart).unwrap(), "m3 trusts other CAs than m1");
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
        let found = lines(&reports, "2030-01-01T00:00:00Z".parse().unwrap());
        let named: Vec<&str> = found.iter().map(|line| line.split_once(" expires in 10 days").unwrap().0).collect();
        assert_eq!(named, ["/p on m2", "the CA s", "the certificate of late"]);
    }
}

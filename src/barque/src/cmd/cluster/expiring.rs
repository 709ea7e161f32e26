//! The lines of `barque cluster status` about certificates that expire soon.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use barque_admin::call::Options;
use barque_admin::expiry::notice;
use barque_admin::masters::url_of;
use barque_admin::remote::Remote;
use barque_admin::routes::GetCertificates;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::validation::Fields as _;
use barque_api::world::World;
use futures::future::join_all;
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(2);
/// Agents and witnesses check in every five minutes; an older report may be of a replaced certificate.
const MAX_AGE_SECONDS: u64 = 900;
const MAX_LINES: usize = 8;

/// Adds to the problems of a status document. Masters that do not respond, or refuse, are left out.
pub async fn add_to(status: &mut Value, remote: &Remote) {
    let found = find(status, remote).await.unwrap_or_default();
    if let Some(problems) = status.get_mut("problems").and_then(Value::as_array_mut) {
        problems.extend(found.into_iter().map(Value::from));
    }
}

/// A line for each certificate that expires soon; `None` if no master lists its certificates.
pub async fn find(status: &Value, remote: &Remote) -> Option<Vec<String>> {
    let reachable = status.list("members").iter().filter(|member| member["reachable"] == true);
    let masters: Vec<Remote> = reachable.filter_map(url_of).filter_map(|url| remote.at(url)).collect();
    let mut reports: Vec<Value> = join_all(masters.iter().map(fetch)).await.into_iter().flatten().collect();
    if reports.is_empty() {
        // `--server`, or only a load balancer is in reach.
        reports.extend(fetch(remote).await);
    }
    (!reports.is_empty()).then(|| lines(&reports, World::system().now()))
}

async fn fetch(master: &Remote) -> Option<Value> {
    master.call_with(GetCertificates {}, Options::once(TIMEOUT)).await.ok().map(|reply| reply.json)
}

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

fn lines(reports: &[Value], now: Timestamp) -> Vec<String> {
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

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

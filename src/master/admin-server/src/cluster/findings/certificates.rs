//! Whether the masters trust the same CAs, and how long their certificates last, from their reports. No I/O.

use std::collections::BTreeSet;

use barque_admin::expiry::{self, Overdue};
use barque_admin::findings::{Area, Finding, Severity};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::validation::Fields as _;
use serde_json::Value;

/// Names a master that trusts other CAs than the first.
pub fn disagreement(reports: &[Value]) -> Option<Finding> {
    fn trusted(report: &Value) -> BTreeSet<&str> {
        let cas = report.list("certificates").iter().filter(|it| it.text("role") == "authority");
        cas.map(|it| it.text("fingerprint")).collect()
    }
    let (first, others) = reports.split_first()?;
    let other = others.iter().find(|it| trusted(it) != trusted(first))?;
    let problem = format!("{} trusts other CAs than {}", other.text("answeredBy"), first.text("answeredBy"));
    let remedy = "run `barque cluster rotate-ca --all`, or with your own PKI give all masters the same CA file";
    Some(Finding::new(Area::Certificates, problem, remedy).coded("CaMismatch", Severity::Warning))
}

/// The certificates that expire soon, or are not valid now.
pub fn expiring(reports: &[Value], now: Timestamp) -> Vec<Finding> {
    let finding = |overdue: Overdue| {
        let severity = if overdue.is_valid { Severity::Warning } else { Severity::Critical };
        let finding = Finding::new(Area::Certificates, overdue.line, "see `barque cluster certs`");
        finding.coded("CertificateExpiring", severity).about(overdue.subject)
    };
    expiry::overdue_certificates(reports, now).into_iter().map(finding).collect()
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
    fn a_certificate_keeps_its_subject_while_it_runs_out() {
        let own = json!({"path": "/p", "notBefore": "2029-01-01T00:00:00Z", "notAfter": "2030-01-11T00:00:00Z"});
        let reports = [json!({"answeredBy": "m1", "certificates": [own]})];
        for (day, severity) in
            [("2028-01-01", Severity::Critical), ("2030-01-01", Severity::Warning), ("2030-01-12", Severity::Critical)]
        {
            let found = expiring(&reports, format!("{day}T00:00:00Z").parse().unwrap()).remove(0);
            assert_eq!((found.subject.as_str(), found.severity), ("/p on m1", severity));
        }
    }

    #[test]
    fn masters_must_trust_the_same_cas() {
        let master = |name: &str, cas: &[&str]| {
            let cas: Vec<Value> = cas.iter().map(|it| json!({"role": "authority", "fingerprint": it})).collect();
            json!({"answeredBy": name, "certificates": cas})
        };
        assert_eq!(disagreement(&[master("m1", &["a", "b"]), master("m2", &["b", "a"])]), None);
        let apart = [master("m1", &["a"]), master("m2", &["a"]), master("m3", &["a", "b"])];
        assert_eq!(disagreement(&apart).unwrap().problem, "m3 trusts other CAs than m1");
    }
}

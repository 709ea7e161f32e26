//! Whether the masters trust the same CAs, and how long their certificates last, from their reports. No I/O.

use std::collections::BTreeSet;

use barque_api::validation::Fields as _;
use serde_json::Value;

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
}

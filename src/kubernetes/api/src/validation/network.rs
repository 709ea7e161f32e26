//! Rules for Endpoints and EndpointSlices.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Fields, Path, Report, rules};
use crate::names;
use crate::object::Object;
use crate::status::FieldError;

const MAX_ENDPOINTS: usize = 1000;
const MAX_ADDRESSES: usize = 100;
const MAX_PORTS: usize = 20000;
/// Most zones, and most nodes, of the hints of an endpoint.
const MAX_HINTS: usize = 8;

/// Rules for Endpoints.
pub(crate) fn validate_endpoints(endpoints: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    let path = Path::root("subsets");
    for (at, subset) in endpoints.list("subsets").iter().enumerate() {
        let path = path.index(at);
        if subset.list("addresses").is_empty() && subset.list("notReadyAddresses").is_empty() {
            report.required(&path, "must specify `addresses` or `notReadyAddresses`");
        }
        for field in ["addresses", "notReadyAddresses"] {
            for (at, address) in subset.list(field).iter().enumerate() {
                let path = path.child(field);
                let path = path.index(at);
                let ip = address.text("ip");
                rules::ip(&mut report, ip, &path.child("ip"));
                // Zeros in front are told of once.
                if names::ip_address(ip).is_empty() || !names::ip_address(&names::without_zeros(ip)).is_empty() {
                    rules::routable_ip(&mut report, ip, &path.child("ip"));
                }
                endpoint_names(&mut report, address, &path);
            }
        }
        let ports = subset.list("ports");
        for (at, port) in ports.iter().enumerate() {
            let path = path.child("ports");
            let path = path.index(at);
            let name = port.text("name");
            if !name.is_empty() {
                report.all_invalid(&path.child("name"), name, names::dns_label(name));
            } else if ports.len() > 1 {
                report.required(&path.child("name"), "");
            }
            let number = port.int("port").unwrap_or_default();
            report.all_invalid(&path.child("port"), number, names::port_number(number));
            report.one_of(&path.child("protocol"), port.text("protocol"), rules::PROTOCOLS);
            rules::app_protocol(&mut report, port, &path);
        }
    }
    report.errors
}

fn endpoint_names(report: &mut Report, endpoint: &Value, path: &Path) {
    for (field, rule) in [("hostname", names::dns_label as fn(&str) -> Vec<String>), ("nodeName", names::dns_subdomain)]
    {
        if let Some(value) = endpoint.at(field).as_str() {
            report.all_invalid(&path.child(field), value, rule(value));
        }
    }
}

fn too_many(report: &mut Report, path: &Path, actual: usize, limit: usize) {
    if actual > limit {
        report.too_many(path, actual, limit);
    }
}

/// Rules for an EndpointSlice.
pub(crate) fn validate_slice(slice: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    let kind = slice.text(&["addressType"]);
    report.one_of(&Path::root("addressType"), kind, &["FQDN", "IPv4", "IPv6"]);
    let path = Path::root("endpoints");
    // Lists that are too long are not looked into.
    too_many(&mut report, &path, slice.list("endpoints").len(), MAX_ENDPOINTS);
    let endpoints = Some(slice.list("endpoints")).filter(|list| list.len() <= MAX_ENDPOINTS).unwrap_or_default();
    for (at, endpoint) in endpoints.iter().enumerate() {
        let path = path.index(at);
        let addresses = path.child("addresses");
        if endpoint.list("addresses").is_empty() {
            report.required(&addresses, "must contain at least 1 address");
        }
        too_many(&mut report, &addresses, endpoint.list("addresses").len(), MAX_ADDRESSES);
        for (at, address) in endpoint.texts("addresses").enumerate() {
            match kind {
                "IPv4" | "IPv6" => address_of_family(&mut report, kind, address, &addresses, at),
                "FQDN" => report.named(&addresses.index(at), address, names::domain_name),
                _ => {}
            }
        }
        endpoint_names(&mut report, endpoint, &path);
        topology(&mut report, endpoint, &path);
    }
    let path = Path::root("ports");
    too_many(&mut report, &path, slice.list("ports").len(), MAX_PORTS);
    let ports = Some(slice.list("ports")).filter(|list| list.len() <= MAX_PORTS).unwrap_or_default();
    let mut seen = BTreeSet::new();
    for (at, port) in ports.iter().enumerate() {
        let path = path.index(at);
        let name = port.text("name");
        if !name.is_empty() {
            report.all_invalid(&path.child("name"), name, names::dns_label(name));
        }
        if !seen.insert(name) {
            report.duplicate(&path.child("name"), name);
        }
        if !rules::PROTOCOLS.contains(&port.text("protocol")) {
            report.not_supported(&path.child("protocol"), port.text("protocol"), rules::PROTOCOLS);
        }
        rules::app_protocol(&mut report, port, &path);
    }
    report.errors
}

/// An address that traffic may be sent to, of the family that its slice is of.
fn address_of_family(report: &mut Report, family: &str, address: &str, list: &Path, at: usize) {
    let path = list.index(at);
    let texts = if family == "IPv6" { names::canonical_ip(address) } else { names::strict_ip(address) };
    if !texts.is_empty() {
        return report.all_invalid(&path, address, texts);
    }
    if address.contains(':') != (family == "IPv6") {
        report.invalid(list, address, &format!("must be an {family} address"));
    }
    rules::routable_ip(report, address, &path);
}

/// Who should send traffic to an endpoint.
fn topology(report: &mut Report, endpoint: &Value, path: &Path) {
    let hints = endpoint.at("hints");
    let at = path.child("hints");
    for (field, rule) in
        [("forZones", names::label_value as fn(&str) -> Vec<String>), ("forNodes", names::dns_subdomain)]
    {
        let at = at.child(field);
        if hints.list(field).len() > MAX_HINTS {
            return too_many(report, &at, hints.list(field).len(), MAX_HINTS);
        }
        let mut seen = BTreeSet::new();
        for (index, hint) in hints.list(field).iter().enumerate() {
            let (name, at) = (hint.text("name"), at.index(index));
            if !seen.insert(name) {
                report.duplicate(&at.child("name"), name);
            }
            report.all_invalid(&at.child("name"), name, rule(name));
        }
    }
}

/// The address type of an EndpointSlice never changes.
pub(crate) fn validate_slice_update(new: &Object, old: &Object) -> Vec<FieldError> {
    let mut report = Report::default();
    report.immutable(&Path::root("addressType"), new.at("addressType"), old.at("addressType"));
    report.errors
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{object, texts};

    #[test]
    fn addresses_of_slices() {
        let slice = |kind: &str, address: &str| {
            let endpoints = json!([{"addresses": [address]}]);
            let ports = json!([{"name": "", "protocol": "TCP", "port": 0}]);
            texts(validate_slice(&object(json!({"addressType": kind, "endpoints": endpoints, "ports": ports}))))
        };
        for (kind, address) in [("IPv4", "10.0.0.1"), ("IPv6", "2001:db8::1"), ("FQDN", "a.example.")] {
            assert_eq!(slice(kind, address), Vec::<String>::new(), "{address}");
        }
        for (kind, address, expected) in [
            ("IPv4", "2001:db8::1", "addresses: Invalid value: \"2001:db8::1\": must be an IPv4 address"),
            (
                "IPv6",
                "2001:DB8::1",
                "addresses[0]: Invalid value: \"2001:DB8::1\": must be in canonical form (\"2001:db8::1\")",
            ),
            ("IPv6", "10.0.0.1", "addresses: Invalid value: \"10.0.0.1\": must be an IPv6 address"),
            (
                "IPv4",
                "a",
                "addresses[0]: Invalid value: \"a\": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)",
            ),
            (
                "FQDN",
                "a",
                "addresses[0]: Invalid value: \"a\": should be a domain with at least two segments separated by dots",
            ),
        ] {
            assert_eq!(slice(kind, address), [format!("endpoints[0].{expected}")]);
        }
        let unknown = slice("X", "whatever it is");
        assert_eq!(unknown, ["addressType: Unsupported value: \"X\": supported values: \"FQDN\", \"IPv4\", \"IPv6\""]);
    }
}

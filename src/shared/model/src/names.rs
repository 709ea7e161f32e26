//! Rules for names, labels and other words of the API, with the texts that
//! Kubernetes answers. Every function gives the list of problems; an empty
//! list means the value is fine.
//!
//! Rules and texts: `k8s.io/apimachinery/pkg/util/validation` and
//! `pkg/api/validate/content`. Matching is written by hand: these checks run
//! on every write.

use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

use crate::networks::Network;

/// Most bytes of a DNS label.
pub const LABEL_MAX: usize = 63;
/// Most bytes of a DNS subdomain.
pub const SUBDOMAIN_MAX: usize = 253;

const DNS_LABEL: &str = "[a-z0-9]([-a-z0-9]*[a-z0-9])?";
const DNS_LABEL_TEXT: &str = "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character";
const SUBDOMAIN: &str = r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*";
const SUBDOMAIN_TEXT: &str = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character";
const WILDCARD_TEXT: &str = "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which must consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric character";
const SUBDOMAIN_UNDERSCORE: &str = r"_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?(\._?[a-z0-9]([-_a-z0-9]*[a-z0-9])?)*";
const SUBDOMAIN_UNDERSCORE_TEXT: &str = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '_', '-' or '.', and must start and end with an alphanumeric character";
const LABEL_1035: &str = "[a-z]([-a-z0-9]*[a-z0-9])?";
const LABEL_1035_TEXT: &str = "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, and end with an alphanumeric character";
const LABEL_KEY: &str = "([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]";
const LABEL_KEY_TEXT: &str =
    "must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character";
const LABEL_VALUE: &str = "(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?";
const LABEL_VALUE_TEXT: &str = "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character";
const EMPTY: &str = "must be non-empty";
const MAPPED_ADDRESS: &str = "must not be an IPv4-mapped IPv6 address";
const MAPPED_NETWORK: &str = "must not have an IPv4-mapped IPv6 address";
const BITS_BEYOND: &str = "must not have bits set beyond the prefix length";
const ZEROS_IN_NETWORK: &str = "must not have leading 0s in IP or prefix length";

/// What is wrong with addresses and networks that were allowed once.
pub const AMBIGUOUS: &[&str] = &[MAPPED_ADDRESS, MAPPED_NETWORK, BITS_BEYOND, ZEROS_IN_NETWORK];

/// `text (e.g. 'a',  or 'b', regex used for validation is '...')`.
fn regex_error(text: &str, regex: &str, examples: &[&str]) -> String {
    if examples.is_empty() {
        return format!("{text} (regex used for validation is '{regex}')");
    }
    let examples: Vec<String> = examples.iter().map(|e| format!("'{e}', ")).collect();
    format!("{text} (e.g. {}regex used for validation is '{regex}')", examples.join(" or "))
}

/// `must be no more than <limit> characters`.
#[must_use]
pub fn max_len_error(limit: usize) -> String {
    format!("must be no more than {limit} characters")
}

/// Of the keys and values of labels, upstream says it in these words.
fn max_bytes_error(limit: usize) -> String {
    format!("must be no more than {limit} bytes")
}

/// `must be between <low> and <high>, inclusive`.
#[must_use]
pub fn range_error(low: i64, high: i64) -> String {
    format!("must be between {low} and {high}, inclusive")
}

fn lower_or_digit(b: u8) -> bool {
    b.is_ascii_lowercase() || b.is_ascii_digit()
}

/// `first` holds for both ends and `inner` for all that is between.
fn ends_and_inner(value: &str, end: fn(u8) -> bool, inner: fn(u8) -> bool) -> bool {
    match value.as_bytes() {
        [] => false,
        [one] => end(*one),
        [first, middle @ .., last] => end(*first) && end(*last) && middle.iter().all(|b| inner(*b)),
    }
}

fn matches_label(value: &str) -> bool {
    ends_and_inner(value, lower_or_digit, |b| lower_or_digit(b) || b == b'-')
}

fn matches_subdomain(value: &str) -> bool {
    value.split('.').all(matches_label)
}

fn matches_key(value: &str) -> bool {
    ends_and_inner(value, |b| b.is_ascii_alphanumeric(), |b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
}

/// An RFC 1123 label: names of containers, namespaces, ports of Services.
#[must_use]
pub fn dns_label(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if value.len() > LABEL_MAX {
        errors.push(max_len_error(LABEL_MAX));
    }
    if !matches_label(value) {
        errors.push(if matches_subdomain(value) {
            "must not contain dots".to_owned()
        } else {
            regex_error(DNS_LABEL_TEXT, DNS_LABEL, &["my-name", "123-abc"])
        });
    }
    errors
}

/// An RFC 1123 subdomain: names of most objects.
#[must_use]
pub fn dns_subdomain(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if value.len() > SUBDOMAIN_MAX {
        errors.push(max_len_error(SUBDOMAIN_MAX));
    }
    if !matches_subdomain(value) {
        errors.push(regex_error(SUBDOMAIN_TEXT, SUBDOMAIN, &["example.com"]));
    }
    errors
}

/// `*.` and a subdomain: hosts of Ingresses.
#[must_use]
pub fn wildcard_subdomain(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if value.len() > SUBDOMAIN_MAX {
        errors.push(max_len_error(SUBDOMAIN_MAX));
    }
    if !value.strip_prefix("*.").is_some_and(matches_subdomain) {
        errors.push(regex_error(WILDCARD_TEXT, &format!(r"\*\.{SUBDOMAIN}"), &["*.example.com"]));
    }
    errors
}

/// A domain of at least two labels, with or without the dot of the root:
/// where an endpoint is.
#[must_use]
pub fn domain_name(value: &str) -> Vec<String> {
    let value = value.strip_suffix('.').unwrap_or(value);
    let errors = dns_subdomain(value);
    if !errors.is_empty() {
        return vec![errors.join(",")];
    }
    if !value.contains('.') {
        return vec!["should be a domain with at least two segments separated by dots".to_owned()];
    }
    let long = value.split('.').map(dns_label).find(|errors| !errors.is_empty());
    long.map(|errors| vec![errors.join(",")]).unwrap_or_default()
}

/// A domain of at least three labels: names of webhooks. The rules of the
/// domain are one text.
#[must_use]
pub fn fully_qualified_name(value: &str) -> Vec<String> {
    let errors = dns_subdomain(value);
    if !errors.is_empty() {
        return vec![errors.join(",")];
    }
    if value.split('.').count() < 3 {
        return vec!["should be a domain with at least three segments separated by dots".to_owned()];
    }
    Vec::new()
}

/// The path of a URL, without its first slash.
#[must_use]
pub fn http_path(value: &str) -> Vec<String> {
    let good =
        !value.is_empty() && value.bytes().all(|b| b.is_ascii_alphanumeric() || b"/-._~%!$&'()*+,;=:".contains(&b));
    if good { Vec::new() } else { vec![regex_error("Invalid path", r"[A-Za-z0-9/\-._~%!$&'()*+,;=:]+", &[])] }
}

/// A subdomain whose labels may contain underscores: DNS search paths.
#[must_use]
pub fn dns_subdomain_with_underscore(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if value.len() > SUBDOMAIN_MAX {
        errors.push(max_len_error(SUBDOMAIN_MAX));
    }
    let good = value.split('.').all(|label| {
        let label = label.strip_prefix('_').unwrap_or(label);
        ends_and_inner(label, lower_or_digit, |b| lower_or_digit(b) || b == b'-' || b == b'_')
    });
    if !good {
        errors.push(regex_error(SUBDOMAIN_UNDERSCORE_TEXT, SUBDOMAIN_UNDERSCORE, &["example.com"]));
    }
    errors
}

/// An RFC 1035 label: names of Services.
#[must_use]
pub fn dns_1035_label(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if value.len() > LABEL_MAX {
        errors.push(max_len_error(LABEL_MAX));
    }
    if !(matches_label(value) && value.starts_with(|c: char| c.is_ascii_lowercase())) {
        errors.push(regex_error(LABEL_1035_TEXT, LABEL_1035, &["my-name", "abc-123"]));
    }
    errors
}

/// The key of a label, an annotation, a taint...: `[prefix/]name`.
#[must_use]
pub fn qualified_name(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    let examples = ["MyName", "my.name", "123-abc"];
    let mut parts = value.split('/');
    let first = parts.next().unwrap_or_default();
    let name = match (parts.next(), parts.next()) {
        (None, _) => first,
        (Some(name), None) => {
            if first.is_empty() {
                errors.push(format!("prefix part {EMPTY}"));
            } else {
                if first.len() > SUBDOMAIN_MAX {
                    errors.push(format!("prefix part {}", max_bytes_error(SUBDOMAIN_MAX)));
                }
                if !matches_subdomain(first) {
                    errors.push(format!("prefix part {}", regex_error(SUBDOMAIN_TEXT, SUBDOMAIN, &["example.com"])));
                }
            }
            name
        }
        (Some(_), Some(_)) => {
            return vec![format!(
                "a valid label key {} with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')",
                regex_error(LABEL_KEY_TEXT, LABEL_KEY, &examples)
            )];
        }
    };
    if name.is_empty() {
        errors.push(format!("name part {EMPTY}"));
    } else if name.len() > LABEL_MAX {
        errors.push(format!("name part {}", max_bytes_error(LABEL_MAX)));
    }
    if !matches_key(name) {
        errors.push(format!("name part {}", regex_error(LABEL_KEY_TEXT, LABEL_KEY, &examples)));
    }
    errors
}

/// The value of a label.
#[must_use]
pub fn label_value(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if value.len() > LABEL_MAX {
        errors.push(max_bytes_error(LABEL_MAX));
    }
    if !value.is_empty() && !matches_key(value) {
        errors.push(regex_error(LABEL_VALUE_TEXT, LABEL_VALUE, &["MyValue", "my_value", "12345"]));
    }
    errors
}

/// The name of a container's port (IANA service name, lower case).
#[must_use]
pub fn port_name(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if value.len() > 15 {
        errors.push(max_len_error(15));
    }
    if value.is_empty() || !value.bytes().all(|b| lower_or_digit(b) || b == b'-') {
        errors.push("must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)".to_owned());
    }
    if !value.bytes().any(|b| b.is_ascii_lowercase()) {
        errors.push("must contain at least one letter (a-z)".to_owned());
    }
    if value.contains("--") {
        errors.push("must not contain consecutive hyphens".to_owned());
    }
    if value.starts_with('-') || value.ends_with('-') {
        errors.push("must not begin or end with a hyphen".to_owned());
    }
    errors
}

/// A port number.
#[must_use]
pub fn port_number(value: i64) -> Vec<String> {
    if (1..=65535).contains(&value) { Vec::new() } else { vec![range_error(1, 65535)] }
}

/// The name of an environment variable: any printable ASCII except `=`.
#[must_use]
pub fn env_var_name(value: &str) -> Vec<String> {
    if value.is_empty() {
        return vec![format!("environment variable name {EMPTY}")];
    }
    if value.chars().all(|c| (' '..='~').contains(&c) && c != '=') {
        Vec::new()
    } else {
        vec![
            "a valid environment variable name must consist only of printable ASCII characters other than '='"
                .to_owned(),
        ]
    }
}

/// The key of an entry in a ConfigMap or Secret.
#[must_use]
pub fn config_key(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if value.len() > SUBDOMAIN_MAX {
        errors.push(max_len_error(SUBDOMAIN_MAX));
    }
    if value.is_empty() || !value.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b)) {
        errors.push(regex_error(
            "a valid config key must consist of alphanumeric characters, '-', '_' or '.'",
            "[-._a-zA-Z0-9]+",
            &["key.name", "KEY_NAME", "key-name"],
        ));
    }
    if value == "." {
        errors.push("must not be '.'".to_owned());
    } else if value == ".." {
        errors.push("must not be '..'".to_owned());
    } else if value.starts_with("..") {
        errors.push("must not start with '..'".to_owned());
    }
    errors
}

/// The name of an HTTP header.
#[must_use]
pub fn http_header_name(value: &str) -> Vec<String> {
    if !value.is_empty() && value.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
        return Vec::new();
    }
    vec![regex_error(
        "a valid HTTP header must consist of alphanumeric characters or '-'",
        "[-A-Za-z0-9]+",
        &["X-Header-Name"],
    )]
}

/// A percentage, as in `25%`.
#[must_use]
pub fn percent(value: &str) -> Vec<String> {
    if value.strip_suffix('%').is_some_and(|n| !n.is_empty() && n.bytes().all(|b| b.is_ascii_digit())) {
        return Vec::new();
    }
    vec![regex_error(
        "a valid percent string must be a numeric string followed by an ending '%'",
        "[0-9]+%",
        &["1%", "93%"],
    )]
}

/// What may stand as one segment of a URL path: the least that any name must
/// be, custom resources' included.
#[must_use]
pub fn path_segment(value: &str) -> Vec<String> {
    match value {
        "." => return vec!["may not be '.'".to_owned()],
        ".." => return vec!["may not be '..'".to_owned()],
        _ => {}
    }
    ["/", "%"].iter().filter(|c| value.contains(**c)).map(|c| format!("may not contain '{c}'")).collect()
}

/// The reason of a `metav1.Condition`.
#[must_use]
pub fn condition_reason(value: &str) -> Vec<String> {
    let good = value.starts_with(|c: char| c.is_ascii_alphabetic())
        && !value.ends_with([',', ':'])
        && value.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b',' | b':'));
    if good {
        return Vec::new();
    }
    vec![regex_error(
        "a condition reason must start with alphabetic character, optionally followed by a string of alphanumeric \
         characters or '_,:', and must end with an alphanumeric character or '_'",
        "[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?",
        &["my_name", "MY_NAME", "MyName", "ReasonA,ReasonB", "ReasonA:ReasonB"],
    )]
}

/// A C identifier.
#[must_use]
pub fn c_identifier(value: &str) -> Vec<String> {
    let good = value.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && value.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
    if good {
        return Vec::new();
    }
    vec![regex_error(
        "a valid C identifier must start with alphabetic character or '_', followed by a string of alphanumeric characters or '_'",
        "[A-Za-z_][A-Za-z0-9_]*",
        &["my_name", "MY_NAME", "MyName"],
    )]
}

/// An IPv4 or IPv6 address.
#[must_use]
pub fn ip_address(value: &str) -> Vec<String> {
    if value.parse::<IpAddr>().is_ok() {
        return Vec::new();
    }
    vec!["must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)".to_owned()]
}

/// A network in CIDR notation.
#[must_use]
pub fn cidr(value: &str) -> Vec<String> {
    if value.parse::<Network>().is_ok() {
        return Vec::new();
    }
    vec!["must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)".to_owned()]
}

/// An IPv4 address without the zeros that make some programs read its numbers
/// as octal ones.
pub fn without_zeros(address: &str) -> String {
    let number = |part: &str| match part.trim_start_matches('0') {
        "" if !part.is_empty() => "0".to_owned(),
        rest => rest.to_owned(),
    };
    address.split('.').map(number).collect::<Vec<_>>().join(".")
}

/// An address that no two programs read differently.
#[must_use]
pub fn strict_ip(value: &str) -> Vec<String> {
    match value.parse::<IpAddr>() {
        Ok(IpAddr::V6(v6)) if v6.to_ipv4_mapped().is_some() => vec![MAPPED_ADDRESS.to_owned()],
        Ok(_) => Vec::new(),
        Err(_) if without_zeros(value).parse::<Ipv4Addr>().is_ok() => vec!["must not have leading 0s".to_owned()],
        Err(_) => ip_address(value),
    }
}

/// A network in CIDR notation that no two programs read differently.
#[must_use]
pub fn strict_cidr(value: &str) -> Vec<String> {
    let (address, bits) = value.split_once('/').unwrap_or((value, ""));
    let (Ok(address), Ok(network)) = (address.parse::<IpAddr>(), value.parse::<Network>()) else {
        let has_zeros = cidr(&format!("{}/{bits}", without_zeros(address))).is_empty();
        return if has_zeros { vec![ZEROS_IN_NETWORK.to_owned()] } else { cidr(value) };
    };
    let is_mapped = matches!(address, IpAddr::V6(v6) if v6.to_ipv4_mapped().is_some());
    let text = if bits.len() > 1 && bits.starts_with('0') {
        ZEROS_IN_NETWORK
    } else if is_mapped {
        MAPPED_NETWORK
    } else if network.nth(0) != address {
        BITS_BEYOND
    } else {
        return Vec::new();
    };
    vec![text.to_owned()]
}

/// What is wrong with a value, if only that the server writes it differently.
fn canonical<T: FromStr + Display>(value: &str, errors: Vec<String>) -> Vec<String> {
    match value.parse::<T>().map(|parsed| parsed.to_string()) {
        Ok(written) if errors.is_empty() && written != value => {
            vec![format!("must be in canonical form ({written:?})")]
        }
        _ => errors,
    }
}

/// An address as it is written by the server: names of IPAddresses.
#[must_use]
pub fn canonical_ip(value: &str) -> Vec<String> {
    canonical::<IpAddr>(value, strict_ip(value))
}

/// A network as it is written by the server.
#[must_use]
pub fn canonical_cidr(value: &str) -> Vec<String> {
    canonical::<Network>(value, strict_cidr(value))
}

/// What is said of an address that is accepted, but written unusually.
#[must_use]
pub fn unusual_ip(value: &str) -> Option<String> {
    let usual = match value.parse::<IpAddr>() {
        Ok(address @ IpAddr::V6(v6)) if v6.to_ipv4_mapped().is_none() => {
            let usual = address.to_string();
            let text = || format!("IPv6 address {value:?} should be in RFC 5952 canonical format ({usual:?})");
            return (usual != value).then(text);
        }
        Ok(address) => address.to_canonical().to_string(),
        Err(_) => without_zeros(value).parse::<Ipv4Addr>().ok()?.to_string(),
    };
    let fate = "will be considered invalid in a future Kubernetes release";
    (usual != value).then(|| format!("non-standard IP address {value:?} {fate}: use {usual:?}"))
}

/// As [`unusual_ip`], of a network.
#[must_use]
pub fn unusual_cidr(value: &str) -> Option<String> {
    let usual = value.parse::<Network>().ok()?.to_string();
    (usual != value && strict_cidr(value).is_empty())
        .then(|| format!("IPv6 CIDR value {value:?} should be in RFC 5952 canonical format ({usual:?})"))
}

/// A processor architecture as Kubernetes names it, which is as Go does.
#[must_use]
pub fn architecture(name: &str) -> &str {
    match name {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "armv7l" => "arm",
        other => other,
    }
}

/// The tag of an image reference: `latest` when it has neither tag nor digest,
/// "" when it has a digest only or cannot be read.
#[must_use]
pub fn image_tag(reference: &str) -> &str {
    let (name, digest) = reference.split_once('@').map_or((reference, None), |(name, digest)| (name, Some(digest)));
    let is_id = reference.len() == 64 && reference.bytes().all(|b| b.is_ascii_hexdigit());
    if is_id || !image_name_is_sane(name) || digest.is_some_and(|d| !digest_is_sane(d)) {
        return "";
    }
    let last = name.rsplit_once('/').map_or(name, |(_, last)| last);
    match (last.split_once(':'), digest) {
        (Some((_, tag)), _) => tag,
        (None, None) => "latest",
        (None, Some(_)) => "",
    }
}

fn digest_is_sane(digest: &str) -> bool {
    digest.split_once(':').is_some_and(|(algorithm, hex)| {
        !algorithm.is_empty() && hex.len() >= 32 && hex.bytes().all(|b| b.is_ascii_hexdigit())
    })
}

fn image_name_is_sane(name: &str) -> bool {
    let (path, tag) = match name.rfind(':') {
        Some(at) if !name[at..].contains('/') => (&name[..at], Some(&name[at + 1..])),
        _ => (name, None),
    };
    let tag_fits = tag.is_none_or(|tag| {
        !tag.is_empty()
            && tag.len() <= 128
            && !tag.starts_with(['.', '-'])
            && tag.bytes().all(|b| b.is_ascii_alphanumeric() || b"_.-".contains(&b))
    });
    let component = |part: &str| ends_and_inner(part, lower_or_digit, |b| lower_or_digit(b) || b"._-".contains(&b));
    let host =
        |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || b".-:[]_".contains(&b));
    let mut parts = path.split('/');
    let first = parts.next().unwrap_or_default();
    let rest: Vec<&str> = parts.collect();
    // The limit is for the path in the registry, where a name alone lies in `library/`.
    let length = match path.split_once('/') {
        None => "library/".len() + path.len(),
        Some((_, inner)) if first == "localhost" || first.contains(['.', ':']) => inner.len(),
        Some(_) => path.len(),
    };
    length <= 255
        && tag_fits
        && rest.iter().all(|p| component(p))
        && if rest.is_empty() { component(first) } else { host(first) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subdomains_and_labels() {
        for good in ["a", "a-b", "a.b", "1.2", "my-pod-5d4f8", "a.b-c.d"] {
            assert!(dns_subdomain(good).is_empty(), "{good}");
        }
        for bad in ["", "A", "-a", "a-", "a..b", ".a", "a.", "a_b", "a/b", "ü"] {
            assert_eq!(dns_subdomain(bad).len(), 1, "{bad}");
        }
        assert_eq!(
            dns_subdomain("A"),
            [
                "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')"
            ]
        );
        assert_eq!(dns_subdomain(&"a".repeat(254)), ["must be no more than 253 characters"]);
        assert_eq!(dns_label("a.b"), ["must not contain dots"]);
        assert_eq!(
            dns_label("A"),
            [
                "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')"
            ]
        );
        assert_eq!(dns_1035_label("1a").len(), 1);
        assert!(dns_1035_label("a1").is_empty());
        assert!(dns_subdomain_with_underscore("_tcp.a_b.c").is_empty());
    }

    #[test]
    fn keys_and_values_of_labels() {
        for good in ["a", "A.b_c-d", "example.com/a", "k8s.io/A1"] {
            assert!(qualified_name(good).is_empty(), "{good}");
        }
        assert_eq!(qualified_name("/a"), ["prefix part must be non-empty"],);
        assert_eq!(qualified_name("a/")[0], "name part must be non-empty");
        assert!(qualified_name("a/b/c")[0].starts_with("a valid label key must consist of"));
        assert!(qualified_name("A/b")[0].starts_with("prefix part a lowercase RFC 1123 subdomain"));
        assert_eq!(qualified_name(&"a".repeat(64)), ["name part must be no more than 63 bytes"]);
        assert!(label_value("").is_empty());
        assert!(label_value("a_b.c-D").is_empty());
        assert_eq!(label_value("-a").len(), 1);
    }

    #[test]
    fn other_words() {
        assert!(port_name("http-2").is_empty());
        assert_eq!(port_name("8080"), ["must contain at least one letter (a-z)"]);
        assert_eq!(port_name("a--b-").len(), 2);
        assert_eq!(port_number(0), ["must be between 1 and 65535, inclusive"]);
        assert!(env_var_name("a b.c-1").is_empty());
        assert!(env_var_name("1A").is_empty());
        assert_eq!(env_var_name("a=b").len(), 1);
        assert_eq!(env_var_name("ä").len(), 1);
        assert_eq!(config_key(".."), ["must not be '..'"]);
        assert_eq!(config_key("..a"), ["must not start with '..'"]);
        assert!(config_key("a.properties").is_empty());
        assert_eq!(path_segment("a/b%c"), ["may not contain '/'", "may not contain '%'"]);
        assert_eq!((architecture("x86_64"), architecture("riscv64")), ("amd64", "riscv64"));
        assert!(cidr("10.0.0.0/8").is_empty());
        assert!(!cidr("10.0.0.0/33").is_empty());
        assert!(!cidr("10.0.0.0").is_empty());
        assert!(canonical_ip("2001:db8::1").is_empty());
        assert_eq!(canonical_ip("2001:DB8::1"), ["must be in canonical form (\"2001:db8::1\")"]);
        assert!(canonical_cidr("10.0.0.0/8").is_empty());
        assert_eq!(canonical_cidr("10.0.0.0/08"), ["must not have leading 0s in IP or prefix length"]);
        assert!(wildcard_subdomain("*.a.b").is_empty());
        assert_eq!(wildcard_subdomain("*").len(), 1);
        assert!(fully_qualified_name("a.b.c").is_empty());
        assert_eq!(fully_qualified_name("a.b").len(), 1);
        assert!(http_path("a/b").is_empty());
    }

    #[test]
    fn addresses_and_networks() {
        assert!(strict_ip("10.0.0.1").is_empty() && strict_ip("2001:DB8::1").is_empty());
        assert_eq!(strict_ip("::ffff:10.0.0.1"), ["must not be an IPv4-mapped IPv6 address"]);
        assert_eq!(strict_ip("010.0.0.001"), ["must not have leading 0s"]);
        assert_eq!((strict_ip("10.0.0"), strict_ip("")), (ip_address("x"), ip_address("x")));
        assert_eq!(canonical_ip("2001:DB8::1"), ["must be in canonical form (\"2001:db8::1\")"]);
        assert!(strict_cidr("10.0.0.0/8").is_empty() && strict_cidr("::/0").is_empty());
        assert!(cidr("10.0.0.1/8").is_empty(), "an address in its network");
        assert_eq!(strict_cidr("10.0.0.1/8"), ["must not have bits set beyond the prefix length"]);
        for zeros in ["10.0.0.0/08", "010.0.0.0/8"] {
            assert_eq!(strict_cidr(zeros), ["must not have leading 0s in IP or prefix length"]);
        }
        assert_eq!(strict_cidr("::ffff:10.0.0.1/104"), ["must not have an IPv4-mapped IPv6 address"]);
        assert_eq!((strict_cidr("10.0.0.0"), strict_cidr("10.0.0.0/33")), (cidr("x"), cidr("x")));
        assert_eq!(canonical_cidr("2001:DB8::/32"), ["must be in canonical form (\"2001:db8::/32\")"]);
    }

    #[test]
    fn unusual_addresses_are_told_their_usual_form() {
        for (value, usual) in
            [("2001:DB8::1", "2001:db8::1"), ("10.0.0.01", "10.0.0.1"), ("::ffff:10.0.0.1", "10.0.0.1")]
        {
            assert!(unusual_ip(value).is_some_and(|text| text.contains(&format!("{usual:?}"))), "{value}");
            assert_eq!(unusual_ip(usual), None);
        }
        assert_eq!((unusual_ip("None"), unusual_cidr("10.0.0.0/8"), unusual_cidr("2001:db8::/64")), (None, None, None));
        assert!(unusual_cidr("2001:DB8::/64").is_some());
    }

    #[test]
    fn domain_names() {
        assert!(domain_name("a.example").is_empty() && domain_name("a.example.").is_empty());
        assert_eq!(domain_name("a"), ["should be a domain with at least two segments separated by dots"]);
        assert_eq!(domain_name(&format!("a.{}", "b".repeat(64))), ["must be no more than 63 characters"]);
    }

    #[test]
    fn images() {
        let digest = format!("a@sha256:{}", "0a".repeat(32));
        for (reference, tag) in [
            ("nginx", "latest"),
            ("nginx:1.25", "1.25"),
            ("localhost:5000/a/b", "latest"),
            ("localhost:5000/a/b:v1", "v1"),
            (digest.as_str(), ""),
            ("", ""),
            ("Nginx", ""),
            ("a:", ""),
            ("a@sha256:xyz", ""),
        ] {
            assert_eq!(image_tag(reference), tag, "{reference}");
        }
        for (length, tag) in [(63, "latest"), (64, ""), (247, "latest"), (248, "")] {
            assert_eq!(image_tag(&"a".repeat(length)), tag, "{length}");
        }
    }
}

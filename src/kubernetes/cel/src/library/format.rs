//! Named formats: `format.dns1123Label().validate(x)`.
//!
//! Source: `k8s.io/apiserver/pkg/cel/library/format.go`.

use std::sync::OnceLock;

use ::regex::Regex;

use super::{regex, time};
use crate::library::url::Url;

/// Problems that a validation reports at most.
const MAX_PROBLEMS: usize = 10;
/// Longest regular expression that costs assume.
pub(crate) const MAX_REGEX_SIZE: u64 = 128;

/// A format with a name.
#[derive(Debug)]
pub struct NamedFormat {
    /// The name.
    pub name: &'static str,
    /// Length of its regular expression, for costs.
    pub regex_size: u64,
    check: fn(&str) -> Vec<String>,
}

impl PartialEq for NamedFormat {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl NamedFormat {
    /// The problems of a text; none if it is of the format.
    pub(crate) fn problems(&self, text: &str) -> Vec<String> {
        let mut problems = (self.check)(text);
        problems.truncate(MAX_PROBLEMS);
        problems
    }
}

const FORMATS: &[NamedFormat] = &[
    NamedFormat { name: "dns1123Label", regex_size: 30, check: dns1123_label },
    NamedFormat { name: "dns1123Subdomain", regex_size: 60, check: dns1123_subdomain },
    NamedFormat { name: "dns1035Label", regex_size: 30, check: dns1035_label },
    NamedFormat { name: "qualifiedName", regex_size: 60, check: qualified_name },
    NamedFormat { name: "dns1123LabelPrefix", regex_size: 30, check: |text| dns1123_label(&prefix(text)) },
    NamedFormat { name: "dns1123SubdomainPrefix", regex_size: 60, check: |text| dns1123_subdomain(&prefix(text)) },
    NamedFormat { name: "dns1035LabelPrefix", regex_size: 30, check: |text| dns1035_label(&prefix(text)) },
    NamedFormat { name: "labelValue", regex_size: 40, check: label_value },
    NamedFormat { name: "uri", regex_size: 1, check: uri },
    NamedFormat { name: "uuid", regex_size: 100, check: uuid },
    NamedFormat { name: "byte", regex_size: 1, check: byte },
    NamedFormat { name: "date", regex_size: 1, check: date },
    NamedFormat { name: "datetime", regex_size: 1, check: date_time },
];

/// A format by its name.
pub(crate) fn named(name: &str) -> Option<&'static NamedFormat> {
    FORMATS.iter().find(|format| format.name == name)
}

/// Whether a text has the format that OpenAPI calls `byte`, `date`, `datetime`,
/// `duration`, `uri` or `uuid`.
#[must_use]
pub fn has_format(name: &str, text: &str) -> bool {
    match name {
        "duration" => time::parse_openapi_duration(text).is_some(),
        _ => named(name).is_some_and(|format| format.problems(text).is_empty()),
    }
}

/// The trailing dash of a prefix is covered by what will follow; upstream lets
/// the character before it go, too.
fn prefix(text: &str) -> String {
    let mut kept = text.strip_suffix('-').unwrap_or_default().chars();
    match kept.next_back() {
        Some(_) => format!("{}a", kept.as_str()),
        None => text.to_owned(),
    }
}

fn matches(cell: &'static OnceLock<Option<Regex>>, pattern: &str, text: &str) -> bool {
    cell.get_or_init(|| regex::compile(&format!("^(?:{pattern})$")).ok()).as_ref().is_some_and(|r| r.is_match(text))
}

/// Always counts bytes, which upstream calls so only in the keys and values of labels.
fn too_long(text: &str, limit: usize, unit: &str) -> Option<String> {
    (text.len() > limit).then(|| format!("must be no more than {limit} {unit}"))
}

const LABEL: &str = "[a-z0-9]([-a-z0-9]*[a-z0-9])?";
const NAME: &str = "([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]";

fn dns1123_label(text: &str) -> Vec<String> {
    static CELL: OnceLock<Option<Regex>> = OnceLock::new();
    let mut problems: Vec<String> = too_long(text, 63, "characters").into_iter().collect();
    if text.contains('.') && text.split('.').all(|label| matches(&CELL, LABEL, label)) {
        problems.push("must not contain dots".to_owned());
    } else if !matches(&CELL, LABEL, text) {
        problems.push(format!(
            "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end \
             with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '{LABEL}')"
        ));
    }
    problems
}

fn dns1123_subdomain(text: &str) -> Vec<String> {
    subdomain(text, "characters")
}

fn subdomain(text: &str, unit: &str) -> Vec<String> {
    static CELL: OnceLock<Option<Regex>> = OnceLock::new();
    let pattern = format!(r"{LABEL}(\.{LABEL})*");
    let mut problems: Vec<String> = too_long(text, 253, unit).into_iter().collect();
    if !matches(&CELL, &pattern, text) {
        problems.push(format!(
            "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start \
             and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '{pattern}')"
        ));
    }
    problems
}

fn dns1035_label(text: &str) -> Vec<String> {
    static CELL: OnceLock<Option<Regex>> = OnceLock::new();
    const PATTERN: &str = "[a-z]([-a-z0-9]*[a-z0-9])?";
    let mut problems: Vec<String> = too_long(text, 63, "characters").into_iter().collect();
    if !matches(&CELL, PATTERN, text) {
        problems.push(format!(
            "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic \
             character, and end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', regex used for validation \
             is '{PATTERN}')"
        ));
    }
    problems
}

fn qualified_name(text: &str) -> Vec<String> {
    static CELL: OnceLock<Option<Regex>> = OnceLock::new();
    let about = format!(
        "must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character \
         (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '{NAME}')"
    );
    let mut parts = text.split('/');
    let (first, second, third) = (parts.next().unwrap_or_default(), parts.next(), parts.next());
    let mut problems = Vec::new();
    let name = match (second, third) {
        (None, _) => first,
        (Some(name), None) => {
            if first.is_empty() {
                problems.push("prefix part must be non-empty".to_owned());
            } else {
                problems.extend(subdomain(first, "bytes").into_iter().map(|problem| format!("prefix part {problem}")));
            }
            name
        }
        _ => {
            return vec![format!(
                "a valid label key {about} with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')"
            )];
        }
    };
    if name.is_empty() {
        problems.push("name part must be non-empty".to_owned());
    } else {
        problems.extend(too_long(name, 63, "bytes").map(|problem| format!("name part {problem}")));
    }
    if !matches(&CELL, NAME, name) {
        problems.push(format!("name part {about}"));
    }
    problems
}

fn label_value(text: &str) -> Vec<String> {
    static CELL: OnceLock<Option<Regex>> = OnceLock::new();
    let pattern = format!("({NAME})?");
    let mut problems: Vec<String> = too_long(text, 63, "bytes").into_iter().collect();
    if !matches(&CELL, &pattern, text) {
        problems.push(
            "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start \
             and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used for \
             validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')"
                .to_owned(),
        );
    }
    problems
}

fn uri(text: &str) -> Vec<String> {
    Url::problem(text).into_iter().collect()
}

fn uuid(text: &str) -> Vec<String> {
    static CELL: OnceLock<Option<Regex>> = OnceLock::new();
    const PATTERN: &str = "(?i)[0-9a-f]{8}-?[0-9a-f]{4}-?[0-9a-f]{4}-?[0-9a-f]{4}-?[0-9a-f]{12}";
    if matches(&CELL, PATTERN, text) { Vec::new() } else { vec!["does not match the UUID format".to_owned()] }
}

fn byte(text: &str) -> Vec<String> {
    let digits = text.trim_end_matches('=');
    let is_good = !digits.is_empty()
        && text.len().is_multiple_of(4)
        && text.len() - digits.len() <= 2
        && digits.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'+' || b == b'/');
    if is_good { Vec::new() } else { vec!["invalid base64".to_owned()] }
}

fn date(text: &str) -> Vec<String> {
    if time::is_date(text) { Vec::new() } else { vec!["invalid date".to_owned()] }
}

fn date_time(text: &str) -> Vec<String> {
    if time::is_date_time(text) { Vec::new() } else { vec!["invalid datetime".to_owned()] }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_labels_have_their_own_words() {
        let long = "a".repeat(254);
        assert_eq!(dns1123_label(&long), ["must be no more than 63 characters"]);
        assert_eq!(dns1123_subdomain(&long), ["must be no more than 253 characters"]);
        assert_eq!(label_value(&long), ["must be no more than 63 bytes"]);
        assert_eq!(qualified_name(&format!("{long}/a")), ["prefix part must be no more than 253 bytes"]);
        assert!(qualified_name("a/b/c")[0].starts_with("a valid label key must"));
    }
}

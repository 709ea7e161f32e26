//! Field selectors: the few fields by which lists and watches can be narrowed.

use super::{Selectable, SelectableFields};
use crate::object::Object;
use crate::resource::Resource;
use crate::status::StatusError;

/// One condition on one field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldRequirement {
    /// Path, as in `spec.nodeName`.
    pub field: String,
    /// What it is compared with.
    pub value: String,
    /// Whether it must differ.
    pub negated: bool,
}

/// All of a list of conditions on fields; none accepts everything.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FieldSelector {
    /// The conditions.
    pub requirements: Vec<FieldRequirement>,
}

impl FieldSelector {
    /// Parses `status.phase!=Failed,spec.nodeName=n1`; in values `\`, `,` and
    /// `=` are escaped with `\`.
    ///
    /// # Errors
    /// The text that Kubernetes answers with 400.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut requirements = Vec::new();
        for term in split_unescaped(text) {
            if term.is_empty() {
                continue;
            }
            let Some((field, negated, value)) = split_term(term) else {
                return Err(format!("invalid selector: '{text}'; can't understand '{term}'"));
            };
            if field.is_empty() && value.is_empty() {
                continue;
            }
            let value = unescape(value).map_err(|why| format!("invalid field selector: {why}"))?;
            requirements.push(FieldRequirement { field: field.to_owned(), value, negated });
        }
        Ok(Self { requirements })
    }

    /// Whether it accepts everything.
    #[must_use]
    pub fn is_everything(&self) -> bool {
        self.requirements.is_empty()
    }

    /// Refuses fields that a resource cannot be selected by.
    ///
    /// # Errors
    /// 400 in upstream's words.
    pub fn check(&self, resource: &Resource) -> Result<(), StatusError> {
        // Upstream has no selectable fields for an IPAddress, and so accepts both generic ones.
        let plain =
            (resource.strategy.field_names.is_empty() || &*resource.kind == "IPAddress") && resource.custom().is_none();
        let generic =
            |field: &str| field == "metadata.name" || (field == "metadata.namespace" && (resource.namespaced || plain));
        for requirement in &self.requirements {
            let field = present_name(resource, &requirement.field);
            if generic(field) || resource.strategy.field_names.contains(&field) {
                continue;
            }
            if resource.custom().is_some_and(|custom| custom.knows_field(field)) {
                continue;
            }
            return Err(StatusError::bad_request(match &*resource.kind {
                _ if resource.custom().is_some() => format!("field label not supported: {field}"),
                _ if resource.strategy.field_names.is_empty() => {
                    format!("{field:?} is not a known field selector: only \"metadata.name\", \"metadata.namespace\"")
                }
                "Job" => format!("field label {field:?} not supported for Job"),
                "ResourceSlice" => {
                    format!("field label not supported for {}, Kind=ResourceSlice: {field}", resource.api_version())
                }
                _ => format!("field label not supported: {field}"),
            }));
        }
        Ok(())
    }

    /// Whether an object is selected.
    #[must_use]
    pub fn matches(&self, resource: &Resource, object: &Object) -> bool {
        let is_generic = |r: &FieldRequirement| matches!(r.field.as_str(), "metadata.name" | "metadata.namespace");
        let special =
            if self.requirements.iter().all(is_generic) { Vec::new() } else { (resource.strategy.fields)(object) };
        self.requirements.iter().all(|requirement| {
            if let Some(custom) = resource.custom()
                && let Some(value) = custom.selectable(object, &requirement.field)
            {
                return (value == requirement.value) != requirement.negated;
            }
            let value = match present_name(resource, &requirement.field) {
                "metadata.name" => object.name(),
                "metadata.namespace" => object.namespace(),
                field => special.iter().find(|(name, _)| *name == field).map_or("", |(_, value)| value.as_str()),
            };
            (value == requirement.value) != requirement.negated
        })
    }

    /// Whether an object of a built-in kind is selected, by what was kept of it.
    #[must_use]
    pub fn matches_kept(&self, resource: &Resource, kept: &Selectable) -> bool {
        self.requirements.iter().all(|r| (kept.field(present_name(resource, &r.field)) == r.value) != r.negated)
    }

    /// The value that a field must have, if the selector says exactly one.
    #[must_use]
    pub fn exact(&self, field: &str) -> Option<&str> {
        self.requirements.iter().find(|r| r.field == field && !r.negated).map(|r| r.value.as_str())
    }
}

impl SelectableFields for Resource {
    fn selectable_fields(&self, object: &Object) -> Vec<(&'static str, String)> {
        (self.strategy.fields)(object)
    }
}

/// The node of a Pod had another name before 1.0.
fn present_name<'a>(resource: &Resource, field: &'a str) -> &'a str {
    if field == "spec.host" && &*resource.kind == "Pod" && resource.custom().is_none() {
        "spec.nodeName"
    } else {
        field
    }
}

fn split_unescaped(text: &str) -> Vec<&str> {
    let mut terms = Vec::new();
    let (mut start, mut escaped) = (0, false);
    for (at, c) in text.char_indices() {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            ',' => {
                terms.push(&text[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    terms.push(&text[start..]);
    terms
}

fn split_term(term: &str) -> Option<(&str, bool, &str)> {
    for (at, _) in term.char_indices() {
        let rest = &term[at..];
        for (operator, negated) in [("!=", true), ("==", false), ("=", false)] {
            if let Some(value) = rest.strip_prefix(operator) {
                return Some((&term[..at], negated, value));
            }
        }
    }
    None
}

fn unescape(value: &str) -> Result<String, String> {
    if !value.contains(['\\', ',', '=']) {
        return Ok(value.to_owned());
    }
    let mut plain = String::with_capacity(value.len());
    let mut chars = value.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next() {
                Some(escaped @ ('\\' | ',' | '=')) => plain.push(escaped),
                Some(other) => return Err(format!("invalid escape sequence: \\{other}")),
                None => return Err("invalid escape sequence: \\".to_owned()),
            },
            ',' | '=' => return Err(format!("unescaped character in value: {}", u32::from(c))),
            other => plain.push(other),
        }
    }
    Ok(plain)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn field_selectors_parse_escapes() {
        let selector = FieldSelector::parse("a.b=x\\,y,c!=z\\=,d==").expect("valid");
        let list: Vec<_> =
            selector.requirements.iter().map(|r| (r.field.as_str(), r.value.as_str(), r.negated)).collect();
        assert_eq!(list, [("a.b", "x,y", false), ("c", "z=", true), ("d", "", false)]);
        assert_eq!(FieldSelector::parse("a").expect_err("no operator"), "invalid selector: 'a'; can't understand 'a'");
        for (text, why) in [("a=\\x", "invalid escape sequence: \\x"), ("a=b=c", "unescaped character in value: 61")] {
            assert_eq!(FieldSelector::parse(text), Err(format!("invalid field selector: {why}")));
        }
        assert!(FieldSelector::parse("=,!=").expect("valid").is_everything());
        assert_eq!(selector.exact("a.b"), Some("x,y"));
        assert_eq!(selector.exact("c"), None);
    }

    #[test]
    fn labels_are_found_in_whatever_order_they_were_written() {
        let registry = crate::kinds::builtin();
        let row = registry.by_path("", "v1", "pods").expect("a row");
        let pod = json!({"metadata": {"labels": {"z": "1", "a": "2", "m": "3", "B": "4"}}});
        let kept = Selectable::of(row, &Object::from_value(pod).expect("an object"));
        let found = ["z", "a", "m", "B", "b"].map(|key| kept.label(key));
        assert_eq!(found, [Some("1"), Some("2"), Some("3"), Some("4"), None]);
    }

    #[test]
    fn field_selectors_match_cached_fields() {
        let registry = crate::kinds::builtin();
        let pods = registry.by_storage("pods").expect("a row");
        let pod = json!({"metadata": {"name": "a", "namespace": "default"}, "spec": {"nodeName": "n1"}});
        let kept = Selectable::of(pods, &Object::from_value(pod).expect("an object"));
        for (text, expected) in [
            ("spec.nodeName=n1,metadata.name=a,metadata.namespace=default", true),
            ("spec.host=n1,status.phase!=Failed", true),
            ("spec.nodeName!=n1", false),
            ("spec.nodeName=", false),
        ] {
            let selector = FieldSelector::parse(text).expect("valid");
            assert_eq!(selector.matches_kept(pods, &kept), expected, "{text}");
        }
    }

    proptest! {
        #[test]
        fn field_selectors_find_the_values_that_were_escaped(
            terms in prop::collection::vec(("[a-z]{1,4}(\\.[a-z]{1,4})?", any::<bool>(), "[a-c\\\\,=! ]{0,6}"), 0..4),
        ) {
            let escaped = |value: &str| value.replace('\\', "\\\\").replace(',', "\\,").replace('=', "\\=");
            let written = terms.iter().map(|(field, negated, value)| {
                format!("{field}{}{}", if *negated { "!=" } else { "=" }, escaped(value))
            });
            let text = written.collect::<Vec<_>>().join(",");
            let requirements =
                terms.into_iter().map(|(field, negated, value)| FieldRequirement { field, value, negated }).collect();
            prop_assert_eq!(FieldSelector::parse(&text), Ok(FieldSelector { requirements }), "{}", text);
        }
    }
}

//! What a strict reader has to say about a body, in upstream's words and
//! order: fields that are set twice, and fields that the kind does not have.
//! People and test suites look for these sentences.
//!
//! Source: `sigs.k8s.io/json`, `sigs.k8s.io/yaml` and the handlers in
//! `k8s.io/apiserver/pkg/endpoints/handlers`.

use std::collections::HashSet;
use std::fmt;

use bytes::Bytes;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use super::decode::Path;

/// What an operation of a JSON patch consists of.
const PATCH_FIELDS: &[&str] = &["op", "path", "from", "value"];

/// How a body was written; complaints are worded and sorted accordingly.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Form {
    /// An object in JSON: its text, for complaints follow it.
    Json(Bytes),
    /// An object in YAML.
    Yaml,
    /// A configuration to be applied, which is read as YAML.
    Apply,
    /// A patch of another kind, or nothing at all.
    Patch,
}

/// What was found to be wrong with a body before anybody looked at its kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Faults {
    form: Form,
    /// Fields that are set more than once: paths in an object in JSON, whole
    /// sentences otherwise.
    twice: Vec<String>,
}

impl Default for Faults {
    fn default() -> Self {
        Self { form: Form::Patch, twice: Vec::new() }
    }
}

impl Faults {
    /// Of an object in JSON, given the paths of fields that occur twice.
    #[must_use]
    pub fn of_json(text: Bytes, duplicates: Vec<String>) -> Self {
        Self { form: Form::Json(text), twice: duplicates }
    }

    /// Of an object in YAML, given what its reader found.
    #[must_use]
    pub fn of_yaml(duplicates: Vec<String>) -> Self {
        Self { form: Form::Yaml, twice: duplicates }
    }

    /// Of a configuration to be applied, given what the reader of YAML found.
    #[must_use]
    pub fn of_configuration(duplicates: Vec<String>) -> Self {
        Self { form: Form::Apply, twice: duplicates }
    }

    /// Of a merge patch, given the paths of fields that occur twice.
    #[must_use]
    pub fn of_merge_patch(duplicates: &[String]) -> Self {
        Self { form: Form::Patch, twice: duplicates.iter().map(|path| duplicate(path)).collect() }
    }

    /// Of a JSON patch: its operations have fields, too.
    #[must_use]
    pub fn of_json_patch(text: &[u8], patch: &Value, duplicates: &[String]) -> Self {
        let operations = patch.as_array().map(Vec::as_slice).unwrap_or_default();
        let mut unknown = Vec::new();
        for (index, operation) in operations.iter().enumerate() {
            let fields = operation.as_object().into_iter().flatten().map(|(name, _)| name);
            let strange = fields.filter(|name| !PATCH_FIELDS.contains(&name.as_str()));
            unknown.extend(strange.map(|name| format!("[{index}].{name}")));
            if unknown.len() >= super::MAX_DUPLICATES {
                break;
            }
        }
        let texts = in_order(text, duplicates, &unknown);
        Self { form: Form::Patch, twice: texts.into_iter().map(|text| format!("json patch {text}")).collect() }
    }

    /// The text, if it is an object in JSON.
    #[must_use]
    pub fn text(&self) -> Option<&Bytes> {
        if let Form::Json(text) = &self.form { Some(text) } else { None }
    }

    /// Whether they are about a whole object and not a change of one.
    #[must_use]
    pub fn of_object(&self) -> bool {
        matches!(self.form, Form::Json(_) | Form::Yaml)
    }

    /// Every complaint by itself, as warnings have it. `typed` tells whether
    /// the kind is built in: upstream reads those in one go.
    #[must_use]
    pub fn complaints(&self, unknown: &[String], typed: bool) -> Vec<String> {
        if let Form::Json(text) = &self.form {
            let orderly = self.twice.len() + unknown.len() < 2;
            if typed && !orderly {
                return in_order(text, &self.twice, unknown);
            }
            return self.twice.iter().map(|path| duplicate(path)).chain(unknown.iter().map(|p| strange(p))).collect();
        }
        self.twice.iter().cloned().chain(unknown.iter().map(|path| strange(path))).collect()
    }

    /// The message with which the body is refused, if there is anything to
    /// complain about.
    #[must_use]
    pub fn error(&self, unknown: &[String], typed: bool) -> Option<String> {
        if self.twice.is_empty() && unknown.is_empty() {
            return None;
        }
        let lines = || format!("yaml: unmarshal errors:\n  {}", self.twice.join("\n  "));
        let list = match self.form {
            Form::Apply if !self.twice.is_empty() => {
                return Some(format!("error strict decoding YAML: error converting YAML to JSON: {}", lines()));
            }
            Form::Yaml if !self.twice.is_empty() => {
                std::iter::once(lines()).chain(unknown.iter().map(|path| strange(path))).collect()
            }
            _ => self.complaints(unknown, typed),
        };
        Some(format!("strict decoding error: {}", list.join(", ")))
    }
}

fn duplicate(path: &str) -> String {
    format!("duplicate field {path:?}")
}

fn strange(path: &str) -> String {
    format!("unknown field {path:?}")
}

/// Complaints in the order in which a text gives cause for them. What is both
/// unknown and there twice is unknown, and that once.
fn in_order(text: &[u8], twice: &[String], unknown: &[String]) -> Vec<String> {
    let ends = twice.iter().chain(unknown).map(|path| last_part(path)).collect();
    let mut search = Search { twice, unknown, ends, seen: HashSet::new(), found: Vec::new() };
    let mut reader = serde_json::Deserializer::from_slice(text);
    // The text has been read before. If it cannot be read now, complaints that
    // are not found have no place and come last.
    let _ = Seed { search: &mut search, path: &Path::ROOT }.deserialize(&mut reader);
    let Search { mut found, .. } = search;
    let open = unknown
        .iter()
        .map(|path| strange(path))
        .chain(twice.iter().filter(|path| !unknown.contains(path)).map(|path| duplicate(path)));
    for complaint in open {
        if !found.contains(&complaint) {
            found.push(complaint);
        }
    }
    found
}

/// The end of a path, by which most fields can be told from it at once.
fn last_part(path: &str) -> &str {
    path.rsplit(['.', ']']).next().unwrap_or(path)
}

struct Search<'a> {
    twice: &'a [String],
    unknown: &'a [String],
    ends: HashSet<&'a str>,
    /// Paths of `twice` that occurred once.
    seen: HashSet<String>,
    found: Vec<String>,
}

impl Search<'_> {
    /// Notes a field. False if nobody is interested in what it holds.
    fn visit(&mut self, path: &Path<'_>, name: &str) -> bool {
        if !self.ends.contains(last_part(name)) {
            return true;
        }
        let path = path.to_string();
        if self.unknown.contains(&path) {
            self.note(strange(&path));
            return false;
        }
        if self.twice.contains(&path) && !self.seen.insert(path.clone()) {
            self.note(duplicate(&path));
        }
        true
    }

    fn note(&mut self, complaint: String) {
        if !self.found.contains(&complaint) {
            self.found.push(complaint);
        }
    }
}

struct Seed<'s, 'a, 'p> {
    search: &'s mut Search<'a>,
    path: &'p Path<'p>,
}

impl<'de> DeserializeSeed<'de> for Seed<'_, '_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Seed<'_, '_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<(), A::Error> {
        for index in 0.. {
            let path = self.path.index(index);
            if access.next_element_seed(Seed { search: &mut *self.search, path: &path })?.is_none() {
                break;
            }
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<(), A::Error> {
        while let Some(key) = access.next_key::<String>()? {
            let path = self.path.field(&key);
            if self.search.visit(&path, &key) {
                access.next_value_seed(Seed { search: &mut *self.search, path: &path })?;
            } else {
                access.next_value::<IgnoredAny>()?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Limits, decode_json};
    use super::*;

    fn paths(list: &[&str]) -> Vec<String> {
        list.iter().map(|path| (*path).to_owned()).collect()
    }

    #[test]
    fn complaints_follow_the_text() {
        let text = br#"{"spec": {"sails": 1, "oars": {"x": 1}, "oars": 2, "crew": 3, "crew": 4, "list": [{"a": 1, "b": 1, "a": 2}]}, "metadata": {"nmae": "x"}}"#;
        let duplicates = decode_json(text, Limits::default()).expect("JSON").duplicates;
        assert_eq!(duplicates, ["spec.oars", "spec.crew", "spec.list[0].a"]);
        let faults = Faults::of_json(Bytes::from_static(text), duplicates);
        let unknown = paths(&["metadata.nmae", "spec.list[0].b", "spec.oars", "spec.sails"]);
        let list = [
            r#"unknown field "spec.sails""#,
            r#"unknown field "spec.oars""#,
            r#"duplicate field "spec.crew""#,
            r#"unknown field "spec.list[0].b""#,
            r#"duplicate field "spec.list[0].a""#,
            r#"unknown field "metadata.nmae""#,
        ];
        assert_eq!(faults.complaints(&unknown, true), list);
        assert_eq!(faults.error(&unknown, true), Some(format!("strict decoding error: {}", list.join(", "))));
        // Custom kinds are looked at after their text has been read.
        assert_eq!(
            faults.complaints(&unknown[..1], false),
            [
                r#"duplicate field "spec.oars""#,
                r#"duplicate field "spec.crew""#,
                r#"duplicate field "spec.list[0].a""#,
                r#"unknown field "metadata.nmae""#
            ]
        );
        assert_eq!(faults.error(&[], false).map(|text| text.matches("duplicate").count()), Some(3));
        assert_eq!(Faults::default().error(&[], true), None);
    }

    #[test]
    fn yaml_is_quoted_by_line() {
        let lines = paths(&["line 2: key \"a\" already set in map", "line 5: key \"b\" already set in map"]);
        let unknown = paths(&["spec.x"]);
        let object = Faults::of_yaml(lines.clone());
        assert_eq!(
            object.error(&unknown, true).as_deref(),
            Some(
                "strict decoding error: yaml: unmarshal errors:\n  line 2: key \"a\" already set in map\n  \
                 line 5: key \"b\" already set in map, unknown field \"spec.x\""
            )
        );
        assert_eq!(object.complaints(&unknown, true).len(), 3);
        assert_eq!(
            Faults::of_yaml(Vec::new()).error(&unknown, true).as_deref(),
            Some("strict decoding error: unknown field \"spec.x\"")
        );
        assert_eq!(
            Faults::of_configuration(lines[..1].to_vec()).error(&[], true).as_deref(),
            Some(
                "error strict decoding YAML: error converting YAML to JSON: yaml: unmarshal errors:\n  \
                 line 2: key \"a\" already set in map"
            )
        );
    }

    #[test]
    fn operations_of_patches_have_fields() {
        let text = br#"[{"op": "add", "path": "/a", "value": 1, "why": 2}, {"op": "add", "path": "/b", "path": "/c", "value": 1}]"#;
        let read = decode_json(text, Limits::default()).expect("JSON");
        let faults = Faults::of_json_patch(text, &read.value, &read.duplicates);
        let list = [r#"json patch unknown field "[0].why""#, r#"json patch duplicate field "[1].path""#];
        assert_eq!(faults.complaints(&[], true), list);
        let merge = Faults::of_merge_patch(&paths(&["spec.a"]));
        assert_eq!(
            merge.complaints(&paths(&["spec.a"]), true),
            [r#"duplicate field "spec.a""#, r#"unknown field "spec.a""#]
        );
    }
}

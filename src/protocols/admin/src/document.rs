//! Edits of a kubeconfig or configuration file that keep its comments and layout.
//!
//! An edit is made to the parsed value and tried on the text. The text is
//! serialized again only if no textual change parses to that value.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

/// The cluster extension whose `servers` are the masters' URLs, separated by commas.
const MASTERS: &str = "barque.dev/masters";
/// The key of a cluster's embedded CA bundle.
pub(crate) const CA_DATA: &str = "certificate-authority-data";
/// Places in the text at which one edit is tried.
const MAX_CANDIDATES: usize = 32;
/// Masters that are taken from one entry.
const MAX_MASTERS: usize = 32;

/// The items of a list; none if it is something else.
pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// The text in a `-data` field.
pub(crate) fn decoded(data: &Value) -> Option<String> {
    String::from_utf8(STANDARD.decode(data.as_str()?).ok()?).ok()
}

/// The masters that a `cluster` lists.
pub(crate) fn masters_of(cluster: &Value) -> Vec<String> {
    let entry = items(&cluster["extensions"]).iter().find(|entry| entry["name"] == MASTERS);
    let servers = entry.and_then(|entry| entry["extension"]["servers"].as_str()).unwrap_or_default();
    // A token must not be sent in the clear.
    let valid = |url: &&str| url.starts_with("https://") && reqwest::Url::parse(url).is_ok();
    servers.split(',').filter(valid).take(MAX_MASTERS).map(str::to_owned).collect()
}

/// The entry of `extensions` that lists masters.
pub(crate) fn masters_extension(masters: &[String]) -> Value {
    json!({"name": MASTERS, "extension": {"servers": masters.join(",")}})
}

/// Replaces the lines of a top-level key by `entry`, or appends that. Their comments stay.
fn with_entry(text: &str, key: &str, entry: &str) -> String {
    let (mut edited, mut found, mut inside) = (String::new(), false, false);
    for line in text.lines() {
        let starts = line.strip_prefix(key).is_some_and(|rest| rest.starts_with(':'));
        let is_filler = line.trim().is_empty() || line.trim_start().starts_with('#');
        inside = starts || inside && (is_filler || line.starts_with([' ', '-']));
        found |= starts;
        let comment = line.find(" #").map_or("", |at| &line[at..]);
        if starts {
            edited += &format!("{entry}{comment}\n");
        } else if !inside || is_filler {
            edited += &format!("{line}\n");
        } else if !comment.is_empty() {
            edited += &format!("{}\n", comment.trim_start());
        }
    }
    if found { edited } else { format!("{edited}{entry}\n") }
}

/// A YAML text, and what it parses to.
pub struct Document {
    /// With the edits so far.
    pub text: String,
    /// Its content.
    pub value: Value,
}

impl Document {
    /// `None` if it is not YAML.
    pub fn parse(text: &str) -> Option<Self> {
        Some(Self { text: text.to_owned(), value: serde_yaml::from_str(text).ok()? })
    }

    /// Replaces the value at a JSON pointer, if there is one.
    pub fn set(&mut self, pointer: &str, new: &str) {
        let Some(field) = self.value.pointer_mut(pointer).filter(|field| field.as_str() != Some(new)) else { return };
        let old = std::mem::replace(field, json!(new));
        let old = old.as_str().unwrap_or_default();
        self.rewrite(old, |before, after| {
            // Unquoted, an IPv6 address with a port would begin a list.
            let quote = if new.starts_with('[') && !before.ends_with(['"', '\'']) { "\"" } else { "" };
            format!("{before}{quote}{new}{quote}{after}")
        });
    }

    /// Sets a top-level key. One that is absent counts as null.
    pub fn put(&mut self, key: &str, new: Value) {
        if self.value[key] == new {
            return;
        }
        let Some(fields) = self.value.as_object_mut() else { return };
        let edited = with_entry(&self.text, key, &format!("{key}: {new}"));
        fields.insert(key.to_owned(), new);
        self.text = self.matching_text(std::iter::once(edited));
    }

    /// Lists the masters in the entry of `clusters` with this index.
    pub fn set_masters(&mut self, index: usize, masters: &[String]) {
        let (pointer, servers) = (format!("/clusters/{index}/cluster"), masters.join(","));
        let Some(cluster) = self.value.pointer_mut(&pointer).filter(|it| it.is_object() && !masters.is_empty()) else {
            return;
        };
        let mut extensions = items(&cluster["extensions"]).to_vec();
        if let Some(at) = extensions.iter().position(|entry| entry["name"] == MASTERS) {
            self.set(&format!("{pointer}/extensions/{at}/extension/servers"), &servers);
            return;
        }
        extensions.push(masters_extension(masters));
        let extensions = Value::Array(extensions);
        let line = format!("extensions: {extensions}");
        cluster["extensions"] = extensions;
        self.rewrite(CA_DATA, |before, after| {
            let indent = " ".repeat(before.rsplit('\n').next().unwrap_or_default().len());
            format!("{before}{line}\n{indent}{CA_DATA}{after}")
        });
    }

    /// Makes the text agree with the value. `edit` gets the text around an occurrence of `anchor`.
    fn rewrite(&mut self, anchor: &str, edit: impl Fn(&str, &str) -> String) {
        let places = self.text.match_indices(anchor).take(MAX_CANDIDATES);
        let text = self.matching_text(places.map(|(at, _)| edit(&self.text[..at], &self.text[at + anchor.len()..])));
        self.text = text;
    }

    /// The first candidate that parses to the value, or else the value serialized.
    fn matching_text(&self, candidates: impl Iterator<Item = String>) -> String {
        candidates
            // Unlike JSON's value, YAML's refuses a duplicate key.
            .filter(|text| serde_yaml::from_str::<serde_yaml::Value>(text).is_ok())
            .find(|text| serde_yaml::from_str::<Value>(text).is_ok_and(|value| value == self.value))
            .unwrap_or_else(|| serde_yaml::to_string(&self.value).expect("a JSON value is representable in YAML"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_entry_changes_and_comments_stay() {
        let entry = "- cluster:\n    certificate-authority-data: QQ== # mine\n    server: https://a:1\n";
        let mut document = Document::parse(&format!("clusters:\n{entry}{entry}")).unwrap();
        for masters in [vec!["https://a:1".to_owned()], vec!["https://[::1]:1".to_owned(), "https://b:1".to_owned()]] {
            document.set_masters(1, &masters);
            document.set_masters(1, &[]);
            let read = Document::parse(&document.text).unwrap().value;
            assert_eq!(masters_of(&read["clusters"][1]["cluster"]), masters);
        }
        assert!(document.text.starts_with(&format!("clusters:\n{entry}")), "{}", document.text);
        assert_eq!(document.text.matches("# mine\n    server: https://a:1\n").count(), 2);
    }

    #[test]
    fn keys_are_replaced_and_added_around_comments() {
        let text =
            "# top\nmasters: # all\n- a:1 # first\n\n# more\n- b:1\ncluster:\n  advertise: a:1 # own\naddressName: a";
        let mut document = Document::parse(text).unwrap();
        document.put("masters", json!(["c:1"]));
        document.put("address", json!("::1"));
        document.put("addressName", Value::Null);
        document.put("absent", Value::Null);
        document.set("/cluster/advertise", "[::1]:1");
        let expected = "# top\nmasters: [\"c:1\"] # all\n# first\n\n# more\ncluster:\n  advertise: \"[::1]:1\" # own\n\
                        addressName: null\naddress: \"::1\"\n";
        assert_eq!(document.text, expected);
    }

    #[test]
    fn other_extensions_stay_and_plain_http_is_ignored() {
        let text = "clusters:\n- cluster:\n    extensions: [{name: other}]\n    certificate-authority-data: QQ==\n";
        let mut document = Document::parse(text).unwrap();
        document.set_masters(0, &["http://a:1".to_owned(), "https://b:1".to_owned()]);
        let read = Document::parse(&document.text).unwrap().value;
        assert_eq!(document.text.matches("extensions:").count(), 1);
        assert_eq!(read["clusters"][0]["cluster"]["extensions"][0]["name"], "other");
        assert_eq!(masters_of(&read["clusters"][0]["cluster"]), ["https://b:1"]);
    }
}

//! Keeps the values of variables out of workloads, which the role `view` can read. Any of them may be a password.
//!
//! Interpolation puts a mark before each word that comes from a variable. The mark travels with the text through
//! `extends`, `include` and overrides. A marked value then goes into a Secret.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::Error;
use crate::load::PROJECT_NAME;
use crate::migrate::keeps_plain_variables;
use crate::mounts::name_for;
use crate::node::Node;
use crate::project::{Project, object_name, secret};

/// One of the code points that Unicode reserves for a program's internal use.
pub const MARK: char = '\u{fdd0}';

/// Whether the text under these keys gets marks. Whoever reads it must remove them.
pub fn is_marked_below(keys: &[&str]) -> bool {
    matches!(
        keys,
        ["services", _, "environment" | "command" | "entrypoint", ..]
            | ["services", _, "healthcheck", "test"]
            | ["configs", _, "content"]
    )
}

/// The value of a variable, with marks.
pub fn mark(variable: &str, value: &str) -> String {
    let (mut marked, mut is_between_words) = (String::new(), true);
    for c in value.chars() {
        if is_between_words && !c.is_whitespace() && variable != PROJECT_NAME {
            marked.push(MARK);
        }
        is_between_words = c.is_whitespace();
        marked.push(c);
    }
    marked
}

pub fn unmark(text: &str) -> String {
    text.replace(MARK, "")
}

/// Protects a text from Kubernetes, which expands `$(NAME)` and turns `$$` into `$`.
pub fn literal(text: &str) -> String {
    let text = unmark(text);
    if text.contains("$(") || text.contains("$$") { text.replace('$', "$$") } else { text }
}

/// The Secret with one service's marked values.
pub struct Private {
    name: String,
    /// The service keeps the form that an earlier release gave it.
    is_off: bool,
    has_left_any: bool,
    data: BTreeMap<String, String>,
    /// The container's `env`.
    pub env: Vec<Value>,
}

impl Private {
    pub fn of(project: &Project<'_>, service: &str) -> Self {
        let (name, is_off) = (format!("{service}-variables"), keeps_plain_variables(project, service));
        Self { name, is_off, has_left_any: false, data: BTreeMap::new(), env: Vec::new() }
    }

    pub fn hides(&self, text: &str) -> bool {
        !self.is_off && text.contains(MARK)
    }

    /// Adds a variable to the container.
    pub fn set(&mut self, variable: &str, text: &str) {
        if !self.hides(text) {
            let value = self.leave(text);
            return self.env.push(json!({"name": variable, "value": value}));
        }
        let is_key = variable.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let key = if is_key { variable.to_owned() } else { name_for(variable) };
        let source = json!({"secretKeyRef": {"name": object_name(&self.name), "key": key}});
        self.env.push(json!({"name": variable, "valueFrom": source}));
        self.data.insert(key, unmark(text));
    }

    /// A command line in which a variable `PREFIX_POSITION` stands for each marked word.
    pub fn words(&mut self, prefix: &str, words: &[String]) -> Vec<String> {
        let convert = |(position, word): (usize, &String)| {
            if !self.hides(word) {
                return self.leave(word);
            }
            let variable = format!("{prefix}_{position}");
            self.set(&variable, word);
            format!("$({variable})")
        };
        words.iter().enumerate().map(convert).collect()
    }

    /// A text that stays in the workload.
    pub fn leave(&mut self, text: &str) -> String {
        self.has_left_any |= text.contains(MARK);
        literal(text)
    }

    /// Adds the Secret, if it has values, and returns it.
    pub fn finish(self, project: &mut Project<'_>, service: &Node<'_>) -> Result<Option<Value>, Error> {
        if self.is_off && self.has_left_any {
            service
                .warn("left as an earlier release converted it, so the role view can read the values of its variables");
        }
        if self.data.is_empty() {
            return Ok(None);
        }
        let object = secret(self.data.iter().map(|(key, value)| (key.as_str(), value.as_bytes())));
        project.add(service, &self.name, object.clone())?;
        Ok(Some(object))
    }
}

//! `$NAME`, `${NAME}`, the operators `-`, `?` and `+` with or without a colon, and `$$`.

use serde_json::Value;

use crate::node::{Log, join};
use crate::{Error, Variables, private};

/// Nesting of `${A:-${B}}`.
const MAX_DEPTH: usize = 32;
/// Length of a result: variables that refer to each other can grow exponentially.
const MAX_BYTES: usize = 1 << 20;

pub struct Interpolator<'a> {
    /// Searched in order.
    pub scopes: &'a [&'a Variables],
    pub log: &'a Log,
}

/// Splits a text after the variable name at its start.
fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return ("", text);
    }
    text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len()))
}

fn closing_brace(text: &str) -> Option<usize> {
    let mut depth = 1_usize;
    text.bytes().position(|byte| {
        depth = depth + usize::from(byte == b'{') - usize::from(byte == b'}');
        depth == 0
    })
}

impl Interpolator<'_> {
    /// Interpolates all values of a document, but no keys.
    pub fn document(&self, value: &mut Value, path: &str, keys: &[&str]) -> Result<(), Error> {
        match value {
            Value::String(text) => *text = self.expand(text, path, private::is_marked_below(keys), 0)?,
            Value::Array(items) => {
                for (index, item) in items.iter_mut().enumerate() {
                    self.document(item, &format!("{path}[{index}]"), keys)?;
                }
            }
            Value::Object(map) => {
                for (key, item) in map {
                    self.document(item, &join(path, key), &[keys, &[key.as_str()]].concat())?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    pub fn text(&self, text: &str, location: &str) -> Result<String, Error> {
        self.expand(text, location, false, 0)
    }

    fn expand(&self, mut text: &str, location: &str, marks: bool, depth: usize) -> Result<String, Error> {
        let mut result = String::new();
        while let Some((before, after)) = text.split_once('$') {
            if depth > MAX_DEPTH || result.len() > MAX_BYTES {
                return Err(Error::new(
                    location,
                    "variables are nested too deeply or exceed the size limit when expanded",
                ));
            }
            result.push_str(before);
            let (name, rest) = split_name(after);
            if let Some(inner) = after.strip_prefix('{') {
                let end = closing_brace(inner).ok_or_else(|| malformed(location))?;
                result.push_str(&self.substitute(&inner[..end], location, marks, depth)?);
                text = &inner[end + 1..];
            } else if name.is_empty() {
                result.push('$');
                text = after.strip_prefix('$').unwrap_or(after);
            } else {
                result.push_str(&self.substitute(name, location, marks, depth)?);
                text = rest;
            }
        }
        result.push_str(text);
        Ok(result)
    }

    fn substitute(&self, expression: &str, location: &str, marks: bool, depth: usize) -> Result<String, Error> {
        let (name, modifier) = split_name(expression);
        if name.is_empty() {
            return Err(malformed(location));
        }
        let value = self.scopes.iter().find_map(|scope| scope.get(name));
        self.log.charge(location, value.map_or(0, String::len))?;
        let inserted = |value: &String| if marks { private::mark(name, value) } else { value.clone() };
        if modifier.is_empty() {
            if value.is_none() {
                self.log.warn(location, format!("the variable {name} is not set; using an empty string"));
            }
            return Ok(value.map(inserted).unwrap_or_default());
        }
        let (value, modifier) = match modifier.strip_prefix(':') {
            Some(rest) => (value.filter(|value| !value.is_empty()), rest),
            None => (value, modifier),
        };
        match (modifier.split_at_checked(1), value) {
            (Some(("-" | "?", _)), Some(value)) => Ok(inserted(value)),
            (Some(("-", word)), None) | (Some(("+", word)), Some(_)) => self.expand(word, location, marks, depth + 1),
            (Some(("+", _)), None) => Ok(String::new()),
            (Some(("?", word)), None) => {
                let why = self.expand(word, location, false, depth + 1)?;
                let message = format!("the variable {name} is required: {why}");
                Err(Error::new(location, message.trim_end_matches([':', ' '])))
            }
            _ => Err(malformed(location)),
        }
    }
}

fn malformed(location: &str) -> Error {
    Error::new(location, "malformed ${...}; write $$ for a literal dollar sign")
}

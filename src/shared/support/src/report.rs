//! What a machine sends.

use std::error::Error;

use barque_process::errors::chain;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::redact;

/// For each file of a machine.
pub(crate) const MAX_PART_BYTES: usize = 4 << 20;

/// What a service has collected.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    /// Its version.
    pub version: String,
    /// The options that it runs with.
    pub options: Value,
    /// Its text files.
    pub parts: Vec<Part>,
}

/// A text file. An incomplete one has both a text and a problem.
#[derive(Debug, Serialize, Deserialize)]
pub struct Part {
    /// The file's name.
    pub name: String,
    /// Its content.
    pub text: Option<String>,
    /// Why it is missing or incomplete.
    pub problem: Option<String>,
}

impl Part {
    pub(crate) fn new(name: &str, result: Result<String, impl Error>) -> Self {
        let problem = result.as_ref().err().map(|error| chain(error));
        Self { name: name.to_owned(), text: result.ok(), problem }
    }

    /// Within its limit and without secrets.
    pub(crate) fn redacted(mut self) -> Self {
        if let Some(text) = self.text.as_mut().filter(|text| text.len() > MAX_PART_BYTES) {
            let end = text.as_bytes()[..MAX_PART_BYTES].iter().rposition(|byte| *byte == b'\n');
            text.truncate(end.unwrap_or(0));
            self.problem = Some(format!("only its first {} MiB were collected", MAX_PART_BYTES >> 20));
        }
        let [text, problem] = [self.text, self.problem].map(|it| it.as_deref().map(redact::text));
        Self { name: self.name, text, problem }
    }
}

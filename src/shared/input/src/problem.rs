//! Errors that name an option, so that a file reader can find its line.

use std::fmt;

use serde::de::DeserializeOwned;
use serde_json::Value;

/// What is wrong with one option.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// Its path, such as `members[1].name`; empty for the whole document.
    pub option: String,
    /// What is wrong.
    pub message: String,
}

impl Problem {
    /// A problem of this option.
    pub fn new(option: impl Into<String>, message: impl fmt::Display) -> Self {
        Self { option: option.into(), message: message.to_string() }
    }

    /// Splits an error of the form `option: message`. Any other is about the whole document.
    pub fn parse(error: impl fmt::Display) -> Self {
        let text = error.to_string();
        match text.split_once(": ") {
            Some((option, message)) if !option.contains(' ') => Self::new(option, message),
            _ => Self::new("", &text),
        }
    }

    /// The same problem, for a value that was read from below `parent`.
    pub fn within(self, parent: &str) -> Self {
        let dot = if self.option.is_empty() || self.option.starts_with('[') { "" } else { "." };
        Self { option: format!("{parent}{dot}{}", self.option), message: self.message }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let colon = if self.option.is_empty() { "" } else { ": " };
        write!(f, "{}{colon}{}", self.option, self.message)
    }
}

impl std::error::Error for Problem {}

/// Like [`serde_json::from_value`], with the option's path in the error.
pub fn from_value<T: DeserializeOwned>(value: Value) -> Result<T, Problem> {
    serde_path_to_error::deserialize(value)
        .map_err(|error| Problem::new(error.path().to_string().trim_start_matches('.'), error.inner()))
}

//! The `--output` flag that several commands share.

use std::fmt::Display;

use serde_json::Value;

/// Output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Output {
    Text,
    Json,
}

impl Output {
    /// Prints a result as JSON or as lines of text.
    pub fn print(self, json: &Value, text: impl Display) {
        match self {
            Self::Json => println!("{json:#}"),
            Self::Text => println!("{text}"),
        }
    }

    /// Prints progress or advice. With JSON it goes to standard error, so that standard output stays parseable.
    pub fn note(self, text: impl Display) {
        match self {
            Self::Json => eprintln!("{text}"),
            Self::Text => println!("{text}"),
        }
    }
}

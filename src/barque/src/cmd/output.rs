//! The `--output` flag that several commands share.

use std::fmt::Display;
use std::io::{self, Write};

use barque_process::outln;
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
            Self::Json => outln!("{json:#}"),
            Self::Text => outln!("{text}"),
        }
    }

    /// Prints progress or advice. With JSON it goes to standard error, so that standard output stays parseable.
    pub fn note(self, text: impl Display) {
        match self {
            // A reader that has gone must not end the operation.
            Self::Json => drop(writeln!(io::stderr(), "{text}")),
            Self::Text => outln!("{text}"),
        }
    }
}

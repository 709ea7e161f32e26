//! The `--output` flag that several commands share.

use std::fmt::Display;
use std::io::{self, Write};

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

/// Writes to standard output. A reader that has left, such as `head`, is no error.
pub fn write_stdout(text: &str) -> io::Result<()> {
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
        _ => Ok(()),
    }
}

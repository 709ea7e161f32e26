//! The `--output` flag that several commands share.

use std::fmt::Display;
use std::io::{self, IsTerminal as _, Write};

use barque_operations::Reporter;
use barque_process::{err, outln};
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

impl Reporter for Output {
    fn note(&self, text: &str) {
        Output::note(*self, text);
    }

    fn warn(&self, text: &str) {
        let _ = writeln!(io::stderr(), "warning: {text}");
    }

    /// Overwrites the terminal's current line.
    fn copied(&self, count: Option<u64>) {
        if io::stderr().is_terminal() {
            err!("\r\x1b[K{}", count.map(|count| format!("{} copied", bytes(count))).unwrap_or_default());
        }
    }
}

/// A size in binary units.
pub fn bytes(count: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut value = count as f64;
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    if unit == 0 { format!("{count} B") } else { format!("{value:.1} {}", UNITS[unit]) }
}

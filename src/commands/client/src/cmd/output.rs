//! The `--output` flag that several commands share.

use std::fmt::Display;
use std::io::{self, IsTerminal as _, Write};

pub use barque_admin::volume_backups::size as bytes;
use barque_operations::Reporter;
use barque_process::{err, outln};
use serde_json::Value;

use crate::cmd::remedy::relayed;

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

    /// A note with a master's text. Its commands get the connection options.
    pub fn relay(self, text: impl Display) {
        self.note(relayed(text));
    }
}

/// `barque-operations` reports its own text and the masters'.
impl Reporter for Output {
    fn note(&self, text: &str) {
        self.relay(text);
    }

    fn warn(&self, text: &str) {
        let _ = writeln!(io::stderr(), "warning: {}", relayed(text));
    }

    /// Overwrites the terminal's current line.
    fn copied(&self, count: Option<u64>) {
        if io::stderr().is_terminal() {
            err!("\r\x1b[K{}", count.map(|count| format!("{} copied", bytes(count))).unwrap_or_default());
        }
    }
}

/// Aligned columns.
pub fn table(rows: &[Vec<String>]) -> String {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
    let widths: Vec<usize> = (0..columns).map(|column| width(column).unwrap_or(0)).collect();
    let mut out = String::new();
    for row in rows {
        let cells: Vec<String> = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        out.push_str(cells.join("  ").trim_end());
        out.push('\n');
    }
    out
}

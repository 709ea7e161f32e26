//! Fixtures. Every secret in these tests is `SECRET`.

mod delivery;
mod files;
mod formats;

use std::path::Path;

use barque_admin::findings::{Area, Finding, Severity};

use crate::{Message, Receivers, ReceiversError};

const HOSTILE: &str = "größe\r\n.\r\nBcc: x@example.com <!channel> @here ``` [a](https://example.com) \u{202e}&";

fn read(yaml: &str, ca_file: Option<&Path>) -> Result<Receivers, ReceiversError> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, yaml).unwrap();
    Receivers::read(file.path(), ca_file)
}

fn finding(code: &str, severity: Severity, problem: &str) -> Finding {
    let finding = Finding::new(Area::Masters, problem, "run `barque doctor`").coded(code, severity);
    finding.about("m1").began("2026-01-01T03:00:00Z".parse().ok())
}

/// A message with this text in every field.
fn message_of(text: &str, count: usize) -> Message {
    let mut one = finding(text, Severity::Critical, "");
    for field in [&mut one.problem, &mut one.impact, &mut one.remedy, &mut one.subject] {
        text.clone_into(field);
    }
    Message { cluster: text.to_owned(), opened: vec![one; count], ..Message::default() }
}

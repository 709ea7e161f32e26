//! What released versions stored and offered still works; see `docs/internals/packaging.md`.

mod behaviour;
mod data;
mod interface;
mod master;
mod preflight;
mod requests;

use std::path::{Path, PathBuf};

use barque_tests::{process, wait};

/// The directory of the last release, which alone has a record of its interface.
const LAST: &str = "f5d49ed";

/// The entries of a directory, of which there must be some.
fn entries(dir: &Path) -> Vec<PathBuf> {
    let entries: Vec<_> = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(!entries.is_empty(), "{} is empty", dir.display());
    entries
}

fn releases() -> Vec<PathBuf> {
    entries(&barque_tests::data("releases"))
}

fn last_release() -> PathBuf {
    barque_tests::data("releases").join(LAST)
}

fn read(dir: &Path, name: &str) -> String {
    let text = std::fs::read_to_string(dir.join(name)).unwrap();
    assert!(!text.trim().is_empty(), "{name} is empty");
    text
}

fn command(dir: &Path, arguments: &str) -> tokio::process::Command {
    let mut command = tokio::process::Command::new(process::barque());
    command.current_dir(dir).env_clear().args(arguments.split_whitespace()).kill_on_drop(true);
    command
}

/// Runs the program in a directory; returns its output, or its error message.
async fn barque(dir: &Path, arguments: &str) -> Result<String, String> {
    let output = process::run(command(dir, arguments), b"", wait::DEADLINE).await.unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

//! Calls of `kubectl` and what they are expected to print, as data
//! (`tests/data/kubectl/*.yaml`).
//!
//! A file is a list of steps, run one after the other in a namespace and a
//! directory of the file's own. Texts may hold `{ns}`, `{dir}`, `{server}`,
//! `{rand}` (random, the same throughout the file) and `{name}` for what an
//! earlier step saved.
//!
//! ```yaml
//! - files: {pod.yaml: "kind: Pod ..."}  # written into the directory
//! - run: create job once --image=x -- sh -c 'echo hi'
//!   why: ...                # optional, shown on failure
//!   in: text                # standard input
//!   env: {EDITOR: ./edit}
//!   code: 0                 # exit code; 0 by default
//!   out: [text, /pattern/]  # each stands in standard output
//!   err: [text, /pattern/]  # ... in standard error
//!   lacks: [text]           # in neither
//!   bare: true              # without the file's namespace as an option
//!   lines: 3                # number of lines in standard output
//!   is: text                # standard output, without blanks around it
//!   save: name              # standard output, for later steps
//!   retry: true             # until it holds, for what follows from a write
//!   since: 33               # only clients of this minor version and newer
//!   until: 32               # ... and older
//! ```

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use regex::Regex;
use serde::Deserialize;

use crate::kubectl::{Kubectl, Output};

/// One step: files to write, or a call.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Step {
    why: String,
    files: BTreeMap<String, String>,
    /// The arguments of the call, quoted as for a shell; empty for none.
    pub run: String,
    bare: bool,
    r#in: String,
    env: BTreeMap<String, String>,
    code: i32,
    out: Patterns,
    err: Patterns,
    lacks: Patterns,
    lines: Option<usize>,
    is: Option<String>,
    save: Option<String>,
    retry: bool,
    since: Option<u32>,
    until: Option<u32>,
}

/// One text or several.
#[derive(Debug, Clone, Deserialize)]
#[serde(untagged)]
enum Patterns {
    One(String),
    Many(Vec<String>),
}

impl Default for Patterns {
    fn default() -> Self {
        Self::Many(Vec::new())
    }
}

impl Patterns {
    fn iter(&self) -> impl Iterator<Item = &String> {
        match self {
            Self::One(text) => std::slice::from_ref(text).iter(),
            Self::Many(texts) => texts.iter(),
        }
    }
}

/// Where a file of steps is run.
pub struct Place<'a> {
    /// The client, without a namespace.
    pub kubectl: &'a Kubectl,
    /// Its minor version.
    pub minor: u32,
    /// A namespace of the file's own.
    pub namespace: &'a str,
    /// A directory of the file's own.
    pub directory: &'a Path,
    /// URL of a master.
    pub server: &'a str,
}

/// The files of steps, in the order of their names.
///
/// # Panics
/// When there is no such directory.
#[must_use]
pub fn files() -> Vec<PathBuf> {
    let entries = std::fs::read_dir(crate::data("kubectl")).expect("tests/data/kubectl is a directory");
    let mut files: Vec<_> = entries.map(|entry| entry.expect("a readable directory").path()).collect();
    files.sort();
    files
}

/// The steps of a file.
///
/// # Panics
/// When they cannot be read.
#[must_use]
pub fn read(path: &Path) -> Vec<Step> {
    let text = std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    serde_yaml::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Runs a file. All steps are tried, though later ones may depend on one that
/// failed: the first failure is the one to look at.
///
/// # Panics
/// When a call does not go as expected, with all that did not.
pub async fn run(path: &Path, place: &Place<'_>) {
    std::fs::create_dir_all(place.directory).expect("a directory can be made");
    let mut known = BTreeMap::from([
        ("ns".to_owned(), place.namespace.to_owned()),
        ("dir".to_owned(), place.directory.display().to_string()),
        ("server".to_owned(), place.server.to_owned()),
        ("rand".to_owned(), format!("{:06x}", rand::random::<u32>() & 0xff_ffff)),
    ]);
    let mut failures = Vec::new();
    for (number, step) in (1..).zip(read(path)) {
        if step.since.is_some_and(|first| place.minor < first) || step.until.is_some_and(|last| place.minor > last) {
            continue;
        }
        for (name, content) in &step.files {
            write(&place.directory.join(name), &crate::case::fill(content, &known));
        }
        if step.run.is_empty() {
            continue;
        }
        let result = if step.retry {
            crate::wait::wait_for_command(|| call(&step, place, &known)).await
        } else {
            call(&step, place, &known).await
        };
        match result {
            Ok(output) => {
                if let Some(name) = &step.save {
                    known.insert(name.clone(), output.stdout.trim().to_owned());
                }
            }
            Err(problem) => failures.push(format!("step {number} {}: {problem}", step.why)),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Writes a file; one that begins like a script can be executed.
fn write(path: &Path, content: &str) {
    if let Some(parent) = path.parent() {
        std::fs::create_dir_all(parent).expect("a directory can be made");
    }
    std::fs::write(path, content).expect("a file can be written");
    if content.starts_with("#!") {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).expect("our own file");
    }
}

async fn call(step: &Step, place: &Place<'_>, known: &BTreeMap<String, String>) -> Result<Output, String> {
    let mut kubectl = place.kubectl.clone().within(place.directory);
    for (name, value) in &step.env {
        kubectl = kubectl.env(name, &crate::case::fill(value, known));
    }
    let words = words(&crate::case::fill(&step.run, known));
    let mut arguments: Vec<&str> = words.iter().map(String::as_str).collect();
    let namespace = format!("--namespace={}", place.namespace);
    if !step.bare {
        let end = arguments.iter().position(|word| *word == "--").unwrap_or(arguments.len());
        arguments.insert(end, &namespace);
    }
    let output = kubectl.with_input(&arguments, &crate::case::fill(&step.r#in, known)).await;
    check(step, &output, known)?;
    Ok(output)
}

fn check(step: &Step, output: &Output, known: &BTreeMap<String, String>) -> Result<(), String> {
    let whole = || format!("{}: {}\n{}{}", output.call, output.status, output.stdout, output.stderr);
    if output.status.code() != Some(step.code) {
        return Err(format!("expected exit code {}; {}", step.code, whole()));
    }
    for (patterns, text, place) in [(&step.out, &output.stdout, "output"), (&step.err, &output.stderr, "errors")] {
        for pattern in patterns.iter().map(|pattern| crate::case::fill(pattern, known)) {
            if !stands_in(&pattern, text) {
                return Err(format!("{pattern:?} is not in the {place} of {}", whole()));
            }
        }
    }
    for pattern in step.lacks.iter().map(|pattern| crate::case::fill(pattern, known)) {
        if stands_in(&pattern, &output.stdout) || stands_in(&pattern, &output.stderr) {
            return Err(format!("{pattern:?} must not be in {}", whole()));
        }
    }
    if let Some(lines) = step.lines
        && output.stdout.lines().count() != lines
    {
        return Err(format!("expected {lines} lines of {}", whole()));
    }
    if let Some(text) = &step.is
        && output.stdout.trim() != crate::case::fill(text, known).trim()
    {
        return Err(format!("expected {text:?}; {}", whole()));
    }
    Ok(())
}

/// Whether a text, or a `/pattern/`, stands in another.
fn stands_in(pattern: &str, text: &str) -> bool {
    match pattern.strip_prefix('/').and_then(|rest| rest.strip_suffix('/')).filter(|inner| !inner.is_empty()) {
        Some(inner) => {
            let pattern = Regex::new(&format!("(?m){inner}")).unwrap_or_else(|error| panic!("{error}"));
            pattern.is_match(text)
        }
        None => text.contains(pattern),
    }
}

/// Splits a line as a shell does: at blanks, but not within quotes.
///
/// # Panics
/// When a quote is not closed.
#[must_use]
pub fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    for c in line.chars() {
        match (quote, c) {
            (Some(open), c) if c == open => quote = None,
            (Some(_), c) => word.get_or_insert_default().push(c),
            (None, '\'' | '"') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (None, c) if c.is_whitespace() => words.extend(word.take()),
            (None, c) => word.get_or_insert_default().push(c),
        }
    }
    assert!(quote.is_none(), "a quote is not closed in {line:?}");
    words.extend(word);
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_split_as_by_a_shell() {
        assert_eq!(words("a  'b c' d=\"e 'f'\" ''"), ["a", "b c", "d=e 'f'", ""]);
        assert_eq!(words(""), [""; 0]);
    }

    #[test]
    fn patterns_and_texts_are_told_apart() {
        assert!(stands_in("/^b$/", "a\nb\n") && !stands_in("/^b$/", "ab"));
        assert!(stands_in("a/b", "xa/by") && !stands_in("^b$", "b"));
    }
}

//! Keeps out remedies that the command line rejects: parses every `barque` command in the strings of the sources.

use std::path::{Path, PathBuf};

use clap::error::ErrorKind;

use super::Cli;

/// Commands that sentences only name. A remedy gets its arguments instead of an entry here.
const NAMES: &[&str] = &[
    "cluster",
    "cluster config",
    "cluster revoke",
    "cluster team account",
    "dev --hosts",
    "dev load",
    "exec",
    "image",
    "image ship",
    "init",
    "join",
    "join-node",
    "remove",
    "restore",
    "run",
    "volume move",
];

/// The start of a template, and what it can become. Text that is no command becomes nothing.
const TEMPLATES: &[(&str, &[&str])] = &[
    ("cluster cancel {kind}", &["cluster cancel upgrade"]),
    ("cluster team allow {", &["cluster team allow a nfs"]),
    ("cluster team {verb}", &["cluster team create a --existing --load-balancers 1", "cluster team allow a nfs"]),
    ("cluster upgrade {subject}", &["cluster upgrade --binary a --sha256 HEX", "cluster upgrade --restart-only"]),
    ("cluster {command}", &["cluster revoke member 1", "cluster revoke node a", "cluster rotate-ca"]),
    ("install --server {server} {token}", &["install --server a TOKEN --role node --zone a --replace a"]),
    ("volume move {claim} -n {namespace}", &["volume move a -n a --to a", "volume move a -n a --cancel"]),
    ("volume {verb}", &["volume accept a -n a", "volume restore a -n a --yes", "volume forget a -n a --corrupt"]),
    ("dev exited", &[]),
    ("doctor failed", &[]),
    ("doctor reads", &[]),
    ("volume {repository}", &[]),
];

/// What the template of a typed remedy follows.
const REMEDIES: [&str; 2] = ["Remedy::new(", "Remedy::inline("];

/// The files below a directory that hold the product's code.
fn sources(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.contains("tests") || name == "remedy" {
            continue;
        }
        if entry.path().is_dir() {
            found.extend(sources(&entry.path()));
        } else if name.ends_with(".rs") {
            found.push(entry.path());
        }
    }
    found
}

/// A file without its tests and comments, and with each string on one line.
fn code(path: &Path) -> String {
    let text = std::fs::read_to_string(path).unwrap();
    let lines = text.split("#[cfg(test)]\nmod tests {").next().unwrap().lines().map(str::trim_start);
    lines.filter(|line| !line.starts_with("//")).collect::<Vec<_>>().join("\n").replace("\\\n", "")
}

/// What follows each `barque` that starts a command.
fn commands<'a>(definition: &clap::Command, code: &'a str) -> Vec<&'a str> {
    let mut found = Vec::new();
    for (at, program) in code.match_indices("barque ") {
        let (before, rest) = (&code[..at], &code[at + program.len()..]);
        if before.ends_with('`') || before.ends_with("`sudo ") {
            found.extend(rest.split('`').next());
        } else if REMEDIES.iter().any(|call| before.trim_end_matches(['"', '\n']).ends_with(call)) {
            found.extend(rest.split('"').next());
        } else if ["\"", "\"  ", ": ", "sudo ", "see "].iter().any(|start| before.ends_with(start)) {
            let ends = ["\"", ",", " #", " &&", "\\n", " in the project"];
            let command = &rest[..ends.iter().filter_map(|end| rest.find(end)).min().unwrap_or(0)];
            if command.split(' ').next().is_some_and(|word| definition.find_subcommand(word).is_some()) {
                found.push(command);
            }
        }
    }
    found
}

/// Parses a command, with a number for each `{value}`.
fn parse(command: &str) -> Result<(), ErrorKind> {
    let parts: Vec<&str> = command.split(['{', '}']).step_by(2).collect();
    let line = parts.join("1").replace("...", "").replace("HEX", &"0".repeat(64));
    // A value that is rejected would hide a missing argument.
    let line = ["NAME", "NODE", "CLAIM"].iter().fold(line, |line, placeholder| line.replace(placeholder, "a"));
    let words = shlex::split(&format!("barque {line}")).unwrap();
    let has_placeholder = command.contains(|c: char| c == '{' || c.is_ascii_uppercase());
    let ends_in_flag = words.last().is_some_and(|word| word.starts_with('-'));
    match Cli::read(words).map_err(|error| error.kind()) {
        Err(ErrorKind::ValueValidation) if has_placeholder => Ok(()),
        Err(ErrorKind::InvalidValue) if has_placeholder && !ends_in_flag => Ok(()),
        result => result.map(drop),
    }
}

#[test]
fn every_printed_command_parses() {
    let (definition, mut count, mut rejected) = (Cli::definition(), 0, Vec::new());
    for path in sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")) {
        let code = code(&path);
        for found in commands(&definition, &code) {
            // There it says what an option allows.
            if NAMES.contains(&found) || (found == "cluster upgrade" && path.ends_with("config/defaults.rs")) {
                continue;
            }
            let template = TEMPLATES.iter().find(|(start, _)| found.starts_with(start));
            for command in template.map_or(vec![found], |(_, all)| all.to_vec()) {
                count += 1;
                if let Err(kind) = parse(command) {
                    rejected.push(format!("{}: `barque {command}`: {kind:?}", path.display()));
                }
            }
        }
    }
    assert!(rejected.is_empty(), "{}", rejected.join("\n"));
    assert!(count > 200, "only {count} commands were found");
}

/// How many items the array has whose opening bracket precedes `text`.
fn array_length(text: &str) -> usize {
    let (mut depth, mut length, mut is_in_item) = (0_u32, 0, false);
    for c in text.chars().filter(|c| !c.is_whitespace()) {
        match c {
            ']' if depth == 0 => break,
            ',' if depth == 0 => is_in_item = false,
            _ => {
                length += usize::from(!is_in_item);
                is_in_item = true;
                depth = depth + u32::from("([".contains(c)) - u32::from(")]".contains(c));
            }
        }
    }
    length
}

/// A mismatch would panic, and most remedies are printed only after a rare failure.
#[test]
fn every_remedy_has_a_value_for_each_placeholder() {
    let mut count = 0;
    for path in sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")) {
        let code = code(&path);
        for call in REMEDIES.iter().flat_map(|name| code.split(*name).skip(1)) {
            let (template, values) = call.split_once("&[").unwrap();
            assert_eq!(template.matches("{}").count(), array_length(values), "{}: {template}", path.display());
            count += 1;
        }
    }
    assert!(count > 40, "only {count} remedies were found");
}

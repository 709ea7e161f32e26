//! The reader of all configuration files. It decodes the text, merges repeated
//! sections, applies `--set`, and adds the file and line to any error about an option.

mod syntax;
mod tree;
mod types;

use std::fmt::Display;
use std::path::{Path, PathBuf};

use barque_input::Problem;
use barque_process::files;
use barque_process::journal::{self, Priority};
use serde::de::{DeserializeOwned, Error as _};
use serde_json::Value;

use self::tree::{Node, Origin, Repeat};
use crate::error::ConfigError;

/// Values of one file that may be converted to another type.
const MAX_CONVERSIONS: usize = 10_000;
/// Options whose keys the user chooses. In `--set`, dots within those keys do not nest.
const OPEN_MAPS: [&str; 7] = [
    "labels.",
    "eviction.hard.",
    "eviction.soft.",
    "eviction.softGracePeriodSeconds.",
    "eviction.minimumReclaim.",
    "admission.podNodeSelector.",
    "auth.oidc.requiredClaims.",
];

/// One YAML or JSON document of a file, with its overrides. Not `Debug`: it may hold secrets.
pub struct Source {
    path: PathBuf,
    root: Node,
    sets: Vec<(String, Node)>,
    flags: Vec<&'static str>,
    strict: bool,
}

impl Source {
    /// Reads a file with one document, and `OPTION=VALUE` overrides.
    pub fn read(path: &Path, sets: &[String]) -> Result<Self, ConfigError> {
        let mut documents = Self::read_all(path)?.into_iter();
        let mut source = documents.next().unwrap_or_else(|| Self::new(path, Node::empty(Origin::File)));
        if let Some(second) = documents.next() {
            let line = second.root.line();
            return Err(malformed(path, format!("line {line}: a second document begins; remove the `---` above it")));
        }
        source.sets = rejoin(sets).iter().map(|entry| parse_set(entry)).collect::<Result<_, _>>()?;
        Ok(source)
    }

    /// Reads each document of a file, skipping empty ones.
    pub fn read_all(path: &Path) -> Result<Vec<Self>, ConfigError> {
        let text = files::read_text(path)?;
        for (line, what) in syntax::paste_damage(&text) {
            warn(path, format!("line {line}: {what}"));
        }
        let roots = syntax::documents(&text).map_err(|error| malformed(path, error))?;
        Ok(roots.into_iter().map(|root| Self::new(path, root)).collect())
    }

    fn new(path: &Path, root: Node) -> Self {
        Self { path: path.to_owned(), root, sets: Vec::new(), flags: Vec::new(), strict: false }
    }

    /// Makes conflicting values an error, as `--check` does. Otherwise the later one counts.
    pub fn strict(self, strict: bool) -> Self {
        Self { strict, ..self }
    }

    /// Names the options that flags have set, whose errors are not the file's.
    pub fn with_flags(self, flags: impl IntoIterator<Item = &'static str>) -> Self {
        Self { flags: flags.into_iter().collect(), ..self }
    }

    /// Lets overrides of these sections leave out the parent section.
    pub fn abbreviating(mut self, parent: &str, sections: &[&str]) -> Self {
        for (option, _) in &mut self.sets {
            if sections.iter().any(|section| option.split('.').next() == Some(*section)) {
                *option = format!("{parent}.{option}");
            }
        }
        self
    }

    /// Deserializes the document.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, ConfigError> {
        self.parse_with(barque_input::from_value)
    }

    /// Passes the document to a function that deserializes and validates it. The function
    /// is called again after each type error that has only one remedy.
    pub fn parse_with<T>(&self, parse: impl Fn(Value) -> Result<T, Problem>) -> Result<T, ConfigError> {
        let (mut merged, mut repeats) = (self.root.clone(), Vec::new());
        merged.merge_repeats("", &mut repeats);
        let conflicts: Vec<_> = repeats.iter().filter(|repeat| repeat.conflicts).map(describe).collect();
        if self.strict && !conflicts.is_empty() {
            return Err(self.invalid(conflicts.join("; ")));
        }
        let parsed = self.attempt(merged, &parse)?;
        for repeat in &repeats {
            let outcome = if repeat.conflicts { "using the later one" } else { "merged" };
            warn(&self.path, format!("{}; {outcome}", describe(repeat)));
        }
        Ok(parsed)
    }

    fn attempt<T>(&self, mut root: Node, parse: &impl Fn(Value) -> Result<T, Problem>) -> Result<T, ConfigError> {
        root.origin = Origin::File;
        for (option, value) in &self.sets {
            let option = spelling_in(&root, option);
            let open = OPEN_MAPS.iter().find(|prefix| option.starts_with(**prefix));
            let depth = open.map_or(usize::MAX, |prefix| prefix.split('.').count());
            root.set(&option.splitn(depth, '.').collect::<Vec<_>>(), value.clone());
        }
        let mut conversions = 0;
        loop {
            let problem = match parse(root.value()) {
                Ok(parsed) => return Ok(parsed),
                Err(problem) => problem,
            };
            conversions += 1;
            root.at(&problem.option, |node, exact| match types::convert(node, exact, &problem) {
                Some(kind) if conversions <= MAX_CONVERSIONS => {
                    node.kind = kind;
                    Ok(())
                }
                _ => Err(self.locate(&node.origin, &problem)),
            })?;
        }
    }

    fn locate(&self, origin: &Origin, problem: &Problem) -> ConfigError {
        let (option, message) = (problem.option.as_str(), types::explain(problem));
        if let Some(flag) = self.flags.iter().copied().find(|flag| *flag == option) {
            return ConfigError::Option { option: flag, problem: message };
        }
        match origin {
            Origin::Set(entry) if entry.starts_with(&format!("{option}=")) => bad_set(entry, message),
            Origin::Set(entry) => bad_set(entry, Problem::new(option, message)),
            Origin::Line(line) => self.invalid(format!("line {line}: option {option}: {message}")),
            Origin::File if option.is_empty() => self.invalid(message),
            Origin::File => self.invalid(format!("option {option}: {message}")),
        }
    }

    fn invalid(&self, message: String) -> ConfigError {
        ConfigError::Shape { path: self.path.clone(), source: serde_json::Error::custom(message) }
    }
}

/// Warns about a file: in the log, or on standard error where no log takes warnings.
pub fn warn(path: &Path, message: impl Display) {
    if tracing::enabled!(tracing::Level::WARN) {
        tracing::warn!(file = %path.display(), "{message}");
    } else {
        journal::print(Priority::Warning, &format!("barque: warning: {}: {message}", path.display()));
    }
}

/// An override must use the document's name for an option that has two, or it would be a duplicate.
fn spelling_in<'a>(root: &Node, option: &'a str) -> &'a str {
    let alias = match option {
        "controllers" => "duties",
        "duties" => "controllers",
        _ => return option,
    };
    if root.value().get(alias).is_some() { alias } else { option }
}

fn describe(repeat: &Repeat) -> String {
    let Repeat { option, lines: [first, second], conflicts } = repeat;
    let what = if *conflicts { "has different values" } else { "is repeated" };
    format!("option {option} {what} on line {first} and line {second}")
}

fn malformed(path: &Path, message: impl Display) -> ConfigError {
    ConfigError::Syntax { path: path.to_owned(), source: serde_yaml::Error::custom(message) }
}

fn bad_set(entry: &str, message: impl Display) -> ConfigError {
    ConfigError::Option { option: "--set", problem: format!("{entry}: {message}") }
}

/// Commas separate overrides, except within brackets or quotes: `masters=[a:1,b:1]`.
fn rejoin(pieces: &[String]) -> Vec<String> {
    let is_open = |entry: &str| {
        entry.split_once('=').is_some_and(|(_, value)| value.starts_with(['[', '{', '"', '\'']))
            && parse_set(entry).is_err()
    };
    let mut entries: Vec<String> = Vec::new();
    for piece in pieces {
        match entries.last_mut() {
            Some(last) if is_open(last.as_str()) => *last = format!("{last},{piece}"),
            _ => entries.push(piece.clone()),
        }
    }
    entries
}

fn parse_set(entry: &str) -> Result<(String, Node), ConfigError> {
    let (option, text) =
        entry.split_once('=').ok_or_else(|| bad_set(entry, "expected OPTION=VALUE; write a list as OPTION=[a,b]"))?;
    let kind = match syntax::documents(text) {
        Ok(documents) => documents.into_iter().next().map_or_else(|| Value::Null.into(), |node| node.kind),
        // `[::]:6443` looks like the start of a list.
        Err(_) if text.parse::<std::net::SocketAddr>().is_ok() => Value::from(text).into(),
        Err(error) => return Err(bad_set(entry, error.message)),
    };
    let mut value = Node { origin: Origin::File, kind };
    value.visit(0, &mut |node, _| node.origin = Origin::Set(entry.to_owned()));
    Ok((option.trim().to_owned(), value))
}

#[cfg(test)]
mod tests;

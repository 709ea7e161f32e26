//! Finds the commands in text that the client only passes on, and adds the connection options to them.

use std::error::Error;
use std::fmt::Display;

use barque_process::errors::chain;
use clap::Command;

use super::command_line::{self, CONNECTION_FLAGS, connects, repeated};

/// What follows `kubectl` in the commands that are printed without backticks. Anything else is prose.
const KUBECTL_STARTS: [&str; 3] = [" -n ", " delete ", " certificate "];

/// Text from a master, from a library that masters share, or from a report that JSON has too, as the user gets to
/// read it. Not for JSON, logs or users' data.
pub fn relayed(text: impl Display) -> String {
    let text = text.to_string();
    let Some(definition) = command_line::definition() else { return text };
    // Refusals name this listing without a namespace, so it gets the typed `-n` or `-A`.
    let listing = definition.find_subcommand("volume").and_then(|volume| volume.find_subcommand("backups"));
    let scope = listing.map(|listing| repeated(listing, &[])).unwrap_or_default();
    let text = text.replace("`barque volume backups`", &format!("`barque volume backups{scope}`"));
    insert(definition, &text, &command_line::connection())
}

/// An error with its causes. Any of them may be a master's refusal, which `#[error(transparent)]` hides from a
/// downcast, so all are searched. A `Remedy` in them has its options already, and stays as it is.
pub fn relayed_error(error: &dyn Error) -> String {
    relayed(chain(error))
}

fn insert(definition: &Command, text: &str, options: &str) -> String {
    let (mut result, mut copied) = (String::new(), 0);
    for (start, _) in text.match_indices(['b', 'k']) {
        let (before, rest) = text.split_at(start);
        if start >= copied
            && let Some(offset) = place_of_options(definition, before, rest)
        {
            result.extend([&text[copied..start + offset], options]);
            copied = start + offset;
        }
    }
    result.push_str(&text[copied..]);
    result
}

/// Where in `rest` the options belong, if it starts with a command that takes them.
fn place_of_options(definition: &Command, before: &str, rest: &str) -> Option<usize> {
    let is_quoted = before.ends_with('`');
    // `sudo` marks a command for another machine.
    if !(is_quoted || before.is_empty() || before.ends_with([' ', '\n'])) || before.ends_with("sudo ") {
        return None;
    }
    let arguments = match rest.strip_prefix("kubectl") {
        Some(tail) if is_quoted && tail.starts_with(' ') => tail,
        Some(tail) if KUBECTL_STARTS.iter().any(|start| tail.starts_with(start)) => tail,
        _ => after_subcommands(definition, rest.strip_prefix("barque")?)?,
    };
    let line = rest.split(['`', '\n']).next()?;
    if line.split([' ', '=']).any(|word| CONNECTION_FLAGS.contains(&word)) {
        return None;
    }
    // Within a sentence, a command without backticks has no visible end.
    Some(if is_quoted || before.is_empty() {
        line.find(" -- ").unwrap_or(line.len())
    } else {
        rest.len() - arguments.len()
    })
}

/// What follows the subcommands with which a text starts, if they connect to a cluster.
fn after_subcommands<'a>(definition: &Command, text: &'a str) -> Option<&'a str> {
    let (mut command, mut rest) = subcommand(definition, text).filter(|(command, _)| connects(command))?;
    while let Some(inner) = subcommand(command, rest) {
        (command, rest) = inner;
    }
    Some(rest)
}

fn subcommand<'c, 't>(parent: &'c Command, text: &'t str) -> Option<(&'c Command, &'t str)> {
    let text = text.strip_prefix(' ')?;
    let (word, rest) = text.split_at(text.find(|c: char| !c.is_alphanumeric() && c != '-').unwrap_or(text.len()));
    Some((parent.find_subcommand(word)?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    type Cli = crate::cli::Cli<crate::linux_only::LinuxOnly>;

    #[test]
    fn commands_that_connect_get_the_options() {
        let definition = Cli::definition();
        // `@` marks where they belong.
        for marked in [
            "see `barque history shop -n a@`, or `barque ps shop@`",
            "again: barque apply@ --env-file p in the project é, barque image ship@ web:1",
            "barque cluster rotate-ca --all@\nbarque cluster status@.",
            "run `barque exec web@ -- ls -l`",
            "see `kubectl describe node n1@`, or run: kubectl@ delete node n1",
            "run `sudo barque cluster config import`, `barque doctor` or `barque reset`",
            "run `barque history shop --context other`",
            "barque: an old barque command, /etc/barque status, `kubectl`, and kubectl with this address",
        ] {
            let expected = marked.replace('@', " --context 'c d'");
            assert_eq!(insert(&definition, &marked.replace('@', ""), " --context 'c d'"), expected);
            assert_eq!(insert(&definition, &expected, " --context other"), expected);
        }
    }
}

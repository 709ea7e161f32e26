//! `barque completion` and `barque generate`: files derived from the command line's definition.

use std::error::Error;
use std::path::PathBuf;

use barque_process::files::{self, FileError};
use barque_process::out;
use clap::{Arg, Command, Subcommand};
use clap_complete::Shell;

const INTRODUCTION: &str = include_str!("generate.md");

/// What to generate.
#[derive(Debug, Subcommand)]
pub enum Document {
    /// Write a manual page for each command.
    Man {
        /// Output directory.
        directory: PathBuf,
    },
    /// Print the command reference as Markdown.
    Markdown,
}

/// Prints a completion script.
pub fn completion(shell: Shell, mut cli: Command) {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut cli, "barque", &mut script);
    out!("{}", String::from_utf8_lossy(&script));
}

/// Runs `barque generate`.
pub fn run(document: Document, cli: Command) -> Result<(), Box<dyn Error>> {
    match document {
        Document::Man { directory } => {
            files::create_dir(&directory)?;
            let written = clap_mangen::generate_to(cli, &directory);
            Ok(written.map_err(|source| FileError { action: "write to", path: directory, source })?)
        }
        Document::Markdown => {
            let mut cli = cli.disable_help_subcommand(true);
            cli.build();
            out!("{INTRODUCTION}{}", sections(&cli, "##"));
            Ok(())
        }
    }
}

/// An index of the subcommands, and a section for each.
fn sections(parent: &Command, heading: &str) -> String {
    let (mut index, mut text) = (String::new(), String::new());
    for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
        let name = command.get_bin_name().unwrap_or_default();
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        index += &format!("| [{}](#{}) | {about} |\n", command.get_name(), name.replace(' ', "-"));
        text += &format!("\n{heading} {name}\n\n{about}.{}\n", list("Alias", command.get_visible_aliases()));
        text += &format!("\n`{}`\n", command.clone().render_usage().to_string().lines().next().unwrap_or_default());
        if let Some(example) = name.strip_prefix("barque ").and_then(crate::help::example) {
            text += &format!("\nExample: `{example}`\n");
        }
        let is_listed = |arg: &&Arg| {
            let inherited = parent.get_arguments().any(|other| other.is_global_set() && other.get_id() == arg.get_id());
            !inherited && !arg.is_hide_set() && !["help", "version"].contains(&arg.get_id().as_str())
        };
        text += &table("argument", &command.get_arguments().filter(is_listed).map(row).collect::<String>());
        text += &sections(command, "###");
    }
    table("command", &index) + text.as_str()
}

fn table(subject: &str, rows: &str) -> String {
    if rows.is_empty() { String::new() } else { format!("\n| {subject} | description |\n|---|---|\n{rows}") }
}

fn row(arg: &Arg) -> String {
    let short = arg.get_long().and(arg.get_short()).map(|short| format!("-{short}, ")).unwrap_or_default();
    let mut help = arg.get_help().map(|help| format!("{help}.")).unwrap_or_default();
    if arg.get_action().takes_values() {
        help += &list("Values", arg.get_possible_values().iter().map(|value| value.get_name()));
        let defaults = arg.get_default_values().iter().filter(|value| !value.is_empty());
        help += &list("Default", defaults.map(|value| value.to_string_lossy()));
    }
    help += &list("Environment", arg.get_env().map(|name| name.to_string_lossy()));
    help += &list("Alias", arg.get_visible_aliases().into_iter().flatten().map(|alias| format!("--{alias}")));
    format!("| `{short}{arg}` | {} |\n", help.replace('|', "\\|"))
}

/// A labelled sentence, or nothing if there are no items.
fn list(label: &str, items: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| format!("`{item}`")).collect();
    if items.is_empty() { String::new() } else { format!(" {label}: {}.", items.join(", ")) }
}

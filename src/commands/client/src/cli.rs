//! The command line: the remote commands, and those that a build adds.

use std::error::Error;
use std::ffi::OsString;
use std::fmt::Debug;
use std::sync::OnceLock;

use clap::{ArgMatches, FromArgMatches, Subcommand};

use crate::cmd::generate::Document;
use crate::help;
use crate::remote::RemoteCommand;

/// Only the binary knows its commit. Unset in unit tests.
pub static VERSION: OnceLock<&str> = OnceLock::new();

/// The commands that a build has beside the remote ones.
pub trait Commands: Subcommand + Debug {
    /// Runs the command to its end.
    fn run(self) -> Result<(), Box<dyn Error>>;
}

/// A parsed command line.
#[derive(Debug)]
pub struct Cli<L: Commands> {
    /// The command to run.
    pub command: Invocation<L>,
    /// The words as they were typed, for the remedies that repeat them.
    pub matches: ArgMatches,
}

impl<L: Commands> Cli<L> {
    /// All commands and arguments, with the groups and examples of their help.
    pub fn definition() -> clap::Command {
        let cli = Invocation::<L>::augment_subcommands(clap::Command::new("barque"))
            .about("A highly available control plane for containers, with the Kubernetes API")
            .version(VERSION.get().copied().unwrap_or(env!("CARGO_PKG_VERSION")))
            .propagate_version(true)
            .subcommand_required(true)
            .arg_required_else_help(true);
        help::extend(cli)
    }

    fn parse_words(words: &[OsString]) -> Result<Self, clap::Error> {
        let matches = Self::definition().try_get_matches_from(words)?;
        let command = Invocation::from_arg_matches(&matches)?;
        Ok(Self { command, matches })
    }

    /// Parses a command line. Compose's `exec SERVICE COMMAND` gets the `--` that it lacks: no single grammar
    /// tells `exec web sh -c ls` from `exec shop web -c main -- ls`.
    pub fn read(words: impl IntoIterator<Item: Into<OsString>>) -> Result<Self, clap::Error> {
        let words: Vec<OsString> = words.into_iter().map(Into::into).collect();
        Self::parse_words(&words).or_else(|error| {
            let mut starts = (3..words.len())
                .take_while(|at| words[1] == "exec" && words[*at] != "--")
                .filter(|at| !words[*at].as_encoded_bytes().starts_with(b"-"));
            let with_dashes = |at: usize| {
                let mut words = words.clone();
                words.insert(at, "--".into());
                Self::parse_words(&words).ok()
            };
            starts.find_map(with_dashes).ok_or(error)
        })
    }
}

/// The command to run.
#[derive(Debug, Subcommand)]
pub enum Invocation<L: Commands> {
    #[command(flatten)]
    Local(L),
    #[command(flatten)]
    Remote(RemoteCommand),
    /// Print the version of this binary.
    Version,
    /// Print a shell completion script.
    Completion {
        /// The shell to complete for.
        shell: clap_complete::Shell,
    },
    /// Generate manual pages or the command reference.
    #[command(subcommand)]
    Generate(Document),
}

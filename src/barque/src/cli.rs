//! The command line.

use std::ffi::OsString;

use barque_devtools::dev::args::DevArgs;
use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::cmd::agent::AgentArgs;
use crate::cmd::apply::ApplyArgs;
use crate::cmd::apply::diff::DiffArgs;
use crate::cmd::certs::CertsArgs;
use crate::cmd::cluster::ClusterArgs;
use crate::cmd::console::ConsoleArgs;
use crate::cmd::dns_server::DnsServerArgs;
use crate::cmd::doctor::DoctorArgs;
use crate::cmd::drill::DrillCommand;
use crate::cmd::generate::Document;
use crate::cmd::image::ImageArgs;
use crate::cmd::init::InitArgs;
use crate::cmd::install::InstallArgs;
use crate::cmd::join::JoinArgs;
use crate::cmd::join_node::JoinNodeArgs;
use crate::cmd::recovery::{RecoverArgs, RestoreArgs};
use crate::cmd::release::exec::ExecArgs;
use crate::cmd::release::history::ReleaseHistoryArgs;
use crate::cmd::release::logs::LogsArgs;
use crate::cmd::release::ps::PsArgs;
use crate::cmd::release::remove::RemoveArgs;
use crate::cmd::release::restart::RestartArgs;
use crate::cmd::release::rollback::ReleaseRollbackArgs;
use crate::cmd::release::run::RunArgs;
use crate::cmd::reset::ResetArgs;
use crate::cmd::schedule::ScheduleArgs;
use crate::cmd::server::ServerArgs;
use crate::cmd::status::StatusArgs;
use crate::cmd::volume::VolumeArgs;
use crate::cmd::watchdog::WatchdogArgs;
use crate::help;

/// A binary that was made to be tested says so.
pub const VERSION: &str =
    if barque_faults::is_armed() { concat!(env!("BARQUE_VERSION"), " with faults") } else { env!("BARQUE_VERSION") };

/// A highly available control plane for containers, with the Kubernetes API.
#[derive(Debug, Parser)]
#[command(name = "barque", version = VERSION, propagate_version = true)]
pub struct Cli {
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
    /// The words as they were typed, for the remedies that repeat them.
    #[arg(skip)]
    pub matches: ArgMatches,
}

impl Cli {
    /// All commands and arguments, with the groups and examples of their help.
    pub fn definition() -> clap::Command {
        help::extend(Self::command())
    }

    fn parse_words(words: &[OsString]) -> Result<Self, clap::Error> {
        let matches = Self::definition().try_get_matches_from(words)?;
        let command = Command::from_arg_matches(&matches)?;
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
pub enum Command {
    /// Start a local development cluster.
    Dev(DevArgs),
    /// Make this machine a master, a node or both, and start its services.
    Install(Box<InstallArgs>),
    /// Check this machine and its connections, and suggest remedies.
    Doctor(DoctorArgs),
    /// Remove this machine from its cluster, and uninstall its services.
    Reset(ResetArgs),
    /// Run a master.
    Server(Box<ServerArgs>),
    /// Run a node agent.
    Agent(AgentArgs),
    /// Serve DNS for a node's Pods. Started by the agent.
    #[command(name = barque_dns::process::SUBCOMMAND, hide = true)]
    DnsServer(DnsServerArgs),
    /// Hold the watchdog device for fencing. Started by the agent.
    #[command(name = barque_watchdog::SUBCOMMAND, hide = true)]
    Watchdog(WatchdogArgs),
    /// Manage a CA and its certificates manually.
    Certs(CertsArgs),
    /// Initialize a cluster: create its CA and configure the first master.
    Init(InitArgs),
    /// Join a cluster as a master.
    Join(JoinArgs),
    /// Join a cluster as a worker node.
    JoinNode(JoinNodeArgs),
    /// Show the cluster's health and problems. Short for `barque cluster status`.
    Status(StatusArgs),
    /// Inspect and operate a running cluster.
    Cluster(ClusterArgs),
    /// Back up and restore volumes, and list, move or abandon node-local ones.
    Volume(VolumeArgs),
    /// Ship local images to the cluster without a registry, and list or remove them.
    Image(ImageArgs),
    /// Open the web console, logged in with the kubeconfig's credentials.
    Console(ConsoleArgs),
    /// Apply manifests or a Compose file: all objects or none.
    Apply(Box<ApplyArgs>),
    /// Show what apply would change. Exits with 1 if there are differences, and with 2 on an error.
    Diff(Box<DiffArgs>),
    /// List the revisions of releases.
    History(ReleaseHistoryArgs),
    /// Undo revisions of a release: all objects in one transaction.
    Rollback(ReleaseRollbackArgs),
    /// List the workloads and addresses of a release.
    Ps(PsArgs),
    /// Print the logs of all containers of a release.
    Logs(LogsArgs),
    /// Run a command in a workload of a release, and exit with its code.
    Exec(ExecArgs),
    /// Run a command in a new, one-off container of a service, and exit with its code.
    Run(Box<RunArgs>),
    /// Restart services as a rollout, and wait until they are healthy.
    Restart(RestartArgs),
    /// Delete the objects of a release, except those that hold data.
    Remove(RemoveArgs),
    /// Explain and replay scheduling decisions, and rebalance Pods.
    Schedule(Box<ScheduleArgs>),
    /// Inject faults and measure client impact.
    Drill(DrillCommand),
    /// Restore a cluster from a backup.
    Restore(Box<RestoreArgs>),
    /// Recover from permanent quorum loss.
    Recover(Box<RecoverArgs>),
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

#[cfg(test)]
mod printed_tests;

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::error::ErrorKind::{ArgumentConflict, DisplayHelp, DisplayVersion, InvalidSubcommand, UnknownArgument};

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_words_after_a_service_belong_to_its_command() {
        let read = |line: &str| Cli::read(format!("barque {line}").split(' ')).map(|cli| format!("{:?}", cli.command));
        for (line, meaning) in [
            ("exec -it web sh", "exec -i -t web -- sh"),
            ("exec -n team web sh -c ls", "exec -n team web -- sh -c ls"),
            ("exec web -c main df -h", "exec -c main web -- df -h"),
            ("exec web npm test -- -s", "exec web -- npm test -- -s"),
            ("exec shop web -c main -i -- ls", "exec -c main -i shop web -- ls"),
            ("run --rm -e A=1 web sh -e -c ls", "run --rm -e A=1 web -- sh -e -c ls"),
        ] {
            assert_eq!(read(line).unwrap(), read(meaning).unwrap());
        }
        for line in ["exec web", "exec --typo web sh", "remove", "rollback", "apply -f", "apply -R"] {
            assert!(read(line).is_err(), "{line}");
        }
    }

    /// Commands in a document: those of its examples, and those that its sentences
    /// name.
    fn commands(text: &str) -> [Vec<String>; 2] {
        let (mut examples, mut sentences, mut is_example) = (Vec::new(), String::new(), false);
        for line in text.lines() {
            if line.trim_start().starts_with("```") {
                is_example = !is_example;
            } else if is_example {
                // What may be left out stands in brackets.
                let line = line.split(" #").next().unwrap_or_default().replace(['[', ']'], "");
                examples.extend(line.split('|').map(|part| part.trim().to_owned()));
            } else {
                sentences.push_str(line);
                sentences.push(' ');
            }
        }
        let named = sentences.split('`').skip(1).step_by(2).map(ToOwned::to_owned).collect();
        [examples, named].map(|mut found| {
            found.retain(|command: &String| command.starts_with("barque ") && !command.contains("..."));
            // Output, such as "barque dev: ready".
            found.retain(|command| !command.split(' ').nth(1).is_some_and(|word| word.ends_with(':')));
            found
        })
    }

    /// Keeps out documents that send people to commands that there are not.
    #[test]
    fn commands_in_documents_are_understood() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let directories = [
            "docs",
            "docs/start",
            "docs/applications",
            "docs/operate",
            "docs/reference",
            "docs/internals",
            "cluster-configs",
            "cluster-configs/monitoring",
        ];
        let files = directories.iter().flat_map(|directory| std::fs::read_dir(root.join(directory)).unwrap().flatten());
        let mut understood = 0;
        for path in files.map(|entry| entry.path()).filter(|path| path.is_file()) {
            let [examples, named] = commands(&std::fs::read_to_string(&path).unwrap());
            let whole = examples.iter().map(|command| (command, true));
            for (command, is_whole) in whole.chain(named.iter().map(|command| (command, false))) {
                // Comments go on in the next line.
                let words = command.split_whitespace().filter(|word| *word != "#");
                let kind = Cli::read(words).map_err(|error| error.kind());
                let is_right = match kind {
                    Ok(_) | Err(DisplayHelp | DisplayVersion) => true,
                    Err(UnknownArgument | InvalidSubcommand | ArgumentConflict) => false,
                    // A sentence may name a command without all that it needs.
                    Err(_) => !is_whole,
                };
                assert!(is_right, "{}: `{command}`: {:?}", path.display(), kind.err());
                understood += 1;
            }
        }
        assert!(understood > 80, "only {understood} commands were found");
    }

    #[test]
    fn every_released_command_and_flag_parses() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/releases/2d83ae1/commands.txt");
        let (mut cli, mut parsed) = (Cli::command(), 0);
        for section in std::fs::read_to_string(path).unwrap().split("$ barque").skip(1) {
            let (command, help) = section.split_once('\n').unwrap();
            for line in help.lines() {
                for flag in line.split_whitespace().take_while(|word| word.starts_with('-')) {
                    let call = format!("barque{command} {}", flag.trim_end_matches(','));
                    let kind = cli.try_get_matches_from_mut(call.split(' ')).err().map(|error| error.kind());
                    assert!(!matches!(kind, Some(UnknownArgument | InvalidSubcommand | ArgumentConflict)), "{call}");
                    parsed += 1;
                }
            }
        }
        assert!(parsed > 400, "only {parsed} flags were found");
    }

    #[test]
    fn making_and_checking_backups_are_told_apart() {
        let parse = |args: &[&str]| Cli::try_parse_from([&["barque", "cluster"], args].concat());
        assert!(parse(&["backup", "--to", "f"]).is_ok());
        assert!(parse(&["backup", "verify", "f"]).is_ok());
        assert!(parse(&["backup", "list"]).is_ok() && parse(&["backup", "now", "-o", "json"]).is_ok());
        assert!(parse(&["backup"]).is_err(), "a backup goes somewhere");
        assert!(parse(&["history", "cm", "a", "-n", "b", "--kubeconfig", "k"]).is_ok());
        assert!(parse(&["undelete", "cm", "a", "--revision", "7"]).is_ok());
    }
}

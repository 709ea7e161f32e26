//! The commands that the Linux build adds to the client's.

use std::error::Error;

use barque_client::Commands;
use barque_client::shared::drill::DrillCommand;
use barque_client::shared::runtime;
use barque_process::{inherited, outln};
use clap::Subcommand;

use crate::cmd::agent::AgentArgs;
use crate::cmd::certs::CertsArgs;
use crate::cmd::dns_server::DnsServerArgs;
use crate::cmd::doctor::DoctorArgs;
use crate::cmd::init::InitArgs;
use crate::cmd::install::InstallArgs;
use crate::cmd::join::JoinArgs;
use crate::cmd::join_node::JoinNodeArgs;
use crate::cmd::recovery::{RecoverArgs, RestoreArgs};
use crate::cmd::reset::ResetArgs;
use crate::cmd::server::ServerArgs;
use crate::cmd::watchdog::WatchdogArgs;
use crate::cmd::{
    agent, certs, dns_server, doctor, drill, init, install, join, join_node, recovery, reset, server, watchdog,
};
use crate::devtools::dev;
use crate::devtools::dev::args::DevArgs;
use crate::logging;

/// The whole command line.
#[cfg(test)]
pub type Cli = barque_client::Cli<Command>;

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
    #[command(name = barque_network::dns::process::SUBCOMMAND, hide = true)]
    DnsServer(DnsServerArgs),
    /// Hold the watchdog device for fencing. Started by the agent.
    #[command(name = barque_agent::watchdog::SUBCOMMAND, hide = true)]
    Watchdog(WatchdogArgs),
    /// Manage a CA and its certificates manually.
    Certs(CertsArgs),
    /// Initialize a cluster: create its CA and configure the first master.
    Init(InitArgs),
    /// Join a cluster as a master.
    Join(JoinArgs),
    /// Join a cluster as a worker node.
    JoinNode(JoinNodeArgs),
    /// Inject faults and measure client impact.
    Drill(DrillCommand),
    /// Restore a cluster from a backup.
    Restore(Box<RestoreArgs>),
    /// Recover from permanent quorum loss.
    Recover(Box<RecoverArgs>),
}

impl Commands for Command {
    fn run(self) -> Result<(), Box<dyn Error>> {
        match self {
            Self::Dev(args) => Ok(runtime()?.block_on(dev::run(args))?),
            Self::Server(args) => server::run(&args),
            Self::Agent(args) => {
                let config = agent::configuration(&args)?;
                if args.check {
                    outln!("ok");
                    return Ok(());
                }
                inherited::reset_umask();
                inherited::unblock_signals()?;
                barque_upgrade::launch(&config.data_dir);
                logging::install(&config.log)?;
                barque_support::enable_doctor(&args.config, !args.set.is_empty() || args.runtime.is_some());
                Ok(agent::run(
                    barque_process::tick::runtime(&mut tokio::runtime::Builder::new_multi_thread())?,
                    config,
                )?)
            }
            Self::DnsServer(args) => dns_server::run(&args),
            Self::Watchdog(args) => Ok(watchdog::run(args)?),
            Self::Certs(args) => Ok(certs::run(args)?),
            Self::Init(args) => Ok(runtime()?.block_on(init::run(&args))?),
            Self::Install(args) => Ok(runtime()?.block_on(install::run(*args))?),
            Self::Doctor(args) => runtime()?.block_on(doctor::run(args)),
            Self::Reset(args) => runtime()?.block_on(reset::run(args)),
            Self::Join(args) => Ok(runtime()?.block_on(join::run(args))?),
            Self::JoinNode(args) => Ok(runtime()?.block_on(join_node::run(args))?),
            Self::Drill(args) => runtime()?.block_on(drill::run(args)),
            Self::Restore(args) => Ok(runtime()?.block_on(recovery::restore(*args))?),
            Self::Recover(args) => Ok(runtime()?.block_on(recovery::recover(*args))?),
        }
    }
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
        Cli::definition().debug_assert();
    }

    #[test]
    fn the_client_build_knows_every_command() {
        let names = |cli: clap::Command| {
            let visible = cli.get_subcommands().filter(|command| !command.is_hide_set());
            visible.map(|command| command.get_name().to_owned()).collect::<std::collections::BTreeSet<_>>()
        };
        assert_eq!(names(barque_client::Cli::<barque_client::ClientCommand>::definition()), names(Cli::definition()));
    }

    #[test]
    fn the_examples_of_the_help_parse() {
        let help = Cli::read(["barque", "--help"]).unwrap_err().to_string();
        let examples: Vec<&str> = help.lines().map(str::trim).filter(|line| line.starts_with("barque ")).collect();
        assert!(examples.contains(&"barque dev --masters 1"), "{help}");
        for example in examples {
            Cli::read(example.split(' ')).expect(example);
        }
    }

    /// The client's tests have the exact lines, but only stand-ins for these commands.
    #[test]
    fn the_commands_that_come_with_a_token_parse() {
        for command in ["join", "join-node"] {
            for flags in ["", " --replace h3", " --zone 'rack 2' --replace h3"] {
                let line = format!("barque {command} T --server URL --name NAME --address HOST{flags}");
                Cli::read(shlex::split(&line).unwrap()).unwrap();
            }
        }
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
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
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
    fn making_and_checking_backups_are_told_apart() {
        let parse = |args: &[&str]| Cli::read([&["barque", "cluster"], args].concat());
        assert!(parse(&["backup", "--to", "f"]).is_ok());
        assert!(parse(&["backup", "verify", "f"]).is_ok());
        assert!(parse(&["backup", "list"]).is_ok() && parse(&["backup", "now", "-o", "json"]).is_ok());
        assert!(parse(&["backup"]).is_err(), "a backup goes somewhere");
        assert!(parse(&["history", "cm", "a", "-n", "b", "--kubeconfig", "k"]).is_ok());
        assert!(parse(&["undelete", "cm", "a", "--revision", "7"]).is_ok());
    }
}

//! The command line.

use barque_devtools::dev::args::DevArgs;
use barque_devtools::drill::DrillArgs;
use clap::{Parser, Subcommand};

use crate::cmd::agent::AgentArgs;
use crate::cmd::certs::CertsCommand;
use crate::cmd::cluster::ClusterArgs;
use crate::cmd::dns_server::DnsServerArgs;
use crate::cmd::init::InitArgs;
use crate::cmd::join::JoinArgs;
use crate::cmd::join_node::JoinNodeArgs;
use crate::cmd::recovery::{RecoverArgs, RestoreArgs};
use crate::cmd::schedule::ScheduleArgs;
use crate::cmd::server::ServerArgs;

/// A binary that was made to be tested says so.
const VERSION: &str = if barque_faults::is_armed() {
    concat!(env!("CARGO_PKG_VERSION"), " with faults")
} else {
    env!("CARGO_PKG_VERSION")
};

/// A highly available control plane for containers, with the Kubernetes API.
#[derive(Debug, Parser)]
#[command(name = "barque", version = VERSION, propagate_version = true)]
pub struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a whole cluster on this machine: masters, agents, kubeconfig.
    Dev(DevArgs),
    /// Run one master.
    Server(Box<ServerArgs>),
    /// Run the agent of one node, or of many simulated ones.
    Agent(AgentArgs),
    /// Serve DNS for a node's Pods. Started by the agent.
    #[command(name = barque_dns::process::SUBCOMMAND, hide = true)]
    DnsServer(DnsServerArgs),
    /// Found a certificate authority and issue certificates from it.
    #[command(subcommand)]
    Certs(CertsCommand),
    /// Found a cluster: its authority, and its first master on this machine.
    Init(InitArgs),
    /// Let this machine join a cluster as a master.
    Join(JoinArgs),
    /// Let this machine join a cluster as a node that runs Pods.
    JoinNode(JoinNodeArgs),
    /// Look at a running cluster, and operate it.
    Cluster(ClusterArgs),
    /// Look into the scheduler's decisions: explain, replay, rebalance.
    Schedule(Box<ScheduleArgs>),
    /// Bring faults upon a running cluster, and measure what clients feel.
    Drill(DrillArgs),
    /// Make a new cluster out of a backup, on this master.
    Restore(Box<RestoreArgs>),
    /// Go on with this master alone when a majority is lost for good.
    Recover(Box<RecoverArgs>),
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::CommandFactory;
    use clap::error::ErrorKind::{ArgumentConflict, DisplayHelp, DisplayVersion, InvalidSubcommand, UnknownArgument};

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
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
            found
        })
    }

    /// Keeps out documents that send people to commands that there are not.
    #[test]
    fn commands_in_documents_are_understood() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let directories = ["docs", "cluster-configs", "cluster-configs/monitoring"];
        let files = directories.iter().flat_map(|directory| std::fs::read_dir(root.join(directory)).unwrap().flatten());
        let mut understood = 0;
        for path in files.map(|entry| entry.path()).filter(|path| path.is_file()) {
            let [examples, named] = commands(&std::fs::read_to_string(&path).unwrap());
            let whole = examples.iter().map(|command| (command, true));
            for (command, is_whole) in whole.chain(named.iter().map(|command| (command, false))) {
                // Comments go on in the next line.
                let words = command.split_whitespace().filter(|word| *word != "#");
                let kind = Cli::try_parse_from(words).map_err(|error| error.kind());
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
        let parse = |args: &[&str]| Cli::try_parse_from([&["barque", "cluster"], args].concat());
        assert!(parse(&["backup", "--to", "f"]).is_ok());
        assert!(parse(&["backup", "verify", "f"]).is_ok());
        assert!(parse(&["backup"]).is_err(), "a backup goes somewhere");
        assert!(parse(&["history", "cm", "a", "-n", "b", "--kubeconfig", "k"]).is_ok());
        assert!(parse(&["undelete", "cm", "a", "--revision", "7"]).is_ok());
    }
}

//! What a client build has in place of `barque-host-commands`: the drill of a remote cluster, and refusals.

use std::error::Error;

use barque_drill::{Drill, Prompt};
use clap::Subcommand;

use crate::cli::Commands;
use crate::cmd::drill::DrillCommand;
use crate::cmd::output::Output;
use crate::linux_only::LinuxOnly;
use crate::remote::runtime;

/// The command to run.
#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// Inject faults and measure client impact.
    Drill(Box<DrillCommand>),
    /// A command of the Linux build.
    #[command(flatten)]
    LinuxOnly(LinuxOnly),
}

impl Commands for ClientCommand {
    fn run(self) -> Result<(), Box<dyn Error>> {
        match self {
            Self::Drill(command) => runtime()?.block_on(drill(*command)),
            Self::LinuxOnly(command) => command.run(),
        }
    }
}

async fn drill(DrillCommand { mut args, output, restore }: DrillCommand) -> Result<(), Box<dyn Error>> {
    let linux_flags =
        [("--dir", args.dir.is_some()), ("--docker", args.docker.is_some()), ("--restore", restore.restore.is_some())];
    if let Some((flag, _)) = linux_flags.into_iter().find(|(_, is_given)| *is_given) {
        return Err(LinuxOnly(format!("drill {flag}")).into());
    }
    args.json |= output == Output::Json;
    Ok(Drill::connect(args).await?.run(Box::<Prompt>::default()).await?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, Invocation};

    fn error_of(line: &str) -> String {
        let missing = concat!(env!("CARGO_MANIFEST_DIR"), "/no-cluster");
        let words = line.split(' ').chain(["--kubeconfig", missing]);
        let cli = Cli::<ClientCommand>::read(words).unwrap();
        let Invocation::Local(command) = cli.command else { panic!("{line}") };
        barque_process::errors::chain(&*command.run().unwrap_err())
    }

    #[test]
    fn what_needs_linux_is_refused_before_the_kubeconfig_is_read() {
        for (line, subject) in [
            ("barque drill --dir .barque", "drill --dir"),
            ("barque drill --docker", "drill --docker"),
            ("barque drill --restore backup --recovery-key key --load-dumps --copy", "drill --restore"),
            ("barque doctor", "barque doctor"),
        ] {
            let error = error_of(line);
            assert!(error.starts_with(&format!("`{subject}` needs the Linux build")), "{error}");
        }
    }

    #[test]
    fn a_remote_drill_reads_its_kubeconfig() {
        let error = error_of("barque drill --faults command-leader,one-way-leader --inject true --heal true -o json");
        assert!(error.contains("no-cluster"), "{error}");
    }
}

//! What a client build has in place of the commands that work on a cluster's machines.

use std::error::Error;

use clap::{Arg, ArgMatches, Command, FromArgMatches, Subcommand};

use crate::cli::Commands;

/// The commands of `barque-host-commands`, except `drill`. A test there keeps the two equal.
const NAMES: &[&str] = &[
    "dev",
    "install",
    "doctor",
    "reset",
    "server",
    "agent",
    "certs",
    "init",
    "join",
    "join-node",
    "restore",
    "recover",
];

/// A command or flag that this build lacks. A command takes any arguments, so that its error is the only one.
#[derive(Debug, thiserror::Error)]
#[error(
    "`{0}` needs the Linux build, and this is the client build. Run it on one of the cluster's machines, or in a \
     Linux virtual machine; see docs/start/laptop.md"
)]
pub struct LinuxOnly(pub(crate) String);

impl FromArgMatches for LinuxOnly {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(format!("barque {}", matches.subcommand_name().unwrap_or_default())))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Subcommand for LinuxOnly {
    fn augment_subcommands(cli: Command) -> Command {
        let rest = Arg::new("arguments").num_args(0..).trailing_var_arg(true).allow_hyphen_values(true).hide(true);
        let stand_in = |name: &&'static str| {
            Command::new(*name).about("Needs the Linux build").disable_help_flag(true).arg(rest.clone())
        };
        cli.subcommands(NAMES.iter().map(stand_in))
    }

    fn augment_subcommands_for_update(cli: Command) -> Command {
        Self::augment_subcommands(cli)
    }

    fn has_subcommand(name: &str) -> bool {
        NAMES.contains(&name)
    }
}

impl Commands for LinuxOnly {
    fn run(self) -> Result<(), Box<dyn Error>> {
        Err(self.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, Invocation};

    #[test]
    fn a_command_of_the_linux_build_says_so_whatever_its_arguments() {
        for line in ["dev", "install --server https://m1:6443 TOKEN", "server --help", "certs -o json init"] {
            let cli = Cli::<LinuxOnly>::read(format!("barque {line}").split(' ')).unwrap();
            let Invocation::Local(command) = cli.command else { panic!("{line}") };
            let expected = format!("`barque {}` needs the Linux build", line.split(' ').next().unwrap());
            assert!(command.run().unwrap_err().to_string().starts_with(&expected), "{line}");
        }
    }
}

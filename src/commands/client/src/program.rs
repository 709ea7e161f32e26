//! The life of a `barque` process: its command, its error message and its exit code.

use std::error::Error;
use std::ffi::OsString;
use std::process::ExitCode;

use barque_pki::tls;
use barque_process::journal::{self, Priority};
use barque_process::{outln, stdout};

use crate::cli::{Cli, Commands, Invocation, VERSION};
use crate::cmd::{apply, generate, release, remedy};
use crate::mistakes;
use crate::remote::RemoteCommand;

/// Runs the command line of this process. `L` has the commands that this build adds to the remote ones.
pub fn main<L: Commands>(version: &'static str) -> ExitCode {
    VERSION.get_or_init(|| version);
    let words: Vec<OsString> = std::env::args_os().collect();
    let cli = Cli::<L>::read(&words).unwrap_or_else(|error| {
        match mistakes::explain(&Cli::<L>::definition(), &words, &error) {
            Some(advice) => clap::Error::raw(error.kind(), advice + "\n").exit(),
            None => error.exit(),
        }
    });
    remedy::remember(Cli::<L>::definition(), cli.matches.clone());
    // As with diff(1), 1 means that there are differences.
    let failure = if matches!(cli.command, Invocation::Remote(RemoteCommand::Diff(_))) {
        ExitCode::from(2)
    } else {
        ExitCode::FAILURE
    };
    let outcome = match run(cli.command, version) {
        Err(error) if !error.is::<apply::diff::Differs>() => Err(error),
        outcome => check_stdout().and(outcome),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.is::<apply::diff::Differs>() => ExitCode::FAILURE,
        Err(error) => {
            if let Some(release::streams::Exited(code)) = error.downcast_ref() {
                return ExitCode::from(*code);
            }
            journal::print(Priority::Error, &format!("barque: {}", remedy::relayed_error(&*error)));
            failure
        }
    }
}

fn run<L: Commands>(command: Invocation<L>, version: &str) -> Result<(), Box<dyn Error>> {
    tls::install_provider();
    match command {
        Invocation::Local(command) => command.run(),
        Invocation::Remote(command) => command.run(),
        Invocation::Version => {
            outln!("barque {version}");
            Ok(())
        }
        Invocation::Completion { shell } => {
            generate::completion(shell, Cli::<L>::definition());
            Ok(())
        }
        Invocation::Generate(document) => generate::run(document, Cli::<L>::definition()),
    }
}

/// A reader that has gone is no error, but a full disk is.
fn check_stdout() -> Result<(), Box<dyn Error>> {
    let failure = stdout::failure().filter(|error| error.kind() != std::io::ErrorKind::BrokenPipe);
    failure.map_or(Ok(()), |error| Err(format!("cannot write the output: {error}").into()))
}

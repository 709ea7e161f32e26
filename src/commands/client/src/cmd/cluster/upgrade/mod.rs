//! `barque cluster upgrade`: the arguments, the preflight and the summary of [`barque_operations::upgrade`].

mod admission;
mod changes;
mod checks;
mod facts;
mod preflight;
mod report;
mod routes;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::Duration;

use barque_admin::remote::{Remote, RemoteArgs};
use barque_operations::upgrade::{self, Options, Outcome, UpgradeError};
use barque_process::{errln, outln};
use barque_upgrade::{Digest, TIMEOUT_SECONDS};
use clap::builder::PossibleValuesParser;
use clap::{ArgGroup, Args};
use serde_json::{Value, json};

use self::preflight::Preflight;
use self::report::{NOT_CHECKED, Report};
use crate::cmd::output::{Output, table};

/// Options of `barque cluster upgrade`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("goal").args(["binary", "restart_only", "abort"])))]
#[command(group(
    ArgGroup::new("task").required(true).multiple(true).args(["binary", "restart_only", "abort", "dry_run"])
))]
pub struct UpgradeArgs {
    /// The new binary, which is sent to every machine.
    #[arg(long, value_name = "FILE", requires = "sha256")]
    binary: Option<PathBuf>,
    /// Its SHA-256 checksum, as sha256sum prints it.
    #[arg(long, value_name = "HEX", requires = "binary", conflicts_with_all = ["restart_only", "abort"])]
    sha256: Option<Digest>,
    /// Restart the services whose binary a package has replaced.
    #[arg(long)]
    restart_only: bool,
    /// Roll back an unfinished upgrade.
    #[arg(long)]
    abort: bool,
    /// Skip this machine's master and agent. Repeatable.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    skip: Vec<String>,
    /// Go on although the preflight stops with this code. Repeatable.
    #[arg(long, value_name = "CODE", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(report::acceptable_codes()))]
    accept: Vec<String>,
    /// Do not take a backup first.
    #[arg(long)]
    skip_backup: bool,
    /// How long a restarted service may take to become healthy, 10 to 3600. It also limits the preflight.
    #[arg(long, value_name = "SECONDS", default_value_t = 180, value_parser = timeout_seconds)]
    timeout: u32,
    /// Check the cluster and print the restarts; change nothing. Alone, only run the preflight.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error(transparent)]
    Upgrade(#[from] UpgradeError),
    #[error("the preflight is incomplete")]
    Incomplete,
    #[error("the preflight stops the upgrade: {}. Nothing was changed; {}", .0.join(", "), way_on(.0))]
    Stopped(Vec<&'static str>),
}

fn way_on(codes: &[&str]) -> String {
    if codes.contains(&changes::TOO_OLD) {
        return "upgrade to 0.6.0 first".to_owned();
    }
    format!("follow the remedies above, or go on with --accept {}", codes.join(" --accept "))
}

fn timeout_seconds(text: &str) -> Result<u32, String> {
    let seconds = text.parse::<u32>().ok().filter(|seconds| TIMEOUT_SECONDS.contains(seconds));
    seconds.ok_or_else(|| format!("must be {} to {} seconds", TIMEOUT_SECONDS.start(), TIMEOUT_SECONDS.end()))
}

/// Runs the command.
pub async fn run(args: UpgradeArgs, connection: RemoteArgs, output: Output) -> Result<(), CommandError> {
    let UpgradeArgs { binary, sha256, restart_only, abort, skip, accept, skip_backup, timeout, dry_run } = args;
    if !abort {
        let remote = Remote::open(&connection).map_err(UpgradeError::Remote)?;
        let preflight = Preflight { remote: &remote, connection: &connection, skipped: &skip };
        let report = Report::new(preflight.run(Duration::from_secs(timeout.into())).await, &accept);
        errln!("{}", report.text());
        let (obstacles, is_alone) = (report.obstacles(), binary.is_none() && !restart_only);
        if output == Output::Json && (is_alone || !obstacles.is_empty()) {
            outln!("{:#}", report.json());
        }
        if !obstacles.is_empty() {
            return Err(CommandError::Stopped(obstacles));
        }
        if is_alone {
            let passes = report.is_complete() || accept.iter().any(|code| code == NOT_CHECKED);
            return if passes { Ok(()) } else { Err(CommandError::Incomplete) };
        }
    }
    let args = Options { binary, sha256, abort, skip, skip_backup, timeout, dry_run };
    let mut rows = vec![["ROLE", "NAME", "VERSION", "SHA256"].map(str::to_owned).to_vec()];
    let mut items: Vec<Value> = Vec::new();
    for Outcome { role, name, report } in upgrade::run(&args, &connection, &output).await? {
        rows.push([role, name.as_str(), report.version.as_str(), report.running.short()].map(str::to_owned).to_vec());
        items.push(json!({"role": role, "name": name, "version": report.version, "sha256": report.running}));
    }
    let mut text = table(&rows);
    if !args.skip.is_empty() {
        text.push_str(&format!("Skipped: {}", args.skip.join(", ")));
    }
    let document = json!({"items": items, "skipped": args.skip, "dryRun": args.dry_run});
    output.print(&document, text.trim_end());
    Ok(())
}

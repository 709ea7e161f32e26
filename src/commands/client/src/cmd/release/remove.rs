//! `barque remove`.

use barque_admin::routes::releases::{Remove, RevisionId};
use barque_process::{errln, out, outln};
use clap::Args;

use super::error::ReleaseError;
use super::hooks::early::{Occasion, Sweep};
use super::hooks::run::report;
use super::hooks::stored::{Choice, Stored};
use super::objects::{Release, ReleaseArgs};
use crate::cmd::remedy::{Remedy, relayed};

/// Arguments of `barque remove`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    #[command(flatten)]
    release: ReleaseArgs,
    /// Run all checks on the server, but change nothing.
    #[arg(long)]
    dry_run: bool,
    /// What to do about Helm's delete hooks [default: run them if you applied them, and otherwise skip them].
    #[arg(long, value_enum)]
    hooks: Option<Choice>,
}

/// Runs the command.
pub async fn run(args: RemoveArgs) -> Result<(), ReleaseError> {
    let release = Release::open(&args.release).await?;
    let request = |dry_run: bool| {
        let RevisionId { namespace, name, revision } = release.head.id.clone();
        Remove { namespace, name, revision, dry_run: dry_run.then(|| "All".to_owned()) }
    };
    let hooks = Stored::open(&release.remote, &release.head.id, "delete", args.hooks).await?;
    if hooks.has_pre_hooks() {
        release.remote.call(request(true)).await?;
    }
    let ran = hooks.before(&release.head.id, args.dry_run).await?;
    let applied = match release.remote.call(request(args.dry_run)).await {
        Err(error) if error.is_outcome_unknown() && !args.dry_run => {
            return Err(ReleaseError::UnknownRemoval { id: release.head.id.clone() });
        }
        reply => reply?.body,
    };
    out!("{}", applied.lines(""));
    for note in applied.notes() {
        errln!("{}", relayed(note));
    }
    let (remote, head) = (&release.remote, &release.head.id);
    let sweep = Sweep { remote, head, occasion: Occasion::Remove, dry_run: args.dry_run, applied: Vec::new() };
    let swept = Box::pin(sweep.run()).await;
    for line in swept.iter().flatten() {
        outln!("{line}");
    }
    let recorded = applied.release.filter(|_| !args.dry_run);
    if applied.pruned.is_empty() && swept.as_ref().is_ok_and(Vec::is_empty) {
        errln!("Nothing is left to remove.");
    } else if let Some(recorded) = recorded.as_ref().filter(|_| !applied.pruned.is_empty()) {
        let RevisionId { namespace, name, revision } = &recorded.id;
        let remedy = Remedy::new("barque rollback {} -n {}", &[name, namespace]);
        errln!("Release {namespace}/{name}: revision {revision} removes it. `{remedy}` brings it back.");
    }
    if let Some(recorded) = recorded {
        report(&release.remote, &recorded.id, &ran, None).await?;
        hooks.after(&recorded.id).await?;
    }
    swept?;
    Ok(())
}

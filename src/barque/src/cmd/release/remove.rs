//! `barque remove`.

use barque_admin::routes::releases::{Remove, RevisionId};
use barque_process::{errln, out};
use clap::Args;

use super::error::ReleaseError;
use super::objects::{Release, ReleaseArgs};

/// Arguments of `barque remove`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    #[command(flatten)]
    release: ReleaseArgs,
    /// Run all checks on the server, but change nothing.
    #[arg(long)]
    dry_run: bool,
}

/// Runs the command.
pub async fn run(args: RemoveArgs) -> Result<(), ReleaseError> {
    let release = Release::open(&args.release).await?;
    let RevisionId { namespace, name, revision } = release.head.id;
    let request = Remove { namespace, name, revision, dry_run: args.dry_run.then(|| "All".to_owned()) };
    let applied = match release.remote.call(request).await {
        Err(error) if error.is_outcome_unknown() && !args.dry_run => return Err(ReleaseError::UnknownRemoval),
        reply => reply?.body,
    };
    out!("{}", applied.lines(""));
    for note in applied.notes() {
        errln!("{note}");
    }
    if applied.pruned.is_empty() {
        errln!("Nothing is left to remove.");
    } else if let Some(recorded) = applied.release.filter(|_| !args.dry_run) {
        let RevisionId { namespace, name, revision } = recorded.id;
        errln!("Release {namespace}/{name}: revision {revision} removes it. `barque rollback` brings it back.");
    }
    Ok(())
}

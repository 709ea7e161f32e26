//! `barque rollback`.

use barque_admin::remote::RemoteArgs;
use barque_admin::routes::releases::{Revision, RevisionId};
use barque_process::out;
use clap::Args;

use super::api::{self, dns_label};
use super::cluster::Cluster;
use super::error::ReleaseError;
use super::hooks::run::report;
use super::hooks::stored::{Choice, Stored, Summary};
use super::prepull::{self, Probes};
use super::wait;

/// Arguments of `barque rollback`.
#[derive(Debug, Args)]
pub struct ReleaseRollbackArgs {
    /// The release.
    #[arg(value_parser = dns_label)]
    name: String,
    /// Namespace of the release [default: the context's namespace, or NAME].
    #[arg(long, short, value_parser = dns_label)]
    namespace: Option<String>,
    /// Undo all revisions after this one [default: undo the newest that changed anything].
    #[arg(long, value_name = "REVISION")]
    to: Option<u64>,
    /// Run all checks on the server, but change nothing.
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    /// Wait until the restored workloads are healthy.
    #[arg(long)]
    wait: bool,
    /// Replace Pods even if their nodes cannot get the earlier image.
    #[arg(long)]
    skip_image_check: bool,
    /// What to do about Helm's rollback hooks [default: run them if you applied them, and otherwise skip them].
    #[arg(long, value_enum)]
    hooks: Option<Choice>,
    #[command(flatten)]
    remote: RemoteArgs,
}

/// Runs the command.
pub async fn run(args: ReleaseRollbackArgs) -> Result<(), ReleaseError> {
    let cluster = Cluster::open(&args.remote)?;
    let history = api::history(&cluster.remote, args.namespace.as_deref(), Some(&args.name)).await?;
    let (remote, revisions) = (&cluster.remote, &history.body.items);
    // The same command has left hooks unfinished.
    if let Some(head) = revisions.last().filter(|head| head.undoes.is_some() && !args.dry_run)
        && let summary = Summary::read(remote, &head.id).await?
        && args.to.is_none_or(|to| summary.details.returns_to == Some(to))
        && summary.runs().iter().any(|run| run.phase == "post-rollback" && run.is_unfinished())
    {
        let hooks = Stored::open(remote, &head.id, "rollback", args.hooks).await?;
        return finish(&cluster, &hooks, &head.id, args.wait).await;
    }
    let (newest, to) = choose(revisions, args.to)?;
    // As in Helm, the hooks are those of the revision that comes back. One that has left the history has none.
    let target = revisions.iter().find(|it| it.id.revision == to).map(|it| it.id.clone()).unwrap_or_default();
    let hooks = Stored::open(remote, &target, "rollback", args.hooks).await?;
    let (mut probes, checks_images) = (Probes::default(), !args.dry_run && !args.skip_image_check);
    if checks_images || hooks.has_pre_hooks() {
        let preview = api::rollback(remote, newest, to, true).await?;
        if checks_images {
            probes = prepull::run(&cluster, &preview, &[]).await?;
        }
    }
    let result = async {
        let ran = hooks.before(newest, args.dry_run).await?;
        let applied = api::rollback(remote, newest, to, args.dry_run).await?;
        Ok::<_, ReleaseError>((ran, applied))
    };
    let result = result.await;
    probes.release(&cluster, result.is_ok()).await;
    let (ran, applied) = result?;
    for note in applied.notes() {
        cluster.relay(note);
    }
    out!("{}", applied.lines(""));
    let Some(recorded) = applied.release.filter(|_| !args.dry_run) else { return Ok(()) };
    let RevisionId { namespace, name, revision } = &recorded.id;
    cluster.note(format!("Release {namespace}/{name}: revision {revision} goes back to revision {to}."));
    report(remote, &recorded.id, &ran, None).await?;
    finish(&cluster, &hooks, &recorded.id, args.wait).await
}

/// Waits, if asked to, until a revision's post hooks may run. Returns a failure that leaves its workloads healthy.
pub async fn until_in_place(
    cluster: &Cluster,
    id: &RevisionId,
    waits: bool,
) -> Result<Option<ReleaseError>, ReleaseError> {
    if !waits {
        return Ok(None);
    }
    let Err(error) = wait::until_healthy(cluster, id).await else { return Ok(None) };
    if matches!(error, ReleaseError::Failed { is_preexisting: true, .. }) { Ok(Some(error)) } else { Err(error) }
}

async fn finish(cluster: &Cluster, hooks: &Stored<'_>, id: &RevisionId, waits: bool) -> Result<(), ReleaseError> {
    let failure = until_in_place(cluster, id, waits).await?;
    hooks.after(id).await?;
    failure.map_or(Ok(()), Err)
}

/// The newest revision, and the one to go back to. A rollback is undone only on request: whoever
/// types the command just after the cluster has rolled back does not want the bad revision again.
fn choose(revisions: &[Revision], to: Option<u64>) -> Result<(&RevisionId, u64), ReleaseError> {
    let newest = &revisions.last().ok_or(ReleaseError::NothingToUndo)?.id;
    if let Some(to) = to {
        let is_earlier = to < newest.revision;
        return is_earlier.then_some((newest, to)).ok_or(ReleaseError::NotEarlier { newest: newest.revision });
    }
    let last = revisions.iter().rfind(|revision| revision.changed > 0 || revision.undoes.is_some());
    let last = last.ok_or(ReleaseError::NothingToUndo)?;
    match last.undoes {
        Some(undone) => Err(ReleaseError::AlreadyUndone { id: last.id.clone(), undone }),
        None if last.id.revision == 1 => Err(ReleaseError::OnlyRevision),
        None => Ok((newest, last.id.revision.saturating_sub(1))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each entry is the number of changed objects, and the revision that it undoes.
    fn chosen(history: &[(usize, Option<u64>)], to: Option<u64>) -> Result<(u64, u64), ReleaseError> {
        let entry = |(&(changed, undoes), revision): (&(usize, Option<u64>), u64)| {
            let id = RevisionId { revision, ..RevisionId::default() };
            Revision { id, undoes, changed, ..Revision::default() }
        };
        let revisions: Vec<Revision> = history.iter().zip(1_u64..).map(entry).collect();
        choose(&revisions, to).map(|(newest, to)| (newest.revision, to))
    }

    #[test]
    fn the_newest_change_is_undone_unless_it_is_a_rollback() {
        assert_eq!(chosen(&[(3, None), (1, None), (0, None)], None).unwrap(), (3, 1));
        assert!(matches!(chosen(&[(3, None), (0, None)], None), Err(ReleaseError::OnlyRevision)));
        assert!(matches!(chosen(&[(0, None)], None), Err(ReleaseError::NothingToUndo)));
        let undone = [(3, None), (1, None), (1, Some(2))];
        assert!(matches!(
            chosen(&undone, None),
            Err(ReleaseError::AlreadyUndone { id: RevisionId { revision: 3, .. }, undone: 2 })
        ));
        assert_eq!(chosen(&undone, Some(2)).unwrap(), (3, 2));
        assert!(matches!(chosen(&undone, Some(3)), Err(ReleaseError::NotEarlier { newest: 3 })));
    }
}

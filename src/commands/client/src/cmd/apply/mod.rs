//! `barque apply`: manifests and Compose files, in one transaction that is recorded as a release.

mod build;
mod chart_secrets;
mod containers;
mod contexts;
mod data;
mod delivery;
pub mod diff;
mod docker;
mod error;
mod existing;
mod exposure;
mod fingerprint;
mod first;
mod images;
mod loopback;
mod migrations;
mod move_in;
mod neighbours;
mod nodes;
mod orphans;
mod pins;
mod programs;
mod project;
mod repeat;
mod request;
mod seeding;
mod shipping;
mod sources;
mod tags;
mod targets;
mod tidy;
mod writers;

use barque_admin::remote::RemoteArgs;
use barque_admin::routes::releases::RevisionId;
use barque_api::hooks::{self, accompanies, is_hook};
use barque_api::world::World;
use barque_api::yaml::encode_yaml;
use barque_process::{err, errln, out, outln};
use clap::{Args, ValueEnum};
use error::{ApplyError, MoveError};
use first::{First, Plan, changes_objects};
use request::{Request, RequestArgs, Watch};
use sources::{Manifests, SourceArgs, Sources};

use crate::cmd::output::Output;
use crate::cmd::release::api::{self, seconds};
use crate::cmd::release::cluster::Cluster;

/// A move decides these itself.
const NOT_WITH_MOVE_IN: [&str; 7] =
    ["release", "prune", "pull", "pin_images", "rollback_on_failure", "idempotency_key", "output"];

/// Arguments of `barque apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    #[command(flatten)]
    sources: SourceArgs,
    #[command(flatten)]
    request: RequestArgs,
    /// Run all checks on the server, but change nothing.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "server", value_parser = ["server"], value_name = "MODE")]
    dry_run: Option<String>,
    /// Roll the release back unless its workloads become healthy and stay healthy. Implied by --context A,B.
    #[arg(long)]
    rollback_on_failure: bool,
    /// Show the rollout's progress, and fail unless the release becomes healthy. Implied by --context A,B.
    #[arg(long)]
    wait: bool,
    /// How long the workloads may take to become healthy, and the Jobs that run first to complete [default: 5m].
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    timeout: Option<u64>,
    /// How long they must stay healthy [default: 15s].
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    stable_for: Option<u64>,
    /// Replace Pods even if their nodes cannot get the new image.
    #[arg(long)]
    skip_image_check: bool,
    /// Compose: stop the project in your Docker, copy its data into claims, and apply it. Starts it again on a failure.
    #[arg(long, conflicts_with_all = NOT_WITH_MOVE_IN)]
    move_in: bool,
    /// With --move-in: do not ask.
    #[arg(long, short, requires = "move_in")]
    yes: bool,
    /// Repeating the command with the same key returns the first result [default: random].
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
    /// What to print.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Format,
    #[command(flatten)]
    remote: RemoteArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// One line for each applied object.
    Text,
    /// The server's response.
    Json,
    /// The manifests, without applying them.
    Yaml,
}

/// Runs the command.
pub async fn run(args: ApplyArgs) -> Result<(), ApplyError> {
    let dry_run = args.dry_run.is_some();
    let has_cluster = args.output != Format::Yaml || dry_run;
    let mut sources = Sources::read(&args.sources, has_cluster, args.request.prune)?;
    if !has_cluster {
        // Whoever applies the manifests needs their images.
        sources.prepare(&[], true).await?;
        let manifests = sources.manifests(None, false).await?;
        errln!("Nothing was applied: -o yaml only prints the manifests.");
        out!("{}", yaml(&manifests));
        return Ok(());
    }
    let clusters = Cluster::open_all(&args.remote)?;
    if args.output == Format::Yaml && clusters.len() > 1 {
        return Err(ApplyError::YamlOfSeveral);
    }
    if args.output == Format::Yaml {
        sources.refuse_copies();
    }
    // Before the builds, during which another apply may overtake this one.
    let mut tickets = Vec::new();
    for cluster in clusters.iter().filter(|_| !dry_run) {
        tickets.push(api::ticket(&cluster.remote).await);
    }
    let key = args.idempotency_key.clone().unwrap_or_else(|| World::system().new_uid());
    let watch = Watch {
        rollback: args.rollback_on_failure,
        wait: args.wait,
        timeout_seconds: args.timeout,
        stable_seconds: args.stable_for,
    };
    let checks_images = !dry_run && !args.skip_image_check;
    let request = Request { args: &args.request, watch, dry_run, key: &key, tickets: &tickets, checks_images };
    if args.move_in {
        let [cluster] = clusters.as_slice() else { return Err(MoveError::Usage.into()) };
        return move_in::run(cluster, &mut sources, request, args.yes).await;
    }
    sources.prepare(&clusters, !dry_run).await?;
    if let [cluster] = clusters.as_slice() {
        let manifests = sources.manifests(Some(cluster), dry_run).await?;
        return apply(cluster, &manifests, request, args.output).await;
    }
    let output = if args.output == Format::Json { Output::Json } else { Output::Text };
    contexts::run(&clusters, &mut sources, request, output).await
}

async fn apply(
    cluster: &Cluster,
    manifests: &Manifests,
    request: Request<'_>,
    format: Format,
) -> Result<(), ApplyError> {
    let first = First { cluster, manifests, request };
    let Some(Recorded { plan, id, is_own }) = record(&first, format).await? else { return Ok(()) };
    // A project's images have been inspected, and a wait shows what the nodes say.
    if is_own && manifests.project.is_none() && !request.watch.wait {
        images::warn_of_missing(cluster, manifests.namespace.as_deref(), &manifests.objects).await;
    }
    if is_own {
        loopback::warn_of_skipped(cluster, &manifests.objects).await;
    }
    first.finish(&plan, &id, is_own).await
}

/// An apply that has become a revision.
struct Recorded {
    plan: Plan,
    id: RevisionId,
    /// This command has changed objects with it.
    is_own: bool,
}

/// Sends the apply, and prints its result. `None` if nothing is left to wait for.
async fn record(first: &First<'_>, format: Format) -> Result<Option<Recorded>, ApplyError> {
    let &First { cluster, manifests, request } = first;
    let (plan, mut response) = seeding::send(first).await?;
    if let Some(json) = request::json_of(&mut response).filter(|_| format == Format::Json) {
        diff::mask_previous(json);
        outln!("{json:#}");
    }
    let applied = request::read(response, cluster, &plan.members)?;
    match format {
        Format::Text => out!("{}", applied.lines("")),
        Format::Yaml => out!("{}", yaml(manifests)),
        Format::Json => {}
    }
    if request.dry_run {
        err!("{}", plan.lines(""));
        return Ok(None);
    }
    let Some(recorded) = &applied.release else {
        return if request.watch.wait { Err(ApplyError::Unrecorded) } else { Ok(None) };
    };
    let RevisionId { namespace, name, revision } = &recorded.id;
    let remark = match (recorded.created, request.watch.rollback || manifests.rollback.is_some()) {
        (true, true) => "; the cluster rolls it back if it fails",
        (true, false) => "",
        (false, _) => ", unchanged",
    };
    cluster.note(format!("Release {namespace}/{name}: revision {revision}{remark}."));
    Ok(Some(Recorded { plan, id: recorded.id.clone(), is_own: recorded.created && changes_objects(&applied) }))
}

/// Without the hooks for rollbacks and deletions, which kubectl would start at once.
fn yaml(manifests: &Manifests) -> String {
    let (shown, hidden): (Vec<_>, Vec<_>) = manifests
        .objects
        .iter()
        .partition(|it| !is_hook(it) || accompanies(it, "install") || accompanies(it, "upgrade"));
    for hook in hidden {
        errln!("Warning: {} is left out, because it is a hook for a rollback or deletion", hooks::name(hook));
    }
    shown.into_iter().map(encode_yaml).collect::<Vec<_>>().join("---\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_neither_rounded_nor_guessed() {
        assert_eq!(["0s", "90s", "1m30s", "0.5m"].map(seconds), [Ok(0), Ok(90), Ok(90), Ok(30)]);
        assert!(["", "20", "1500ms", "-1s"].map(seconds).iter().all(Result::is_err));
    }
}

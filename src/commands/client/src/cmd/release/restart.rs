//! `barque restart`. The annotation that starts the rollout has a field manager of its own, so applies leave it alone.

use std::time::Duration;

use barque_admin::call::CallError;
use barque_admin::remote::RemoteError;
use barque_admin::routes::releases::status::{restart_obstacle, title};
use barque_api::world::World;
use barque_process::errors::chain;
use barque_process::{errln, outln};
use clap::Args;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::api::{seconds, update};
use super::error::ReleaseError;
use super::objects::{Release, Scope, text};
use super::poll::Poll;
use crate::cmd::remedy::Remedy;

/// Not kubectl's annotation, which exported manifests have, so that their next apply would conflict.
const RESTARTED_AT: &str = "barque.dev/restarted-at";
/// A container without a probe is ready until it crashes.
const STABLE: Duration = Duration::from_secs(3);

/// Arguments of `barque restart`.
#[derive(Debug, Args)]
pub struct RestartArgs {
    /// The Compose services or workloads [default: all but Jobs].
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// The release [default: the current directory's project].
    #[arg(long, value_name = "NAME")]
    release: Option<String>,
    /// How long they may take to become healthy.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = seconds)]
    timeout: u64,
    #[command(flatten)]
    scope: Scope,
}

#[derive(Debug, thiserror::Error)]
pub enum RestartError {
    #[error(transparent)]
    Release(#[from] ReleaseError),
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error("nothing was restarted: {workload} {why}")]
    Refused { workload: String, why: &'static str },
    #[error("the release has nothing to restart")]
    Nothing,
    #[error("{workload} failed after its restart: {message}")]
    Failed { workload: String, message: String },
    #[error(
        "timed out; the restart goes on: see `{remedy}`",
        remedy = Remedy::new("barque ps {} -n {}", &[.name, .namespace])
    )]
    TimedOut { namespace: String, name: String },
}

/// A line for each workload that is not healthy yet.
fn pending(release: &Release, workloads: &[Value]) -> Result<Vec<String>, RestartError> {
    let mut lines = Vec::new();
    for object in workloads {
        let workload = title(object);
        match release.health(object).map(|it| (it.state.as_str(), it.message.clone())) {
            Some(("Healthy", _)) => {}
            Some(("Failed", message)) => return Err(RestartError::Failed { workload, message }),
            Some(("Deleted", _)) | None => lines.push(format!("{workload}: not of the newest revision")),
            Some((_, message)) => lines.push(format!("{workload}: {message}")),
        }
    }
    Ok(lines)
}

/// Runs the command.
pub async fn run(args: RestartArgs) -> Result<(), RestartError> {
    let release = Release::find(&args.scope, args.release.as_deref()).await?;
    let mut workloads = Vec::new();
    for workload in release.workloads(&args.services).await? {
        match restart_obstacle(&release.head.workloads, &workload) {
            None => workloads.push(workload),
            Some(why) if args.services.is_empty() => errln!("Skipped: {} {why}.", title(&workload)),
            Some(why) => return Err(RestartError::Refused { workload: title(&workload), why }),
        }
    }
    if workloads.is_empty() {
        return Err(RestartError::Nothing);
    }
    let now = World::system().now().to_string();
    for workload in &workloads {
        let [namespace, kind, name] = ["/metadata/namespace", "/kind", "/metadata/name"].map(|it| text(workload, it));
        let path = format!("/apis/apps/v1/namespaces/{namespace}/{}s/{name}", kind.to_lowercase());
        let stamp = |it: &mut Value| it["spec"]["template"]["metadata"]["annotations"][RESTARTED_AT] = json!(now);
        update(&release.remote, &path, "barque-restart", stamp).await?;
        outln!("{} restarted", title(workload));
    }
    let (mut poll, mut healthy_since) = (Poll::new(Duration::from_secs(args.timeout)), None::<Instant>);
    while poll.again().await {
        let lines = match release.reopen(&args.scope).await {
            Ok(release) => pending(&release, &workloads)?,
            Err(
                error @ (ReleaseError::NoRelease { .. } | ReleaseError::Call(CallError::Refused { code: 401, .. })),
            ) => return Err(error.into()),
            Err(error) => vec![format!("Warning: {}; retrying", chain(&error))],
        };
        if !lines.is_empty() {
            healthy_since = None;
        } else if healthy_since.get_or_insert_with(Instant::now).elapsed() < STABLE {
            poll.extend();
        } else {
            errln!("The restarted workloads are healthy.");
            return Ok(());
        }
        poll.show(lines, |line| errln!("{line}"));
    }
    Err(RestartError::TimedOut { namespace: release.head.id.namespace, name: release.head.id.name })
}

//! `barque exec`. The command runs in a container of the workload: a Pod of its own would be a second writer.

use std::error::Error;

use barque_process::errln;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde_json::Value;

use super::objects::{Release, Scope, list, text};
use super::streams::{Exited, StreamArgs};
use super::terminal::interruption;
use crate::cmd::remedy::Remedy;

/// Arguments of `barque exec`.
#[derive(Debug, Args)]
pub struct ExecArgs {
    /// A service of the current directory's project, or the release of WORKLOAD.
    name: String,
    /// The workload or Compose service.
    workload: Option<String>,
    /// The container [default: the first].
    #[arg(long, short)]
    container: Option<String>,
    /// Run as this user, by name or id [default: the container's].
    #[arg(long, short, value_name = "USER[:GROUP]", value_parser = NonEmptyStringValueParser::new())]
    user: Option<String>,
    #[command(flatten)]
    streams: StreamArgs,
    /// The command and its arguments. Without WORKLOAD, the -- may be left out.
    #[arg(last = true, required = true)]
    command: Vec<String>,
    #[command(flatten)]
    scope: Scope,
}

/// Runs the command.
pub async fn run(args: ExecArgs) -> Result<(), Box<dyn Error>> {
    let release = Release::find(&args.scope, args.workload.is_some().then_some(args.name.as_str())).await?;
    let workload = args.workload.as_ref().unwrap_or(&args.name);
    let mut pods = release.pods(&release.workloads(std::slice::from_ref(workload)).await?).await?;
    pods.retain(|pod| pod["status"]["phase"] == "Running" && pod["metadata"]["deletionTimestamp"].is_null());
    let is_ready =
        |pod: &&Value| list(pod, "/status/conditions").iter().any(|it| it["type"] == "Ready" && it["status"] == "True");
    let pod = pods.iter().find(is_ready).or(pods.first());
    let (name, namespace) = (&release.head.id.name, &release.head.id.namespace);
    let remedy = Remedy::new("barque ps {} -n {}", &[name, namespace]);
    let pod = pod.ok_or_else(|| format!("{workload} has no running Pod; see `{remedy}`"))?;
    if pods.len() > 1 {
        errln!("Running in the Pod {}.", text(pod, "/metadata/name"));
    }
    let container = args.container.as_deref().unwrap_or(text(pod, "/spec/containers/0/name"));
    let streams = args.streams.resolve(args.workload.is_none());
    let session = streams.connect(&release.remote, pod, container, args.user.as_deref(), &args.command);
    let code = if streams.tty {
        let interrupted = interruption()?;
        tokio::select! {
            code = session => code?,
            code = interrupted => code,
        }
    } else {
        session.await?
    };
    Ok(Exited::check(code)?)
}

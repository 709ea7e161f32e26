//! `barque history`.

use barque_admin::call::Reply;
use barque_admin::remote::{Remote, RemoteArgs};
use barque_admin::routes::releases::{Revision, Revisions};
use barque_api::table::human_duration;
use barque_api::world::World;
use barque_process::errors::chain;
use barque_process::{errln, out};
use clap::Args;
use serde::Deserialize as _;

use super::api::{self, dns_label};
use super::error::ReleaseError;
use super::hooks::stored::Summary;
use crate::cmd::current_project::ComposeFiles;
use crate::cmd::output::{Output, table};

/// Arguments of `barque history`.
#[derive(Debug, Args)]
pub struct ReleaseHistoryArgs {
    /// The release [default: all of the namespace]. Without it or -n, the text adds the current directory's project.
    #[arg(value_parser = dns_label)]
    name: Option<String>,
    /// Namespace of the release [default: the context's namespace, or NAME].
    #[arg(long, short, value_parser = dns_label)]
    namespace: Option<String>,
    /// Also print the end of the log that each failed revision has kept. JSON always has it.
    #[arg(long)]
    logs: bool,
    /// Output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Output,
    #[command(flatten)]
    remote: RemoteArgs,
}

/// Runs the command.
pub async fn run(args: ReleaseHistoryArgs) -> Result<(), ReleaseError> {
    let remote = Remote::open(&args.remote)?;
    let history = api::history(&remote, args.namespace.as_deref(), args.name.as_deref()).await?;
    if matches!(args.output, Output::Json) {
        out!("{:#}\n", history.json);
        return Ok(());
    }
    let mut tables = Vec::new();
    if !history.body.items.is_empty() {
        tables.push(listed(&remote, &history, args.logs)?);
    }
    if args.name.is_none() && args.namespace.is_none() {
        match of_project(&remote, args.logs).await {
            Ok(project) => tables.extend(project),
            Err(error) => errln!("Warning: this directory's project is not shown: {}", chain(&error)),
        }
    }
    if tables.is_empty() {
        tables.push(format!("No releases in namespace {}.\n", args.namespace.as_deref().unwrap_or(remote.namespace())));
    }
    out!("{}", tables.join("\n"));
    Ok(())
}

/// The history of the current directory's project, if that is in a namespace of its own.
async fn of_project(remote: &Remote, logs: bool) -> Result<Option<String>, ReleaseError> {
    let name = ComposeFiles::find(&[])?.name()?;
    let Some(name) = name.filter(|it| it != remote.namespace() && dns_label(it).is_ok()) else { return Ok(None) };
    match api::history(remote, Some(&name), Some(&name)).await {
        Err(ReleaseError::NoRelease { .. }) => Ok(None),
        history => {
            Ok(Some(format!("This directory's project, in namespace {name}:\n{}", listed(remote, &history?, logs)?)))
        }
    }
}

fn listed(remote: &Remote, history: &Reply<Revisions>, logs: bool) -> Result<String, ReleaseError> {
    let summaries = Vec::<Summary>::deserialize(&history.json["items"]).map_err(|it| remote.malformed(it))?;
    let mut listing = text(&history.body.items, &summaries, World::system().now().as_second());
    if logs {
        listing.push_str(&outputs(&history.body.items, &summaries));
    }
    Ok(listing)
}

fn outputs(revisions: &[Revision], summaries: &[Summary]) -> String {
    let mut all = String::new();
    for (revision, summary) in revisions.iter().zip(summaries) {
        let Some(output) = &summary.output else { continue };
        let (name, number) = (&revision.id.name, revision.id.revision);
        all.push_str(&format!("\nRevision {number} of {name}:\n{}\n", output.lines().join("\n")));
    }
    if all.is_empty() { "\nNo revision has kept a log that you may read.\n".to_owned() } else { all }
}

fn text(revisions: &[Revision], summaries: &[Summary], now: i64) -> String {
    let header = ["RELEASE", "REVISION", "AGE", "USER", "CHANGED", "STATUS", "MESSAGE"];
    let (mut rows, mut kept) = (vec![header.map(str::to_owned).to_vec()], String::new());
    for (revision, summary) in revisions.iter().zip(summaries) {
        let (name, number) = (&revision.id.name, revision.id.revision);
        // One row, also if the reason has several lines.
        let message = revision.message.replace(char::is_control, " ");
        rows.push(vec![
            name.clone(),
            number.to_string(),
            human_duration(now.saturating_sub(revision.created).max(0)),
            revision.user.clone(),
            revision.changed.to_string(),
            format!("{:?}", revision.phase),
            message,
        ]);
        for run in summary.runs() {
            let hook = format!("{} hook {}", run.phase, run.name).replace(char::is_control, " ");
            kept.push_str(&format!("Revision {number} of {name}, {hook}: {:?}\n", run.outcome));
        }
        for object in &revision.kept {
            kept.push_str(&format!("Revision {number} of {name} kept {object}\n"));
        }
    }
    format!("{}{kept}", table(&rows))
}

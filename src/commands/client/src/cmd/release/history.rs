//! `barque history`.

use barque_admin::call::Reply;
use barque_admin::remote::{Remote, RemoteArgs};
use barque_admin::routes::releases::{Revision, Revisions};
use barque_api::failure_output::FailureOutput;
use barque_api::table::human_duration;
use barque_api::world::World;
use barque_process::errors::chain;
use barque_process::{errln, out};
use clap::Args;
use serde::Deserialize;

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

/// What a revision has kept of logs that this user may read. A hidden revision shows nothing else.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Outputs {
    name: String,
    revision: u64,
    output: Option<FailureOutput>,
    hook_output: Option<FailureOutput>,
}

/// Runs the command.
pub async fn run(args: ReleaseHistoryArgs) -> Result<(), ReleaseError> {
    let remote = Remote::open(&args.remote)?;
    let history = api::history_with(&remote, args.namespace.as_deref(), args.name.as_deref(), args.logs).await?;
    if matches!(args.output, Output::Json) {
        out!("{:#}\n", history.json);
        return Ok(());
    }
    let mut tables = Vec::new();
    if !history.body.items.is_empty() || history.json["hidden"].is_array() {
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
    match api::history_with(remote, Some(&name), Some(&name), true).await {
        Err(ReleaseError::NoRelease { .. }) => Ok(None),
        history => {
            Ok(Some(format!("This directory's project, in namespace {name}:\n{}", listed(remote, &history?, logs)?)))
        }
    }
}

fn listed(remote: &Remote, history: &Reply<Revisions>, logs: bool) -> Result<String, ReleaseError> {
    let summaries = Vec::<Summary>::deserialize(&history.json["items"]).map_err(|it| remote.malformed(it))?;
    let read = |field: &str| {
        let list = Option::<Vec<Outputs>>::deserialize(&history.json[field]);
        list.map(Option::unwrap_or_default).map_err(|error| remote.malformed(error))
    };
    let (mut all, hidden, mut listing) = (read("items")?, read("hidden")?, String::new());
    if !all.is_empty() {
        listing = text(&history.body.items, &summaries, World::system().now().as_second());
    }
    if !hidden.is_empty() {
        let (count, hint) = (hidden.len(), if logs { "" } else { " --logs prints the logs that they have kept." });
        listing.push_str(&format!("Hidden revisions: {count}. They have objects that you may not read.{hint}\n"));
    }
    if logs {
        all.extend(hidden);
        all.sort_by(|one, other| (&one.name, one.revision).cmp(&(&other.name, other.revision)));
        listing.push_str(&outputs(&all));
    }
    Ok(listing)
}

fn outputs(revisions: &[Outputs]) -> String {
    let mut all = String::new();
    for Outputs { name, revision, output, hook_output } in revisions {
        for (source, output) in [("", output), (", failed hook", hook_output)] {
            let Some(output) = output else { continue };
            all.push_str(&format!("\nRevision {revision} of {name}{source}:\n{}\n", output.lines().join("\n")));
        }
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

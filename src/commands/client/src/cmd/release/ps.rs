//! `barque ps`. It prints the verdicts of `barque_api::routes::releases::status`, as the console does.

use barque_admin::routes::releases::status::{Addresses, Status, WorkloadStatus};
use barque_admin::routes::releases::{GetReleaseStatus, Phase, RevisionId};
use barque_process::{errln, out};
use clap::Args;
use serde_json::{Value, json};

use super::error::ReleaseError;
use super::objects::{Release, Scope};
use crate::cmd::output::{Output, table};
use crate::cmd::remedy::relayed;

/// Arguments of `barque ps`.
#[derive(Debug, Args)]
pub struct PsArgs {
    /// The release or Compose project [default: the current directory's].
    name: Option<String>,
    #[command(flatten)]
    scope: Scope,
    /// Output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Output,
}

fn joined<'a>(items: impl IntoIterator<Item = &'a String>) -> String {
    let mut all: Vec<&str> = items.into_iter().map(String::as_str).filter(|item| !item.is_empty()).collect();
    all.sort_unstable();
    all.dedup();
    if all.is_empty() { "-".to_owned() } else { all.join(",") }
}

fn workload_row(workload: &WorkloadStatus, output: Output) -> Value {
    let Some(live) = &workload.live else { return json!({"name": workload.title, "state": workload.state}) };
    let images = live.images.iter().map(|image| if output == Output::Json { &image.reference } else { &image.short });
    json!({
        "name": workload.title, "ready": format!("{}/{}", live.ready, live.wanted),
        "restarts": live.restarts.to_string(), "nodes": joined(&live.nodes), "images": joined(images),
        "state": workload.state,
    })
}

fn address_row(route: &Addresses) -> Value {
    let outside = route.outside.iter().map(|address| &address.text);
    json!({"name": route.title, "inside": joined(&route.inside), "outside": joined(outside)})
}

async fn read_status(release: &Release) -> Result<Status, ReleaseError> {
    let RevisionId { namespace, name, .. } = release.head.id.clone();
    Ok(release.remote.call(GetReleaseStatus { namespace, name }).await?.body)
}

fn columns(rows: &[Value], fields: &[&str]) -> String {
    let cell = |row: &Value, field: &str| row[field].as_str().unwrap_or("-").replace(char::is_control, " ");
    let header = fields.iter().map(|field| field.to_uppercase()).collect();
    let rows = rows.iter().map(|row| fields.iter().map(|field| cell(row, field)).collect());
    table(&std::iter::once(header).chain(rows).collect::<Vec<Vec<String>>>())
}

/// Runs the command.
pub async fn run(args: PsArgs) -> Result<(), ReleaseError> {
    let release = Release::find(&args.scope, args.name.as_deref()).await?;
    let status = read_status(&release).await?;
    for advice in status.addresses.iter().filter_map(|route| route.advice.as_ref()) {
        errln!("Note: {}.", relayed(advice));
    }
    for note in status.addresses.iter().flat_map(|route| &route.skipped_ports) {
        errln!("Note: {note}.");
    }
    let RevisionId { namespace, name, revision } = &release.head.id;
    if release.head.phase == Phase::Failed {
        errln!("Warning: revision {revision} has failed: {}", release.head.message.replace(char::is_control, " "));
    }
    // An apply may have come between the requests.
    let revision = status.revision;
    let workloads: Vec<Value> = status.workloads.iter().map(|workload| workload_row(workload, args.output)).collect();
    let routes: Vec<Value> = status.addresses.iter().map(address_row).collect();
    if args.output == Output::Json {
        let all = json!({"namespace": namespace, "name": name, "revision": revision, "workloads": workloads, "addresses": routes});
        out!("{all:#}\n");
        return Ok(());
    }
    out!("Release {namespace}/{name}, revision {revision}.\n\n");
    out!("{}", columns(&workloads, &["name", "ready", "restarts", "nodes", "images", "state"]));
    if !routes.is_empty() {
        out!("\n{}", columns(&routes, &["name", "inside", "outside"]));
    }
    Ok(())
}

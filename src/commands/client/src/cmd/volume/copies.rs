//! `barque volume use-copy` and `delete-copy`, and the copies in `barque volume list`.

use std::time::Duration;

use barque_admin::call::CallError;
use barque_admin::pace::Pace;
use barque_admin::remote::Remote;
use barque_admin::routes::{DeleteVolumeCopy, ListVolumeCopies, UseVolumeCopy};
use barque_admin::volume_backups::age;
use barque_admin::volume_copies::VolumeCopy;
use barque_api::world::World;
use barque_operations::volume::VolumeError;
use clap::Args;
use serde_json::json;

use super::backups::ClaimArgs;
use super::object_name;
use crate::cmd::claim_backups;
use crate::cmd::output::{Output, table};
use crate::cmd::remedy::Remedy;

/// For the claim's Pods to stop.
const SWITCH_TIMEOUT: Duration = Duration::from_mins(10);
/// For the leader to list a copy that has just been set aside.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub struct UseCopyArgs {
    #[command(flatten)]
    claim: ClaimArgs,
    /// The copy's id, from `barque volume list`.
    #[arg(value_parser = object_name)]
    id: String,
    /// Confirm that the claim's Pods are restarted on that data. Without it, only show the copy.
    #[arg(long, short)]
    yes: bool,
}

#[derive(Debug, Args)]
pub struct DeleteCopyArgs {
    /// The copy's id, from `barque volume list`.
    #[arg(value_parser = object_name)]
    id: String,
    /// Its node, if a cloned disk has the same copy.
    #[arg(long, value_parser = object_name)]
    node: Option<String>,
    /// Confirm that its data is destroyed. Without it, only show the copy.
    #[arg(long, short)]
    yes: bool,
}

fn now() -> i64 {
    World::system().now().as_second()
}

fn show(copy: &VolumeCopy, output: Output) {
    let claim =
        if copy.claim.is_empty() { String::new() } else { format!(" (claim {}/{})", copy.namespace, copy.claim) };
    output.relay(format!("Copy of volume {}{claim} on node {}: {}", copy.volume, copy.node, copy.describe(now())));
}

pub async fn use_copy(remote: &Remote, args: &UseCopyArgs, output: Output) -> Result<(), VolumeError> {
    switch(remote, &args.claim, &args.id, args.yes, output).await
}

/// Puts a copy into service. An empty `id` means the one that was in service before.
pub async fn switch(remote: &Remote, args: &ClaimArgs, id: &str, yes: bool, output: Output) -> Result<(), VolumeError> {
    let (namespace, claim) = (args.namespace(remote), &args.claim);
    let request =
        UseVolumeCopy { namespace: namespace.clone(), claim: claim.clone(), copy: id.to_owned(), confirm: yes };
    let copy = remote.call(request).await?.body;
    show(&copy, output);
    if !yes {
        return Err(VolumeError::Step(format!(
            "pass --yes to restart the Pods of {namespace}/{claim} on node {} with that copy; their present data is set aside",
            copy.node
        )));
    }
    wait_for_switch(remote, &namespace, claim, output).await?;
    let result = json!({"namespace": namespace, "claim": claim, "copy": copy});
    output.print(&result, format!("Claim {namespace}/{claim} has the data of copy {}.", copy.id));
    Ok(())
}

/// Whether the claim's last restore can be undone. The leader hears of the former copy a moment after the restore's end.
pub async fn has_former(remote: &Remote, namespace: &str, claim: &str) -> bool {
    let mut pace = Pace::quick();
    loop {
        let preview = UseVolumeCopy {
            namespace: namespace.to_owned(),
            claim: claim.to_owned(),
            copy: String::new(),
            confirm: false,
        };
        match remote.call(preview).await {
            Err(CallError::Refused { code: 404, .. }) if pace.paused() < REPORT_TIMEOUT => pace.pause().await,
            outcome => return outcome.is_ok(),
        }
    }
}

pub async fn wait_for_switch(remote: &Remote, namespace: &str, claim: &str, output: Output) -> Result<(), VolumeError> {
    output.note("Stopping the Pods, and exchanging the copies; this goes on if the command is interrupted");
    let mut pace = Pace::quick();
    loop {
        let lineage = claim_backups::poll(remote, namespace, claim, &mut pace).await?.lineage;
        if !lineage.lacks_current_copy {
            return Ok(());
        }
        if !lineage.is_switching || pace.paused() > SWITCH_TIMEOUT {
            let status = Remedy::new("barque cluster status", &[]);
            return Err(VolumeError::Step(format!("the copy is not in service; see `{status}`")));
        }
    }
}

pub async fn delete(remote: &Remote, args: &DeleteCopyArgs, output: Output) -> Result<(), VolumeError> {
    let request =
        DeleteVolumeCopy { id: args.id.clone(), node: args.node.clone().unwrap_or_default(), confirm: args.yes };
    let copy = remote.call(request).await?.body;
    show(&copy, output);
    if !args.yes {
        return Err(VolumeError::Step("pass --yes to delete that copy for good".to_owned()));
    }
    output.print(&json!({"deleted": copy}), format!("Deleted copy {} on node {}.", copy.id, copy.node));
    Ok(())
}

/// `None` if the user may not list them.
pub async fn fetch(remote: &Remote, output: Output) -> Result<Option<Vec<VolumeCopy>>, VolumeError> {
    match remote.call(ListVolumeCopies {}).await {
        Err(CallError::Refused { code: 403, .. }) => {
            output.note("Copies that are out of service are not shown: that takes `get` on /barque/v1/volume-copies");
            Ok(None)
        }
        response => Ok(Some(response?.body.items)),
    }
}

/// What follows the list of volumes.
pub fn text(copies: &[VolumeCopy]) -> String {
    if copies.is_empty() {
        return String::new();
    }
    let (now, header) = (now(), ["COPY", "CLAIM", "NODE", "SIZE", "WRITTEN", "STATE", "NOTE"]);
    let mut rows = vec![header.map(str::to_owned).to_vec()];
    for copy in copies {
        let owner =
            if copy.claim.is_empty() { copy.volume.clone() } else { format!("{}/{}", copy.namespace, copy.claim) };
        let written = copy.modified.map_or_else(|| "?".to_owned(), |time| format!("{} ago", age(time.min(now), now)));
        let state = format!("{:?}", copy.state);
        rows.push(vec![copy.id.clone(), owner, copy.node.clone(), copy.size(), written, state, copy.note(now)]);
    }
    format!(
        "\n\nCopies that are out of service:\n{}\nDelete one with `{}`, or go back to it with `{}`.",
        table(&rows),
        Remedy::new("barque volume delete-copy COPY", &[]),
        Remedy::new("barque volume use-copy CLAIM COPY -n NAMESPACE", &[])
    )
}

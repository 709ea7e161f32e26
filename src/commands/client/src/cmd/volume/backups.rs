//! `barque volume backups`, `backup` and `dump`.

use barque_admin::remote::Remote;
use barque_admin::routes::DumpVolumeBackup;
use barque_admin::volume_backups::{ChoiceReason, ClaimBackups, ClaimBackupsList, VolumeBackup, age};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::volume_restore::Cause;
use barque_api::world::{World, format_time};
use barque_operations::volume::VolumeError;
use clap::Args;
use serde_json::json;
use tokio::io::AsyncWriteExt as _;

use super::object_name;
use crate::cmd::claim_backups::{fetch, lines, take_all};
use crate::cmd::output::{Output, bytes, table};
use crate::cmd::remedy::{Remedy, relayed};

/// A claim.
#[derive(Debug, Args)]
pub struct ClaimArgs {
    /// The PersistentVolumeClaim.
    #[arg(value_parser = object_name)]
    pub claim: String,
    /// Its namespace; by default that of the kubeconfig.
    #[arg(long, short, value_parser = object_name)]
    namespace: Option<String>,
}

impl ClaimArgs {
    pub fn namespace(&self, remote: &Remote) -> String {
        self.namespace.as_deref().unwrap_or(remote.namespace()).to_owned()
    }
}

/// One claim, or several.
#[derive(Debug, Args)]
pub struct ClaimsArgs {
    /// The PersistentVolumeClaim; by default all of the namespace.
    #[arg(value_parser = object_name)]
    claim: Option<String>,
    /// The namespace; by default that of the kubeconfig.
    #[arg(long, short, value_parser = object_name)]
    namespace: Option<String>,
    /// The claims of all namespaces.
    #[arg(long, short = 'A', conflicts_with_all = ["claim", "namespace"])]
    all_namespaces: bool,
}

impl ClaimsArgs {
    pub async fn list(&self, remote: &Remote) -> Result<ClaimBackupsList, VolumeError> {
        let namespace = if self.all_namespaces { "" } else { self.namespace.as_deref().unwrap_or(remote.namespace()) };
        let list = fetch(remote, namespace, self.claim.as_deref().unwrap_or_default()).await?;
        match self.claim.as_ref().filter(|_| list.items.is_empty()) {
            Some(claim) => Err(VolumeError::NoClaim(format!("{namespace}/{claim}"))),
            None => Ok(list),
        }
    }
}

#[derive(Debug, Args)]
pub struct DumpArgs {
    #[command(flatten)]
    claim: ClaimArgs,
    /// The backup's id; by default the claim's current one.
    #[arg(long, value_name = "ID", value_parser = object_name)]
    backup: Option<String>,
}

/// Names both candidates, if a restore of the claim has to ask.
pub fn question(item: &ClaimBackups) -> Option<String> {
    Some(format!("{}/{}: {}", item.namespace, item.claim, item.choice()?))
}

/// A backup of the namespace by its id, or the claim's current one unless that is in doubt. Returns its owner too.
pub fn choose<'a>(
    list: &'a ClaimBackupsList,
    claim: &str,
    id: Option<&str>,
) -> Result<(&'a ClaimBackups, &'a VolumeBackup), VolumeError> {
    let mut items = list.items.iter().filter(|item| id.is_some() || item.claim == claim).collect::<Vec<_>>();
    // What an earlier claim of the name has left must be asked for by id.
    if id.is_none() && items.iter().any(|item| item.claim_uid.is_some()) {
        items.retain(|item| item.claim_uid.is_some());
    }
    if let Some(question) = items.iter().filter(|_| id.is_none()).find_map(|item| question(item)) {
        return Err(VolumeError::Step(format!("{question}. Name one with --backup")));
    }
    let of_item = |item: &'a ClaimBackups| match id {
        Some(id) => item.backups.iter().find(|backup| backup.id == id),
        None => item.current(),
    };
    let found = items.into_iter().filter_map(|item| Some((item, of_item(item)?))).max_by_key(|(_, backup)| backup.time);
    let (item, backup) =
        found.ok_or_else(|| VolumeError::NoBackup(id.map_or_else(|| format!("of claim {claim}"), str::to_owned)))?;
    // A claim's current backup may be that of another, which it was restored from.
    Ok((list.items.iter().find(|it| it.backups.iter().any(|it| it.id == backup.id)).unwrap_or(item), backup))
}

fn with_notes(backup: &VolumeBackup) -> String {
    let notes = if backup.notes().is_empty() { String::new() } else { format!(" ({})", backup.notes().join(", ")) };
    format!("{}, {}{notes}", backup.id, backup.ago(World::system().now().as_second()))
}

/// As in `3f9c01d7, 5 min old: the files, while no Pod used them`.
pub fn describe(backup: &VolumeBackup) -> String {
    format!("{}: {}", with_notes(backup), backup.explanation())
}

/// Whether it has stayed behind in a former bucket.
pub fn is_elsewhere(backup: &VolumeBackup) -> bool {
    backup.notes().iter().any(|note| note == "other bucket")
}

/// Names a claim's newest backup, if that is not its current one.
pub fn passed_over(item: &ClaimBackups) -> Option<String> {
    let newest = item.newest().filter(|_| item.choice().is_none());
    let newest = newest.filter(|newest| item.current().is_none_or(|current| current.id != newest.id))?;
    let why = if is_elsewhere(newest) { "not in today's bucket" } else { "restored only by its id" };
    Some(format!("{}/{}: its newest backup is {why}: {}", item.namespace, item.claim, with_notes(newest)))
}

/// Says that for a command that names no backup.
pub fn note_passed_over(list: &ClaimBackupsList, claim: &str, id: Option<&str>) {
    for line in list.items.iter().filter(|item| item.claim == claim && id.is_none()).filter_map(passed_over) {
        barque_process::errln!("Note: {line}");
    }
}

/// A backup that is newer than the last verification shares most of its data with those that were read.
fn verified(item: &ClaimBackups, backup: Option<&VolumeBackup>, now: i64) -> String {
    let Some(own) = backup.and_then(|it| it.lineage.as_ref()) else { return "-".to_owned() };
    let of_claim = &item.lineage;
    match (own.verified, of_claim.verified.filter(|_| own.folder == of_claim.folder)) {
        (Some(time), _) => format!("{} ago", age(time, now)),
        (None, Some(time)) => format!("earlier ones {} ago", age(time, now)),
        (None, None) => "no".to_owned(),
    }
}

pub async fn list(remote: &Remote, args: &ClaimsArgs, output: Output) -> Result<(), VolumeError> {
    let list = args.list(remote).await?;
    output.print(&json!(list), text(&list, args.claim.is_some(), World::system().now().as_second()).trim_end());
    Ok(())
}

/// Each backup of one claim, or the current one of each claim.
fn text(list: &ClaimBackupsList, is_single: bool, now: i64) -> String {
    let mut rows = vec![
        ["NAMESPACE", "CLAIM", "BACKUP", "TAKEN", "AGE", "SIZE", "CONSISTENCY", "NOTE", "VERIFIED"]
            .map(str::to_owned)
            .to_vec(),
    ];
    let mut notes = Vec::new();
    for item in &list.items {
        let shown: Vec<&VolumeBackup> =
            if is_single { item.backups.iter().collect() } else { item.current().into_iter().collect() };
        for backup in shown.iter().copied().map(Some).chain(shown.is_empty().then_some(None)) {
            let note = match (&item.claim_uid, backup) {
                (None, _) => "deleted claim",
                (Some(uid), Some(backup)) if *uid != backup.claim_uid => {
                    let choice = item.choice().filter(|choice| choice.reason != ChoiceReason::EarlierClaim);
                    let is_later = choice.is_some_and(|choice| choice.newest.claim_uid == backup.claim_uid);
                    if is_later { "later claim" } else { "earlier claim" }
                }
                _ if item.every_minutes.is_none() => "not scheduled",
                _ => "",
            };
            let is_current = is_single && backup.zip(item.current()).is_some_and(|(a, b)| a.id == b.id);
            let mut words = vec![note, if is_current { "current" } else { "" }];
            words.extend(backup.into_iter().flat_map(VolumeBackup::notes).map(String::as_str));
            words.retain(|word| !word.is_empty());
            let cells = backup.map_or_else(
                || ["-"; 5].map(str::to_owned),
                |backup| {
                    let taken = Timestamp::from_second(backup.time).map(format_time).unwrap_or_default();
                    let size = backup.bytes.map_or_else(|| "?".to_owned(), bytes);
                    [backup.id.clone(), taken, backup.age(now), size, backup.consistency.clone()]
                },
            );
            rows.push(
                [item.namespace.clone(), item.claim.clone()]
                    .into_iter()
                    .chain(cells)
                    .chain([words.join(", "), verified(item, backup, now)])
                    .collect(),
            );
        }
        notes.extend(
            item.problem.as_ref().map(|problem| relayed(format!("{}/{}: {problem}", item.namespace, item.claim))),
        );
        notes.extend(item.lineage.remedy.as_ref().map(|remedy| relayed(format!("  Fix: {remedy}"))));
        let is_asked = item.restore.as_ref().is_some_and(|restore| restore.cause() == Some(Cause::Undecided));
        notes.extend(question(item).filter(|_| !is_asked).map(|it| format!("{it}. A restore has to name one.")));
        notes.extend(passed_over(item).filter(|_| !is_single));
    }
    let mut all = list.items.iter().filter_map(|item| item.current());
    notes.extend(
        all.find(|backup| backup.consistency == "live").map(|backup| format!("live: {}.", backup.explanation())),
    );
    if is_single {
        notes.extend(list.items.iter().map(|item| format!("Repository: {}", item.repository)));
        let folder = |item: &ClaimBackups| {
            Some(item.current()?.lineage.as_ref()?.folder.clone()).filter(|it| *it != item.repository)
        };
        notes.extend(list.items.iter().filter_map(folder).map(|it| format!("Folder of the current backup: {it}")));
    }
    notes.extend((!list.enabled).then(|| {
        let enable = Remedy::new("barque cluster config set backup.volumes.enabled=true", &[]);
        format!("Backups of volumes are off: `{enable}`.")
    }));
    format!("{}\n{}", if list.items.is_empty() { "No claims.\n".to_owned() } else { table(&rows) }, notes.join("\n"))
}

pub async fn take(remote: &Remote, args: &ClaimsArgs, output: Output) -> Result<(), VolumeError> {
    let mut items = args.list(remote).await?.items;
    items.retain(|item| if args.claim.is_some() { item.claim_uid.is_some() } else { item.every_minutes.is_some() });
    if items.is_empty() {
        return Err(VolumeError::NothingToBackUp);
    }
    let (taken, outcome) = take_all(remote, &items, output).await;
    output.print(&json!({"items": taken}), lines(&taken).trim_end());
    outcome
}

pub async fn dump(remote: &Remote, args: &DumpArgs) -> Result<(), VolumeError> {
    let (namespace, claim) = (args.claim.namespace(remote), args.claim.claim.clone());
    let list = fetch(remote, &namespace, "").await?;
    note_passed_over(&list, &claim, args.backup.as_deref());
    let backup = choose(&list, &claim, args.backup.as_deref())?.1.id.clone();
    let (mut response, mut stdout) =
        (remote.stream(DumpVolumeBackup { namespace, claim, backup }).await?, tokio::io::stdout());
    while let Some(chunk) = response.chunk().await.map_err(|_| VolumeError::Incomplete)? {
        stdout.write_all(&chunk).await.map_err(|_| VolumeError::Incomplete)?;
    }
    stdout.flush().await.map_err(|_| VolumeError::Incomplete)
}

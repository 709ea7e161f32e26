//! `barque volume backups`, `backup`, `dump` and `forget`.

use barque_admin::remote::Remote;
use barque_admin::routes::{DeleteVolumeBackups, DumpVolumeBackup};
use barque_admin::volume_backups::{ClaimBackups, ClaimBackupsList, VolumeBackup};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::{World, format_time};
use barque_operations::volume::VolumeError;
use clap::Args;
use serde_json::json;
use tokio::io::AsyncWriteExt as _;

use super::object_name;
use crate::cmd::claim_backups::{fetch, lines, take_all};
use crate::cmd::cluster::members::table;
use crate::cmd::output::{Output, bytes};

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
    async fn list(&self, remote: &Remote) -> Result<ClaimBackupsList, VolumeError> {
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
    /// The backup's id; by default the claim's newest.
    #[arg(long, value_name = "ID", value_parser = object_name)]
    backup: Option<String>,
}

#[derive(Debug, Args)]
pub struct ForgetArgs {
    #[command(flatten)]
    claim: ClaimArgs,
    /// Confirm. Without it, only say what would be deleted.
    #[arg(long, short)]
    yes: bool,
}

/// A backup of the namespace by its id, or the claim's newest. Returns its owner too.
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
    let of_item = |item: &'a ClaimBackups| match id {
        Some(id) => item.backups.iter().find(|backup| backup.id == id),
        None => item.newest(),
    };
    let found = items.into_iter().filter_map(|item| Some((item, of_item(item)?))).max_by_key(|(_, backup)| backup.time);
    found.ok_or_else(|| VolumeError::NoBackup(id.map_or_else(|| format!("of claim {claim}"), str::to_owned)))
}

/// As in `3f9c01d7, 5 min old: the files, while no Pod used them`.
pub fn describe(backup: &VolumeBackup) -> String {
    format!("{}, {}: {}", backup.id, backup.ago(World::system().now().as_second()), backup.explanation())
}

pub async fn list(remote: &Remote, args: &ClaimsArgs, output: Output) -> Result<(), VolumeError> {
    let list = args.list(remote).await?;
    output.print(&json!(list), text(&list, args.claim.is_some(), World::system().now().as_second()).trim_end());
    Ok(())
}

/// Each backup of one claim, or the newest of each claim.
fn text(list: &ClaimBackupsList, is_single: bool, now: i64) -> String {
    let mut rows = vec![
        ["NAMESPACE", "CLAIM", "BACKUP", "TAKEN", "AGE", "SIZE", "CONSISTENCY", "NOTE"].map(str::to_owned).to_vec(),
    ];
    let mut notes = Vec::new();
    for item in &list.items {
        let shown: Vec<&VolumeBackup> =
            if is_single { item.backups.iter().collect() } else { item.newest().into_iter().collect() };
        for backup in shown.iter().copied().map(Some).chain(shown.is_empty().then_some(None)) {
            let note = match (&item.claim_uid, backup) {
                (None, _) => "deleted claim",
                (Some(uid), Some(backup)) if *uid != backup.claim_uid => "earlier claim",
                _ if item.every_minutes.is_none() => "not scheduled",
                _ => "",
            };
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
                    .chain([note.to_owned()])
                    .collect(),
            );
        }
        notes.extend(item.problem.as_ref().map(|problem| format!("{}/{}: {problem}", item.namespace, item.claim)));
    }
    let mut all = list.items.iter().filter_map(|item| item.newest());
    notes.extend(
        all.find(|backup| backup.consistency == "live").map(|backup| format!("live: {}.", backup.explanation())),
    );
    if is_single {
        notes.extend(list.items.iter().map(|item| format!("Repository: {}", item.repository)));
    }
    notes
        .extend((!list.enabled).then(|| {
            "Backups of volumes are off: `barque cluster config set backup.volumes.enabled=true`.".to_owned()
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
    let backup = choose(&list, &claim, args.backup.as_deref())?.1.id.clone();
    let (mut response, mut stdout) =
        (remote.stream(DumpVolumeBackup { namespace, claim, backup }).await?, tokio::io::stdout());
    while let Some(chunk) = response.chunk().await.map_err(|_| VolumeError::Incomplete)? {
        stdout.write_all(&chunk).await.map_err(|_| VolumeError::Incomplete)?;
    }
    stdout.flush().await.map_err(|_| VolumeError::Incomplete)
}

pub async fn forget(remote: &Remote, args: &ForgetArgs, output: Output) -> Result<(), VolumeError> {
    let (namespace, claim) = (args.claim.namespace(remote), &args.claim.claim);
    let items = fetch(remote, &namespace, claim).await?.items;
    if items.is_empty() {
        return Err(VolumeError::NoBackup(format!("of claim {namespace}/{claim}")));
    }
    let count: usize = items.iter().map(|item| item.backups.len()).sum();
    if !args.yes {
        return Err(VolumeError::UnconfirmedDeletion(count));
    }
    for item in &items {
        let id = item.repository.rsplit('/').next().unwrap_or_default();
        let request = || DeleteVolumeBackups { namespace: namespace.clone(), claim: claim.clone(), id: id.to_owned() };
        while !remote.call_with(request(), barque_admin::call::Options::LONG).await?.body.done {}
    }
    let result = json!({"namespace": namespace, "claim": claim, "deleted": count});
    output.print(&result, format!("Deleted the {count} backups of claim {namespace}/{claim}."));
    Ok(())
}

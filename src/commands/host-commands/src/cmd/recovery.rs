//! `barque restore` and `barque recover`: ways into a new epoch, on the data
//! directory of a master that does not run.

use std::collections::BTreeSet;
use std::path::PathBuf;

use barque_api::world::World;
use barque_backup::RecoveryKey;
use barque_ceph_volumes::adoption_hint;
use barque_client::shared::output::Output;
use barque_client::shared::remedy::quoted;
use barque_client::shared::{self, CommandError};
use barque_cluster_backups::migrate;
use barque_cluster_backups::restore::{LastSeen, Objects, Target, running_master};
use barque_config::{ConfigError, ServerConfig};
use barque_master_core::error::ServerError;
use barque_master_core::replica;
use barque_process::errors::chain;
use barque_process::pidfile::{PidFile, PidFileError};
use barque_process::{err, errln, files, out, outln};
use barque_raft::Superseded;
use barque_raft::recovery::{self, Inspection, Later, Plan, RecoveryError};
use barque_raft_model::backup::BackupError;
use barque_raft_model::epoch::Epoch;
use barque_raft_model::options::Member;
use barque_raft_model::vault::{KeyRing, Vault};
use barque_store::{EventKind, MasterId, Revision};
use clap::Args;
use serde_json::{Value, json};

use crate::cmd::server::{self, ServerArgs};

/// Entries that are printed at most.
const MAX_PRINTED: usize = 100;
/// As many as one key file may have.
const MAX_KEYS: usize = 32;

/// Options of `barque restore`. The configuration says which master this is,
/// who the others are, where the data go and how they are encrypted.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// Backup file, or `-` for standard input.
    #[arg(long)]
    pub from: String,
    /// Key file to decrypt the backup; by default this master's present and former keys.
    #[arg(long)]
    pub backup_keys: Option<PathBuf>,
    /// The recovery key or a file with it, to decrypt the backup instead.
    #[arg(long, value_name = "KEY|FILE", conflicts_with = "backup_keys")]
    pub recovery_key: Option<String>,
    /// Move existing data aside instead of failing.
    #[arg(long)]
    pub set_aside: bool,
    /// Only say what would differ from the cluster as this master has last seen it.
    #[arg(long)]
    pub dry_run: bool,
    /// Proceed even if this master's address has changed, or other masters are running; their data is superseded.
    #[arg(long)]
    pub force: bool,
    /// Output format.
    #[arg(long, short, value_enum, default_value = "text")]
    pub output: Output,
    /// The master's configuration.
    #[command(flatten)]
    pub server: ServerArgs,
}

/// Options of `barque recover`.
#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// Show this master's log position without changing anything.
    #[arg(long)]
    pub dry_run: bool,
    /// List the writes after a revision that this master set aside when it joined the recovered cluster.
    /// Works while it runs.
    #[arg(long, value_name = "REVISION", conflicts_with_all = ["dry_run", "survivors", "force"])]
    pub lost_after: Option<u64>,
    /// With --lost-after, same as `-o json`: one watch event per line.
    #[arg(long, requires = "lost_after")]
    pub json: bool,
    /// Names of the members to keep; by default all. They vote again after catching up.
    #[arg(long, value_delimiter = ',')]
    pub survivors: Option<Vec<String>>,
    /// Proceed even if other masters are running; their data is superseded.
    #[arg(long)]
    pub force: bool,
    /// Output format.
    #[arg(long, short, value_enum, default_value = "text")]
    pub output: Output,
    /// The master's configuration.
    #[command(flatten)]
    pub server: ServerArgs,
}

/// Why a command fails.
#[derive(Debug, thiserror::Error)]
pub enum CommandFailure {
    /// Configuration.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The master runs.
    #[error(transparent)]
    Taken(#[from] PidFileError),
    /// What the configuration names cannot be used.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// Keys, or the backup's file.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// The data.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// Others of the cluster are there.
    #[error(
        "master {} of this cluster is running, in epoch {}: its Raft group would be superseded; stop it, or use --force",
        .0.by, .0.epoch
    )]
    Alive(Superseded),
    /// They do not accept this master's certificate, or it theirs.
    #[error(
        "a server with a certificate of another CA runs at the address of master {0}, as after a CA rotation: \
         stop it, or use --force"
    )]
    Foreign(MasterId),
    /// It has none of the keys.
    #[error("the backup is encrypted; its key is needed: pass {flags}")]
    NoKey {
        /// What would help.
        flags: String,
    },
    /// The others have probably moved too, and would be sought at their old addresses.
    #[error(
        "the backup has this master at {0}, and its configuration at another address: to restore onto new machines, \
         use `barque install --restore SOURCE` or `barque init --restore SOURCE --address HOST`. For a backup \
         without a recovery key, list all masters with their new addresses under `members`; if only this master \
         has moved, use --force"
    )]
    Moved(String),
}

/// This master's address in a backup, if it has another one now, and only the backup says where its peers are.
fn former_address(config: &ServerConfig, members: &[Member]) -> Option<String> {
    let own = members.iter().find(|member| member.id.0 == config.id)?;
    let has_moved = config.cluster.advertise.as_ref() != Some(&own.address);
    (has_moved && config.members.is_empty() && members.len() > 1).then(|| own.address.clone())
}

/// Looks for other masters of the cluster, also at the addresses of `members`; gives the highest epoch.
async fn others(
    config: &ServerConfig,
    options: &barque_raft::Options,
    members: &[Member],
    force: bool,
) -> Result<Epoch, CommandFailure> {
    let ca = barque_pki::read_pem(&config.tls.ca).map_err(CommandError::from)?;
    let mut options = options.clone();
    options.peers.extend(members.iter().filter(|it| config.members.is_empty() && it.id != options.id).cloned());
    match running_master(&options, &ca).await {
        Some((by, Some(epoch))) if !force => Err(CommandFailure::Alive(Superseded { epoch, by })),
        Some((id, None)) if !force => Err(CommandFailure::Foreign(id)),
        found => Ok(found.and_then(|(_, epoch)| epoch).unwrap_or_default()),
    }
}

fn plan(config: &ServerConfig, known: Epoch) -> Plan {
    Plan { members: replica::members(config), known, now: World::system().now() }
}

/// Unreadable data is a reason for a restore, and does not stop it.
fn last_seen(options: &barque_raft::Options) -> Option<LastSeen> {
    LastSeen::of_master(options).unwrap_or_else(|error| {
        errln!("warning: this master's data cannot be read: {}", chain(&error));
        None
    })
}

/// This master's encryption keys, and those that rotations have retired.
fn own_keys(config: &ServerConfig) -> Result<Vault, CommandError> {
    let Some(path) = &config.storage.encryption_keys else { return Ok(Vault::default()) };
    let former = path.with_extension("keys.former");
    if !former.exists() {
        return shared::vault(Some(path));
    }
    let text = format!("{}\n{}", files::read_text(path)?, files::read_text(&former)?);
    let mut keys: Vec<&str> = Vec::new();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if !keys.contains(&line) && keys.len() < MAX_KEYS {
            keys.push(line);
        }
    }
    Ok(Vault::new(&KeyRing::parse(&keys.join("\n")).map_err(|source| CommandError::Keys { path: former, source })?))
}

/// Reads the backup with the keys of the flags, or else with those that this master has.
fn open(args: &RestoreArgs, config: &ServerConfig, seen: Option<&LastSeen>) -> Result<Objects, CommandFailure> {
    let keys = match &args.backup_keys {
        Some(path) => shared::vault(Some(path))?,
        None => own_keys(config)?,
    };
    let given = args.recovery_key.as_deref().map(RecoveryKey::load).transpose().map_err(CommandError::from)?;
    let (mut backup, mut vault) = shared::open_with(&args.from, None, keys)?;
    let (id, mut bundle) = (backup.key_id(), None);
    if let Some(key) = given.or_else(|| seen?.recovery_key(id.as_deref()?).ok()?) {
        let unsealed = backup.unseal(&key).map_err(CommandError::from)?;
        (vault, bundle) = (unsealed.vault, Some(migrate::bundle(unsealed.bundle)));
    }
    Objects::read(backup, &vault, bundle.as_ref()).map_err(|error| match error {
        RecoveryError::Backup(BackupError::MissingKey(_)) => {
            let file = "--backup-keys with the encryption keys of its time".to_owned();
            let flags = id.map_or(file.clone(), |id| format!("--recovery-key with the key {id}, or {file}"));
            CommandFailure::NoKey { flags }
        }
        other => other.into(),
    })
}

/// `barque restore`.
///
/// # Errors
/// See [`CommandFailure`].
pub async fn restore(args: RestoreArgs) -> Result<(), CommandFailure> {
    let config = server::configuration(&args.server)?;
    let _held = PidFile::take(&config.data_dir)?;
    let options = replica::replica_options(&config)?;
    let seen = last_seen(&options);
    let mut backup = open(&args, &config, seen.as_ref())?;
    if let Some(seen) = seen {
        backup.follow(seen)?;
    }
    let is_listed = |members: &&[Member]| members.iter().any(|member| member.id == options.id);
    let members = Some(backup.last_members()).filter(is_listed).unwrap_or(&backup.header().members).to_vec();
    if !args.force
        && let Some(address) = former_address(&config, &members)
    {
        return Err(CommandFailure::Moved(address));
    }
    let known = if args.dry_run { Epoch::default() } else { others(&config, &options, &members, args.force).await? };
    let mut plan = plan(&config, known);
    if plan.members.is_empty() {
        plan.members = members;
    }
    let mut preview = backup.preview(Target::SameMachines(&plan.members))?;
    if let Some(hint) = adoption_hint(backup.snapshot()) {
        preview.add("volumes", false, hint);
    }
    if args.dry_run {
        let document = json!({"backup": shared::describe(backup.header()), "preview": preview});
        args.output.print(&document, format!("{preview}nothing was changed"));
        return Ok(());
    }
    if args.set_aside || !recovery::exchange::is_occupied(&options.data_dir) {
        err!("{preview}");
    }
    let restored = backup.restore_in_place(&options, &plan, args.set_aside)?;
    if args.output == Output::Json {
        let document = json!({
            "backup": shared::describe(&restored.header), "clusterId": options.cluster_id, "objects": restored.objects,
            "epoch": restored.epoch, "revision": restored.revision.0, "rejoining": restored.others,
            "preview": preview,
            "setAside": restored.set_aside.map(|path| path.display().to_string()),
        });
        outln!("{document:#}");
        return Ok(());
    }
    outln!(
        "restored {} objects of revision {} ({}) into {}",
        restored.objects,
        restored.header.revision,
        restored.header.taken_at,
        config.data_dir.display()
    );
    if let Some(path) = restored.set_aside {
        outln!("the previous data was moved to {}", path.display());
    }
    outln!("epoch {}, revision {}: clients will relist", restored.epoch, restored.revision);
    if restored.header.cluster_id != options.cluster_id {
        outln!(
            "the backup is of cluster {}, this is {}: agents of the old one need new certificates and empty state",
            restored.header.cluster_id,
            options.cluster_id
        );
    }
    if !restored.others.is_empty() {
        let others = restored.others.join(", ");
        outln!("start this master first, then {others}: they join it, whatever data they have");
    }
    Ok(())
}

/// `barque recover`.
///
/// # Errors
/// See [`CommandFailure`].
pub async fn recover(args: RecoverArgs) -> Result<(), CommandFailure> {
    let config = server::configuration(&args.server)?;
    if let Some(revision) = args.lost_after {
        let later = recovery::stored_after(&replica::replica_options(&config)?, Revision(revision))?;
        out!(
            "{}",
            if args.json || args.output == Output::Json { events(&later) } else { listed(&later, &config.name) }
        );
        return Ok(());
    }
    let _held = PidFile::take(&config.data_dir)?;
    let options = replica::replica_options(&config)?;
    // Its other options, such as --member, are this machine's own.
    let file = quoted(&args.server.config.to_string_lossy());
    if args.dry_run {
        let found = recovery::inspect(&options)?;
        args.output.print(&describe(&found), told(&found, &config.name, &file).trim_end());
        return Ok(());
    }
    let (found, hint) = recovery::inspect_state(&options).map(|(found, state)| (found, adoption_hint(&state)))?;
    let members: Vec<Member> = found.members.into_iter().map(|(member, _)| member).collect();
    let known = others(&config, &options, &members, args.force).await?;
    let survivors: Option<BTreeSet<String>> = args.survivors.map(|names| names.into_iter().collect());
    let recovered = recovery::recover(&options, &plan(&config, known), survivors.as_ref())?;
    if let Some(hint) = hint {
        errln!("note: {hint}");
    }
    if args.output == Output::Json {
        let document = json!({
            "before": describe(&recovered.before), "epoch": recovered.epoch, "revision": recovered.revision.0,
            "rejoining": recovered.rejoining, "setAside": recovered.set_aside.map(|path| path.display().to_string()),
        });
        outln!("{document:#}");
        return Ok(());
    }
    outln!("{}", told(&recovered.before, &config.name, &file));
    outln!("{} is now the only voter of epoch {}, at revision {}", config.name, recovered.epoch, recovered.revision);
    if !recovered.rejoining.is_empty() {
        outln!("start it; {} vote again once they are started and have caught up", recovered.rejoining.join(", "));
        let since = recovered.before.committed_revision;
        let command = format!("barque recover --lost-after {since} --config {file}");
        outln!("then, to list the writes that only they had, run there: {command}");
    }
    if let Some(path) = recovered.set_aside {
        outln!("the previous data was saved in {}", path.display());
    }
    Ok(())
}

/// As a watch would have shown them, one a line.
fn events(later: &Later) -> String {
    later.events.iter().map(|event| String::from_utf8_lossy(event.frame())).collect()
}

fn listed(later: &Later, name: &str) -> String {
    let mut text = format!("stored by {name}, and set aside in {}:\n", later.path.display());
    for event in &later.events {
        let change = match event.kind {
            EventKind::Added => "created",
            EventKind::Modified => "changed",
            EventKind::Deleted => "deleted",
        };
        text.push_str(&format!("{:<12} {change} {}\n", event.revision(), event.record.key()));
    }
    if later.events.is_empty() {
        text.push_str("nothing after that revision\n");
    }
    for (resource, since) in &later.incomplete {
        text.push_str(&format!("! the history of {resource} only goes back to revision {since}\n"));
    }
    text
}

fn told(found: &Inspection, name: &str, file: &str) -> String {
    use std::fmt::Write as _;
    let mut text = String::new();
    let mut line = |content: String| {
        // Writing to memory cannot fail.
        let _ = writeln!(text, "{content}");
    };
    let members: Vec<_> = found
        .members
        .iter()
        .map(|(member, votes)| format!("{}{}", member.name, if *votes { "" } else { " (no vote)" }))
        .collect();
    let (term, index) = found.last;
    line(format!("{name} (master {}) of cluster {}, epoch {}", found.master, found.cluster_id, found.epoch));
    line(format!("members:            {}", members.join(", ")));
    line(format!("its log ends at:    index {index} of term {term}, revision {}", found.revision));
    line(format!("known as committed: up to index {}, revision {}", found.committed, found.committed_revision));
    if found.unconfirmed_count > 0 {
        line(format!(
            "{} entries after that are on this disk and are kept; whether they were acknowledged is not known:",
            found.unconfirmed_count
        ));
        for entry in found.unconfirmed.iter().take(MAX_PRINTED) {
            line(format!("  {} (term {}): {}", entry.index, entry.term, entry.changes.join(", ")));
        }
        let more = found.unconfirmed_count.saturating_sub(MAX_PRINTED as u64);
        if more > 0 {
            line(format!("  and {more} more"));
        }
    }
    line(format!(
        "may be lost:        writes acknowledged with a resourceVersion above {}, unless they are on this disk",
        found.committed_revision
    ));
    line(format!("such writes exist only if another master's log goes beyond index {index} of term {term}:"));
    line(format!(
        "run `barque recover --dry-run --config {file}` on each master; \
         recover the one with the highest term, then index"
    ));
    text
}

/// A master's log position, for `-o json`.
fn describe(found: &Inspection) -> Value {
    let members = found.members.iter().map(|(member, voter)| json!({"name": member.name, "voter": voter}));
    let entries = found.unconfirmed.iter();
    let entries = entries.map(|entry| json!({"index": entry.index, "term": entry.term, "changes": entry.changes}));
    json!({
        "clusterId": found.cluster_id, "epoch": found.epoch, "members": members.collect::<Vec<_>>(),
        "lastTerm": found.last.0, "lastIndex": found.last.1, "revision": found.revision.0,
        "committedIndex": found.committed, "committedRevision": found.committed_revision.0,
        "unconfirmed": entries.collect::<Vec<_>>(), "unconfirmedCount": found.unconfirmed_count,
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use barque_api::Object;
    use barque_raft::recovery::Unconfirmed;
    use barque_store::{Draft, Event, Key, Record};

    use super::*;

    #[test]
    fn what_only_others_had_is_listed() {
        let key = Key::new("configmaps", "default", "a");
        let object = Object::from_value(serde_json::json!({"metadata": {"name": "a"}})).unwrap();
        let record = Arc::new(Record::seal(key, &Draft::encode(&object), Revision(61)));
        let later = Later {
            path: "/d/before-epoch-7".into(),
            events: vec![Arc::new(Event::new(EventKind::Added, record, None))],
            incomplete: vec![("pods".into(), Revision(70))],
        };
        let text = listed(&later, "m2");
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[0], "stored by m2, and set aside in /d/before-epoch-7:");
        assert_eq!(lines[1], "61           created configmaps default/a");
        assert_eq!(lines[2], "! the history of pods only goes back to revision 70");
        assert!(events(&later).starts_with("{\"type\":\"ADDED\",\"object\":{"), "{}", events(&later));
    }

    #[test]
    fn a_moved_master_is_noticed_if_it_has_peers() {
        let yaml = "{id: 1, name: m1, dataDir: /d, api: {listen: '0.0.0.0:1'}, \
                    cluster: {listen: '0.0.0.0:2', advertise: 'new:2'}, tls: {ca: a, certificate: b, key: c}}";
        let config: ServerConfig = serde_yaml::from_str(yaml).unwrap();
        let at = |id, address: &str| Member { id: MasterId(id), address: address.to_owned(), ..Member::default() };
        assert_eq!(former_address(&config, &[at(1, "old:2"), at(2, "b:2")]).as_deref(), Some("old:2"));
        assert_eq!(former_address(&config, &[at(1, "new:2"), at(2, "b:2")]), None);
        assert_eq!(former_address(&config, &[at(1, "old:2")]), None);
    }

    #[test]
    fn what_may_be_lost_is_told() {
        let member =
            |id: u64| Member { id: MasterId(id), name: format!("m{id}"), address: "a:1".into(), ..Default::default() };
        let entry = |index| Unconfirmed { index, term: 4, changes: vec!["put configmaps default/a".to_owned()] };
        let found = Inspection {
            cluster_id: "c".to_owned(),
            master: MasterId(1),
            epoch: Epoch(0),
            members: vec![(member(1), true), (member(2), false)],
            last: (4, 310),
            committed: 9,
            committed_revision: Revision(60),
            revision: Revision(77),
            unconfirmed: (10..=310).map(entry).collect(),
            unconfirmed_count: 301,
        };
        let text = told(&found, "m1", "server.yaml");
        for expected in [
            "m1 (master 1) of cluster c, epoch 0\n",
            "members:            m1, m2 (no vote)\n",
            "its log ends at:    index 310 of term 4, revision 77\n",
            "known as committed: up to index 9, revision 60\n",
            "may be lost:        writes acknowledged with a resourceVersion above 60, unless",
            "301 entries after that are on this disk and are kept",
            "  10 (term 4): put configmaps default/a\n",
            "  and 201 more\n",
            "beyond index 310 of term 4",
        ] {
            assert!(text.contains(expected), "{expected:?} is missing in:\n{text}");
        }
    }
}

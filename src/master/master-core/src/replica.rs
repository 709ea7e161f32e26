//! Opens a master's Raft replica as its configuration describes it.

use std::time::Duration;

use barque_config::ServerConfig;
use barque_model::member::MemberRole;
use barque_pki::{inspect, trust};
use barque_process::{errors, files};
use barque_raft::{Bounds, MembershipError, OpenError, RaftStore, Stage, Timings, recovery};
use barque_raft_model::options::Member;
use barque_raft_model::tls::PeerTls;
use barque_raft_model::vault::{KeyRing, Vault};
use barque_store::MasterId;
use tracing::{error, info};

use crate::error::ServerError;
use crate::{announce, memory};

/// Opens the replica. One that is damaged says so, serves nothing, and is built
/// anew from its peers; it never guesses. One that has diverged is left to the operator.
pub async fn open(options: barque_raft::Options) -> Result<RaftStore, OpenError> {
    let damage = match RaftStore::open(options.clone()).await {
        Err(error) if error.is_damage() => error,
        opened => return opened,
    };
    if recovery::is_quarantined(&options.data_dir) {
        error!(
            data_dir = %options.data_dir.display(),
            "this master has diverged: if its data is the right copy, stop all masters and run \
             `barque recover --config FILE` here; \
             otherwise, also after a recovery or `barque restore` on another master, stop this one, \
             move its data directory away and start it again: it is rebuilt from its peers"
        );
        return Err(damage);
    }
    let data_dir = options.data_dir.clone();
    let known = options.clone();
    let aside = tokio::task::spawn_blocking(move || {
        recovery::has_peers(&known).then(|| recovery::set_damaged_aside(&data_dir)).transpose()
    });
    let Some(kept) = aside.await.map_err(|error| OpenError::Raft(error.to_string()))?? else {
        return Err(damage);
    };
    let kept = kept.unwrap_or(options.data_dir.clone());
    let damage = errors::chain(&damage);
    error!(error = damage, moved_to = %kept.display(), "this replica is corrupt; rebuilding it from its peers");
    RaftStore::open(options).await
}

/// Founds the group, unless this master joins one or belongs to one.
///
/// # Errors
/// When Raft refuses or has stopped.
pub async fn form(store: &RaftStore, config: &ServerConfig) -> Result<(), MembershipError> {
    if config.members.is_empty() {
        if store.stage() == Stage::Blank {
            info!(
                "no data yet: waiting to be admitted to the cluster; to initialize a new cluster instead, run \
                 `barque init` with empty directories"
            );
        }
        return Ok(());
    }
    store.initialize(&members(config)).await
}

/// The members that the configuration names.
pub fn members(config: &ServerConfig) -> Vec<Member> {
    let member = |m: &barque_config::MemberConfig| Member {
        id: MasterId(m.id),
        name: m.name.clone(),
        address: m.address.clone(),
        zone: m.zone.clone(),
        url: String::new(),
        role: m.role,
    };
    config.members.iter().map(member).collect()
}

/// The replica's options, with the certificates that the configuration names.
///
/// # Errors
/// When a file cannot be used.
pub fn replica_options(config: &ServerConfig) -> Result<barque_raft::Options, ServerError> {
    crate::policy_files::check_pem(config)?;
    let authority = barque_pki::read_pem(&config.tls.ca)?;
    let certificate = files::read_text(&config.tls.certificate)?;
    let key = files::read_text(&config.tls.key)?;
    check_certificate(config, &certificate)?;
    let tls = PeerTls::from_pem(authority.as_bytes(), certificate.as_bytes(), key.as_bytes())?;
    replica_options_with(config, &authority, tls)
}

/// Refuses another master's certificate: the same file may describe all members,
/// and nobody has said which one this is. Whether it is a master's at all is for
/// peers to say.
pub fn check_certificate(config: &ServerConfig, certificate: &str) -> Result<(), ServerError> {
    let chain = inspect::certificates(certificate);
    match barque_raft_model::tls::master_of(Some(chain.as_slice())) {
        Ok(found) if found.0 != config.id => Err(ServerError::OtherMaster {
            path: config.tls.certificate.clone(),
            found,
            name: config.name.clone(),
            id: config.id,
        }),
        _ => Ok(()),
    }
}

/// As [`replica_options`], with certificates that were read already.
pub fn replica_options_with(
    config: &ServerConfig,
    authority: &str,
    tls: PeerTls,
) -> Result<barque_raft::Options, ServerError> {
    let cluster_id = trust::cluster_id(&config.data_dir, authority)?;
    let mut options = barque_raft::Options::new(MasterId(config.id), &config.name, cluster_id, &config.data_dir, tls);
    options.peers = members(config);
    options.zone.clone_from(&config.zone);
    options.address.clone_from(&config.cluster.advertise);
    options.witness = config.role() == MemberRole::Witness;
    options.url = if options.witness { None } else { announce::client_url(config) };
    options.placement = config.leadership.placement();
    if let Some(path) = &config.storage.encryption_keys {
        let keys = KeyRing::parse(&files::read_text(path)?);
        let keys = keys.map_err(|source| ServerError::Keys { path: path.clone(), source })?;
        options.vault = Vault::new(&keys);
    }
    let t = &config.timings;
    options.timings = Timings {
        heartbeat: Duration::from_millis(t.heartbeat_ms),
        election_min: Duration::from_millis(t.election_min_ms),
        election_max: Duration::from_millis(t.election_max_ms),
        ..Timings::default()
    };
    options.reads = config.storage.max_feature_level.unwrap_or(options.reads);
    let fitting = memory::limit().map_or_else(Bounds::default, memory::bounds);
    let quota = config.storage.quota_mib.map(|mib| u64::from(mib.get()) << 20).or(fitting.storage_quota_bytes);
    if quota.is_none() {
        tracing::warn!("cannot read the memory size from /proc: set storage.quotaMib");
    }
    options.bounds = Bounds {
        storage_quota_bytes: quota,
        disk_reserve_bytes: config.storage.reserve_mib << 20,
        snapshot_entries: config.storage.snapshot_entries,
        keep_entries: Bounds::default().keep_entries.min(config.storage.snapshot_entries),
        ..fitting
    };
    Ok(options)
}

//! Makes this machine the only master of a cluster from a backup, under any name and address.
//!
//! All checks run first, on a copy of the files in a temporary directory. Then a marker is
//! written, which lets a repeated command write over the files of an interrupted one.

mod bucket;
mod drill;
mod master_files;
mod newest;
mod source;
mod volumes;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;

use barque_admin::call::Options;
use barque_admin::checks::Report;
use barque_admin::paths::MASTER_CONFIG;
use barque_api::Object;
use barque_api::world::World;
use barque_cluster_backups::restore::{dial_out_nodes, foreign_nodes, responding_nodes, running_master};
use barque_config::cluster_settings::read_effective;
use barque_config::{PoolConfig, ServerConfig};
use barque_controllers::is_absent_since_restore;
use barque_master_core::replica;
use barque_model::member::MemberRole;
use barque_pki::certificates::have_one_in_common;
use barque_process::{files, out, outln};
use barque_raft_model::options::Member;
use barque_store::Snapshot;
use reqwest::Method;
use serde_json::json;

pub use self::drill::{DrillOutcome, Rehearsal, run_drill};
pub use self::source::Credentials;
use self::source::Opened;
pub use self::volumes::{PlanOptions, ReadVolume};
use crate::config_file::Detail;
use crate::doctor::Preflight as _;
use crate::error::Error;
use crate::master::{self, Identity, PKI, Place};
use crate::{api, doctor};

/// In `pki`, with the source, until the restore is complete.
const MARKER: &str = "restoring";
/// Names in one line of output.
const MAX_NAMED: usize = 10;

/// What to restore, and what is different on the new network.
#[derive(Debug, Clone, Default)]
pub struct Restore {
    /// A file, or `s3://BUCKET/PREFIX[/OBJECT]`.
    pub source: String,
    /// What it takes to open it.
    pub credentials: Credentials,
    /// The API's virtual IP, or none. By default that of the backup.
    pub vip: Option<Option<IpAddr>>,
    /// The pools of LoadBalancer addresses. By default those of the backup.
    pub pools: Option<Vec<PoolConfig>>,
    /// Nodes that keep their Pods even if they do not respond; `*` for all.
    pub survivors: Vec<String>,
    /// Keep pools outside this machine's subnets.
    pub skip_checks: bool,
}

fn marker(place: &Place) -> PathBuf {
    place.dir.join(PKI).join(MARKER)
}

/// Whether an interrupted run of the same command has written everything. Fails if the
/// directories hold any other master.
pub(crate) fn is_written(place: &Place, restore: &Restore) -> Result<bool, Error> {
    let is_configured = place.dir.join(MASTER_CONFIG).exists();
    match files::read_text(&marker(place)) {
        Ok(_) if !is_configured => Ok(false),
        Ok(source) if source == restore.source => Ok(true),
        _ => master::check_absent(place).map(|()| false),
    }
}

/// Records that the restore is complete, if there was one.
pub fn finish(place: &Place) -> Result<(), Error> {
    let marker = marker(place);
    if marker.exists() {
        files::remove(&marker)?;
    }
    Ok(())
}

/// Writes the master's credentials, data and configuration, and starts nothing. `server` is the URL
/// for the kubeconfig. `node_ca` is the CA bundle of this machine's node, if it has one.
/// `becomes_node` says that it is about to get one.
pub async fn write_master(
    restore: &Restore,
    plan: PlanOptions,
    identity: &Identity,
    place: &Place,
    server: Option<String>,
    node_ca: Option<&str>,
    becomes_node: bool,
) -> Result<ServerConfig, Error> {
    if is_written(place, restore)? {
        outln!("Continuing the interrupted restore of {}", restore.source);
        return Ok(read_effective(&place.dir.join(MASTER_CONFIG))?);
    }
    let mut backup = newest::open(&restore.source, &restore.credentials, Some(&place.data_dir)).await?;
    let header = backup.objects.header();
    outln!("Restoring {}: cluster {} as of {}", backup.location, header.cluster_id, header.taken_at);
    let mut survivors = check(restore, &backup, identity, place, becomes_node).await?;
    if plan.is_copy && (node_ca.is_some() || !survivors.is_empty()) {
        let why = "a copy needs new machines in a network where they reach no node of the original";
        return Err(Error::Unusable { location: backup.location, source: why.into() });
    }
    // A node of this cluster may have a later CA.
    let is_own =
        |ca: &str| have_one_in_common(ca, &backup.bundle.ca) || barque_pki::cluster_id(ca) == header.cluster_id;
    if node_ca.is_some_and(|ca| !is_own(ca)) {
        return Err(Error::OtherCluster("backup: run `barque reset` first"));
    }
    // An absent node loses Pods and its name, which needs evidence that it is off.
    let unprobed = if plan.is_copy { BTreeSet::new() } else { dial_out_nodes(backup.objects.snapshot()) };
    survivors.extend(unprobed.iter().cloned());
    let volumes = volumes::plan(&mut backup, &restore.credentials, plan, &survivors, false).await?;
    let absent: BTreeSet<String> = node_names(backup.objects.snapshot()).difference(&survivors).cloned().collect();

    let foreign = foreign_nodes(backup.objects.snapshot(), &survivors, &backup.bundle.ca).await;
    let mut preview = backup.preview()?;
    if !foreign.is_empty() {
        preview.add(
            "keys",
            true,
            format!(
                "the backup's CA was retired since, and comes back; these nodes have the later one: {}",
                listed(&foreign)
            ),
        );
    }
    if let Some(hint) = barque_ceph_volumes::adoption_hint(backup.objects.snapshot()).filter(|_| !plan.is_copy) {
        preview.add("volumes", false, hint);
    }
    out!("{preview}{volumes}");
    files::create_dir(&place.dir.join(PKI))?;
    files::write(&marker(place), restore.source.as_bytes())?;
    let (config, settings) = master_files::write(restore, &backup, identity, place)?;
    master::write_kubeconfig(place, &config, &identity.address, server)?;
    let options = replica::replica_options(&config)?;
    let restored =
        backup.objects.restore(&options, master_files::member(&config), &survivors, World::system().now())?;
    // Last: with it the machine counts as set up.
    master::write_configuration(place, &config, &settings, None, Detail::Chosen)?;

    outln!("Restored {} objects; {} is the only master", restored.objects, config.name);
    if !foreign.is_empty() {
        outln!("First give these nodes a certificate of this CA, and do not reset them: {}.", listed(&foreign));
        outln!("  See docs/operate/backup-and-restore.md#if-a-node-has-a-later-ca");
    }
    if !survivors.is_empty() {
        outln!("Surviving nodes: {}. They keep their Pods; run on each:", listed(&survivors));
        let url = barque_master_core::announce::client_url(&config).unwrap_or_else(|| identity.address.clone());
        outln!("  sudo barque install --server {url}");
    }
    if !unprobed.is_empty() {
        outln!("Dial-out nodes cannot be probed, and count as surviving: {}.", listed(&unprobed));
        outln!("  If one is gone, run: kubectl delete node NAME");
    }
    if !absent.is_empty() {
        outln!("Absent nodes: {}. Their Deployments' Pods are replaced now.", listed(&absent));
        outln!("  For the other Pods, join a machine under the old name, or run: kubectl delete node NAME");
        if plan.can_delete_nodes {
            outln!("  With --delete-absent-nodes, this command does that as its last step.");
        }
        if config.backups().volumes.enabled {
            outln!(
                "  Their claims get their newest backups then, before their Pods start: see `barque volume backups -A`."
            );
        }
    }
    Ok(config)
}

/// Deletes the Nodes that the restore on this machine has found absent, and so declares their machines off.
pub async fn delete_absent_nodes(place: &Place) -> Result<(), Error> {
    let config = read_effective(&place.dir.join(MASTER_CONFIG))?;
    let url = barque_master_core::announce::client_url(&config).unwrap_or_default();
    let admin = api::as_admin(&config, &url)?.ok_or(Error::NeedsToken("a master without the CA key"))?;
    let list = admin.json(Method::GET, "/api/v1/nodes", None).await?;
    let nodes = list["items"].as_array().into_iter().flatten().filter_map(|it| Object::from_value(it.clone()).ok());
    for node in nodes.filter(|node| is_absent_since_restore(node, World::system().now())) {
        let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": node.uid()}});
        let path = format!("/api/v1/nodes/{}", node.name());
        admin.json_with(Method::DELETE, &path, Some(&options), Options::DEFAULT).await?;
        outln!("Deleted the absent Node {}", node.name());
    }
    Ok(())
}

/// Every check that needs the backup. Returns the nodes that respond, or are declared to survive.
async fn check(
    restore: &Restore,
    backup: &Opened,
    identity: &Identity,
    place: &Place,
    becomes_node: bool,
) -> Result<BTreeSet<String>, Error> {
    let (header, snapshot) = (backup.objects.header(), backup.objects.snapshot());
    let declared = declared_survivors(&restore.survivors, node_names(snapshot))?;
    let (config, mut options) = {
        let scratch = source::private_directory()?;
        let trial = Place { dir: scratch.path().to_owned(), data_dir: scratch.path().join("data"), ..place.clone() };
        let (config, ..) = master_files::write(restore, backup, identity, &trial)?;
        let options = replica::replica_options(&config)?;
        (config, options)
    };
    check_network(&config, restore.skip_checks).await?;
    if becomes_node && config.wireguard.is_enabled() && !restore.skip_checks {
        let mut report = Report::from_iter([]);
        doctor::require_wireguard(&mut report).await;
        out!("{report}");
        report.into_preflight_result()?;
    }

    // A witness has no objects, so a restore is right even if one runs.
    options.peers = backup.objects.last_members().to_vec();
    options.peers.extend(header.members.iter().filter(|it| !backup.objects.last_members().contains(it)).cloned());
    options.peers.retain(|it| it.role != MemberRole::Witness);
    let ca = &backup.bundle.ca;
    let (running, mut survivors) = tokio::join!(running_master(&options, ca), responding_nodes(snapshot, ca));
    if let Some((id, _)) = running {
        let Member { name, address, .. } = options.peers.iter().find(|it| it.id == id).cloned().unwrap_or_default();
        return Err(Error::OldMasterRuns { name, address });
    }
    survivors.extend(declared);
    Ok(survivors)
}

async fn check_network(config: &ServerConfig, keeps_any_pool: bool) -> Result<(), Error> {
    config.pod_networks.check_this_machine().await?;
    if let Some(address) = config.vip {
        barque_network::vip::check_segment(address).await.map_err(|source| Error::VipElsewhere { address, source })?;
    }
    if keeps_any_pool || !config.serves_load_balancers() {
        return Ok(());
    }
    // A pool with a selector is meant for nodes on some other subnet.
    let pools = config.load_balancers.pools.iter().filter(|pool| pool.node_selector.is_empty());
    for range in pools.flat_map(|pool| &pool.addresses) {
        if let Some(first) = range.addresses().next()
            && let Err(source) = barque_network::vip::check_segment(first).await
        {
            return Err(Error::PoolElsewhere { range: *range, source });
        }
    }
    Ok(())
}

fn node_names(snapshot: &Snapshot) -> BTreeSet<String> {
    snapshot.list("nodes", None).map(|node| node.key().object.name.to_string()).collect()
}

fn declared_survivors(named: &[String], nodes: BTreeSet<String>) -> Result<BTreeSet<String>, Error> {
    if let Some(unknown) = named.iter().find(|name| *name != "*" && !nodes.contains(*name)) {
        return Err(Error::UnknownSurvivor(unknown.clone()));
    }
    Ok(if named.iter().any(|name| name == "*") { nodes } else { named.iter().cloned().collect() })
}

fn listed(names: &BTreeSet<String>) -> String {
    let first = names.iter().take(MAX_NAMED).map(String::as_str).collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(MAX_NAMED) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_files_of_an_interrupted_restore_are_written_over() {
        let restore = Restore { source: "a.backup".to_owned(), ..Restore::default() };
        for (marked, present, expected) in [
            (None, "", Some(false)),
            (None, "pki/ca.crt", None),
            (None, "pki/ca.crt server.yaml", None),
            (Some("b.backup"), "pki/ca.crt", Some(false)),
            (Some("a.backup"), "pki/ca.crt server.yaml", Some(true)),
            (Some("b.backup"), "pki/ca.crt server.yaml", None),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let place = Place { dir: dir.path().to_owned(), data_dir: dir.path().join("data"), ..Place::default() };
            files::create_dir(&place.dir.join(PKI)).unwrap();
            for name in present.split_whitespace() {
                files::write(&place.dir.join(name), b"").unwrap();
            }
            if let Some(source) = marked {
                files::write(&marker(&place), source.as_bytes()).unwrap();
            }
            assert_eq!(is_written(&place, &restore).ok(), expected, "{marked:?} {present}");
        }
    }

    #[test]
    fn a_misspelled_survivor_is_refused() {
        let declared = |name: &str| {
            let nodes = BTreeSet::from(["n1".to_owned(), "n2".to_owned()]);
            declared_survivors(&[name.to_owned()], nodes).ok().map(|names| names.len())
        };
        assert_eq!(["n1", "*", "n3"].map(declared), [Some(1), Some(2), None]);
    }
}

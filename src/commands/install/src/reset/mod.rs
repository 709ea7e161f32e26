//! `barque reset`: takes this machine out of its cluster and removes what Barque put on it.
//! [`Plan::make`] changes nothing, so that the operator can be asked in between.

mod cluster;
mod files;
mod keys;
mod machine;

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_admin::network::abridged;
use barque_admin::pace::Pace;
use barque_admin::paths::{MASTER_CONFIG, MASTER_DATA, MASTER_DIR, NODE_CONFIG, NODE_DATA, NODE_DIR};
use barque_agent::docker::teardown;
use barque_agent::options::RuntimeOptions;
use barque_api::previous_release::without_force_hint;
use barque_process::errors::chain;
use barque_process::{errln, outln, pidfile};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::time::Instant;

use self::cluster::Cluster;
use self::machine::Machine;
use crate::error::Error;
use crate::installed::Installed;
use crate::{detect, needrestart, systemd};

/// As `TimeoutStopSec` of the units.
const STOP_TIMEOUT: Duration = Duration::from_secs(90);

/// How to reset.
#[derive(Debug)]
pub struct Options {
    /// An administrator's kubeconfig, for machines without the CA key.
    pub kubeconfig: Option<PathBuf>,
    /// A master to try first.
    pub server: Option<String>,
    /// Also delete the data of local volumes.
    pub delete_volumes: bool,
    /// Turn refusals into warnings.
    pub force: bool,
}

/// What a reset will do; displays as a list.
pub struct Plan {
    installed: Installed,
    options: Options,
    /// Absent if it cannot be reached, or ends with this machine.
    cluster: Option<Cluster>,
    is_last_master: bool,
    /// This machine is a copy of a master. The member and the Node are the original's, and must stay.
    is_duplicate: bool,
}

impl Plan {
    /// `None` if there is nothing to remove.
    pub async fn make(installed: Installed, options: Options) -> Result<Option<Self>, Error> {
        if !detect::is_root() {
            return Err(Error::NotRoot);
        }
        let is_duplicate = installed.master.as_ref().is_some_and(|it| barque_raft::duplicate::is_marked(&it.data_dir));
        let mut plan = Self { installed, options, cluster: None, is_last_master: false, is_duplicate };
        if plan.doomed().is_empty() {
            return Ok(None);
        }
        plan.check_machine().await?;
        if !plan.is_duplicate {
            plan.check_cluster().await?;
        }
        Ok(Some(plan))
    }

    fn refuse(&self, reason: String) -> Result<(), Error> {
        if !self.options.force {
            return Err(Error::Unsafe(reason));
        }
        errln!("warning: {reason}");
        Ok(())
    }

    async fn check_machine(&self) -> Result<(), Error> {
        let Installed { master, node, .. } = &self.installed;
        if let Some(dir) = self.data_dirs().into_iter().flatten().find(|dir| dir.is_relative()) {
            let problem =
                format!("{} is relative: make it absolute, so that the right files are removed", dir.display());
            return Err(barque_config::ConfigError::Option { option: "dataDir", problem }.into());
        }
        // A node that was set up by hand keeps its certificates in /etc/barque/pki.
        let of_node = |path: &PathBuf| {
            node.as_ref().is_some_and(|it| it.tls.key.starts_with(path) || path.starts_with(&it.data_dir))
        };
        // An interrupted join has written no configuration, and no data but the cluster's settings.
        let mut master_files = self.master_files();
        if self.interrupted_join().is_some() {
            master_files.retain(|path| !["pki", "kubeconfig", "settings"].iter().any(|name| path.ends_with(name)));
        }
        for (is_configured, paths, flag) in
            [(master.is_some(), master_files, "--dir"), (node.is_some(), self.node_files(), "--agent-dir")]
        {
            if let Some(path) = paths.iter().find(|path| !is_configured && !of_node(path)) {
                self.refuse(format!(
                    "{} has no configuration file: if that is elsewhere, pass {flag}",
                    path.display()
                ))?;
            }
        }
        if let Some(socket) = self.docker_socket()
            && let Err(error) = teardown::engine_version(socket).await
        {
            self.refuse(format!("containers cannot be removed until Docker runs: {}", chain(&error)))?;
        }
        Ok(())
    }

    async fn check_cluster(&mut self) -> Result<(), Error> {
        let own_id = self.installed.master.as_ref().map(|it| it.id);
        let client = match cluster::credentials(&self.installed, self.options.kubeconfig.as_deref()) {
            Ok(Some(client)) => client,
            Ok(None) if own_id.is_none() => return Ok(()),
            Ok(None) => {
                return self
                    .refuse("this member has no CA key: pass --kubeconfig, so that it can leave the cluster".into());
            }
            Err(error) => return self.refuse(chain(&error)),
        };
        let named = self.options.server.as_deref().map(barque_admin::address::server_url).transpose()?;
        let first = match (named, &self.installed.master) {
            (None, Some(master)) => cluster::server_of_unfinished_join(&client, master).await,
            (named, _) => named,
        };
        let urls = first.into_iter().chain(self.installed.api_urls()).collect();
        let cluster = match Cluster::find(&client, urls, own_id).await {
            Ok(cluster) => cluster,
            Err(reason) => return self.refuse(reason),
        };
        if let Some(master) = &self.installed.master
            && let Some(other) = cluster.status.members.iter().find(|it| it.id == master.id && it.name != master.name)
        {
            let (id, name) = (other.id, &other.name);
            return self.refuse(format!("this master is no member: since a restore, its id {id} is that of {name}"));
        }
        if let Some(master) = self.installed.master.as_ref().filter(|it| pidfile::running(&it.data_dir).is_none())
            && cluster.responds(&client, master.id).await
        {
            self.is_duplicate = true;
            return Ok(());
        }
        self.is_last_master = cluster.status.members.iter().all(|it| Some(it.id) == own_id);
        if !self.is_last_master {
            match own_id.and_then(|id| cluster.quorum_problem(id)) {
                Some(problem) => self.refuse(problem)?,
                None => self.cluster = Some(cluster),
            }
            return Ok(());
        }
        match cluster.other_nodes(self.installed.node.as_ref().map(|it| it.node_name.as_str())).await {
            Ok(others) if others.is_empty() => Ok(()),
            Ok(others) => {
                self.refuse(format!("this is the last master: first reset and delete the nodes {}", abridged(others)))
            }
            Err(reason) => self.refuse(reason),
        }
    }

    /// The name of a member that the cluster has admitted, and whose files were not all written.
    fn interrupted_join(&self) -> Option<String> {
        crate::master::interrupted_join(self.installed.master_dir.as_deref()?)
    }

    /// The engine of a node that has run.
    fn docker_socket(&self) -> Option<&str> {
        let node = self.installed.node.as_ref().filter(|it| it.data_dir.join("agent").exists())?;
        match &node.runtime {
            RuntimeOptions::Docker(docker) => Some(&docker.socket),
            RuntimeOptions::Simulated(_) => None,
        }
    }

    /// Of master and node. Without a configuration, the default directory implies the default data directory.
    fn data_dirs(&self) -> [Option<&Path>; 2] {
        let Installed { master, master_dir, node, node_dir } = &self.installed;
        let implied = |dir: &Option<PathBuf>, default: &str, data: &'static str| {
            (dir.as_deref() == Some(Path::new(default))).then_some(Path::new(data))
        };
        [
            master.as_ref().map(|it| it.data_dir.as_path()).or(implied(master_dir, MASTER_DIR, MASTER_DATA)),
            node.as_ref().map(|it| it.data_dir.as_path()).or(implied(node_dir, NODE_DIR, NODE_DATA)),
        ]
    }

    fn master_files(&self) -> Vec<PathBuf> {
        let dir = self.installed.master_dir.as_deref();
        let mut paths = existing(self.data_dirs()[0], files::MASTER_STATE);
        paths.extend(existing(dir, files::MASTER_CREDENTIALS));
        paths.extend(existing(dir, &[MASTER_CONFIG]));
        paths
    }

    fn node_files(&self) -> Vec<PathBuf> {
        let dir = self.installed.node_dir.as_deref();
        let mut paths = existing(self.data_dirs()[1], files::NODE_STATE);
        paths.extend(existing(dir, files::NODE_CREDENTIALS));
        if let Some(node) = &self.installed.node {
            paths.extend(existing(dir, &[&format!("{}.secret", node.node_name), NODE_CONFIG]));
        }
        paths
    }

    fn volumes(&self) -> Vec<PathBuf> {
        existing(self.data_dirs()[1], &[files::VOLUMES])
    }

    /// Everything to delete, with each configuration after the files that it locates.
    fn doomed(&self) -> Vec<PathBuf> {
        let mut volumes = self.volumes();
        volumes.retain(|dir| self.options.delete_volumes || files::entries(dir).is_empty());
        [volumes, self.node_files(), self.master_files()].concat()
    }

    fn keys_at_risk(&self, cluster_survives: bool) -> BTreeSet<PathBuf> {
        let Some(dir) = &self.installed.master_dir else { return BTreeSet::new() };
        let configured = self.installed.master.as_ref().and_then(|it| it.storage.encryption_keys.as_deref());
        keys::at_risk(dir, configured, cluster_survives)
    }

    /// The backups in the default directory, which go only if the cluster lives on.
    fn default_backups(&self) -> Vec<PathBuf> {
        let master = self.installed.master.as_ref().filter(|it| it.backups().chosen_directory().is_none());
        existing(master.map(|it| it.data_dir.as_path()), &[barque_config::BackupConfig::DEFAULT_DIRECTORY])
    }

    /// Carries it out, printing its progress.
    pub async fn run(self) -> Result<(), Error> {
        let mut left = Vec::new();
        let mut cluster_survives = self.cluster.is_some();
        let leaves = !self.is_last_master && !self.is_duplicate;
        // First, because the cluster may refuse.
        if let Some(master) = self.installed.master.as_ref().filter(|_| leaves)
            && !self.leave(master).await?
        {
            cluster_survives = false;
            left.push(format!("barque cluster remove {}", master.name));
        }
        if let Some(name) = self.interrupted_join() {
            left.push(format!("barque cluster remove {}", if name.is_empty() { "NAME" } else { name.as_str() }));
        }
        self.stop_services().await?;
        if let Some(node) = &self.installed.node {
            let containers_removed = self.clean_node(node).await?;
            if leaves {
                left.extend(self.delete_node(node, containers_removed).await);
            }
        } else if let Some(data_dir) = self.data_dirs()[1].filter(|dir| dir.join("pods").exists()) {
            // The configuration is lost, but the records of mounts elsewhere are about to be removed.
            self.unless_forced(teardown::unmount(data_dir).map_err(Error::from))?;
        }
        if let Some(dir) = &self.installed.master_dir {
            self.keys_at_risk(cluster_survives).iter().try_for_each(|file| keys::save(file, dir))?;
        }
        outln!("Removing files");
        self.remove_shared_files()?;
        if cluster_survives {
            self.default_backups().iter().try_for_each(|directory| files::remove_backups(directory))?;
        }
        self.doomed().iter().try_for_each(|path| files::remove(path))?;
        let configured = [self.installed.master_dir.as_deref(), self.installed.node_dir.as_deref()];
        for directory in
            self.data_dirs().into_iter().chain(configured).flatten().collect::<BTreeSet<_>>().into_iter().rev()
        {
            // Fails for a mount point, and if anything is kept.
            let _ = std::fs::remove_dir(directory);
            for kept in files::entries(directory) {
                outln!("Kept {}", kept.display());
            }
        }
        outln!("This machine is reset.");
        if !left.is_empty() {
            outln!("To finish, run on a remaining master:\n\n  {}", left.join("\n  "));
        }
        Ok(())
    }

    /// Removes what lies outside Barque's own directories, unless a role that stays needs it.
    fn remove_shared_files(&self) -> Result<(), Error> {
        let doomed = self.doomed();
        let stays = |dir: &str, name: &str| {
            let config = Path::new(dir).join(name);
            config.exists() && !doomed.contains(&config)
        };
        if stays(NODE_DIR, NODE_CONFIG) {
            return Ok(());
        }
        if let Some(node) = self.installed.node.as_ref().filter(|_| self.docker_socket().is_some()) {
            let kubelet_dir = node.kubelet_dir.as_deref().unwrap_or(Path::new(files::KUBELET_DIR));
            files::remove_empty_node_dirs(kubelet_dir, Path::new(files::LOG_DIR));
        }
        if stays(MASTER_DIR, MASTER_CONFIG) {
            return Ok(());
        }
        needrestart::remove(Path::new(needrestart::DIR))
    }

    /// Whether the master is no member any more.
    async fn leave(&self, master: &barque_config::ServerConfig) -> Result<bool, Error> {
        let Some(cluster) = &self.cluster else { return Ok(false) };
        outln!("Removing master {} from the cluster", master.name);
        match cluster.remove_member(master.id).await {
            Ok(()) => Ok(true),
            Err(error) => self.refuse(without_force_hint(&chain(&error))).map(|()| false),
        }
    }

    /// Returns the command that is left to the operator, if any.
    async fn delete_node(&self, node: &barque_agent::Options, containers_removed: bool) -> Option<String> {
        let name = &node.node_name;
        let command = format!("kubectl delete node {name}  # unless another machine has taken that name");
        if barque_agent::is_copy(&node.data_dir) {
            outln!("Kept Node {name}: this machine is a copy of it");
            return None;
        }
        // Deleting a Node lets its StatefulSet Pods start elsewhere.
        if !containers_removed {
            return Some(format!(
                "# Containers may still run on {name}: first remove them, or power it off.\n  {command}"
            ));
        }
        let Some(cluster) = &self.cluster else { return Some(command) };
        match cluster.delete_node(name, &Machine::detect(node.address)).await {
            Ok(true) => outln!("Deleted Node {name}"),
            Ok(false) => outln!("Kept Node {name}: it reports another machine's address or ID"),
            Err(error) => {
                errln!("warning: {}", chain(&error));
                return Some(command);
            }
        }
        None
    }

    async fn stop_services(&self) -> Result<(), Error> {
        outln!("Stopping services");
        let Installed { master_dir, node_dir, .. } = &self.installed;
        for (unit, dir, config) in
            [(systemd::NODE, node_dir, NODE_CONFIG), (systemd::MASTER, master_dir, MASTER_CONFIG)]
        {
            if let Some(dir) = dir {
                unit.remove(&dir.join(config)).await?;
            }
        }
        for data_dir in self.data_dirs().into_iter().flatten() {
            stop_holder(data_dir).await?;
        }
        if let Some(data_dir) = self.data_dirs()[1] {
            barque_agent::services::dns::stop(data_dir);
        }
        Ok(())
    }

    /// Whether the containers are known to be gone.
    async fn clean_node(&self, node: &barque_agent::Options) -> Result<bool, Error> {
        let Some(socket) = self.docker_socket() else { return Ok(true) };
        outln!("Removing containers, mounts, firewall rules and links");
        // Either file may be lost.
        let ids = [
            barque_agent::state::stored_cluster_id(&node.data_dir, &node.node_name),
            self.installed.ca().as_deref().map(barque_pki::cluster_id),
        ];
        let mut removed = ids.iter().any(Option::is_some);
        for cluster in ids.into_iter().flatten().collect::<BTreeSet<_>>() {
            let result = teardown::remove_containers(socket, &cluster).await.map_err(Error::from);
            removed &= result.is_ok();
            self.unless_forced(result)?;
            // Without nftables the agent has set nothing up.
            if barque_network::check().await.is_ok() {
                self.unless_forced(barque_network::remove_cluster(&cluster).await.map_err(Error::from))?;
            }
        }
        if removed {
            self.unless_forced(teardown::remove_shim(socket, &node.data_dir).await.map_err(Error::from))?;
        }
        self.unless_forced(teardown::unmount(&node.data_dir).map_err(Error::from))?;
        // Containers that may still run must stay fenced.
        if removed && let Err(error) = barque_agent::watchdog::disarm(&node.data_dir) {
            errln!("warning: the watchdog may reset this machine: {error}");
        }
        Ok(removed)
    }

    fn unless_forced(&self, result: Result<(), Error>) -> Result<(), Error> {
        result.or_else(|error| self.refuse(chain(&error)).map_err(|_| error))
    }
}

fn existing(directory: Option<&Path>, names: &[&str]) -> Vec<PathBuf> {
    directory.map(|directory| files::existing(directory, names)).unwrap_or_default()
}

/// Stops a master or agent that systemd does not manage.
async fn stop_holder(data_dir: &Path) -> Result<(), Error> {
    let Some(pid) = pidfile::running(data_dir) else { return Ok(()) };
    // It may have just exited; the lock tells.
    let _ = kill(Pid::from_raw(pid as i32), Signal::SIGTERM);
    let start = Instant::now();
    let mut pace = Pace::quick();
    while let Some(pid) = pidfile::running(data_dir) {
        if start.elapsed() > STOP_TIMEOUT {
            return Err(Error::StillRunning(pid));
        }
        pace.pause().await;
    }
    Ok(())
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Resetting this machine will:")?;
        if let Some(barque_config::ServerConfig { id, name, .. }) = &self.installed.master {
            match &self.cluster {
                Some(Cluster { status, .. }) => {
                    let voters = status.members.iter().filter(|it| it.voter && it.id != *id).count();
                    writeln!(f, "  - remove master {name} from the cluster (voters left: {voters})")?;
                }
                None if self.is_duplicate => {
                    writeln!(f, "  - wipe this duplicate of master {name}; the original stays in the cluster")?;
                }
                None if self.is_last_master => {
                    writeln!(f, "  - DESTROY THE CLUSTER and all its objects: {name} is its last master")?;
                }
                None => writeln!(
                    f,
                    "  - wipe master {name} without telling the cluster, which MAY LOSE QUORUM OR ITS ONLY DATA"
                )?,
            }
        }
        if let Some(node) = &self.installed.node {
            writeln!(
                f,
                "  - stop the Pods of node {}, and remove its containers, firewall rules and links",
                node.node_name
            )?;
        }
        let paths = [self.master_files(), self.node_files()].concat();
        for directory in paths.iter().filter_map(|path| path.parent()).collect::<BTreeSet<_>>() {
            writeln!(f, "  - delete Barque's files in {}", directory.display())?;
        }
        for file in self.keys_at_risk(self.cluster.is_some()) {
            writeln!(f, "  - keep a copy of {}, which backups need", file.display())?;
        }
        for backups in self.default_backups() {
            let fate = if self.cluster.is_some() { "delete" } else { "keep" };
            writeln!(f, "  - {fate} the scheduled backups in {}", backups.display())?;
        }
        for volumes in self.volumes() {
            let fate = if self.options.delete_volumes { "DELETE" } else { "keep" };
            writeln!(f, "  - {fate} the volumes in {}", volumes.display())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn remaining_containers_must_go_before_the_node() {
        let options = Options { kubeconfig: None, server: None, delete_volumes: false, force: true };
        let plan = Plan {
            installed: Installed::default(),
            options,
            cluster: None,
            is_last_master: false,
            is_duplicate: false,
        };
        let node = barque_agent::Options { node_name: "n1".into(), ..barque_agent::Options::default() };
        assert!(plan.delete_node(&node, false).await.unwrap().starts_with("# Containers may still run on n1"));
        assert!(plan.delete_node(&node, true).await.unwrap().starts_with("kubectl delete node n1 "));
    }
}

//! What is installed on this machine, and where.

use std::path::{Path, PathBuf};

use barque_admin::paths::{MASTER_CONFIG, MASTER_DIR, NODE_CONFIG, NODE_DIR};
use barque_config::ServerConfig;
use barque_process::files;

use crate::detect;
use crate::error::Error;
pub(crate) const API_PORT: u16 = 6443;

/// The roles that this machine is configured for.
#[derive(Debug, Default)]
pub struct Installed {
    pub(crate) master_dir: Option<PathBuf>,
    pub(crate) master: Option<ServerConfig>,
    pub(crate) node_dir: Option<PathBuf>,
    pub(crate) node: Option<barque_agent::Options>,
}

impl Installed {
    /// Reads the given directories, or both default ones if none is given.
    pub fn read(master_dir: Option<&Path>, node_dir: Option<&Path>) -> Result<Self, Error> {
        let (master_dir, node_dir) = match (master_dir, node_dir) {
            (None, None) => (Some(Path::new(MASTER_DIR)), Some(Path::new(NODE_DIR))),
            given => given,
        };
        let absolute = |dir: &Path| std::path::absolute(dir).map_err(Error::file("find", dir));
        let file =
            |dir: Option<&Path>, name| dir.map(|dir| dir.join(name)).filter(|path| path.try_exists().unwrap_or(true));
        Ok(Self {
            master: file(master_dir, MASTER_CONFIG).as_deref().map(read_master).transpose()?,
            node: file(node_dir, NODE_CONFIG).map(|path| barque_agent::Options::read(&path)).transpose()?,
            master_dir: master_dir.map(absolute).transpose()?,
            node_dir: node_dir.map(absolute).transpose()?,
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.master.is_none() && self.node.is_none()
    }

    pub(crate) fn name(&self) -> Option<String> {
        self.master.as_ref().map(|it| it.name.clone()).or_else(|| Some(self.node.as_ref()?.node_name.clone()))
    }

    pub(crate) fn zone(&self) -> Option<String> {
        let of_node = || Some(self.node.as_ref()?.zones.first().cloned().unwrap_or_default());
        self.master.as_ref().map(|it| it.zone.clone()).or_else(of_node)
    }

    pub(crate) fn address(&self) -> Option<String> {
        let advertised = self.master.as_ref().and_then(|it| it.cluster.advertise.as_deref());
        advertised.map(|it| detect::host_of(it).to_owned()).or_else(|| {
            let node = self.node.as_ref()?;
            // Behind NAT, `--address` became the external address.
            Some(node.address.or(node.external_address.filter(|_| node.address_name.is_none()))?.to_string())
        })
    }

    /// The cluster's CA bundle, PEM.
    pub(crate) fn ca(&self) -> Option<String> {
        barque_pki::read_pem(self.master.as_ref().map(|it| &it.tls.ca).or(self.node.as_ref().map(|it| &it.tls.ca))?)
            .ok()
    }

    /// The cluster ports (`host:port`) of the masters that this machine's files name.
    pub(crate) fn known_masters(&self) -> Vec<String> {
        match (&self.node, &self.master) {
            (Some(node), _) => barque_node_client::masters::last_known(&node.data_dir, &node.masters),
            (None, master) => master.iter().flat_map(|it| &it.members).map(|it| it.address.clone()).collect(),
        }
    }

    /// Where the API may be: at this master, or at the same port of another.
    pub(crate) fn api_urls(&self) -> Vec<String> {
        let port = self.master.as_ref().map_or(API_PORT, |it| it.api.listen.port());
        let url = |address: String| Some(format!("https://{}:{port}", address.rsplit_once(':')?.0));
        let master = self.master.as_ref().filter(|it| it.role() != barque_model::member::MemberRole::Witness);
        let own = master.and_then(barque_master_core::announce::client_url);
        let others = self.known_masters().into_iter().filter_map(url).filter(|url| Some(url) != own.as_ref());
        own.clone().into_iter().chain(others).collect()
    }
}

/// Masters may share one file, and choose their identity with `--member`. The certificate tells which this is.
fn read_master(path: &Path) -> Result<ServerConfig, Error> {
    let mut config = barque_config::cluster_settings::read_effective(path)?;
    if config.members.len() > 1 {
        let certified = barque_pki::inspect::first(&files::read_text(&config.tls.certificate)?).map(|it| it.name);
        let is_certified = |id| Some(barque_pki::Subject::master(id, &[]).name) == certified;
        if let Some(own) = config.members.iter().find(|it| it.id != config.id && is_certified(it.id)).cloned() {
            config = ServerConfig { id: own.id, name: own.name, zone: own.zone, role: None, ..config };
            config.cluster.advertise = None;
        }
    }
    config.settle();
    Ok(config)
}

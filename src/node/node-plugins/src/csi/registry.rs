//! Plugin registration: a driver is registered while its socket is in `plugins_registry`.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use barque_process::tick;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::csi::driver::{Driver, call, connect, request};
use crate::csi::proto::node_client::NodeClient;
use crate::csi::proto::registration::registration_client::RegistrationClient;
use crate::csi::proto::registration::{self, PluginInfo, RegistrationStatus};
use crate::csi::proto::{Empty, NodeInfo};
use crate::csi::task::BACKOFF;
use crate::csi::{Error, Manager, api, node};

pub const DIRECTORY: &str = "plugins_registry";
const SCAN_PERIOD: Duration = Duration::from_secs(1);
/// Levels of subdirectories searched.
const MAX_DEPTH: usize = 3;
const MAX_SOCKETS: usize = 256;

struct Plugin {
    name: String,
    endpoint: PathBuf,
}

/// The registered drivers, oldest first. Each is owned by its socket's task.
#[derive(Default)]
pub struct Registry {
    plugins: Mutex<Vec<Weak<Plugin>>>,
    /// A socket has gone.
    pub removed: Notify,
}

impl Registry {
    /// During an upgrade a driver may have two sockets; the newer one counts.
    fn newest(&self, name: &str) -> Option<Arc<Plugin>> {
        self.plugins.lock().iter().filter_map(Weak::upgrade).rfind(|plugin| plugin.name == name)
    }

    pub fn endpoint(&self, name: &str) -> Result<PathBuf, Error> {
        self.newest(name).map(|plugin| plugin.endpoint.clone()).ok_or_else(|| Error::NotRegistered(name.to_owned()))
    }

    pub async fn open(&self, name: &str) -> Result<Driver, Error> {
        Driver::open(&self.endpoint(name)?).await
    }

    fn add(&self, plugin: &Arc<Plugin>) {
        let mut plugins = self.plugins.lock();
        plugins.retain(|other| other.strong_count() > 0);
        plugins.push(Arc::downgrade(plugin));
    }
}

/// A socket's path, inode and modification time: a restarted plugin reuses the first two.
type Socket = (PathBuf, u64, (i64, i64));

fn scan(dir: &Path, depth: usize, found: &mut BTreeSet<Socket>) {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        if entry.file_name().to_string_lossy().starts_with('.') {
            continue;
        }
        if metadata.is_dir() && depth > 0 {
            scan(&entry.path(), depth - 1, found);
        } else if metadata.file_type().is_socket() && found.len() < MAX_SOCKETS {
            found.insert((entry.path(), metadata.ino(), (metadata.mtime(), metadata.mtime_nsec())));
        }
    }
}

/// Runs a task for each socket.
pub async fn watch(manager: Arc<Manager>) {
    let dir = manager.settings.root.join(DIRECTORY);
    let mut tasks = BTreeMap::<Socket, _>::new();
    loop {
        let (mut found, before) = (BTreeSet::new(), tasks.len());
        scan(&dir, MAX_DEPTH, &mut found);
        tasks.retain(|socket, _| found.contains(socket));
        if tasks.len() < before {
            manager.registry.removed.notify_one();
        }
        for socket in found {
            tasks.entry(socket).or_insert_with_key(|(path, ..)| {
                AbortOnDropHandle::new(tokio::spawn(serve(Arc::clone(&manager), path.clone())))
            });
        }
        tick::sleep(SCAN_PERIOD).await;
    }
}

async fn serve(manager: Arc<Manager>, socket: PathBuf) {
    for failures in 1..u32::MAX {
        let Err(error) = register(&manager, &socket).await;
        tracing::warn!(socket = %socket.display(), error = error.text(), "plugin registration failed");
        sleep(BACKOFF.delay(failures)).await;
    }
}

async fn register(manager: &Manager, socket: &Path) -> Result<Infallible, Error> {
    let mut client = RegistrationClient::new(connect(socket).await?);
    let introduction = call("GetInfo", client.get_info(request(registration::Empty {}))).await?;
    let accepted = accept(manager, introduction, socket).await;
    let error = accepted.as_ref().err().map(Error::text);
    let status = RegistrationStatus { plugin_registered: error.is_none(), error: error.unwrap_or_default() };
    let notified = call("NotifyRegistrationStatus", client.notify_registration_status(request(status))).await;
    drop(client);
    // A refused registrar exits without responding, so the refusal is the better error.
    let (plugin, mut info) = accepted?;
    notified?;
    tracing::info!(driver = plugin.name, node_id = info.node_id, "CSI driver registered");
    for mount in manager.mounts.lock().values().filter(|mount| mount.record.driver == plugin.name) {
        mount.wake.notify_one();
    }
    let mut asked = Instant::now();
    loop {
        let pause = refresh(manager, &plugin, &mut info, &mut asked).await;
        sleep(pause.unwrap_or_else(|error| node::retry_after(&error))).await;
    }
}

async fn accept(manager: &Manager, introduction: PluginInfo, socket: &Path) -> Result<(Arc<Plugin>, NodeInfo), Error> {
    let plugin = Arc::new(check(introduction, socket)?);
    let info = node_info(&plugin).await?;
    manager.registry.add(&plugin);
    match node::add_driver(manager, &plugin.name, &info).await {
        Err(error @ (Error::Invalid(_) | Error::Api { code: Some(403 | 422), .. })) => Err(error),
        // Without masters the driver can still unmount; `refresh` tries again.
        _ => Ok((plugin, info)),
    }
}

fn check(introduction: PluginInfo, socket: &Path) -> Result<Plugin, Error> {
    let PluginInfo { r#type: kind, name, endpoint, supported_versions } = introduction;
    if kind != "CSIPlugin" {
        return Err(Error::Invalid(format!("plugin type {kind:?} is not supported, only CSIPlugin")));
    }
    if !api::is_name(&name) {
        return Err(Error::Invalid(format!("{name:?} is not a valid driver name")));
    }
    if !supported_versions.iter().any(|version| version.trim_start_matches('v').starts_with("1.")) {
        return Err(Error::Invalid(format!("driver {name} supports CSI {supported_versions:?}, but 1.x is required")));
    }
    let endpoint = if endpoint.is_empty() { socket.to_owned() } else { endpoint.trim_start_matches("unix://").into() };
    Ok(Plugin { name, endpoint })
}

async fn node_info(plugin: &Plugin) -> Result<NodeInfo, Error> {
    let mut client = NodeClient::new(connect(&plugin.endpoint).await?);
    let info = call("NodeGetInfo", client.node_get_info(request(Empty {}))).await?;
    if info.node_id.is_empty() {
        return Err(Error::Invalid(format!("driver {} returned an empty node ID", plugin.name)));
    }
    Ok(info)
}

/// Updates the volume limit if the CSIDriver asks for that, and restores what a
/// recreated Node or CSINode lacks. Returns the time until the next refresh.
async fn refresh(
    manager: &Manager,
    plugin: &Arc<Plugin>,
    info: &mut NodeInfo,
    asked: &mut Instant,
) -> Result<Duration, Error> {
    if manager.registry.newest(&plugin.name).is_some_and(|newest| !Arc::ptr_eq(&newest, plugin)) {
        return Ok(node::RESYNC_PERIOD);
    }
    let spec = api::driver_spec(&*manager.host, &plugin.name).await?;
    let period = spec["nodeAllocatableUpdatePeriodSeconds"].as_u64().map_or(Duration::MAX, Duration::from_secs);
    if asked.elapsed() >= period {
        info.max_volumes_per_node = node_info(plugin).await?.max_volumes_per_node;
        *asked = Instant::now();
    }
    node::add_driver(manager, &plugin.name, info).await?;
    Ok(period.clamp(SCAN_PERIOD, node::RESYNC_PERIOD))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plugin(kind: &str, name: &str, version: &str, socket: &str) -> Result<Arc<Plugin>, Error> {
        let info = PluginInfo {
            r#type: kind.into(),
            name: name.into(),
            endpoint: String::new(),
            supported_versions: vec![version.into()],
        };
        check(info, Path::new(socket)).map(Arc::new)
    }

    #[test]
    fn other_plugins_and_versions_are_refused() {
        for (kind, name, version) in
            [("DRAPlugin", "d", "1.0.0"), ("CSIPlugin", "../d", "1.0.0"), ("CSIPlugin", "d", "0.3.0")]
        {
            assert!(plugin(kind, name, version, "/socket").is_err(), "{kind} {name} {version}");
        }
    }

    #[test]
    fn a_driver_is_registered_until_its_last_socket_goes() {
        let registry = Registry::default();
        let [old, new] = ["/old", "/new"].map(|socket| plugin("CSIPlugin", "d", "v1.2.0", socket).unwrap());
        registry.add(&old);
        registry.add(&new);
        assert_eq!(registry.endpoint("d").unwrap(), Path::new("/new"));
        drop(new);
        assert_eq!(registry.endpoint("d").unwrap(), Path::new("/old"));
        drop(old);
        assert!(registry.endpoint("d").is_err());
    }
}

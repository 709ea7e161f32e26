//! Logging in and out with `iscsiadm`, and finding a session's disk in sysfs.
//!
//! Each logical unit has an open-iscsi interface of its own, copied from `iscsiInterface`, and so its own
//! records and session. A logout therefore affects neither another volume nor the host's sessions.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::disk::{Portal, chap_settings};
use super::lun::Lun;
use crate::csi::Strings;
use crate::csi::builtin::failure::Failure;
use crate::csi::builtin::system::{accept, blocking};

/// Where builds of open-iscsi keep their records.
const DATABASES: [&str; 2] = ["etc/iscsi", "var/lib/iscsi"];
/// iscsiadm's exit statuses if there is no such session or record.
const NOT_FOUND: [i32; 2] = [2, 21];
/// iscsiadm's exit status for an invalid argument or record.
const INVALID: i32 = 7;
/// Without a portal group tag, all interfaces would share one record. The login learns the real tag.
const GROUP_TAG: u16 = 1;
const NODE_SETTINGS: [(&str, &str); 5] = [
    // No login at boot: the volume may belong to another node by then.
    ("node.startup", "manual"),
    ("node.conn[0].startup", "manual"),
    // The target's other logical units stay invisible.
    ("node.session.scan", "manual"),
    ("node.session.nr_sessions", "1"),
    ("node.session.initial_login_retry_max", "1"),
];
/// The disk gets 30 s to appear.
const DEVICE_POLLS: u32 = 300;
const DEVICE_POLL_PERIOD: Duration = Duration::from_millis(100);

/// All volumes of a portal share its discovery record.
static DISCOVERY: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

pub struct Session {
    id: String,
    /// Such as `host2`.
    host: String,
    /// The logical unit's node in `/dev`, once it has been scanned.
    pub device: Option<PathBuf>,
}

impl Lun {
    pub async fn session(&self) -> Result<Option<Session>, Failure> {
        let (name, lun, dev) = (self.disk.name(), self.disk.lun, self.root.join("dev"));
        let class = self.root.join("sys/class/iscsi_session");
        blocking("read", &class, move |class| find_session(class, &name, lun, &dev)).await
    }

    /// Logs in unless there is a session, and returns the device.
    pub async fn connect(&self, secret: &Strings) -> Result<PathBuf, Failure> {
        if self.session().await?.is_none() {
            self.log_in(secret).await?;
        }
        let lun = self.disk.lun;
        let session = self.session().await?.ok_or(Failure::NoDevice(lun))?;
        let scan = self.root.join("sys/class/scsi_host").join(&session.host).join("scan");
        blocking("write", &scan, move |scan| fs::write(scan, format!("- - {lun}"))).await?;
        for _ in 0..DEVICE_POLLS {
            let device = self.session().await?.and_then(|session| session.device);
            if let Some(device) = device
                && blocking("open", &device, |device| Ok(File::open(device).is_ok())).await?
            {
                return Ok(device);
            }
            tokio::time::sleep(DEVICE_POLL_PERIOD).await;
        }
        Err(Failure::NoDevice(lun))
    }

    /// Uses the first portal that works.
    async fn log_in(&self, secret: &Strings) -> Result<(), Failure> {
        let disk = &self.disk;
        let portals = disk.check()?;
        let discovery = disk.chap_discovery.then(|| chap_settings("discovery.sendtargets", secret)).transpose()?;
        let session = disk.chap_session.then(|| chap_settings("node.session", secret)).transpose()?;
        self.delete_records().await?;
        self.create_interface().await?;
        let mut reasons = Vec::new();
        for portal in &portals {
            let Err(failure) = self.log_in_at(portal, discovery.as_deref(), session.as_deref()).await else {
                return Ok(());
            };
            reasons.push(format!("portal {portal}: {}", barque_process::errors::chain(&failure)));
            // iscsid may have gone on after a timeout. A second session would be a second device.
            if self.session().await?.is_some() {
                break;
            }
        }
        Err(Failure::Login { iqn: disk.iqn.clone(), reasons: reasons.join("; ") })
    }

    async fn create_interface(&self) -> Result<(), Failure> {
        let name = self.disk.name();
        let model = self.run("iscsiadm", &["-m", "iface", "-I", self.disk.interface.as_str(), "-o", "show"]).await?;
        self.run("iscsiadm", &["-m", "iface", "-I", name.as_str(), "-o", "new"]).await?;
        let settings = interface_settings(&model, self.disk.initiator_name.as_deref());
        if !settings.is_empty() {
            let arguments = update(&["-m", "iface", "-I", name.as_str()], &settings);
            self.run("iscsiadm", &arguments).await?;
        }
        Ok(())
    }

    /// `discovery` and `session` are the CHAP settings of each.
    async fn log_in_at(&self, portal: &Portal, discovery: Option<&str>, session: Option<&str>) -> Result<(), Failure> {
        if let Some(chap) = discovery {
            self.discover(portal, chap).await?;
        }
        let (name, iqn, address) = (self.disk.name(), self.disk.iqn.as_str(), format!("{portal},{GROUP_TAG}"));
        let untagged = format!("nodes/{iqn}/{}", portal.file_name());
        if let Some(record) = self.find_record(&untagged).await? {
            // iscsiadm would replace it.
            return Err(Failure::HostRecord(record));
        }
        let node = ["-m", "node", "-T", iqn, "-p", address.as_str(), "-I", name.as_str()];
        self.run("iscsiadm", &join(&node, &["-o", "new"])).await?;
        self.run("iscsiadm", &update(&node, &NODE_SETTINGS)).await?;
        if let Some(chap) = session {
            let record = self.record(&format!("{untagged},{GROUP_TAG}/{name}")).await?;
            append(&record, chap).await?;
        }
        self.run("iscsiadm", &join(&node, &["--login"])).await.map(drop)
    }

    /// Runs a SendTargets discovery, and leaves the host's records as they were.
    async fn discover(&self, portal: &Portal, chap: &str) -> Result<(), Failure> {
        let _discovery = DISCOVERY.lock().await;
        let (name, address) = (self.disk.name(), portal.to_string());
        let database = ["-m", "discoverydb", "-t", "sendtargets", "-p", address.as_str()];
        let path = format!("send_targets/{}/st_config", portal.file_name());
        let is_new = self.find_record(&path).await?.is_none();
        if is_new {
            self.run("iscsiadm", &join(&database, &["-o", "new"])).await?;
        }
        let record = self.record(&path).await?;
        let original = blocking("read", &record, |record| fs::read(record)).await?;
        append(&record, chap).await?;
        let arguments = join(&database, &["-I", name.as_str(), "-o", "nonpersistent", "--discover"]);
        let listed = self.run("iscsiadm", &arguments).await;
        blocking("restore", &record, move |record| fs::write(record, original)).await?;
        if is_new {
            self.run("iscsiadm", &join(&database, &["-o", "delete"])).await?;
        }
        if listed?.split_whitespace().any(|word| word.eq_ignore_ascii_case(&self.disk.iqn)) {
            Ok(())
        } else {
            Err(Failure::NotDiscovered)
        }
    }

    /// Searches only a database that has this unit's interface. The other may be left from an earlier version.
    async fn find_record(&self, path: &str) -> Result<Option<PathBuf>, Failure> {
        let (interface, path) = (format!("ifaces/{}", self.disk.name()), path.to_owned());
        blocking("search", &self.root, move |root| {
            let mut databases = DATABASES.iter().map(|database| root.join(database));
            let current = databases.find(|database| database.join(&interface).is_file());
            Ok(current.map(|database| database.join(&path)).filter(|record| record.is_file()))
        })
        .await
    }

    async fn record(&self, path: &str) -> Result<PathBuf, Failure> {
        self.find_record(path).await?.ok_or_else(|| Failure::NoRecord(PathBuf::from(path)))
    }

    pub async fn log_out(&self, session: &Session) -> Result<(), Failure> {
        let result = self.run("iscsiadm", &["-m", "session", "-r", session.id.as_str(), "--logout"]).await;
        // A session that has just ended gives the same status as any failed lookup in sysfs.
        if result.is_err() && self.session().await?.is_none() {
            return Ok(());
        }
        accept(result, &NOT_FOUND)
    }

    /// Deletes the interface and its records, which hold the CHAP secrets.
    pub async fn delete_records(&self) -> Result<(), Failure> {
        let name = self.disk.name();
        let path = format!("ifaces/{name}");
        if self.find_record(&path).await?.is_none() {
            return Ok(());
        }
        // The upgrade to Debian 13 moves node records to the new database, but not the interfaces that
        // iscsiadm needs to delete them.
        let interface = ["-m", "iface", "-I", name.as_str()];
        if self.run("iscsiadm", &join(&interface, &["-o", "show"])).await.is_err() {
            self.run("iscsiadm", &join(&interface, &["-o", "new"])).await?;
        }
        let nodes = ["-m", "node", "-T", self.disk.iqn.as_str(), "-I", name.as_str(), "-o", "delete"];
        let mut deleted = self.run("iscsiadm", &nodes).await;
        if matches!(deleted, Err(Failure::Program { status: INVALID, .. })) {
            self.retype_node_records().await?;
            deleted = self.run("iscsiadm", &nodes).await;
        }
        accept(deleted, &NOT_FOUND)?;
        self.run("iscsiadm", &join(&interface, &["-o", "delete"])).await?;
        if let Some(stale) = self.find_record(&path).await? {
            blocking("remove", &stale, |stale| fs::remove_file(stale)).await?;
        }
        Ok(())
    }

    /// Unless patched, open-iscsi 2.1.9 to 2.1.11 write the type `static` as `fw`, and cannot delete a record
    /// in which an earlier version has written `static`.
    async fn retype_node_records(&self) -> Result<(), Failure> {
        for database in DATABASES {
            let target = self.root.join(database).join("nodes").join(&self.disk.iqn);
            for portal in blocking("read", &target, names).await? {
                let record = target.join(portal).join(self.disk.name());
                if blocking("read", &record, |record| Ok(record.is_file())).await? {
                    append(&record, "node.discovery_type = fw\n").await?;
                }
            }
        }
        Ok(())
    }
}

fn join<'a>(first: &[&'a str], second: &[&'a str]) -> Vec<&'a str> {
    [first, second].concat()
}

/// The arguments that change settings of a record.
fn update<'a>(record: &[&'a str], settings: &[(&'a str, &'a str)]) -> Vec<&'a str> {
    let mut arguments = join(record, &["-o", "update"]);
    for &(name, value) in settings {
        arguments.extend(["-n", name, "-v", value]);
    }
    arguments
}

/// Adds settings to a record, whose later lines override earlier ones. iscsiadm itself takes values only on
/// its command line, which every user of the host can read. It creates records with mode 0600.
async fn append(record: &Path, settings: &str) -> Result<(), Failure> {
    let settings = settings.to_owned();
    blocking("write", record, move |record| File::options().append(true).open(record)?.write_all(settings.as_bytes()))
        .await
}

/// What a new interface needs to be like the one that iscsiadm has shown.
fn interface_settings<'a>(shown: &'a str, initiator_name: Option<&'a str>) -> Vec<(&'a str, &'a str)> {
    const INITIATOR: &str = "iface.initiatorname";
    let mut settings: Vec<(&str, &str)> = shown.lines().filter_map(|line| line.split_once(" = ")).collect();
    settings.retain(|setting| match *setting {
        (_, "<empty>" | "0") | ("iface.iscsi_ifacename", _) | ("iface.transport_name", "tcp") => false,
        (INITIATOR, _) => initiator_name.is_none(),
        _ => true,
    });
    settings.extend(initiator_name.map(|name| (INITIATOR, name)));
    settings
}

/// The session of an interface. Its directory is `hostH/sessionN`, and a disk's `targetH:C:T/H:C:T:L/block/sdX`.
fn find_session(class: &Path, interface: &str, lun: i32, dev: &Path) -> io::Result<Option<Session>> {
    for entry in names(class)? {
        let session = class.join(&entry);
        let name = match fs::read_to_string(session.join("ifacename")) {
            // Another volume's session has just ended.
            Err(_) if !session.exists() => continue,
            name => name?,
        };
        if name.trim() != interface {
            continue;
        }
        let directory = session.join("device").canonicalize()?;
        let host = directory.parent().and_then(Path::file_name).unwrap_or_default().to_string_lossy().into_owned();
        let (suffix, mut device) = (format!(":{lun}"), None);
        for target in names(&directory)?.iter().filter(|name| name.starts_with("target")) {
            for unit in names(&directory.join(target))?.iter().filter(|name| name.ends_with(&suffix)) {
                device = names(&directory.join(target).join(unit).join("block"))?.first().map(|name| dev.join(name));
            }
        }
        return Ok(Some(Session { id: entry.trim_start_matches("session").to_owned(), host, device }));
    }
    Ok(None)
}

/// The names in a directory; none if it does not exist.
pub fn names(directory: &Path) -> io::Result<Vec<String>> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| entry.map(|entry| entry.file_name().to_string_lossy().into_owned())).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interface_is_copied_with_another_initiator_name() {
        let shown = "# BEGIN RECORD\niface.iscsi_ifacename = san\niface.net_ifacename = eth1\niface.mtu = 0\n\
                     iface.hwaddress = <empty>\niface.transport_name = tcp\niface.initiatorname = old\n";
        let link = ("iface.net_ifacename", "eth1");
        assert_eq!(interface_settings(shown, None), [link, ("iface.initiatorname", "old")]);
        assert_eq!(interface_settings(shown, Some("new")), [link, ("iface.initiatorname", "new")]);
    }
}

//! Keeps the kubeconfigs that Barque wrote on this master up to date.
//! [`barque_admin::renewal`] decides; this module reads and replaces the files.
//!
//! A renewal hands out an administrator's credential. So a file is left alone if another
//! user owns it, or could change it or a directory above it.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use barque_admin::document::Document;
use barque_admin::kubeconfig;
use barque_admin::renewal::Renewal;
use barque_api::world::World;
use barque_config::ServerConfig;
use barque_master_core::{announce, vip};
use barque_pki::Authority;
use barque_pki::certificates::{Certificates, Shown};
use barque_pki::revocation::Credential;
use barque_process::errors::chain;
use barque_process::tick;
use barque_raft::RaftStore;
use barque_store::Store;
use nix::unistd::{getegid, geteuid};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;
use tracing::{debug, info, warn};

/// Pause between checks for other CAs or masters.
const POLL_PERIOD: Duration = Duration::from_secs(1);
/// Pause between reads of the files while those stay the same.
const READ_PERIOD: Duration = Duration::from_mins(1);
/// How long a change of key waits for the latest revocations.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(3);
/// A larger file is left alone.
const MAX_BYTES: u64 = 1 << 20;

static SHOWN: Mutex<Vec<Shown>> = Mutex::new(Vec::new());

/// The certificates of these kubeconfigs, as last read.
pub fn shown() -> Vec<Shown> {
    SHOWN.lock().clone()
}

/// Replaces a master's old URL in its kubeconfigs. Returns those that could not be updated.
pub fn replace_server(config: &ServerConfig, old_url: &str, new_url: &str) -> Vec<(PathBuf, io::Error)> {
    redirect(config, |_, entry| (entry["cluster"]["server"] == old_url).then(|| new_url.to_owned()))
}

/// Changes the server of each entry of `clusters` for which `new_url` has one.
fn redirect(config: &ServerConfig, new_url: impl Fn(&Path, &Value) -> Option<String>) -> Vec<(PathBuf, io::Error)> {
    let edit = |path: &Path| -> io::Result<()> {
        let (old, metadata) = read(path)?;
        let mut document = Document::parse(&old).ok_or_else(|| io::Error::other("it is not YAML"))?;
        let clusters = document.value["clusters"].as_array().map_or(0, Vec::len);
        for index in 0..clusters {
            if let Some(url) = new_url(path, &document.value["clusters"][index]) {
                document.set(&format!("/clusters/{index}/cluster/server"), &url);
            }
        }
        if document.text == old { Ok(()) } else { replace(path, &old, &document.text, &metadata, config.id) }
    };
    let paths = kubeconfig::managed(config.tls.ca.parent().unwrap_or(Path::new("")));
    paths.into_iter().filter(|path| path.exists()).filter_map(|path| edit(&path).err().map(|it| (path, it))).collect()
}

/// The URLs of a change of the API's virtual IP.
#[derive(PartialEq)]
struct VipMove {
    /// Of all virtual IPs that there have been.
    former: Vec<String>,
    /// This master's, if the cluster's settings have a virtual IP.
    own: Option<String>,
    /// Of the virtual IP, or without one of this master.
    to: String,
}

impl VipMove {
    /// A first virtual IP goes only into the main entry of the kubeconfig that was installed with the master.
    fn new_url(&self, entry: &Value, is_installed: bool) -> Option<String> {
        let server = entry["cluster"]["server"].as_str()?;
        let is_first = is_installed && entry["name"] == "barque" && self.own.as_deref() == Some(server);
        (is_first || self.former.iter().any(|url| url == server)).then(|| self.to.clone())
    }
}

/// The task that updates the files.
pub struct Kubeconfigs {
    /// Its replica.
    pub store: RaftStore,
    /// Its certificates.
    pub certificates: Certificates,
    /// Its configuration.
    pub config: ServerConfig,
    /// The clock.
    pub world: World,
}

impl Kubeconfigs {
    /// Runs until it is dropped.
    pub async fn run(self) {
        let this = Arc::new(self);
        let (mut seen, mut next_read) = (None, Instant::now());
        loop {
            let inputs = Some((this.certificates.current(), this.masters(), this.vip_move()));
            if inputs != seen || Instant::now() >= next_read {
                (seen, next_read) = (inputs, Instant::now() + READ_PERIOD);
                let mut found = this.pass_aside(false).await;
                if found.iter().any(|it| it.former) {
                    // A new key would escape a revocation that this master has not seen yet.
                    if this.store.read_barrier(BARRIER_TIMEOUT).await.is_ok() {
                        found = this.pass_aside(true).await;
                    } else {
                        next_read = Instant::now() + BARRIER_TIMEOUT;
                    }
                }
                *SHOWN.lock() = found;
            }
            tick::sleep(POLL_PERIOD).await;
        }
    }

    fn masters(&self) -> Vec<String> {
        let members = self.store.members().into_iter();
        let mut urls: Vec<String> = members.map(|member| member.url).filter(|url| !url.is_empty()).collect();
        urls.sort();
        urls
    }

    /// How kubeconfigs follow the virtual IP, once the cluster has settings and a new address has a holder.
    fn vip_move(&self) -> Option<VipMove> {
        let snapshot = self.store.view().snapshot();
        let settings = barque_settings_rollout::read_settings(&snapshot).ok()??;
        let (held, masters) = (vip::addresses(&snapshot), self.masters());
        if self.config.vip.is_some_and(|vip| !held.contains(&vip)) {
            return None;
        }
        let url = |address: IpAddr| format!("https://{}", SocketAddr::new(address, self.config.api.listen.port()));
        let own = announce::client_url(&self.config)?;
        Some(VipMove {
            former: held.into_iter().map(url).filter(|url| !masters.contains(url)).collect(),
            to: self.config.vip.map_or_else(|| own.clone(), url),
            own: settings.get("vip").map(|_| own),
        })
    }

    /// On a thread that may block: a home directory can be on a slow server.
    async fn pass_aside(self: &Arc<Self>, may_rekey: bool) -> Vec<Shown> {
        let this = Arc::clone(self);
        tokio::task::spawn_blocking(move || this.pass(may_rekey)).await.unwrap_or_default()
    }

    /// Updates every file, and returns their certificates.
    fn pass(&self, may_rekey: bool) -> Vec<Shown> {
        let ca = &self.config.tls.ca;
        if let Some(moved) = self.vip_move() {
            let installed = kubeconfig::beside(ca.parent().unwrap_or(Path::new("")));
            for (path, error) in redirect(&self.config, |path, entry| moved.new_url(entry, path == installed)) {
                debug!(path = %path.display(), %error, "kubeconfig was not updated");
            }
        }
        let (trusted, masters) = (self.certificates.authorities(), self.masters());
        let key = self.config.authority_key();
        // The CA's files disagree for a moment during a rotation.
        let signer = key.and_then(|key| Authority::open(ca, &key).ok()).filter(|it| it.certificate_pem == trusted);
        let snapshot = self.store.view().snapshot();
        let is_revoked = |pem: &str| Credential::from_pem(pem).is_none_or(|it| it.check(&snapshot).is_err());
        let renewal = Renewal {
            trusted: &trusted,
            signer: signer.as_ref(),
            masters: &masters,
            is_revoked: &is_revoked,
            may_rekey,
            now: self.world.now(),
        };
        let paths = kubeconfig::managed(ca.parent().unwrap_or(Path::new("")));
        paths.iter().filter_map(|path| update(path, &renewal, self.config.id)).collect()
    }
}

/// Whether only root and this master's user or group can change a file or a directory's entries.
/// A symbolic link's mode lets everybody.
fn is_protected(entry: &Metadata) -> bool {
    let is_sticky = entry.is_dir() && entry.mode() & 0o1000 != 0;
    let others_write = if entry.gid() == getegid().as_raw() { 0o002 } else { 0o022 };
    [0, geteuid().as_raw()].contains(&entry.uid()) && (is_sticky || entry.mode() & others_write == 0)
}

/// Reads a small regular file that no other user can influence.
fn read(path: &Path) -> io::Result<(String, Metadata)> {
    // From the root down, so that nobody can swap what was checked.
    let steps: Vec<&Path> = path.ancestors().collect();
    for step in steps.into_iter().rev() {
        if !is_protected(&step.symlink_metadata()?) {
            return Err(io::Error::other(format!("{} is a link, or another user can change it", step.display())));
        }
    }
    let metadata = path.symlink_metadata()?;
    if !metadata.is_file() || metadata.len() > MAX_BYTES {
        return Err(io::Error::other("not a small regular file"));
    }
    Ok((fs::read_to_string(path)?, metadata))
}

fn update(path: &Path, renewal: &Renewal<'_>, master: u64) -> Option<Shown> {
    let skip = |error: &io::Error| debug!(path = %path.display(), %error, "kubeconfig was not updated");
    let (old, metadata) = read(path).inspect_err(skip).ok()?;
    let mut held = Renewal { signer: None, ..*renewal }.apply(&old).ok()??;
    match renewal.apply(&old) {
        Ok(Some(new)) if new.text != old => match replace(path, &old, &new.text, &metadata, master) {
            Ok(()) => {
                info!(path = %path.display(), expires = %new.certificate.not_after, "kubeconfig updated");
                held = new;
            }
            Err(error) if new.certificate == held.certificate => skip(&error),
            Err(error) => warn!(path = %path.display(), %error, "kubeconfig renewal failed"),
        },
        Ok(_) => {}
        Err(error) => warn!(path = %path.display(), error = chain(&error), "kubeconfig renewal failed"),
    }
    Some(Shown { role: "kubeconfig", path: path.to_owned(), certificate: held.certificate, former: held.former })
}

/// Replaces a file atomically with one of the same owner and mode, unless it has changed.
fn replace(path: &Path, old: &str, new: &str, metadata: &Metadata, master: u64) -> io::Result<()> {
    // Masters may share a directory.
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(format!(".barque-{master}.tmp"));
    // Left by a crash, if it exists.
    let _ = fs::remove_file(&temporary);
    let attempt = || -> io::Result<()> {
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
        file.write_all(new.as_bytes())?;
        fchown(&file, Some(metadata.uid()), Some(metadata.gid()))?;
        file.set_permissions(metadata.permissions())?;
        file.sync_all()?;
        if read(path)?.0 != old {
            return Err(io::Error::other("the file was edited meanwhile"));
        }
        fs::rename(&temporary, path)?;
        File::open(path.parent().unwrap_or(path))?.sync_all()
    };
    attempt().inspect_err(|_| drop(fs::remove_file(&temporary)))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, chown, symlink};

    use super::*;

    fn set_mode(path: &Path, mode: u32) {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    fn written(directory: &Path) -> PathBuf {
        let path = directory.canonicalize().unwrap().join("kubeconfig");
        fs::write(&path, "old").unwrap();
        set_mode(&path, 0o640);
        path
    }

    #[test]
    fn a_replacement_keeps_the_mode_and_yields_to_an_edit() {
        let directory = tempfile::tempdir().unwrap();
        let path = written(directory.path());
        let (old, metadata) = read(&path).unwrap();
        replace(&path, &old, "new", &metadata, 1).unwrap();
        assert!(replace(&path, &old, "stale", &metadata, 1).is_err());
        let (text, metadata) = read(&path).unwrap();
        assert_eq!((text.as_str(), metadata.mode() & 0o777), ("new", 0o640));
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    /// Keeps out a credential that lives for ever because it was given to somebody.
    #[test]
    fn what_another_user_can_change_is_not_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = written(directory.path());
        let link = path.with_file_name("link");
        symlink(".", &link).unwrap();
        assert!(read(&link.join("kubeconfig")).is_err());
        set_mode(directory.path(), 0o777);
        assert!(read(&path).is_err());
        set_mode(directory.path(), 0o1777);
        assert!(read(&path).is_ok());
        set_mode(&path, 0o666);
        assert!(read(&path).is_err());
        set_mode(&path, 0o600);
        // Only root can give a file away.
        if chown(&path, Some(4242), None).is_ok() {
            assert!(read(&path).is_err());
        }
    }
}

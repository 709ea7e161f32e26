//! Keeps the kubeconfigs that Barque wrote on this master up to date.
//! [`barque_admin::renewal`] decides; this module reads and replaces the files.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use barque_admin::kubeconfig;
use barque_admin::renewal::{Renewal, is_due};
use barque_api::world::World;
use barque_config::ServerConfig;
use barque_pki::Authority;
use barque_pki::certificates::{Certificates, Shown};
use barque_process::errors::chain;
use barque_raft::RaftStore;
use barque_revocation::Credential;
use barque_store::Store;
use nix::fcntl::OFlag;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

/// Pause between checks for other CAs or masters.
const POLL_PERIOD: Duration = Duration::from_secs(1);
/// Pause between reads of the files while those stay the same.
const READ_PERIOD: Duration = Duration::from_mins(1);
/// How long a renewal waits for the latest revocations.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(3);
/// A larger file is left alone.
const MAX_BYTES: u64 = 1 << 20;

static SHOWN: Mutex<Vec<Shown>> = Mutex::new(Vec::new());

/// The certificates of these kubeconfigs, as last read.
pub fn shown() -> Vec<Shown> {
    SHOWN.lock().clone()
}

/// What a pass over the files may do to certificates.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Keep,
    Renew,
    /// Also replace keys: all revocations are known.
    Rekey,
}

/// The task that updates the files.
pub struct Kubeconfigs {
    pub store: RaftStore,
    pub certificates: Certificates,
    pub config: ServerConfig,
    pub world: World,
}

impl Kubeconfigs {
    /// Runs until it is dropped.
    pub async fn run(self) {
        let this = Arc::new(self);
        let (mut seen, mut next_read) = (None, Instant::now());
        loop {
            let inputs = Some((this.certificates.current(), this.masters()));
            if inputs != seen || Instant::now() >= next_read {
                (seen, next_read) = (inputs, Instant::now() + READ_PERIOD);
                let mut found = this.pass_aside(Mode::Keep).await;
                if found.iter().any(|it| it.former || is_due(&it.certificate, this.world.now())) {
                    let is_current = this.store.read_barrier(BARRIER_TIMEOUT).await.is_ok();
                    this.pass_aside(if is_current { Mode::Rekey } else { Mode::Renew }).await;
                    found = this.pass_aside(Mode::Keep).await;
                    if !is_current {
                        next_read = Instant::now() + BARRIER_TIMEOUT;
                    }
                }
                *SHOWN.lock() = found;
            }
            sleep(POLL_PERIOD).await;
        }
    }

    fn masters(&self) -> Vec<String> {
        let members = self.store.status().members.into_iter();
        let mut urls: Vec<String> = members.map(|status| status.member.url).filter(|url| !url.is_empty()).collect();
        urls.sort();
        urls
    }

    /// On a thread that may block: a home directory can be on a slow server.
    async fn pass_aside(self: &Arc<Self>, mode: Mode) -> Vec<Shown> {
        let this = Arc::clone(self);
        tokio::task::spawn_blocking(move || this.pass(mode)).await.unwrap_or_default()
    }

    /// Updates every file. The result describes the files only for [`Mode::Keep`], as a write may fail.
    fn pass(&self, mode: Mode) -> Vec<Shown> {
        let ca = &self.config.tls.ca;
        let (trusted, masters) = (self.certificates.authorities(), self.masters());
        let key = self.config.authority_key().filter(|_| mode != Mode::Keep);
        // The CA's files disagree for a moment during a rotation.
        let signer = key.and_then(|key| Authority::open(ca, &key).ok()).filter(|it| it.certificate_pem == trusted);
        let snapshot = self.store.view().snapshot();
        let is_revoked = |pem: &str| Credential::from_pem(pem).is_none_or(|it| it.check(&snapshot).is_err());
        let renewal = Renewal {
            trusted: &trusted,
            signer: signer.as_ref(),
            masters: &masters,
            is_revoked: &is_revoked,
            may_rekey: mode == Mode::Rekey,
            now: self.world.now(),
        };
        let paths = kubeconfig::managed(ca.parent().unwrap_or(Path::new("")));
        paths.iter().filter_map(|path| update(path, &renewal, self.config.id)).collect()
    }
}

/// Whether root or this master's user owns a file.
fn is_trusted(file: &Metadata) -> bool {
    [0, nix::unistd::geteuid().as_raw()].contains(&file.uid())
}

fn update(path: &Path, renewal: &Renewal<'_>, master: u64) -> Option<Shown> {
    // Another user's symbolic link is not followed.
    let path = if is_trusted(&path.symlink_metadata().ok()?) { path.canonicalize().ok()? } else { path.to_owned() };
    let (old, metadata) = read(&path).ok()?;
    let renewed = match renewal.apply(&old, is_trusted(&metadata)) {
        Ok(renewed) => renewed?,
        Err(error) => {
            warn!(path = %path.display(), error = chain(&error), "kubeconfig renewal failed");
            return None;
        }
    };
    if renewed.text != old {
        match replace(&path, &old, &renewed.text, &metadata, master) {
            Ok(()) => info!(path = %path.display(), expires = %renewed.certificate.not_after, "kubeconfig updated"),
            Err(error) if renewal.signer.is_some() => {
                warn!(path = %path.display(), %error, "kubeconfig renewal failed");
            }
            Err(error) => debug!(path = %path.display(), %error, "kubeconfig update failed"),
        }
    }
    Some(Shown { role: "kubeconfig", path, certificate: renewed.certificate, former: renewed.former })
}

fn read(path: &Path) -> io::Result<(String, Metadata)> {
    let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
    let file = OpenOptions::new().read(true).custom_flags(flags.bits()).open(path)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() || metadata.len() > MAX_BYTES {
        return Err(io::Error::other("not a small regular file"));
    }
    let mut text = String::new();
    file.take(MAX_BYTES).read_to_string(&mut text)?;
    Ok((text, metadata))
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
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_replacement_keeps_the_mode_and_yields_to_an_edit() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("kubeconfig");
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        let (old, metadata) = read(&path).unwrap();
        replace(&path, &old, "new", &metadata, 1).unwrap();
        assert!(replace(&path, &old, "stale", &metadata, 1).is_err());
        let (text, metadata) = read(&path).unwrap();
        assert_eq!((text.as_str(), metadata.mode() & 0o777), ("new", 0o640));
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}

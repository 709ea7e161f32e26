//! What a mount's [`Task`] does for a share in place of calling a CSI driver.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use barque_api::rbd::SECRET_KEY;
use barque_ceph::{Client, Credential};
use barque_process::files;
use rustix::process::{Pid, Signal, kill_process};

use super::client;
use super::command::{Mount, ShareError};
use super::share::{Key, Server, Share};
use crate::csi::builtin::mounter::Mounter;
use crate::csi::builtin::system::blocking;
use crate::csi::manager::Goal;
use crate::csi::task::Task;
use crate::csi::{Error, Host as _, Request, Volume, api, paths};

/// Between checks of a mounted share.
const CHECK_PERIOD: Duration = Duration::from_secs(15);
/// The longest that a silent server delays the start of an unmount.
const INTERRUPT_PERIOD: Duration = Duration::from_millis(250);

impl Task {
    /// Mounts the share, or checks its client. Returns the time until the next round.
    pub async fn maintain_share(&self, volume: &Volume, share: &Share) -> Result<Duration, Error> {
        if self.record().ready.is_some() {
            let Some(Err(error)) = self.while_wanted(client::probe(&self.target)).await else {
                return Ok(CHECK_PERIOD);
            };
            // A live Gluster client without servers gives the same error, and recovers by itself.
            let is_disconnected = matches!(&error, Error::File(file) if file.source.kind() == ErrorKind::NotConnected);
            if !is_disconnected || !client::daemons(&self.target).await?.is_empty() {
                return Err(error);
            }
            let message = "its FUSE client has died; mounting it again, but containers get errors until they restart";
            self.warn(volume, "ShareClientDied", message);
        }
        self.set_up_share(volume, share).await?;
        Ok(CHECK_PERIOD)
    }

    async fn set_up_share(&self, volume: &Volume, share: &Share) -> Result<(), Error> {
        if volume.block {
            return Err(ShareError::Block.into());
        }
        let mount = Mount::new(&share.path, &self.target, &volume.mount_options, volume.read_only)?;
        let _operation = self.operation.lock().await;
        self.check_exclusive(volume)?;
        self.mark_staged(volume).await?;
        self.save(|record| record.published = true).await?;
        let mounter = Mounter::new(false);
        mounter.unmount_share(&self.target).await?;
        mounter.create_mount_point(&self.target).await?;

        // A container may still use one whose mount has vanished from the host.
        let earlier = client::daemons(&self.target).await?;
        let mounted = self.while_wanted(self.start_client(share, &mount)).await;
        let key_file = self.share_key_file(share);
        let removed =
            paths::blocking(move || if key_file.exists() { Ok(files::remove(&key_file)?) } else { Ok(()) }).await;
        if matches!(mounted, Some(Ok(()))) {
            self.mark_ready().await?;
            self.manager.host.changed(volume.pod_uid());
        } else {
            // It would keep trying, and nothing has been written through it.
            let started = client::daemons(&self.target).await?;
            for pid in started.into_iter().filter(|pid| !earlier.contains(pid)).filter_map(Pid::from_raw) {
                let _ = kill_process(pid, Signal::KILL);
            }
        }
        mounted.transpose()?;
        removed
    }

    /// After a crash, the next agent removes it for its extension.
    fn share_key_file(&self, share: &Share) -> PathBuf {
        self.manager.settings.state_dir.join(format!("{}.key.tmp", share.id))
    }

    async fn start_client(&self, share: &Share, mount: &Mount<'_>) -> Result<(), Error> {
        match &share.server {
            Server::Ceph { monitors, user, key } => {
                let (key, file) = (self.share_key(key).await?.trim().to_owned(), self.share_key_file(share));
                // Only to check all three.
                Client::new(monitors, user, Credential::Key(key.clone())).map_err(ShareError::Ceph)?;
                let (has_kernel, is_new_type) = (client::kernel_has_ceph().await?, barque_ceph::is_aes256k(&key));
                if is_new_type && paths::blocking(|| Ok(barque_ceph::client_lacks_aes256k())).await? {
                    return Err(ShareError::Ceph(barque_ceph::Error::ClientTooOld).into());
                }
                let line = mount.ceph(has_kernel, monitors, user, &file)?;
                let content = key.clone();
                paths::blocking(move || Ok(files::write_secret(&file, content.as_bytes())?)).await?;
                let mounted = client::mount(line, &self.target, Some(key)).await;
                mounted.map_err(
                    |error| if is_new_type && has_kernel { ShareError::NewKey(error.text()).into() } else { error },
                )
            }
            Server::Gluster { namespace, endpoints } => {
                if !api::is_name(namespace) || !api::is_name(endpoints) {
                    return Err(ShareError::EndpointsName(format!("{namespace}/{endpoints}")).into());
                }
                let path = format!("/api/v1/namespaces/{namespace}/endpoints/{endpoints}");
                let found = self.host.request(&path, Request::Get).await?;
                let line = mount.gluster(&found, self.host.now().as_millisecond() as usize)?;
                client::mount(line, &self.target, None).await
            }
        }
    }

    async fn share_key(&self, key: &Key) -> Result<String, Error> {
        match key {
            Key::File(path) => Ok(blocking("read the Ceph key in", path, |path| std::fs::read_to_string(path)).await?),
            Key::Secret(reference) => {
                let (mut secret, fingerprint) = api::credential(&self.host, &Some(reference.clone())).await?;
                self.connect_with(fingerprint);
                // A kubelet takes an entry of any name.
                let key = if secret.len() == 1 { secret.into_values().next() } else { secret.remove(SECRET_KEY) };
                Ok(key.ok_or(ShareError::NoKey)?)
            }
        }
    }

    /// Abandons the work when the volume is to be unmounted, because fencing would turn a delay into a reset.
    async fn while_wanted<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = Box::pin(work);
        loop {
            if let Ok(result) = tokio::time::timeout(INTERRUPT_PERIOD, &mut work).await {
                return Some(result);
            }
            if matches!(self.mount().goal, Goal::Unmounted) {
                return None;
            }
        }
    }
}

//! The directory in which the agent and the plugins have their sockets.

use std::fs::DirBuilder;
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt as _, FileTypeExt as _};
use std::os::unix::net::UnixStream;
use std::path::Path;

use tokio::net::UnixListener;

use crate::devices::Error;

/// In the kubelet's directory.
pub const DIRECTORY: &str = "device-plugins";
/// In [`DIRECTORY`]: where plugins register.
pub const REGISTRATION: &str = "kubelet.sock";

/// Listens for registrations. Plugins that are running register again: some because their
/// socket is gone, others because the registration socket is new.
pub fn listen(kubelet_dir: &Path) -> Result<UnixListener, Error> {
    let dir = kubelet_dir.join(DIRECTORY);
    // Whoever registers can mount any file of the host in a container.
    DirBuilder::new().recursive(true).mode(0o750).create(&dir).map_err(|error| Error::file("create", &dir, error))?;
    remove_sockets(kubelet_dir)?;
    let socket = dir.join(REGISTRATION);
    UnixListener::bind(&socket).map_err(|error| Error::file("listen on", &socket, error))
}

/// Removes the sockets in the `device-plugins` directory of `kubelet_dir`. Other files stay.
///
/// # Errors
/// [`Error::InUse`] if a process serves registrations there. Nothing is removed then.
pub fn remove_sockets(kubelet_dir: &Path) -> Result<(), Error> {
    let dir = kubelet_dir.join(DIRECTORY);
    let registration = dir.join(REGISTRATION);
    match UnixStream::connect(&registration) {
        Ok(_) => return Err(Error::InUse(registration)),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) => {}
        Err(error) => return Err(Error::file("connect to", &registration, error)),
    }
    // Listed first, because a plugin may replace its socket at once.
    let entries: Vec<_> = std::fs::read_dir(&dir).into_iter().flatten().flatten().collect();
    for entry in entries {
        if entry.file_type().is_ok_and(|kind| kind.is_socket())
            && let Err(error) = std::fs::remove_file(entry.path())
            && error.kind() != ErrorKind::NotFound
        {
            return Err(Error::file("remove", &entry.path(), error));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn sockets_are_removed_only_when_nobody_serves_registrations() {
        let root = tempfile::tempdir().unwrap();
        let [plugin, file] = ["plugin.sock", "checkpoint"].map(|name| root.path().join(DIRECTORY).join(name));
        let first = listen(root.path()).unwrap();
        let _plugin = UnixListener::bind(&plugin).unwrap();
        std::fs::write(&file, "").unwrap();
        assert!(matches!(listen(root.path()), Err(Error::InUse(_))));
        assert!(plugin.exists());
        drop(first);
        listen(root.path()).unwrap();
        assert!(!plugin.exists() && file.exists());
    }
}

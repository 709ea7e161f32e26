//! The agent's side: adopts, starts, upgrades and stops the DNS process, and writes its zone.

use std::fs::{DirBuilder, File};
use std::io::{self, Read as _};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use barque_model::backoff::Backoff;
use barque_process::blocking::{WRITE_TIMEOUT, write_within};
use barque_process::tick;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{info, warn};

use super::control::{
    self, Connection, FileId, OWN_BINARY, POLL_INTERVAL, REQUEST_TIMEOUT, Request, Response, SOCKET, Status,
};
use super::{Error, ZONE_FILE, scope};
use crate::dns::{Sockets, Zone};

const HEALTH_INTERVAL: Duration = Duration::from_secs(2);
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
const BACKOFF: Backoff = Backoff::new(POLL_INTERVAL, Duration::from_secs(5));

/// Manages the DNS process of a directory. Dropping it leaves the process running.
pub struct Supervisor {
    directory: PathBuf,
    address: SocketAddrV4,
    failures: Arc<AtomicU32>,
}

impl Supervisor {
    /// Adopts the directory's process, upgrading it to the running binary, or starts one on `ip`.
    pub async fn start(directory: &Path, ip: Ipv4Addr) -> Result<Self, Error> {
        let directory = std::path::absolute(directory).map_err(Error::file("resolve", directory))?;
        if let Ok(mut connection) = Connection::open(&directory).await
            && let Ok(status) = call(&mut connection, Request::Status).await
            && *status.address.ip() == ip
        {
            info!(address = %status.address, pid = connection.peer(), "adopted the DNS process");
            if FileId::of(OWN_BINARY).ok() != Some(status.binary)
                && let Err(error) = call(&mut connection, Request::Upgrade(own_program())).await
            {
                warn!(error = error.with_cause(), "cannot upgrade the DNS process");
            }
            scope::leave_service(&directory).await;
            return Ok(Self { directory, address: status.address, failures: Arc::default() });
        }
        let sockets = Sockets::stable(ip).map_err(Error::Listen)?;
        let supervisor = Self { directory, address: sockets.address(), failures: Arc::default() };
        supervisor.spawn(sockets).await?;
        Ok(supervisor)
    }

    /// Where the process listens. A restarted one listens there too.
    pub fn address(&self) -> SocketAddrV4 {
        self.address
    }

    /// The process's directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Counts the failures of [`Self::run`] since a process last responded.
    pub fn failures(&self) -> Arc<AtomicU32> {
        Arc::clone(&self.failures)
    }

    /// Keeps a process serving the latest zone, until the sender of the zones is dropped.
    pub async fn run(self, mut zones: watch::Receiver<Arc<Zone>>) {
        let mut delay = BACKOFF.initial;
        loop {
            let started = Instant::now();
            let Err(error) = self.supervise(&mut zones).await else { return };
            warn!(error = error.with_cause(), "cluster DNS failed; retrying");
            self.failures.fetch_add(1, Ordering::Relaxed);
            delay = if started.elapsed() > BACKOFF.max { BACKOFF.initial } else { BACKOFF.next(delay) };
            sleep(delay).await;
        }
    }

    async fn supervise(&self, zones: &mut watch::Receiver<Arc<Zone>>) -> Result<(), Error> {
        let mut connection = match Connection::open(&self.directory).await {
            Ok(connection) => connection,
            Err(_) => {
                self.spawn(Sockets::bind(self.address, true).map_err(Error::Listen)?).await?;
                Connection::open(&self.directory).await.map_err(Error::Control)?
            }
        };
        zones.mark_changed();
        let mut warned = false;
        loop {
            tokio::select! {
                changed = zones.changed() => {
                    if changed.is_err() {
                        return Ok(());
                    }
                    let (zone, started) = (Arc::clone(&zones.borrow_and_update()), Instant::now());
                    let request = self.save(zone, &mut warned).await;
                    call(&mut connection, request).await?;
                    // Lets a burst of changes coalesce; the larger the zone, the longer.
                    sleep(started.elapsed()).await;
                }
                _ = timeout_at(tick::after(HEALTH_INTERVAL), connection.closed()) => {
                    call(&mut connection, Request::Status).await?;
                }
            }
            self.failures.store(0, Ordering::Relaxed);
        }
    }

    /// Writes the zone file if possible, and returns the request that makes the process serve the zone.
    async fn save(&self, zone: Arc<Zone>, warned: &mut bool) -> Request {
        let path = self.directory.join(ZONE_FILE);
        let Err(error) = write(path.clone(), Arc::clone(&zone)).await else {
            *warned = false;
            return Request::Reload;
        };
        if !std::mem::replace(warned, true) {
            warn!(%error, path = %path.display(), "cannot write the zone; sending it over the control socket");
        }
        Request::Replace(Arc::unwrap_or_clone(zone))
    }

    async fn spawn(&self, sockets: Sockets) -> Result<(), Error> {
        // Private, since the control socket runs programs. Not recursive: a removed data directory stays removed.
        match DirBuilder::new().mode(0o700).create(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            result => result.map_err(Error::file("create", &self.directory))?,
        }
        control::spawn(&own_program(), &self.directory, sockets).await?;
        scope::leave_service(&self.directory).await;
        Ok(())
    }
}

/// Sends a request. A process that does not respond is killed, to free its port for the next one.
async fn call(connection: &mut Connection, request: Request) -> Result<Status, Error> {
    let extra = if matches!(request, Request::Upgrade(_)) { control::START_TIMEOUT } else { Duration::ZERO };
    let exchange = async {
        connection.send(&request).await?;
        connection.receive::<Response>().await
    };
    match timeout(REQUEST_TIMEOUT + extra, exchange).await {
        Ok(response) => response.map_err(Error::Control)?.map_err(Error::Reported),
        Err(elapsed) => {
            if let Some(pid) = connection.peer()
                && kill(Pid::from_raw(pid), Signal::SIGKILL).is_ok()
            {
                warn!(pid, "killed the hung DNS process");
                let _ = timeout(STOP_TIMEOUT, connection.closed()).await;
            }
            Err(Error::Control(elapsed.into()))
        }
    }
}

/// A path by which another process can run this very binary; its usual one, if that still leads to it.
fn own_program() -> PathBuf {
    let usual = std::env::current_exe().ok().filter(|path| FileId::of(path).ok() == FileId::of(OWN_BINARY).ok());
    usual.unwrap_or_else(|| format!("/proc/{}/exe", std::process::id()).into())
}

/// Replaces the file atomically. It is not synced: after a reboot the agent writes it again.
async fn write(path: PathBuf, zone: Arc<Zone>) -> io::Result<()> {
    let (staged, target) = (path.with_extension("new"), path.clone());
    let replace = move || {
        std::fs::write(&staged, serde_json::to_vec(&*zone)?)?;
        std::fs::rename(staged, target)
    };
    spawn_blocking(move || write_within(&path, WRITE_TIMEOUT, replace)).await?
}

/// Stops the directory's process, if there is one, and waits for that. Blocks.
pub fn stop(directory: &Path) -> io::Result<()> {
    let connected = File::open(directory).and_then(|handle| UnixStream::connect(control::short_path(&handle, SOCKET)));
    let mut stream = match connected {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) => {
            return Ok(());
        }
        result => result?,
    };
    std::fs::remove_file(directory.join(SOCKET))?;
    stream.set_read_timeout(Some(STOP_TIMEOUT))?;
    match stream.read_exact(&mut [0]) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(io::ErrorKind::TimedOut.into()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[tokio::test]
    async fn a_zone_that_cannot_be_written_is_sent() {
        let (directory, ip) = (tempfile::tempdir().unwrap(), Ipv4Addr::LOCALHOST);
        std::fs::create_dir(directory.path().join(ZONE_FILE)).unwrap();
        let listener = tokio::net::UnixListener::bind(directory.path().join(SOCKET)).unwrap();
        let namespaces = (0..10_000).map(|n| (format!("ns{n}"), BTreeMap::new())).collect();
        let zone = Zone { domain: "test".into(), server: ip.into(), serial: 1, namespaces };
        let (_sender, zones) = watch::channel(Arc::new(zone.clone()));
        let supervisor = Supervisor {
            directory: directory.path().into(),
            address: SocketAddrV4::new(ip, 0),
            failures: Arc::default(),
        };
        tokio::spawn(supervisor.run(zones));
        let mut connection = Connection::new(timeout(REQUEST_TIMEOUT, listener.accept()).await.unwrap().unwrap().0);
        let request = timeout(REQUEST_TIMEOUT, connection.receive::<Request>()).await.unwrap().unwrap();
        assert!(matches!(request, Request::Replace(sent) if sent == zone));
    }
}

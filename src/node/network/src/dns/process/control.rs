//! What the agent and the DNS process agree on: how a process is started, and the
//! control protocol, one JSON value a line. Both cross versions in an upgrade.

use std::fs::File;
use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use barque_model::published::Binding;
use barque_process::run::SpawnUnbounded as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use super::{Error, SUBCOMMAND};
use crate::dns::{Sockets, Zone};

/// The name of the control socket.
pub const SOCKET: &str = "control";
/// The running binary, even if its file has been replaced.
pub const OWN_BINARY: &str = "/proc/self/exe";
pub const START_TIMEOUT: Duration = Duration::from_secs(20);
/// A process that takes longer to respond is hung.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
pub const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Room for a zone with millions of endpoints.
const MAX_LINE_BYTES: u64 = 256 << 20;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Request {
    Status,
    /// Read the zone file.
    Reload,
    /// Serve this zone, which could not be written to the file.
    Replace(Zone),
    /// Pass the sockets on to this program.
    Upgrade(PathBuf),
    /// Proxy exactly these ports. The response is not a [`Response`], but the ports that failed.
    Forward(Vec<(Binding, SocketAddr)>),
}

pub type Response = Result<Status, String>;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Status {
    pub address: SocketAddrV4,
    pub binary: FileId,
}

/// Identifies a file. The inode of a running binary or a bound socket is not reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileId {
    device: u64,
    inode: u64,
}

impl FileId {
    pub fn of(path: impl AsRef<Path>) -> io::Result<Self> {
        std::fs::metadata(path).map(|file| Self { device: file.dev(), inode: file.ino() })
    }
}

/// A path to a socket in an open directory that fits the 108 bytes of a socket address.
pub fn short_path(directory: &File, name: &str) -> String {
    format!("/proc/self/fd/{}/{name}", directory.as_raw_fd())
}

/// Either end of a control connection.
pub struct Connection(BufReader<UnixStream>);

impl Connection {
    pub fn new(stream: UnixStream) -> Self {
        Self(BufReader::new(stream))
    }

    pub async fn open(directory: &Path) -> io::Result<Self> {
        let directory = File::open(directory)?;
        Ok(Self::new(UnixStream::connect(short_path(&directory, SOCKET)).await?))
    }

    /// The process at the other end, if it is visible in this PID namespace.
    pub fn peer(&self) -> Option<i32> {
        self.0.get_ref().peer_cred().ok()?.pid().filter(|pid| *pid > 0)
    }

    pub async fn send<T: Serialize>(&mut self, message: &T) -> io::Result<()> {
        let line = serde_json::to_string(message)? + "\n";
        self.0.write_all(line.as_bytes()).await
    }

    pub async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let mut line = String::new();
        if (&mut self.0).take(MAX_LINE_BYTES).read_line(&mut line).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(serde_json::from_str(&line)?)
    }

    /// Between requests, waits until the process is gone. Cancel safe.
    pub async fn closed(&mut self) {
        let _ = self.0.fill_buf().await;
    }
}

/// As [`Proxy::set`](crate::dns::Proxy::set), in the directory's process.
///
/// It has a connection of its own: a process from before the proxy closes it, which is no failure of DNS.
pub async fn forward(directory: &Path, forwards: Vec<(Binding, SocketAddr)>) -> Result<Vec<(Binding, String)>, Error> {
    let exchange = async {
        let mut connection = Connection::open(directory).await?;
        connection.send(&Request::Forward(forwards)).await?;
        connection.receive::<Vec<(Binding, String)>>().await
    };
    timeout(REQUEST_TIMEOUT, exchange).await.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(Error::Control)
}

/// Starts a DNS process and waits until the control socket is its own.
pub async fn spawn(program: &Path, directory: &Path, sockets: Sockets) -> Result<(), Error> {
    let owner = || FileId::of(directory.join(SOCKET)).ok();
    let previous = owner();
    let mut child = Command::new(program)
        .arg(SUBCOMMAND)
        .arg(directory)
        .current_dir("/")
        .stdin(OwnedFd::from(sockets.udp))
        .stdout(OwnedFd::from(sockets.tcp))
        .stderr(log_output())
        .spawn_unbounded()
        .map_err(Error::file("run", program))?;
    let deadline = Instant::now() + START_TIMEOUT;
    while owner() == previous {
        if let Some(status) = child.try_wait().map_err(Error::file("wait for", program))? {
            return Err(Error::Exited(status));
        }
        if Instant::now() >= deadline {
            child.kill().await.map_err(Error::file("kill", program))?;
            return Err(Error::StartTimeout);
        }
        sleep(POLL_INTERVAL).await;
    }
    // Reaps it if it ends first.
    tokio::spawn(async move { child.wait().await });
    Ok(())
}

/// The journal or a log file is shared. A pipe is not: its reader would wait for the
/// DNS process to end.
fn log_output() -> Stdio {
    match std::fs::metadata("/proc/self/fd/2") {
        Ok(output) if output.is_file() || output.file_type().is_socket() => Stdio::inherit(),
        _ => Stdio::null(),
    }
}

//! The inside of the DNS process.

use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::net::UnixListener;
use tokio::sync::{Mutex, SetOnce, watch};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::control::{self, Connection, FileId, OWN_BINARY, Request, Response, SOCKET, Status};
use super::{Error, ZONE_FILE};
use crate::dns::server::{ACCEPT_BACKOFF, DRAIN_TIMEOUT};
use crate::dns::{Proxy, Records, Sockets, Upstreams, serve};

/// How often the process checks that the control socket is still its own.
const OWNERSHIP_INTERVAL: Duration = Duration::from_secs(1);
const MAX_CONTROL_CONNECTIONS: usize = 16;

struct Daemon {
    directory: PathBuf,
    sockets: Sockets,
    status: Status,
    /// Unset until a zone is loaded. Queries wait in the sockets rather than get a wrong NXDOMAIN.
    records: SetOnce<watch::Sender<Arc<Records>>>,
    proxy: Mutex<Proxy>,
    drain: CancellationToken,
}

/// Serves the zone in `directory` on the inherited sockets, until a successor has
/// taken over, the directory is removed, or [`stop`](super::stop) is called.
pub async fn run(directory: &Path) -> Result<(), Error> {
    let sockets = inherited_sockets().map_err(Error::NoSockets)?;
    // Signals to the agent's process group must not reach this process. Fails only if it has its own already.
    let _ = nix::unistd::setsid();
    // Agents tell Barque's sockets from other programs' by this name. Started through `/proc`, it would be `exe`.
    if let Err(error) = nix::sys::prctl::set_name(c"barque") {
        warn!(%error, "cannot name the process");
    }
    if let Err(error) = raise_file_limit() {
        warn!(%error, "cannot raise the limit on open files");
    }
    let binary = FileId::of(OWN_BINARY).map_err(Error::file("inspect", OWN_BINARY))?;
    let daemon = Arc::new(Daemon {
        directory: directory.to_owned(),
        sockets: sockets.try_clone().map_err(Error::Listen)?,
        status: Status { address: sockets.address(), binary },
        records: SetOnce::new(),
        proxy: Mutex::default(),
        drain: CancellationToken::new(),
    });
    if directory.join(ZONE_FILE).exists()
        && let Err(error) = daemon.reload().await
    {
        warn!(error = error.with_cause(), "waiting for the agent to write a new zone");
    }
    let (listener, own) = take_control(directory).map_err(Error::file("create a control socket in", directory))?;
    info!(address = %sockets.address(), pid = std::process::id(), "DNS process started");
    let serving = async {
        let Some(records) = daemon.drain.run_until_cancelled(daemon.records.wait()).await else { return Ok(()) };
        serve(sockets, records.subscribe(), Upstreams::host(), daemon.drain.clone()).await.map_err(Error::Listen)
    };
    tokio::select! {
        result = async { tokio::try_join!(serving, daemon.drain_proxy()) } => result.map(drop),
        () = daemon.watch_ownership(own) => Ok(()),
        () = daemon.accept(listener) => Ok(()),
    }
}

/// Each pending query and connection holds a socket, and their quotas exceed the usual soft limit of 1,024.
fn raise_file_limit() -> nix::Result<()> {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard)
}

fn inherited_sockets() -> io::Result<Sockets> {
    let (udp, tcp) = (io::stdin().as_fd().try_clone_to_owned()?, io::stdout().as_fd().try_clone_to_owned()?);
    Sockets::new(udp.into(), tcp.into())
}

fn take_control(directory: &Path) -> io::Result<(UnixListener, FileId)> {
    let handle = File::open(directory)?;
    let staged = control::short_path(&handle, "control.new");
    // A crash may have left one; if it cannot be removed, `bind` says so.
    let _ = std::fs::remove_file(&staged);
    let listener = UnixListener::bind(&staged)?;
    let id = FileId::of(&staged)?;
    std::fs::rename(staged, directory.join(SOCKET))?;
    Ok((listener, id))
}

impl Daemon {
    /// Starts draining when the control socket is another process's, and returns when there is none.
    ///
    /// A blocking thread wakes once for each check, where a timer of the runtime takes three wake-ups.
    async fn watch_ownership(&self, own: FileId) {
        let (socket, drain) = (self.directory.join(SOCKET), self.drain.clone());
        let (_running, cancelled) = mpsc::channel::<()>();
        let poll = move || {
            while cancelled.recv_timeout(OWNERSHIP_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                match FileId::of(&socket) {
                    Ok(current) if current != own => drain.cancel(),
                    Err(error) if error.kind() == io::ErrorKind::NotFound => return,
                    // A failing disk is no reason to stop answering.
                    _ => {}
                }
            }
        };
        spawn_blocking(poll).await.expect("the check does not panic");
    }

    /// Once draining has begun, closes the proxy's ports and lets its connections finish.
    async fn drain_proxy(&self) -> Result<(), Error> {
        self.drain.cancelled().await;
        self.pass_ports_on().await;
        let connections = self.proxy.lock().await.connections();
        connections.close();
        let _ = timeout(DRAIN_TIMEOUT, connections.wait()).await;
        Ok(())
    }

    /// Moves the proxy's ports to the process that now has the control socket.
    async fn pass_ports_on(&self) {
        let mut proxy = self.proxy.lock().await;
        let forwards = proxy.release().await;
        if !forwards.is_empty()
            && let Err(error) = control::forward(&self.directory, forwards).await
        {
            warn!(error = error.with_cause(), "cannot pass the published ports on to the successor");
        }
    }

    async fn accept(self: &Arc<Self>, listener: UnixListener) {
        let mut tasks = JoinSet::new();
        loop {
            let accepted = listener.accept().await;
            while tasks.try_join_next().is_some() {}
            match accepted {
                Ok((stream, _)) if tasks.len() < MAX_CONTROL_CONNECTIONS => {
                    tasks.spawn(Arc::clone(self).handle(Connection::new(stream)));
                }
                _ => sleep(ACCEPT_BACKOFF).await,
            }
        }
    }

    async fn handle(self: Arc<Self>, mut connection: Connection) -> io::Result<()> {
        loop {
            let request: Request = connection.receive().await?;
            let upgrade = matches!(request, Request::Upgrade(_));
            let result = match request {
                Request::Status => Ok(()),
                Request::Reload => self.reload().await,
                Request::Replace(zone) => {
                    self.publish(Records::new(zone));
                    Ok(())
                }
                Request::Upgrade(program) => self.start_successor(&program).await,
                Request::Forward(forwards) => {
                    let failures = self.proxy.lock().await.set(&forwards).await;
                    connection.send(&failures).await?;
                    continue;
                }
            };
            let response: Response = result.map(|()| self.status).map_err(|error| error.with_cause());
            connection.send(&response).await?;
            if upgrade && response.is_ok() {
                self.drain.cancel();
            }
        }
    }

    async fn start_successor(&self, program: &Path) -> Result<(), Error> {
        control::spawn(program, &self.directory, self.sockets.try_clone().map_err(Error::Listen)?).await?;
        // Before the response: the agent then asks the successor for these ports, which must find them free.
        self.pass_ports_on().await;
        Ok(())
    }

    async fn reload(&self) -> Result<(), Error> {
        let path = self.directory.join(ZONE_FILE);
        self.publish(load(path.clone()).await.map_err(Error::file("load", path))?);
        Ok(())
    }

    fn publish(&self, records: Records) {
        let records = Arc::new(records);
        if let Some(current) = self.records.get() {
            current.send_replace(records);
        } else {
            // Fails only if another request has just loaded the same file.
            let _ = self.records.set(watch::Sender::new(records));
        }
    }
}

async fn load(path: PathBuf) -> io::Result<Records> {
    spawn_blocking(move || Ok(Records::new(serde_json::from_slice(&std::fs::read(path)?)?))).await?
}

//! `barque console`: a loopback proxy that serves the web console and adds the
//! kubeconfig's credentials to its API requests. The browser never sees them, and
//! needs neither the cluster's CA nor the address of a live master.

mod browser;
mod guard;
mod proxy;
mod stream;
mod tunnel;
mod upstream;

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use barque_admin::remote::{Remote, RemoteArgs, RemoteError};
use barque_process::{errln, outln};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::console::guard::Guard;
use crate::console::proxy::Proxy;
use crate::console::upstream::Upstream;

/// Why the console cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum ConsoleError {
    /// The kubeconfig is unusable, no master responds, or the credentials are refused.
    #[error("cannot log in")]
    Login(#[from] RemoteError),
    /// The port cannot be bound.
    #[error("cannot listen on 127.0.0.1:{port}; choose another --port")]
    Listen {
        /// The port.
        port: u16,
        /// The system's reason.
        #[source]
        source: io::Error,
    },
    /// Signal handlers cannot be installed.
    #[error("cannot handle signals")]
    Signals(#[source] io::Error),
}

/// Prints the login link and serves until SIGINT or SIGTERM. Port 0 picks a free one.
pub async fn run(remote: &RemoteArgs, port: u16, open_browser: bool) -> Result<(), ConsoleError> {
    let upstream = Upstream::new(Remote::open(remote)?, remote.server.is_some());
    let user = upstream.log_in().await?;
    let cannot_listen = |source| ConsoleError::Listen { port, source };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(cannot_listen)?;
    let address = listener.local_addr().map_err(cannot_listen)?;
    let shutdown = CancellationToken::new();
    barque_process::shutdown::on_signal(&shutdown).map_err(ConsoleError::Signals)?;

    let guard = Guard::generate();
    let link = guard.link(address, upstream.namespace());
    errln!("Logged in as {user}. This link has your rights until you press Ctrl-C:");
    outln!("{link}");
    let _redirect = open_browser.then(|| {
        browser::open(&link).inspect_err(|error| errln!("barque: cannot start a browser ({error}); open the link"))
    });
    let proxy = Arc::new(Proxy { guard, upstream });
    tokio::select! {
        () = proxy.upstream.monitor() => {}
        () = proxy.serve(listener) => {}
        () = shutdown.cancelled() => {}
    }
    Ok(())
}

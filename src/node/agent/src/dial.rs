//! Connections to ports of Pods, made as kubelets make them: within the Pod's
//! network, where servers answer too that listen on localhost only.

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use nix::sched::{CloneFlags, setns};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::oneshot;

/// What localhost means, in the order in which it is tried.
const LOCALHOST: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// Sockets and where to connect them.
type Sockets = Vec<(IpAddr, io::Result<TcpSocket>)>;

/// Connects to a port on localhost within the network namespace of that file.
/// Agents that cannot enter it, without root for instance, take the Pod's
/// address instead; Pods on the node's network have none.
pub async fn connect(namespace: PathBuf, address: Option<IpAddr>, port: u16) -> Result<TcpStream, String> {
    let made = match sockets_within(namespace, LOCALHOST.into()).await {
        Ok(made) => made,
        Err(error) => {
            tracing::debug!(%error, "cannot enter the Pod's network namespace; connecting to its address instead");
            sockets(&[address.unwrap_or(LOCALHOST[0])])
        }
    };
    connect_one(made, port).await
}

/// Connects to one of the Pod's own addresses, so that servers that listen on
/// localhost only stay out of reach.
pub async fn connect_to(namespace: PathBuf, address: SocketAddr) -> Result<TcpStream, String> {
    let made = sockets_within(namespace, vec![address.ip()]).await.unwrap_or_else(|error| {
        tracing::debug!(%error, "cannot enter the Pod's network namespace; connecting from the host");
        sockets(&[address.ip()])
    });
    connect_one(made, address.port()).await
}

fn sockets(addresses: &[IpAddr]) -> Sockets {
    let socket = |address: &IpAddr| if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
    addresses.iter().map(|address| (*address, socket(address))).collect()
}

/// A socket belongs to the namespace in which it was made, whoever connects it.
/// The thread that enters stays there as well, so it is one of its own and ends
/// at once.
async fn sockets_within(namespace: PathBuf, addresses: Vec<IpAddr>) -> io::Result<Sockets> {
    let (sender, made) = oneshot::channel();
    std::thread::Builder::new().name("netns".to_owned()).spawn(move || {
        // Whoever asked may be gone.
        let _ = sender.send(enter(namespace).map(|()| sockets(&addresses)));
    })?;
    made.await.map_err(io::Error::other)?
}

/// Moves this thread into a network namespace.
fn enter(namespace: PathBuf) -> io::Result<()> {
    setns(File::open(namespace)?, CloneFlags::CLONE_NEWNET)?;
    Ok(())
}

/// The connection of the first socket that finds a server.
async fn connect_one(sockets: Sockets, port: u16) -> Result<TcpStream, String> {
    let mut problems = Vec::new();
    for (address, socket) in sockets {
        let address = SocketAddr::new(address, port);
        let connected = match socket {
            Ok(socket) => socket.connect(address).await,
            Err(error) => Err(error),
        };
        match connected {
            Ok(stream) => return Ok(stream),
            Err(error) => problems.push(format!("{address}: {error}")),
        }
    }
    Err(problems.join(", "))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn localhost_has_two_addresses() {
        let [v4, v6] = LOCALHOST;
        // Taken, so that nobody else comes to listen there.
        let taken = TcpSocket::new_v4().expect("a socket");
        taken.bind(SocketAddr::new(v4, 0)).expect("a port");
        let port = taken.local_addr().expect("bound").port();
        let Ok(listener) = TcpListener::bind((v6, port)).await else {
            barque_prerequisites::missing("IPv6 on the loopback interface");
            return;
        };
        let stream = connect_one(sockets(&LOCALHOST), port).await.expect("somebody listens");
        assert_eq!(stream.peer_addr().expect("connected"), SocketAddr::new(v6, port));
        drop((stream, listener));
        let refused = connect_one(sockets(&LOCALHOST), port).await.expect_err("nobody listens");
        assert!(refused.contains(&format!("127.0.0.1:{port}: ")), "{refused}");
        assert!(refused.contains(&format!(", [::1]:{port}: ")), "{refused}");
    }

    #[tokio::test]
    async fn the_address_serves_where_the_network_cannot_be_entered() {
        let address = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));
        let listener = TcpListener::bind((address, 0)).await.expect("a port");
        let port = listener.local_addr().expect("bound").port();
        let stream = connect("/nonexistent".into(), Some(address), port).await.expect("somebody listens");
        assert_eq!(stream.peer_addr().expect("connected").ip(), address);
    }
}

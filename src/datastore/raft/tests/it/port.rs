//! What the cluster port does with a connection before it is served.

use barque_raft::incoming;
use futures::StreamExt;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::authority::Authority;
use crate::group::PATIENCE;

/// Keeps out a socket that is held for ever by a peer that vanished after its handshake.
#[tokio::test]
async fn a_peer_that_is_silent_after_its_handshake_is_dropped() {
    let authority = Authority::new();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut accepted = incoming(listener, authority.master(1));
    let connector = TlsConnector::from(authority.master(2).client());
    let name = ServerName::try_from("barque-master").unwrap();

    let mut talker = connector.connect(name.clone(), TcpStream::connect(address).await.unwrap()).await.unwrap();
    talker.write_u8(b'P').await.unwrap();
    let mut served = timeout(PATIENCE, accepted.next()).await.unwrap().unwrap().unwrap();
    assert_eq!(timeout(PATIENCE, served.read_u8()).await.unwrap().unwrap(), b'P');

    let mut silent = connector.connect(name, TcpStream::connect(address).await.unwrap()).await.unwrap();
    timeout(PATIENCE, silent.read_u8()).await.expect("closed in time").unwrap_err();
}

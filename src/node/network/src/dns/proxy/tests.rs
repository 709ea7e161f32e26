//! The proxy between sockets of the test.

use std::time::Duration;

use barque_model::published::LOOPBACK;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::*;

const DEADLINE: Duration = Duration::from_secs(10);

/// A port that is held until the socket is dropped.
fn held(ip: std::net::IpAddr, protocol: &str) -> io::Result<(Socket, Binding)> {
    let socket = bind(Binding::new(ip, 0, protocol).unwrap())?;
    let port = socket.local_addr()?.as_socket().unwrap().port();
    Ok((socket, Binding::new(ip, port, protocol).unwrap()))
}

#[tokio::test]
async fn a_half_closed_connection_gets_its_reply_and_outlasts_the_port() {
    let server = TcpListener::bind((LOOPBACK[0], 0)).await.unwrap();
    let (mut proxy, binding) = (Proxy::default(), held(LOOPBACK[0], "TCP").unwrap().1);
    assert!(proxy.set(&[(binding, server.local_addr().unwrap())]).await.is_empty());
    let exchange = async {
        let mut client = TcpStream::connect(binding.address).await.unwrap();
        client.write_all(b"request").await.unwrap();
        client.shutdown().await.unwrap();
        let (mut accepted, mut text) = (server.accept().await.unwrap().0, String::new());
        accepted.read_to_string(&mut text).await.unwrap();
        assert_eq!(proxy.release().await.len(), 1);
        bind(binding).expect("the port is free at once");
        accepted.write_all(b" reply").await.unwrap();
        drop(accepted);
        client.read_to_string(&mut text).await.unwrap();
        text
    };
    assert_eq!(timeout(DEADLINE, exchange).await.unwrap(), "request reply");
}

#[tokio::test]
async fn a_datagram_of_either_family_gets_its_reply() {
    let server = UdpSocket::bind((LOOPBACK[0], 0)).await.unwrap();
    for ip in LOOPBACK {
        let binding = match held(ip, "UDP") {
            Err(error) if lacks_family(&error) => continue,
            found => found.map(|(_, binding)| binding).unwrap(),
        };
        let mut proxy = Proxy::default();
        assert!(proxy.set(&[(binding, server.local_addr().unwrap())]).await.is_empty());
        let exchange = async {
            let (client, mut bytes) = (UdpSocket::bind((ip, 0)).await.unwrap(), Vec::<u8>::with_capacity(64));
            client.connect(binding.address).await.unwrap();
            client.send(b"request").await.unwrap();
            let (_, flow) = server.recv_buf_from(&mut bytes).await.unwrap();
            server.send_to(b" reply", flow).await.unwrap();
            client.recv_buf(&mut bytes).await.unwrap();
            bytes
        };
        assert_eq!(timeout(DEADLINE, exchange).await.unwrap(), b"request reply");
    }
}

#[tokio::test]
async fn a_port_in_use_is_tried_again() {
    let ((owner, binding), mut proxy) = (held(LOOPBACK[0], "UDP").unwrap(), Proxy::default());
    let (_server, target) = held(LOOPBACK[0], "UDP").unwrap();
    let forwards = [(binding, target.address)];
    assert_eq!(proxy.set(&forwards).await, [(binding, Unbound::InUse.to_string())]);
    drop(owner);
    assert!(proxy.set(&forwards).await.is_empty());
}

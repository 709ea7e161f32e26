//! Makes an idle TCP client send a segment, which can then be answered with a reset.
//!
//! A reset needs the exact sequence number, and only the client knows it. It tells in the challenge ACK with which
//! it answers any SYN (RFC 5961, section 4). With ACK also set, the SYN creates no conntrack entry.

use std::io;
use std::net::{IpAddr, SocketAddr};

use nix::libc::IPPROTO_TCP;
use socket2::{Domain, Protocol, Socket, Type};

use crate::checksum::checksum;

const HEADER_BYTES: u8 = 20;
const SYN_ACK: u8 = 0x12;

/// `server` is the address that `client` connected to, which may be a Service's.
pub fn provoke(server: SocketAddr, client: SocketAddr) -> io::Result<()> {
    let socket = Socket::new(Domain::for_address(server), Type::RAW.nonblocking(), Some(Protocol::TCP))?;
    if server.is_ipv4() {
        socket.set_ip_transparent_v4(true)?;
    } else {
        socket.set_ip_transparent_v6(true)?;
    }
    socket.bind(&SocketAddr::new(server.ip(), 0).into())?;
    socket.send_to(&segment(server, client), &SocketAddr::new(client.ip(), 0).into())?;
    Ok(())
}

fn segment(from: SocketAddr, to: SocketAddr) -> [u8; HEADER_BYTES as usize] {
    let mut header = [0; HEADER_BYTES as usize];
    header[..2].copy_from_slice(&from.port().to_be_bytes());
    header[2..4].copy_from_slice(&to.port().to_be_bytes());
    header[12..14].copy_from_slice(&[(HEADER_BYTES / 4) << 4, SYN_ACK]);
    let [source, destination] = [from, to].map(|end| match end.ip() {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    });
    let sum = checksum(&[&source[..], &destination, &[0, IPPROTO_TCP as u8, 0, HEADER_BYTES], &header].concat());
    header[16..18].copy_from_slice(&sum.to_be_bytes());
    header
}

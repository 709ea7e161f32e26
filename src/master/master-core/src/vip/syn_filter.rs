//! Holds new connections to the virtual IP back while it moves.
//!
//! A connection that the old holder has accepted is reset by the new one. One whose SYN was
//! dropped is not: the client's kernel sends that again, and reaches the new holder.

use std::io;
use std::net::IpAddr;

use socket2::{SockFilter, Socket};

// Classic BPF, from linux/bpf_common.h and linux/filter.h.
const LOAD_BYTE: u16 = 0x30;
const LOAD_WORD: u16 = 0x20;
const AND: u16 = 0x54;
const JUMP_IF_EQUAL: u16 = 0x15;
const RETURN: u16 = 0x06;
/// `SKF_NET_OFF`. Other offsets count from the TCP header.
const IP_HEADER: u32 = 0xFFF0_0000;
/// `SKF_AD_OFF + SKF_AD_IFINDEX`.
const INTERFACE_INDEX: u32 = 0xFFFF_F008;

const TCP_FLAGS: u32 = 13;
const SYN: u32 = 0x02;
const ACK: u32 = 0x10;
const LOOPBACK_INDEX: u32 = 1;

/// Makes a listening socket ignore other machines' attempts to connect to `address`.
/// Local clients are spared: their source address may be the one that moves.
pub fn attach(listener: &Socket, address: IpAddr) -> io::Result<()> {
    listener.attach_filter(&program(address, LOOPBACK_INDEX))
}

fn program(address: IpAddr, spared_interface: u32) -> Vec<SockFilter> {
    let (destination, octets) = match address {
        IpAddr::V4(address) => (IP_HEADER + 16, address.octets().to_vec()),
        IpAddr::V6(address) => (IP_HEADER + 24, address.octets().to_vec()),
    };
    let words = octets.as_chunks::<4>().0;
    // Jumps are relative. The last instruction accepts the packet.
    let last = 6 + 2 * words.len();
    let to_accept = |from: usize| (last - from - 1) as u8;
    let statement = |code: u16, operand: u32| SockFilter::new(code, 0, 0, operand);
    let mut program = vec![
        statement(LOAD_BYTE, TCP_FLAGS),
        statement(AND, SYN | ACK),
        SockFilter::new(JUMP_IF_EQUAL, 0, to_accept(2), SYN),
        statement(LOAD_WORD, INTERFACE_INDEX),
        SockFilter::new(JUMP_IF_EQUAL, to_accept(4), 0, spared_interface),
    ];
    for (word, offset) in words.iter().zip((destination..).step_by(4)) {
        program.push(statement(LOAD_WORD, offset));
        let unless_equal = to_accept(program.len());
        program.push(SockFilter::new(JUMP_IF_EQUAL, 0, unless_equal, u32::from_be_bytes(*word)));
    }
    program.extend([statement(RETURN, 0), statement(RETURN, u32::MAX)]);
    program
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;

    use socket2::SockRef;

    use super::*;

    #[test]
    fn only_new_connections_to_the_address_wait() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, socket) = (listener.local_addr().unwrap(), SockRef::from(&listener));
        socket.attach_filter(&program([127, 0, 0, 2].into(), 0)).unwrap();
        let mut client = TcpStream::connect(address).unwrap();
        let (mut served, _) = listener.accept().unwrap();
        attach(&socket, address.ip()).unwrap();
        TcpStream::connect(address).unwrap();

        socket.attach_filter(&program(address.ip(), 0)).unwrap();
        let held = TcpStream::connect_timeout(&address, Duration::from_millis(100)).unwrap_err();
        assert_eq!(held.kind(), io::ErrorKind::TimedOut);
        client.write_all(b"x").unwrap();
        served.read_exact(&mut [0]).unwrap();
    }
}

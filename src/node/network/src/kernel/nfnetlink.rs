//! The framing of netfilter's netlink messages (`linux/netfilter/nfnetlink.h`).

use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};

use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};

/// Sizes of `nlmsghdr` and `nfgenmsg`.
const HEADER: usize = 16;
const SUBHEADER: usize = 4;
/// Message types that end a response.
const ERROR: u16 = 2;
const DONE: u16 = 3;
const REQUEST: u16 = 0x1;
/// Request flags. One of them is needed for the response to have an end.
pub const ACK: u16 = 0x4;
pub const DUMP: u16 = 0x300;
/// Marks an attribute that holds others.
const NESTED: u16 = 0x8000;
const MAX_DATAGRAM: usize = 64 * 1024;

#[derive(Debug)]
pub struct Socket(OwnedFd);

impl Socket {
    pub fn open() -> io::Result<Self> {
        Ok(Self(socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkNetFilter)?))
    }

    /// Sends a request, and passes the attributes of each response message to `each`.
    pub fn request(
        &self,
        kind: u16,
        flags: u16,
        family: u8,
        attributes: &[u8],
        mut each: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        let length = ((HEADER + SUBHEADER + attributes.len()) as u32).to_ne_bytes();
        let (kind, flags) = (kind.to_ne_bytes(), (flags | REQUEST).to_ne_bytes());
        let message = [&length[..], &kind, &flags, &[0; 8], &[family, 0, 0, 0], attributes].concat();
        send(self.0.as_raw_fd(), &message, MsgFlags::empty())?;
        let mut buffer = vec![0; MAX_DATAGRAM];
        loop {
            let length = recv(self.0.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
            for (kind, content) in messages(&buffer[..length]) {
                if kind == DONE || kind == ERROR {
                    let code = content.first_chunk().map_or(0, |code| i32::from_ne_bytes(*code));
                    return if code < 0 { Err(io::Error::from_raw_os_error(-code)) } else { Ok(()) };
                }
                each(content.get(SUBHEADER..).unwrap_or_default());
            }
        }
    }
}

fn messages(mut rest: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let length = u32::from_ne_bytes(*rest.first_chunk()?) as usize;
        let kind = u16::from_ne_bytes(*rest.get(4..)?.first_chunk()?);
        let content = rest.get(HEADER..length)?;
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, content))
    })
}

/// An attribute that holds other attributes.
pub fn nested(kind: u16, content: &[u8]) -> Vec<u8> {
    [&((4 + content.len()) as u16).to_ne_bytes(), &(kind | NESTED).to_ne_bytes(), content].concat()
}

/// The content of the first attribute of a type.
pub fn find(mut rest: &[u8], wanted: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(u16::from_ne_bytes(*rest.first_chunk()?));
        let kind = u16::from_ne_bytes(*rest.get(2..)?.first_chunk()?);
        let content = rest.get(4..length)?;
        if kind & !NESTED == wanted {
            return Some(content);
        }
        rest = rest.get(length.next_multiple_of(4)..)?;
    }
}

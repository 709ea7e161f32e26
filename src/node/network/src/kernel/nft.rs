//! nftables, through the program `nft`.

use std::process::Command;

use super::nfnetlink::{self, Socket};
use super::program;
use crate::NetworkError;

/// `NFT_MSG_GETGEN` in the nftables subsystem, and `NFTA_GEN_ID`.
const GET_GENERATION: u16 = 0x0a10;
const GENERATION_ID: u16 = 1;

/// Checks that `nft` is installed and that this process may use it.
pub async fn check() -> Result<(), NetworkError> {
    list(&["tables"]).await.map(drop)
}

/// Runs commands as one transaction.
pub async fn apply(commands: &str) -> Result<(), NetworkError> {
    program::run(Command::new("nft").args(["-f", "-"]), commands).await.map(drop)
}

pub async fn list(what: &[&str]) -> Result<String, NetworkError> {
    program::run(Command::new("nft").arg("list").args(what), "").await
}

/// Reads the counter that every nftables transaction on this host raises by one.
/// The socket is kept, because closing one waits for pending nftables work.
#[derive(Debug)]
pub struct Generation(Option<Socket>);

impl Generation {
    pub fn open() -> Self {
        Self(Socket::open().ok())
    }

    pub fn read(&self) -> Option<u32> {
        let mut generation = None;
        let each = |attributes: &[u8]| {
            generation = nfnetlink::find(attributes, GENERATION_ID).and_then(|id| id.try_into().ok());
        };
        self.0.as_ref()?.request(GET_GENERATION, nfnetlink::ACK, 0, &[], each).ok()?;
        generation.map(u32::from_be_bytes)
    }
}

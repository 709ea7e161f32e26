//! Reads a repository back, and tells corruption from a bucket that cannot be reached.

use std::time::Duration;

use tokio::sync::mpsc;

use crate::restic::error::{Error, shortened};
use crate::restic::process::{RETRYING, Running};
use crate::restic::session::{RETRY_TIMEOUT, Restic};

/// restic reports no progress that a program can follow.
const TIMEOUT_MINUTES: u64 = 12 * 60;
/// What the versions of restic say about a missing or altered object.
const SIGNS_OF_CORRUPTION: [&str; 8] = [
    ": does not exist",
    "unexpected file size",
    "not found in index",
    "not found in repository",
    "Pack ID does not match",
    "unexpected pack id",
    "ciphertext verification failed",
    "invalid data returned",
];

/// How much a check reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// Whether every object that a backup needs is listed, with its size.
    Structure,
    /// Also all metadata, and the first number's part of the data, of as many parts as the second says.
    Data(u32, u32),
}

/// A request that is retried may yet succeed.
fn shows_corruption(line: &str) -> bool {
    !line.contains(RETRYING) && SIGNS_OF_CORRUPTION.iter().any(|sign| line.contains(sign))
}

impl Restic {
    /// Returns the first corruption that it finds. It takes no lock, so nothing may prune meanwhile.
    pub async fn check(&self, depth: Depth) -> Result<Option<String>, Error> {
        let option = match depth {
            Depth::Structure => "--with-cache".to_owned(),
            Depth::Data(part, parts) => format!("--read-data-subset={part}/{parts}"),
        };
        // Its temporary cache must go with the scratch directory, also if it is killed.
        let cache = self.cache.as_deref().filter(|_| depth == Depth::Structure).unwrap_or(&self.scratch);
        let mut command = self.command_with(Some(cache), &["check", "--no-lock", "--quiet", &option]);
        let (mut running, _, mut stdout) = Running::start(&mut command, RETRY_TIMEOUT)?;
        let (found, mut corruption) = mpsc::channel(1);
        let see = |line: &str| {
            if shows_corruption(line) {
                drop(found.try_send(shortened(line)));
            }
        };
        let drain = async { Ok(tokio::io::copy(&mut stdout, &mut tokio::io::sink()).await?) };
        let ended = tokio::select! {
            // It would go on to ask for a missing object again and again.
            line = corruption.recv() => return Ok(line),
            ended = async { tokio::try_join!(running.finish(&[0], see), drain) } => ended,
            () = tokio::time::sleep(Duration::from_mins(TIMEOUT_MINUTES)) => Err(Error::Stalled(TIMEOUT_MINUTES)),
        };
        corruption.try_recv().map_or_else(|_| ended.map(|_| None), |line| Ok(Some(line)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreachable_bucket_is_no_corruption() {
        for (line, expected) in [
            ("pack 1be46ff0: does not exist", true),
            ("Pack ID does not match, want 1be46ff0, got 2e59c66b", true),
            ("pack 6acf18bd contains 2 errors: [blob ddcb3299: ciphertext verification failed]", true),
            ("pack 1be46ff0: not referenced in any index", false),
            ("pack 1be46ff0 failed to download: dial tcp: connection refused", false),
            ("Load(<index/1be4>, 0, 0) returned error, retrying after 1s: invalid data returned", false),
            ("Fatal: repository contains errors", false),
        ] {
            assert_eq!(shows_corruption(line), expected, "{line}");
        }
    }
}

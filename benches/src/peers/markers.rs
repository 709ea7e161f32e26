//! Which containers really run: each keeps a marker file on its host from its first instruction to its stop signal.
//! No system's API is polled, which would load it and measure its reporting.

use std::path::PathBuf;
use std::time::Duration;

use barque_tests::hosts::Hosts;
use tokio::time::{Instant, sleep};

use super::system::{HOSTS, Workload};

/// On each host's own disk.
pub const DIRECTORY: &str = "/var/log/markers";
/// The file in which a client writes a line for each request: `ok` or `failed`.
pub const REQUESTS: &str = "requests";
const POLL: Duration = Duration::from_millis(10);

/// The marker files of the hosts that have power.
pub struct Markers {
    directories: Vec<(&'static str, PathBuf)>,
}

/// A client's requests so far.
#[derive(Debug, Clone, Copy)]
pub struct Requests {
    pub ok: usize,
    pub failed: usize,
}

impl Markers {
    pub fn create(hosts: &Hosts) -> Result<Self, String> {
        let create = |host| {
            let path = hosts.bed().disk(host).map_err(|error| error.to_string())?.join(&DIRECTORY[1..]);
            std::fs::create_dir_all(&path).map_err(|error| format!("{}: {error}", path.display()))?;
            Ok((host, path))
        };
        Ok(Self { directories: HOSTS.into_iter().map(create).collect::<Result<_, String>>()? })
    }

    pub fn forget(&mut self, lost: &str) {
        self.directories.retain(|(host, _)| *host != lost);
    }

    pub fn running(&self, workload: &Workload) -> usize {
        let prefix = workload.prefix();
        let files = self.directories.iter().flat_map(|(_, path)| std::fs::read_dir(path).expect("it was created"));
        files.flatten().filter(|file| file.file_name().to_string_lossy().starts_with(&prefix)).count()
    }

    pub fn requests(&self) -> Requests {
        // Only the client's host has the file.
        let log: String =
            self.directories.iter().filter_map(|(_, path)| std::fs::read_to_string(path.join(REQUESTS)).ok()).collect();
        let ok = log.lines().filter(|line| *line == "ok").count();
        Requests { ok, failed: log.lines().count() - ok }
    }

    /// The time from `start` until the condition holds; `None` if that is over `limit`.
    pub async fn until(&self, start: Instant, limit: Duration, holds: impl Fn(&Self) -> bool) -> Option<Duration> {
        while !holds(self) {
            if start.elapsed() > limit {
                return None;
            }
            sleep(POLL).await;
        }
        Some(start.elapsed())
    }
}

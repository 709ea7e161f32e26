//! What the benchmark asks of each system.

use barque_tests::hosts::Hosts;

use super::{Arguments, markers};

pub const HOSTS: [&str; 3] = ["h1", "h2", "h3"];
/// Where the workload `web` listens.
pub const PORT: u16 = 8080;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Settings {
    /// As installed.
    Defaults,
    /// With the documented options that help these measurements.
    Tuned,
}

/// What a workload's containers do, besides keeping a [marker file](markers) while they run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    Sleep,
    /// Serves HTTP as `web`, with a health check every second.
    Web,
    /// Sends `web` twenty requests a second, and finds it by the system's service discovery.
    Client,
}

/// Replicated containers.
#[derive(Debug, Clone)]
pub struct Workload {
    pub name: String,
    pub version: u32,
    pub replicas: usize,
    pub program: Program,
}

impl Workload {
    pub fn new(name: &str, replicas: usize, program: Program) -> Self {
        Self { name: name.to_owned(), version: 1, replicas, program }
    }

    /// What the names of the marker files of its containers begin with.
    pub fn prefix(&self) -> String {
        format!("{}-v{}.", self.name, self.version)
    }

    /// The containers' command. `web` is a shell word that gives a client the `host:port` of its next request.
    pub fn command(&self, web: &str) -> [String; 3] {
        let (marker, requests) = (format!("/markers/{}$(hostname)", self.prefix()), markers::REQUESTS);
        let program = match self.program {
            Program::Sleep => "sleep 86400 & wait".to_owned(),
            Program::Web => format!("echo ok >/tmp/index.html; httpd -f -p {PORT} -h /tmp & wait"),
            Program::Client => format!(
                "while :; do {{ timeout 1 wget -qO- http://{web}/ 2>/dev/null || echo failed; }} >>/markers/{requests} & usleep 50000; done"
            ),
        };
        ["sh".to_owned(), "-c".to_owned(), format!("trap 'rm {marker}' EXIT; trap exit TERM; : >{marker}; {program}")]
    }
}

/// A system on three hosts, each of which is a master and runs containers.
pub trait System: Sized {
    /// Whether it can update workloads and survive the loss of a host.
    const IS_CLUSTER: bool = true;
    /// Whether its hosts run Docker.
    const HAS_DOCKER: bool = true;

    /// Boots new hosts, and returns once all of them take containers.
    async fn launch(settings: Settings, arguments: &Arguments) -> Result<Self, String>;

    fn hosts(&self) -> &Hosts;

    /// Requests a workload, or a later version of it. Its containers mount [`markers::DIRECTORY`] at `/markers`.
    async fn deploy(&self, workload: &Workload) -> Result<(), String>;

    /// Waits out a probation of running containers, which an update would cut short.
    async fn await_deployed(&self, _: &Workload) -> Result<(), String> {
        Ok(())
    }

    async fn remove(&self, workload: &Workload) -> Result<(), String>;

    /// The host of the Raft leader.
    async fn leader(&self) -> Result<String, String>;

    /// Stores a small new object through that host's API.
    async fn write(&self, host: &str, name: &str) -> Result<(), String>;

    /// Adds what may show the cause of an error, such as logs, which go with the hosts.
    fn explain(&self, error: String) -> String {
        error
    }
}

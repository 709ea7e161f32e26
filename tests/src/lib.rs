//! A harness for tests that see Barque from outside only: processes, sockets,
//! files, `kubectl` and Docker.
//!
//! It links none of the product's crates, so that a test can never pass by
//! sharing a mistake with what it tests. `benches/` uses it as well.
//!
//! Errors of the *harness* (no binary, a start that fails) panic with what a
//! person needs to know; answers and failures of the *cluster* are values.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test harness: a failure here fails the test")]

pub mod browser;
pub mod case;
pub mod client;
pub mod cluster;
pub mod docker;
mod endpoint;
pub mod engine;
pub mod history;
pub mod hosts;
pub mod knot;
pub mod kubeconfig;
pub mod kubectl;
pub mod load;
pub mod markdown;
pub mod pebble;
pub mod ports;
pub mod process;
pub mod s3;
pub mod script;
pub mod server;
pub mod site;
pub mod suite;
pub mod tools;
pub mod wait;
pub mod watch;
pub mod webhook_pod;

pub use barque_prerequisites::missing;
pub use client::{Client, ClientError, Response};
pub use cluster::{Cluster, Member, Options};
pub use suite::Suite;
pub use wait::{eventually, wait_for};
pub use watch::{Event, Watch};

/// A name nobody else uses: `<prefix>-<8 random letters and digits>`.
#[must_use]
pub fn unique(prefix: &str) -> String {
    format!("{prefix}-{:08x}", rand::random::<u32>())
}

/// The time in a name of a file or directory: names sort by it, as in
/// `2026-12-21T20-16-44Z`.
#[must_use]
pub fn time_stamp() -> String {
    #[allow(clippy::disallowed_methods, reason = "people look for a run by the time on their own clocks")]
    let now = std::time::SystemTime::now();
    let since = now.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let time = k8s_openapi::jiff::Timestamp::from_second(since.as_secs() as i64).unwrap_or_default();
    time.to_string().replace(':', "-")
}

/// The workspace's root directory.
#[must_use]
pub fn workspace_root() -> std::path::PathBuf {
    std::path::Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ lies in the workspace").to_path_buf()
}

/// A file of `tests/data/`.
#[must_use]
pub fn data(name: &str) -> std::path::PathBuf {
    workspace_root().join("tests/data").join(name)
}

/// Ends a test early when something it needs is not on this machine, and reports
/// that with [`missing`], which fails in CI.
#[macro_export]
macro_rules! skip_unless {
    ($condition:expr, $what:expr) => {
        if !$condition {
            $crate::missing($what);
            return;
        }
    };
}

// Only tests use it. Cargo.toml says why it is a dependency all the same.
use kube as _;

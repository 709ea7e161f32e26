//! S3-compatible storage for tests: `rclone serve s3`, in which a bucket is a directory.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::{eventually, tools};

/// A credentials file that the server accepts.
pub const CREDENTIALS: &str = "AWS_ACCESS_KEY_ID=barque-test\nAWS_SECRET_ACCESS_KEY=barque-test-secret\n";

/// The program. Its absence is reported with [`crate::missing`].
#[must_use]
pub fn rclone() -> Option<PathBuf> {
    tools::RCLONE.available().then(|| tools::RCLONE.path())
}

/// A server that runs until it is dropped.
pub struct S3Server(Child);

impl S3Server {
    /// Serves the subdirectories of `directory` as buckets. `None` without [`rclone`].
    pub async fn start(directory: &Path, address: SocketAddr) -> Option<Self> {
        let mut command = Command::new(rclone()?);
        command.args(["serve", "s3", "--config", "/dev/null", "--auth-key", "barque-test,barque-test-secret"]);
        // Tests change the files behind its back.
        // With 0s, the server keeps a core busy and stalls its own requests.
        command.args(["--dir-cache-time", "250ms", "--addr"]).arg(address.to_string()).arg(directory);
        let server = Self(command.kill_on_drop(true).spawn().expect("rclone starts"));
        eventually("rclone listens", || async { TcpStream::connect(address).await.map_err(|error| error.to_string()) })
            .await;
        Some(server)
    }

    /// Ends it, and waits until its port is free.
    pub async fn stop(mut self) {
        self.0.kill().await.expect("rclone can be killed");
    }
}

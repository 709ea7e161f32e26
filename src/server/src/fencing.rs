//! The duty `fencing`, assembled with the operator's fence command.

use std::sync::Arc;

use async_trait::async_trait;
use barque_config::ServerConfig;
use barque_controllers::{FenceCommand, FenceError, Fencing, FencingOptions, NodeLifecycleOptions};
use barque_raft::Epoch;
use barque_runtime::{Duty, Liveness};
use barque_sessions::SessionOptions;
use tracing::warn;

use crate::program::{Failure, Program, ProgramError};

/// The duty, with this master's fence command if it has one.
pub fn duty(config: &ServerConfig, nodes: NodeLifecycleOptions, liveness: Arc<dyn Liveness>) -> Arc<dyn Duty> {
    let sessions = SessionOptions { max_heartbeat_period: nodes.monitor_grace / 2, ..SessionOptions::default() };
    let command = Program::new(&config.fencing.command, config.fencing.command_timeout())
        .map(|program| Arc::new(program) as Arc<dyn FenceCommand>);
    let options = FencingOptions {
        heartbeat_period: Box::new(move |count| sessions.heartbeat_period(count)),
        epoch_of: |term| Epoch::of(term.0).0,
        command,
    };
    Arc::new(Fencing::new(options, nodes, liveness))
}

#[async_trait]
impl FenceCommand for Program {
    async fn fence(&self, node: &str, address: &str) -> Result<(), FenceError> {
        let environment = [("BARQUE_NODE", node), ("BARQUE_NODE_ADDRESS", address)];
        let Err(Failure { error, stderr }) = self.run(&[], &environment).await else { return Ok(()) };
        if !stderr.is_empty() {
            warn!(node, %stderr, "output of the failed fence command");
        }
        Err(match error {
            ProgramError::Io(kind) => FenceError::Io(kind),
            ProgramError::Failed(status) => FenceError::Failed(status),
            ProgramError::Timeout(after) => FenceError::Timeout(after),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    async fn run(words: &[&str], timeout: Duration) -> Result<(), FenceError> {
        let command: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        Program::new(&command, timeout).unwrap().fence("n1", "192.0.2.1").await
    }

    #[tokio::test]
    async fn only_exit_status_zero_in_time_counts() {
        let long = Duration::from_mins(1);
        let script = r#"test "$BARQUE_NODE $BARQUE_NODE_ADDRESS $0" = 'n1 192.0.2.1 $HOME;'"#;
        run(&["sh", "-c", script, "$HOME;"], long).await.unwrap();
        let noisy = run(&["sh", "-c", "head -c 200000 /dev/zero >&2; exit 3"], long).await;
        assert!(matches!(noisy, Err(FenceError::Failed(status)) if status.code() == Some(3)));
        assert!(matches!(run(&["/nonexistent/fence"], long).await, Err(FenceError::Io(_))));
        assert!(matches!(run(&["sleep", "60"], Duration::from_millis(50)).await, Err(FenceError::Timeout(_))));
    }
}

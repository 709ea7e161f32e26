//! The duty `fencing`, assembled with the operator's fence command.

use std::sync::Arc;

use async_trait::async_trait;
use barque_api::k8s_openapi::api::core::v1::Node;
use barque_config::ServerConfig;
use barque_controllers::{FenceCommand, FenceError, Fencing, FencingOptions, NodeLifecycleOptions};
use barque_process::run::{Program, RunError};
use barque_raft::{RaftStore, Survey};
use barque_raft_model::options::Member;
use barque_runtime::{Duty, Liveness};
use barque_sessions::SessionOptions;
use barque_store::Term;
use tracing::warn;

/// The duty, with this master's fence command if it has one.
pub fn duty(
    config: &ServerConfig,
    store: &RaftStore,
    nodes: NodeLifecycleOptions,
    liveness: Arc<dyn Liveness>,
) -> Arc<dyn Duty> {
    let sessions = SessionOptions { max_heartbeat_period: nodes.monitor_grace / 2, ..SessionOptions::default() };
    let command = Program::new(&config.fencing.command, config.fencing.command_timeout())
        .map(|program| Arc::new(PowerSwitch { program, store: store.clone() }) as Arc<dyn FenceCommand>);
    let options = FencingOptions {
        heartbeat_period: Box::new(move |count| sessions.heartbeat_period(count)),
        epoch_of: Term::epoch,
        command,
    };
    Arc::new(Fencing::new(options, nodes, liveness))
}

struct PowerSwitch {
    program: Program,
    store: RaftStore,
}

#[async_trait]
impl FenceCommand for PowerSwitch {
    async fn fence(&self, node: &str, address: &str) -> Result<(), FenceError> {
        power_off(&self.program, node, address).await
    }

    fn would_cost_quorum(&self, node: &Node) -> bool {
        is_needed(node, &self.store.recent_survey())
    }
}

/// Whether too few voters would be left without those on a node's machine, which have its name or one of its addresses.
fn is_needed(node: &Node, survey: &Survey) -> bool {
    let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    let names: Vec<&str> = addresses.map(|it| it.address.as_str()).chain(node.metadata.name.as_deref()).collect();
    let is_there = |member: &Member| {
        let host = member.address.rsplit_once(':').map_or("", |(host, _)| host.trim_matches(['[', ']']));
        names.contains(&host) || names.contains(&member.name.as_str())
    };
    survey.members.iter().any(|it| it.voter && it.connected && is_there(&it.member)) && !survey.survives(is_there)
}

async fn power_off(program: &Program, node: &str, address: &str) -> Result<(), FenceError> {
    let environment = [("BARQUE_NODE", node), ("BARQUE_NODE_ADDRESS", address)];
    let Err(error) = program.run(&[], &environment).await else { return Ok(()) };
    if !error.stderr().is_empty() {
        warn!(node, stderr = %error.stderr(), "output of the failed fence command");
    }
    Err(match error {
        RunError::Failed { status, .. } => FenceError::Failed(status),
        RunError::TimedOut { after, .. } => FenceError::Timeout(after),
        error => FenceError::Io(std::io::Error::from(error).kind()),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    async fn run(words: &[&str], timeout: Duration) -> Result<(), FenceError> {
        let command: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        power_off(&Program::new(&command, timeout).unwrap(), "n1", "192.0.2.1").await
    }

    #[test]
    fn a_machine_is_spared_only_while_the_quorum_needs_its_master() {
        let status = serde_json::json!({"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]});
        let node: Node =
            barque_api::typed::from_value(serde_json::json!({"metadata": {"name": "n"}, "status": status})).unwrap();
        for (connected, expected) in [
            (&[true, true, true][..], false),
            (&[true, true, false], true),
            (&[false, true, true], false),
            (&[true], true),
            (&[true, true, true, false, false], true),
        ] {
            let member = |(index, connected): (usize, &bool)| barque_raft::MemberStatus {
                member: Member {
                    id: barque_store::MasterId(index as u64),
                    address: format!("192.0.2.{}:6444", index + 1),
                    ..Default::default()
                },
                voter: true,
                connected: *connected,
                lag: None,
            };
            let members: Vec<_> = connected.iter().enumerate().map(member).collect();
            let up = || members.iter().filter(|it| it.connected).map(|it| it.member.id);
            let described =
                up().map(|id| (id, barque_raft::Description { reaches: up().collect(), ..Default::default() }));
            assert_eq!(is_needed(&node, &Survey::new(members.clone(), described.collect())), expected, "{connected:?}");
        }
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

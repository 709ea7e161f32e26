//! What the pure modules ask of the leader's loop.

use std::collections::BTreeMap;
use std::sync::Arc;

use barque_api::Object;
use barque_proto::v1::CopyCommand;

/// What is to be done now. Its effects are seen in the next snapshot.
#[derive(Debug, Default)]
pub struct Steps {
    pub volumes: Vec<Object>,
    pub pods_to_delete: Vec<Arc<Object>>,
    /// By node.
    pub commands: BTreeMap<String, Vec<CopyCommand>>,
}

impl Steps {
    pub(super) fn send(&mut self, node: &str, command: CopyCommand) {
        self.commands.entry(node.to_owned()).or_default().push(command);
    }

    /// Those that their controllers replace.
    pub(super) fn stop(&mut self, pods: impl IntoIterator<Item = Arc<Object>>) {
        self.pods_to_delete.extend(pods.into_iter().filter(|pod| pod.controller().is_some() && !pod.is_terminating()));
    }
}

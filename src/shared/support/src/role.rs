//! What a service is, and the names that follow from that.

/// What a service is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A voter or a learner.
    Master,
    /// It has no metrics.
    Witness,
    /// An agent on Docker.
    Node,
    /// It has neither metrics nor a machine to check.
    SimulatedNode,
}

impl Role {
    fn is_member(self) -> bool {
        matches!(self, Self::Master | Self::Witness)
    }

    pub(crate) fn unit(self) -> &'static str {
        if self.is_member() { "barque.service" } else { "barque-agent.service" }
    }

    /// The flag of `barque doctor` for its directory, and the file that is read there.
    pub(crate) fn doctor_input(self) -> (&'static str, &'static str) {
        if self.is_member() { ("--dir", "server.yaml") } else { ("--agent-dir", "agent.yaml") }
    }
}

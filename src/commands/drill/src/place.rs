//! The boundary between a drill and whatever can hit its masters.

use tokio::time::Instant;

use super::victims::{Master, Means, Target};
use super::{DrillError, Fault, report};

/// Where the masters run. A drill has one fault at a time.
#[async_trait::async_trait]
pub trait Place: Send + Sync {
    /// Injects a fault, and returns the moment from which requests meet it. Ctrl-C drops the future.
    async fn begin(&self, injection: Injection, victims: &[Master]) -> Result<Instant, DrillError>;

    /// Heals a fault. It may also follow a [`begin`](Self::begin) that failed or was dropped.
    async fn end(&self, injection: Injection, victims: &[Master]) -> Result<(), DrillError>;
}

/// A value of `--faults` that needs a [`Place`]: all but `transfer` and `command-leader`.
#[derive(Debug, Clone, Copy)]
pub struct Injection {
    choice: Fault,
    fault: barque_chaos::Fault,
}

impl Injection {
    pub(super) fn of(choice: Fault) -> Option<Self> {
        if let Means::Inject(fault) = choice.means() { Some(Self { choice, fault }) } else { None }
    }

    /// What is done to the victims.
    pub fn fault(self) -> barque_chaos::Fault {
        self.fault
    }

    /// Its name on the command line.
    pub fn name(self) -> String {
        report::name(self.choice)
    }

    /// Whether the victims' machines half work during it.
    pub fn is_partial(self) -> bool {
        self.choice.is_partial()
    }

    /// Whether it also hits the nodes in the victims' zone.
    pub fn hits_zone(self) -> bool {
        self.choice.target() == Target::Zone
    }

    /// Whether it hits the Docker engine on the victims' machines.
    pub fn hits_docker(self) -> bool {
        self.choice.means().hits_docker()
    }

    /// Whether it hits the network of the victims' machines, and so all masters there.
    pub fn drops_packets(self) -> bool {
        self.choice.means().drops_packets()
    }
}

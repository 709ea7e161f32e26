//! Moves replicas: off a node where they cannot start, and back to zones and nodes that have recovered.
//!
//! A move is one *surge Pod*. It is made from the ReplicaSet's template, and names the Pod that it replaces and
//! the node that it must run on. The ReplicaSet does not count it until the old Pod is gone. Its progress is on
//! that Pod and its failure on the ReplicaSet, so any leader can continue. See `docs/rfd/0024-moving-pods.md`.

mod manual;
mod mover;
mod nodes;
mod planner;
mod proof;
mod step;
mod stuck;
mod targets;
#[cfg(test)]
mod tests;
mod workload;

pub use manual::{Proposal, Strategy};
pub use mover::Mover;
pub use nodes::penalty;
pub use step::TIMEOUT;
pub use stuck::stranded;
pub use workload::Obstacle;

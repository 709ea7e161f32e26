//! openraft and RocksDB behind the store's trait: the log, the state, the
//! peers' transport and the membership. No other crate names openraft or
//! rocksdb.
//!
//! - [`log`]: entries, vote and committed index; one flusher, group commit.
//! - [`state`]: the state machine's database, snapshots, digest.
//! - [`peers`]: mTLS connections, the `Peers` service, and the suspicion that
//!   makes a failover fast.
//! - [`duplicate`]: telling a master from a copy of it.
//! - [`vault`]: encryption at rest.
//! - [`features`]: which formats a group writes while its members differ.
//! - [`backup`], [`recovery`], [`epoch`]: copies, and clusters made of them.
//! - [`store`]: the way of a write and of a read, leadership, membership.

mod database;
pub mod disk;
pub mod duplicate;
mod election;
pub mod error;
pub mod features;
mod fitness;
mod format;
pub mod log;
pub mod measure;
pub mod metrics;
mod old_peer;
pub mod options;
pub mod peers;
mod preflight;
mod records;
pub mod recovery;
mod retention;
pub mod state;
pub mod store;
pub mod types;
mod write_gaps;

pub use error::OpenError;
pub use features::{TooNew, feature_level};
pub use fitness::survey::Survey;
pub use fitness::verdict::Unfit;
pub use log::db::last_write;
pub use measure::Measured;
pub use metrics::LeaderChange;
pub use old_peer::OldPeer;
pub use options::{Bounds, Options, Timings};
pub use peers::introduction::ADDRESS_HEADER;
pub use peers::serve::incoming;
pub use peers::service::PeerService;
pub use peers::wire::{Caller, Connected, Wire, WireError, Wires, Wiring};
pub use recovery::rejoin::Superseded;
pub use state::digest::Digest;
pub use store::beginning::Stage;
pub use store::describe::Description;
pub use store::node_links::NodeLinks;
pub use store::register::MEMBERS;
pub use store::status::{MemberStatus, Role, Status};
pub use store::{Gossip, MembershipError, RaftStore};
pub use types::{PeerNode, TypeConfig};

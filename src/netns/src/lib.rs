//! The released paths of what is in [`barque_chaos`].

pub use barque_chaos::hosts as bed;
pub use barque_chaos::network::{Delay, Fate, Network, NetworkError};

//! The crate from outside: openraft's own storage suite, damaged files, and
//! whole groups over loopback TCP with mTLS.
#![allow(clippy::unwrap_used, missing_docs)]

mod authority;
mod bootstrap;
mod damage;
mod disk;
mod encryption;
mod failover;
mod features;
mod group;
mod handover;
mod latency;
mod links;
mod members;
mod partition;
mod port;
mod quota;
mod rebuild;
mod recovery;
mod steady;
mod suite;
mod ticks;
mod undecodable;
mod writes;

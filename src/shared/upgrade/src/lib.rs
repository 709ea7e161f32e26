//! A master's or agent's side of `barque cluster upgrade`.
//!
//! A new binary is staged in the service's data directory, and the installed one stays in
//! place as its launcher. So a rollback needs neither the network nor the new binary:
//!
//! 1. `upload` and `verify` stage the binary, and run its `--check`.
//! 2. `try` records a trial and has systemd restart the service.
//! 3. The installed binary starts, records that, sets an alarm, and executes the staged one
//!    ([`launch`]). The alarm survives `exec`: the kernel ends a binary that hangs.
//! 4. `confirm` cancels the alarm. Without it, the next start finds a trial that has
//!    failed, be it by a crash, the alarm or a power cut, and runs the installed binary.
//! 5. `install` replaces the installed binary, once the whole cluster runs the new one.
//!    Until then a master writes no format that the installed binary cannot read.
//!
//! A master and an agent that share a binary have a trial each.

mod digest;
mod elf;
mod error;
mod exec;
mod protocol;
pub mod rpc;
mod staging;
mod system;
mod trial;
mod upgrader;

pub use digest::{Digest, InvalidDigest};
pub use elf::architecture_of;
pub use error::Error;
pub use exec::exec;
pub use protocol::{Action, CHUNK_BYTES, InvalidAction, MAX_BINARY_BYTES, Report, TIMEOUT_SECONDS, TrialReport};
pub use trial::{TrialState, launch};
pub use upgrader::Upgrader;

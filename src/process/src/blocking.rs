//! Calls that block for as long as a disk hangs, made from synchronous code inside a task.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work` while the other tasks of this thread continue elsewhere, if the runtime has several threads.
pub fn in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current() {
        Ok(handle) if handle.runtime_flavor() == RuntimeFlavor::MultiThread => tokio::task::block_in_place(work),
        _ => work(),
    }
}

//! Long work in the middle of a task, as reading a whole state is.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Does what may take long, while the other tasks of this thread go on elsewhere
/// if the runtime has more threads to give.
pub fn aside<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current() {
        Ok(handle) if handle.runtime_flavor() == RuntimeFlavor::MultiThread => tokio::task::block_in_place(work),
        _ => work(),
    }
}

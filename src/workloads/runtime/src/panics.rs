//! Work on one object that panics is a bug, and comes again with the object. It
//! must not end the work on all others.

use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};

use tracing::error;

use crate::metrics::count_panic;

/// Does a duty's work on one object; `None` if it panics. What the work changes
/// is used on, and must be whole at any time.
pub fn guard<T>(duty: &'static str, object: &dyn Display, work: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(work)).inspect_err(|_| report(duty, object)).ok()
}

/// Tells that a duty's work on an object has panicked. What the panic says has
/// been printed by the hook.
pub fn report(duty: &'static str, object: &dyn Display) {
    error!(
        controller = duty, %object,
        "reconciling this object panicked, which is a bug; backing off while other objects continue"
    );
    count_panic();
}

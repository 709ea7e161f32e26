//! Owners that other API servers keep: the garbage collector cannot see in the
//! store whether they are there.

use barque_api::object::OwnerReference;

use crate::outside_content::NothingOutside;

/// What is known of such an owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutsideOwner {
    /// It is there.
    Present,
    /// It is being deleted, and its dependents have to go first.
    AwaitsDependents,
    /// The server of its kind says that it is gone, or that another object has
    /// its name now.
    Absent,
    /// Nobody can say, and nothing follows from that.
    Unknown,
}

/// Who asks other API servers.
pub trait OutsideOwners: Send + Sync {
    /// The owner of an object in a namespace, which is "" for an object without
    /// one. `None` while its server is being asked: look again soon.
    fn find(&self, namespace: &str, owner: &OwnerReference) -> Option<OutsideOwner>;
}

impl OutsideOwners for NothingOutside {
    fn find(&self, _: &str, _: &OwnerReference) -> Option<OutsideOwner> {
        Some(OutsideOwner::Unknown)
    }
}

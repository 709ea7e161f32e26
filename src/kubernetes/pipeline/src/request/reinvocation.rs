//! What mutating webhooks and policies remember between the two rounds of a write.

use std::collections::BTreeSet;

use barque_api::Object;

/// Which mutating webhooks have been asked in a write, and which are to be
/// asked again because the object has changed since.
#[derive(Debug, Default)]
pub struct Reinvocation {
    pub(crate) last: Option<Object>,
    pub(crate) asked: BTreeSet<String>,
    pub(crate) again: BTreeSet<String>,
}

impl Reinvocation {
    pub(crate) fn changed(&mut self) {
        self.again.append(&mut self.asked);
    }
}

/// Which policies are to be asked again in a write: as upstream, all that were
/// asked and say `IfNeeded`, whoever has changed the object.
#[derive(Debug, Default)]
pub(crate) struct PolicyReinvocation {
    pub(crate) again: BTreeSet<String>,
}

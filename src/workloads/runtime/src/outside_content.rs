//! What other API servers keep in a namespace: its controller cannot see that
//! in the store, and has it deleted and waits for it.

use std::collections::{BTreeMap, BTreeSet};

/// What other API servers still had in a namespace when they were asked.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OutsideContent {
    /// Number of objects by resource, as in `widgets.example.com`.
    pub counts: BTreeMap<String, usize>,
    /// Number of objects by finalizer.
    pub finalizers: BTreeMap<String, usize>,
    /// Groups with their version, as in `example.com/v1`, of which nobody says
    /// what is in them.
    pub undiscovered: BTreeSet<String>,
    /// Why something could not be deleted.
    pub failures: BTreeSet<String>,
}

impl OutsideContent {
    /// Whether the namespace has to wait for nothing of it.
    #[must_use]
    pub fn is_done(&self) -> bool {
        *self == Self::default()
    }
}

/// Who asks other API servers.
pub trait OutsideNamespaces: Send + Sync {
    /// Has deleted what they keep in a namespace that is being deleted, and says
    /// what is left. `None` while they are being asked: look again soon.
    fn clear(&self, namespace: &str, uid: &str) -> Option<OutsideContent>;
}

/// For clusters without other API servers.
pub struct NothingOutside;

impl OutsideNamespaces for NothingOutside {
    fn clear(&self, _: &str, _: &str) -> Option<OutsideContent> {
        Some(OutsideContent::default())
    }
}

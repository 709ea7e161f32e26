//! The responses of conversion webhooks, kept between the plans of one request.

use std::sync::Arc;

use barque_api::Object;
use barque_api::crd::Definition;
use parking_lot::Mutex;

/// A conversion that a plan needs.
#[derive(Clone)]
pub(crate) struct Wanted {
    pub definition: Arc<Definition>,
    pub object: Object,
    pub api_version: String,
}

#[derive(Default)]
pub(crate) struct State {
    /// Objects without volatile metadata, wanted version, and the result.
    pub answers: Vec<(Object, String, Object)>,
    pub wanted: Option<Wanted>,
}

/// What webhooks have answered for one request.
#[derive(Clone, Default)]
pub struct Memo(pub(crate) Arc<Mutex<State>>);

impl std::fmt::Debug for Memo {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Memo")
    }
}

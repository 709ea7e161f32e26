//! The part of a Pod's volumes that needs the engine.

pub(super) mod adapt;
pub(super) mod populate;
pub(crate) mod support;

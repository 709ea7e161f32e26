//! Field selectors, which depend on the kind, and the label selectors of
//! [`barque_model::selector`].
//!
//! Syntax and texts: `k8s.io/apimachinery/pkg/fields`.

mod field;

pub use barque_model::selector::*;
pub use field::{FieldRequirement, FieldSelector};

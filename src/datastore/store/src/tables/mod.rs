//! Internal records: typed values that the store holds beside the objects of the API, which does not serve them.
//!
//! [`registry`] lists every table, and is the only place that can make a [`Schema`]. The module that owns a
//! table pairs its schema with a type, as a [`Table`]. Records have no namespace, because the namespace
//! controller would wait for them.

mod members;
pub mod registry;
mod schema;
mod table;
#[cfg(test)]
mod tests;

pub use members::{COUNTERS, Counter, MEMBERS, Member, NEXT_MEMBER, Stage, is_removed};
pub use schema::{ChargedTo, OnRestore, Schema};
pub use table::{DecodeError, Table};

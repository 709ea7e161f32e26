//! Targets by the crate that they try.

pub mod api;
pub mod cel;
pub mod compose;
pub mod http;
pub mod images;
pub mod peers;
pub mod store;

//! Node pressure apart from any runtime: its signals, and what Pod workers must know of it.

pub mod control;
pub mod sensors;

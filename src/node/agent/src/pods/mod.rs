//! One Pod: what it should be, what is seen of it, and what to do next. All of
//! it is pure; the runtimes are the shells around it.

pub mod admission;
pub mod allocation;
pub mod backoff;
pub(crate) mod compose;
pub mod decide;
pub mod env;
pub mod env_file;
pub mod expand;
pub mod files;
pub(crate) mod history;
pub(crate) mod interruption;
pub mod logged;
pub mod messages;
pub mod model;
pub(crate) mod named_user;
pub(crate) mod node_volumes;
pub mod ports;
pub mod probes;
pub mod qos;
pub(crate) mod redact;
pub mod registry;
mod restart;
pub(crate) mod resume;
pub mod status;
pub mod sysctls;
#[cfg(test)]
pub(crate) mod testing;

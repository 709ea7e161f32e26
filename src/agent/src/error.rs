//! Why an agent stops by itself.

pub use barque_settings::AgentError;

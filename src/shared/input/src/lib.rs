//! What all readers of user-written files share: text encodings, YAML syntax, and
//! errors that name an option. `barque-config` builds its file reader on these.

mod problem;
pub mod text;
pub mod yaml;

pub use problem::{Problem, from_value};

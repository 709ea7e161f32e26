//! Commands that the program tells its user to run. They get the connection options of the one that was typed,
//! because they would otherwise act on the current context.
//!
//! The client's own command is a [`Remedy`]. Masters cannot know how the reader reaches the cluster, and send their
//! commands inside sentences, so their text goes through [`relayed`].

mod command;
mod command_line;
mod relay;
mod sentence;

pub use self::command::Remedy;
pub use self::command_line::{for_cluster, quoted, remember, repeated, without_connection};
pub use self::relay::{relayed, relayed_error};
pub use self::sentence::Sentence;

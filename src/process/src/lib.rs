//! What a Barque process needs from the operating system: atomic file writes, pid
//! files, external programs and shutdown signals.

pub mod errors;
pub mod files;
pub mod parent;
pub mod pidfile;
pub mod program;
pub mod run;
pub mod shutdown;

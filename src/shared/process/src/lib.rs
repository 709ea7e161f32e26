//! What a Barque process needs from the operating system: atomic file writes, pid
//! files, external programs, shutdown signals, standard output, and a tick for periodic checks.

pub mod blocking;
pub mod errors;
pub mod files;
pub mod inherited;
pub mod journal;
pub mod parent;
pub mod pidfile;
pub mod program;
pub mod run;
pub mod shares;
pub mod shutdown;
pub mod stdout;
pub mod tick;

//! Replaces this process by a program, for an upgrade or a restart.

use std::ffi::{CString, OsString};
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

/// Executes `program` with this process's arguments. Returns only if that fails.
///
/// `std::process::Command::exec` would first restore the default action of SIGPIPE. Another thread that then
/// wrote to a closed connection would kill the process, without a word, instead of letting it restart.
pub fn exec(program: &Path) -> io::Error {
    let all = [OsString::from(program)].into_iter().chain(std::env::args_os().skip(1));
    match all.map(|argument| CString::new(argument.into_vec())).collect::<Result<Vec<CString>, _>>() {
        Ok(arguments) => {
            let Err(error) = nix::unistd::execv(&arguments[0], &arguments);
            error.into()
        }
        Err(error) => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use nix::sys::signal::{Signal, raise};

    use super::*;

    /// Keeps out a master that dies between its stop and its restart.
    #[test]
    fn a_closed_connection_kills_no_process_that_has_begun_to_exec() {
        assert_eq!(exec(Path::new("/nonexistent/barque")).kind(), io::ErrorKind::NotFound);
        raise(Signal::SIGPIPE).unwrap();
    }
}

//! Undoes what a process has inherited from whoever started it.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use nix::sys::signal::SigSet;
use nix::sys::stat::{Mode, umask};

/// cron and `su` leave these out of `PATH`. They hold `nft`, `iptables` and `mkfs`.
const SYSTEM_DIRECTORIES: [&str; 2] = ["/usr/sbin", "/sbin"];

/// Call it before any thread starts. Containers of any user read files that the agent makes.
pub fn reset_umask() {
    umask(Mode::from_bits_truncate(0o022));
}

/// Call it before any thread starts. With SIGTERM blocked, a daemon would never stop.
pub fn unblock_signals() -> std::io::Result<()> {
    Ok(SigSet::empty().thread_set_mask()?)
}

/// `PATH` with the system's directories at its end; `None` if it has them.
pub(crate) fn completed_path(path: Option<&OsStr>) -> Option<OsString> {
    let mut directories: Vec<PathBuf> = std::env::split_paths(path.unwrap_or(OsStr::new("/usr/bin:/bin"))).collect();
    if directories.contains(&PathBuf::from(SYSTEM_DIRECTORIES[0])) {
        return None;
    }
    directories.extend(SYSTEM_DIRECTORIES.map(PathBuf::from));
    std::env::join_paths(directories).ok()
}

/// Whether [`crate::run`] would find a program of this name.
pub fn has_program(name: &str) -> bool {
    let own = std::env::var_os("PATH");
    let path = completed_path(own.as_deref()).or(own);
    path.is_some_and(|path| std::env::split_paths(&path).any(|directory| directory.join(name).is_file()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_users_directories_come_first() {
        assert_eq!(completed_path(Some(OsStr::new("/opt:/bin"))).unwrap(), "/opt:/bin:/usr/sbin:/sbin");
        assert_eq!(completed_path(None).unwrap(), "/usr/bin:/bin:/usr/sbin:/sbin");
        assert_eq!(completed_path(Some(OsStr::new("/usr/sbin:/bin"))), None);
    }
}

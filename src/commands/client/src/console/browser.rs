//! Opens the login link. Every local user can read a command line, so the browser is
//! given a private file that redirects to the link.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use barque_process::run::SpawnUnbounded as _;
use tempfile::NamedTempFile;
use tokio::process::Command;

const SNAP_BROWSERS: [&str; 2] = ["firefox", "chromium"];

const OPENER: &str = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };

/// Starts `$BROWSER` or the system's opener. The file is removed when the result is dropped.
pub fn open(link: &str) -> io::Result<NamedTempFile> {
    let mut file = create_file(Path::new("/snap/bin"), std::env::home_dir())?;
    writeln!(file, r#"<!doctype html><meta http-equiv="refresh" content="0;url={}">"#, link.replace('&', "&amp;"))?;
    let program = std::env::var_os("BROWSER").filter(|name| !name.is_empty()).unwrap_or_else(|| OPENER.into());
    // In a process group of its own, or Ctrl-C would close the browser too.
    Command::new(program)
        .arg(file.path())
        .process_group(0)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn_unbounded()?;
    Ok(file)
}

/// A snap has its own `/tmp`, but can read those files in the home directory that are not hidden.
fn create_file(snaps: &Path, home: Option<PathBuf>) -> io::Result<NamedTempFile> {
    let mut builder = tempfile::Builder::new();
    builder.prefix("barque-console-").suffix(".html");
    match home.filter(|_| SNAP_BROWSERS.iter().any(|name| snaps.join(name).exists())) {
        Some(home) => builder.tempfile_in(home).or_else(|_| builder.tempfile()),
        None => builder.tempfile(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_in_the_home_directory_only_for_a_snap() {
        let (snaps, home) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let is_in = |home: &Path| create_file(snaps.path(), Some(home.to_owned())).unwrap().path().starts_with(home);
        assert!(!is_in(home.path()));
        std::fs::write(snaps.path().join("firefox"), "").unwrap();
        assert!(is_in(home.path()));
        assert!(!is_in(&home.path().join("missing")));
    }
}

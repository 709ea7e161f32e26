//! Opens the login link. Every local user can read a command line, so the browser is
//! given a private file that redirects to the link.

use std::io::{self, Write};
use std::process::Stdio;

use barque_process::run::SpawnUnbounded as _;
use tempfile::NamedTempFile;
use tokio::process::Command;

/// Starts `$BROWSER` or `xdg-open`. The file is removed when the result is dropped.
pub fn open(link: &str) -> io::Result<NamedTempFile> {
    let mut file = tempfile::Builder::new().prefix("barque-console-").suffix(".html").tempfile()?;
    writeln!(file, r#"<!doctype html><meta http-equiv="refresh" content="0;url={}">"#, link.replace('&', "&amp;"))?;
    let program = std::env::var_os("BROWSER").filter(|name| !name.is_empty()).unwrap_or_else(|| "xdg-open".into());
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

//! Gives lines on standard error a priority when that is systemd's journal.
//!
//! journald takes a line's priority from a prefix such as `<4>`, see sd-daemon(3). Units need no option for it.

use std::io::{self, Write as _};
use std::os::fd::AsFd;
use std::sync::LazyLock;

/// Below journald's default `LineMax` of 48 KiB, after which it begins a new line by itself.
const MAX_LINE_BYTES: usize = 48 * 1024 - 8;

/// The levels of syslog(3) that Barque uses.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs, reason = "syslog's names")]
pub enum Priority {
    Critical = 2,
    Error = 3,
    Warning = 4,
    Info = 6,
    Debug = 7,
}

/// Whether standard error is the journal.
pub fn is_connected() -> bool {
    static IS_CONNECTED: LazyLock<bool> =
        LazyLock::new(|| std::env::var("JOURNAL_STREAM").is_ok_and(|stream| is_stream(io::stderr(), &stream)));
    *IS_CONNECTED
}

/// A child inherits the variable even if its output is redirected, see systemd.exec(5).
fn is_stream(file: impl AsFd, stream: &str) -> bool {
    nix::sys::stat::fstat(file).is_ok_and(|it| stream == format!("{}:{}", it.st_dev, it.st_ino))
}

/// Writes whole lines to standard error. Anywhere but in the journal they are unchanged.
pub fn write(priority: Priority, lines: &[u8]) -> io::Result<()> {
    if is_connected() { io::stderr().write_all(&prefixed(priority, lines)) } else { io::stderr().write_all(lines) }
}

/// As [`errln!`](crate::errln), with a priority. For what a service says outside its log.
pub fn print(priority: Priority, message: &str) {
    let _ = write(priority, format!("{message}\n").as_bytes());
}

/// Puts the prefix wherever journald begins a line, so that quoted text cannot choose a priority.
fn prefixed(priority: Priority, text: &[u8]) -> Vec<u8> {
    let mut output = Vec::new();
    for line in text.split(|byte| matches!(byte, b'\n' | b'\0')).flat_map(|line| line.chunks(MAX_LINE_BYTES)) {
        output.extend([b'<', b'0' + priority as u8, b'>']);
        output.extend(line);
        output.push(b'\n');
    }
    output
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn every_line_has_the_priority_of_its_message() {
        let warning = |text: &str| String::from_utf8(prefixed(Priority::Warning, text.as_bytes())).unwrap();
        assert_eq!(warning("{\"level\":\"WARN\"}\n"), "<4>{\"level\":\"WARN\"}\n");
        assert_eq!(warning("a\n\n<0>b\0<1>c\n"), "<4>a\n<4><0>b\n<4><1>c\n");
        let long = "x".repeat(MAX_LINE_BYTES);
        assert_eq!(warning(&format!("{long}<0>y\n")), format!("<4>{long}\n<4><0>y\n"));
    }

    #[test]
    fn redirected_output_is_not_the_journal() {
        let (journal, other) = (tempfile::tempfile().unwrap(), tempfile::tempfile().unwrap());
        let metadata = journal.metadata().unwrap();
        let stream = format!("{}:{}", metadata.dev(), metadata.ino());
        assert!(is_stream(&journal, &stream));
        assert!(!is_stream(&other, &stream) && !is_stream(&journal, ""));
    }
}

//! Standard output and error for commands. `println!` panics once the reader has gone, as `head` does, and
//! would abandon an operation half-way. These macros drop the text, and remember the failure.

use std::fmt;
use std::io::{self, Write as _};
use std::sync::OnceLock;

static FAILURE: OnceLock<io::Error> = OnceLock::new();

/// Writes and flushes.
pub fn write(text: fmt::Arguments<'_>) {
    let mut stdout = io::stdout().lock();
    if let Err(error) = stdout.write_fmt(text).and_then(|()| stdout.flush()) {
        let _ = FAILURE.set(error);
    }
}

/// The error of the first [`write()`] that failed.
pub fn failure() -> Option<&'static io::Error> {
    FAILURE.get()
}

/// As `print!`, but never panics.
#[macro_export]
macro_rules! out {
    ($($argument:tt)+) => { $crate::stdout::write(format_args!($($argument)+)) };
}

/// As `println!`, but never panics.
#[macro_export]
macro_rules! outln {
    ($($argument:tt)+) => { $crate::stdout::write(format_args!("{}\n", format_args!($($argument)+))) };
}

/// For [`err!`](crate::err). A failure has nowhere to be reported.
pub fn write_error(text: fmt::Arguments<'_>) {
    let _ = io::stderr().write_fmt(text);
}

/// As `eprint!`, but never panics.
#[macro_export]
macro_rules! err {
    ($($argument:tt)+) => { $crate::stdout::write_error(format_args!($($argument)+)) };
}

/// As `eprintln!`, but never panics.
#[macro_export]
macro_rules! errln {
    ($($argument:tt)+) => { $crate::err!("{}\n", format_args!($($argument)+)) };
}

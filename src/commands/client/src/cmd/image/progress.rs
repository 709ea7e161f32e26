//! Progress on standard error: one rewritten line on a terminal, and otherwise a line now and then.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use barque_process::{err, errln};
use tokio::time::Instant;

const LOG_PERIOD: Duration = Duration::from_secs(3);

pub struct Progress {
    subject: String,
    is_terminal: bool,
    logged: Instant,
}

impl Progress {
    pub fn new(subject: String) -> Self {
        Self { subject, is_terminal: io::stderr().is_terminal(), logged: Instant::now() }
    }

    pub fn show(&mut self, text: &str) {
        let line = format!("{}: {text}", self.subject).replace(char::is_control, " ");
        if self.is_terminal {
            // Wrapping is off meanwhile, because a wrapped line could not be rewritten.
            err!("\r\x1b[K\x1b[?7l{line}\x1b[?7h");
        } else if self.logged.elapsed() >= LOG_PERIOD {
            self.logged = Instant::now();
            errln!("{line}");
        }
    }

    /// Makes room for other output.
    pub fn clear(&self) {
        if self.is_terminal {
            err!("\r\x1b[K");
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}

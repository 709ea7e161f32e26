//! The user's terminal while a container has it, and the signals after which it must be restored.

use std::io;
use std::process::{Command, Stdio};
use std::time::Duration;

use barque_process::errln;
use barque_process::run::Run;
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

const STTY_TIMEOUT: Duration = Duration::from_secs(10);

/// It blocks, so that no signal cancels it half-way.
fn stty(arguments: &[&str]) -> io::Result<String> {
    let mut command = Command::new("stty");
    let run = Run::new(command.args(arguments), STTY_TIMEOUT).stdio(Stdio::inherit(), Stdio::piped(), Stdio::piped());
    run.output_blocking().map_err(|error| io::Error::other(format!("stty: {}", error.message())))
}

/// While it lives, every key goes to the container, Ctrl-C too.
pub struct RawMode {
    saved: String,
}

impl RawMode {
    pub fn enter() -> io::Result<Self> {
        let mode = Self { saved: stty(&["-g"])? };
        stty(&["raw", "-echo", "-iexten"])?;
        Ok(mode)
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        if let Err(error) = stty(&[self.saved.trim()]) {
            errln!("Warning: cannot restore the terminal; run `reset`: {error}");
        }
    }
}

/// As a resize message has it. A serial line has no size.
pub fn size() -> Option<Value> {
    let text = stty(&["size"]).ok()?;
    let mut numbers = text.split_whitespace().map(|number| number.parse::<u16>().ok().filter(|it| *it > 0));
    let (rows, columns) = (numbers.next()??, numbers.next()??);
    Some(json!({"Width": columns, "Height": rows}))
}

/// Catches the signals that would end the process, from this call on. Gives the exit code that a shell reports for one.
pub fn interruption() -> io::Result<impl Future<Output = u8>> {
    let mut waits = Vec::new();
    for kind in [SignalKind::hangup(), SignalKind::interrupt(), SignalKind::quit(), SignalKind::terminate()] {
        if !is_ignored(kind) {
            let mut signals = signal(kind)?;
            waits.push(async move {
                signals.recv().await;
                128 + kind.as_raw_value() as u8
            });
        }
    }
    Ok(async move {
        if waits.is_empty() {
            return std::future::pending().await;
        }
        futures::future::select_all(waits.into_iter().map(Box::pin)).await.0
    })
}

/// As SIGHUP is under `nohup`.
fn is_ignored(kind: SignalKind) -> bool {
    std::fs::read_to_string("/proc/self/status").is_ok_and(|status| {
        let mask = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
        mask.is_some_and(|mask| mask & (1 << (kind.as_raw_value() - 1)) != 0)
    })
}

//! The user's terminal while a container has it, and the signals after which it must be restored.

use std::io;
use std::process::{Command, Stdio};
use std::time::Duration;

use barque_process::errln;
use barque_process::run::Run;
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

const TIMEOUT: Duration = Duration::from_secs(10);

/// It blocks, so that no signal cancels it half-way.
fn stty(arguments: &[&str]) -> io::Result<String> {
    let mut command = Command::new("stty");
    let run = Run::new(command.args(arguments), TIMEOUT).stdio(Stdio::inherit(), Stdio::piped(), Stdio::piped());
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
    let kinds = [SignalKind::hangup(), SignalKind::interrupt(), SignalKind::quit(), SignalKind::terminate()];
    let ignored = ignored(&mut Command::new("/bin/sh"), &kinds);
    for kind in kinds {
        if !ignored.contains(&kind.as_raw_value()) {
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

/// The numbers of the signals that this process ignores, as it does SIGHUP under `nohup`.
///
/// macOS has no `/proc` to ask, and `sigaction` is unsafe. But a shell inherits what is ignored, and cannot trap it.
fn ignored(shell: &mut Command, kinds: &[SignalKind]) -> Vec<i32> {
    const SCRIPT: &str = r#"for n; do caught=; trap caught=1 "$n"; kill "-$n" $$; [ -n "$caught" ] || echo "$n"; done"#;
    shell.args(["-c", SCRIPT, "sh"]).args(kinds.iter().map(|kind| kind.as_raw_value().to_string()));
    // Without a shell, all are caught.
    let Ok(numbers) = Run::new(shell, TIMEOUT).output_blocking() else { return Vec::new() };
    numbers.lines().filter_map(|number| number.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_that_nohup_ignores_is_told_from_one_that_it_does_not() {
        let kinds = [SignalKind::hangup(), SignalKind::terminate()];
        assert_eq!(ignored(Command::new("nohup").arg("/bin/sh"), &kinds), [SignalKind::hangup().as_raw_value()]);
    }
}

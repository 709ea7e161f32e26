//! Makes something slow by pausing it again and again.

use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::fault::FaultError;

const PAUSED: Duration = Duration::from_millis(80);
const RUNNING: Duration = Duration::from_millis(20);

/// Throttling in progress. Dropping it ends it too, without waiting.
pub struct Throttle {
    stop: Sender<()>,
    thread: JoinHandle<Result<(), FaultError>>,
}

impl Throttle {
    /// Begins with victims that are paused, and ends with victims that run.
    pub fn start(set_paused: impl Fn(bool) -> Result<(), FaultError> + Send + 'static) -> Self {
        let (stop, stopped) = mpsc::channel();
        let stops_within = move |time: Duration| stopped.recv_timeout(time) != Err(RecvTimeoutError::Timeout);
        let thread = std::thread::spawn(move || {
            loop {
                let stops = stops_within(PAUSED);
                set_paused(false)?;
                if stops || stops_within(RUNNING) {
                    return Ok(());
                }
                if let Err(error) = set_paused(true) {
                    // One of them is gone; the others must not stay paused.
                    let _ = set_paused(false);
                    return Err(error);
                }
            }
        });
        Self { stop, thread }
    }

    /// Waits until the victims run. After an error some may still be paused.
    pub fn end(self) -> Result<(), FaultError> {
        drop(self.stop);
        self.thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

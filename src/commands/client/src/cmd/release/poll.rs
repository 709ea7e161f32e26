//! How the commands about a release wait: `while poll.again().await { .. }`, followed by the timeout's error.

use std::time::Duration;

use barque_admin::pace::Pace;
use tokio::time::Instant;

pub struct Poll {
    pub timeout: Duration,
    started: Instant,
    /// `None` before the first round.
    pace: Option<Pace>,
    is_extended: bool,
    shown: Vec<String>,
}

impl Poll {
    pub fn new(timeout: Duration) -> Self {
        Self { timeout, started: Instant::now(), pace: None, is_extended: true, shown: Vec::new() }
    }

    /// Waits for the next round; false after the timeout. The first round always comes, and at once.
    pub async fn again(&mut self) -> bool {
        if !std::mem::take(&mut self.is_extended) && self.elapsed() >= self.timeout {
            return false;
        }
        match &mut self.pace {
            Some(pace) => pace.pause().await,
            None => self.pace = Some(Pace::quick()),
        }
        true
    }

    /// Allows one more round, even after the timeout.
    pub fn extend(&mut self) {
        self.is_extended = true;
    }

    /// Counts the timeout from now.
    pub fn restart(&mut self) {
        self.started = Instant::now();
    }

    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Prints the lines of progress that the previous call did not have.
    pub fn show(&mut self, lines: Vec<String>, print: impl Fn(&str)) {
        for line in lines.iter().filter(|line| !self.shown.contains(*line)) {
            print(line);
        }
        self.shown = lines;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_first_round_and_an_extension_ignore_the_timeout() {
        let mut poll = Poll::new(Duration::ZERO);
        assert_eq!([poll.again().await, poll.again().await], [true, false]);
        poll.extend();
        assert_eq!([poll.again().await, poll.again().await], [true, false]);
    }
}

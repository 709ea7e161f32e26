//! Open-loop load: requests are due at a rate, whatever becomes of those before.
//! Each is sent by the next client that is free, so there must be more clients
//! than the servers keep waiting. What the machine cannot send in time is sent
//! as soon as it can, and the rate that was reached is part of the result.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use serde::Serialize;
use tokio::time::Instant;

use crate::kube::is_refusal;
use crate::measure::{Caller, WARM_UP};

/// Connections opened at once: thousands of handshakes would run out of time.
const OPENED_AT_ONCE: usize = 256;

/// What became of the requests.
#[derive(Debug, Default, PartialEq, Serialize)]
pub struct Tally {
    /// Sent in the measured time.
    pub offered: u64,
    /// Carried out and answered in it.
    pub done: u64,
    /// Turned away in it.
    pub refused: u64,
    /// Neither, at any time.
    pub failed: u64,
    /// The first of those.
    pub first_failure: Option<String>,
}

impl Tally {
    fn note(&mut self, result: Result<(), String>, call: Range<Instant>, measured: &Range<Instant>) {
        self.offered += u64::from(measured.contains(&call.start));
        let in_time = u64::from(measured.contains(&call.end));
        match result {
            Ok(()) => self.done += in_time,
            Err(reason) if is_refusal(&reason) => self.refused += in_time,
            Err(reason) => {
                self.failed += 1;
                self.first_failure.get_or_insert(reason);
            }
        }
    }

    fn and(self, other: Self) -> Self {
        Self {
            offered: self.offered + other.offered,
            done: self.done + other.done,
            refused: self.refused + other.refused,
            failed: self.failed + other.failed,
            first_failure: self.first_failure.or(other.first_failure),
        }
    }
}

/// A count of a [`Tally`] over that time, as a rate.
pub fn per_second(count: u64, time: Duration) -> f64 {
    count as f64 / time.mul_f64(1.0 - WARM_UP).as_secs_f64()
}

/// Offers `rate` requests a second for a time. No client gives up.
pub async fn run<C: Caller>(
    clients: usize,
    rate: f64,
    time: Duration,
    make: impl Fn(usize) -> C,
) -> Result<Tally, String> {
    let mut callers: Vec<C> = Vec::with_capacity(clients);
    while callers.len() < clients {
        // The first call opens the connection.
        let mut more: Vec<C> = (callers.len()..clients).take(OPENED_AT_ONCE).map(&make).collect();
        let opened = join_all(more.iter_mut().map(|caller| caller.call(0))).await;
        if let Some(reason) = opened.into_iter().filter_map(Result::err).find(|reason| !is_refusal(reason)) {
            return Err(format!("one of {clients} clients cannot begin: {reason}"));
        }
        callers.append(&mut more);
    }
    let (zero, taken) = (Instant::now(), Arc::new(AtomicU64::new(0)));
    let working = callers.into_iter().map(|caller| tokio::spawn(offer(caller, Arc::clone(&taken), rate, zero, time)));
    let mut tally = Tally::default();
    for outcome in join_all(working).await {
        tally = tally.and(outcome.map_err(|error| error.to_string())?);
    }
    Ok(tally)
}

/// One client: takes the next request that nobody has, and sends it when it is due.
async fn offer<C: Caller>(mut caller: C, taken: Arc<AtomicU64>, rate: f64, zero: Instant, time: Duration) -> Tally {
    let measured = zero + time.mul_f64(WARM_UP)..zero + time;
    let mut tally = Tally::default();
    loop {
        let number = taken.fetch_add(1, Ordering::Relaxed) + 1;
        let (due, now) = (zero + Duration::from_secs_f64(number as f64 / rate), Instant::now());
        if due.max(now) >= measured.end {
            return tally;
        }
        if due > now {
            tokio::time::sleep_until(due).await;
        }
        let sent = Instant::now();
        let result = caller.call(number).await;
        tally.note(result, sent..Instant::now(), &measured);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_carried_out_in_time_is_goodput() {
        let (zero, mut tally) = (Instant::now(), Tally::default());
        let at = |micros: u64| zero + Duration::from_micros(micros);
        let calls = [
            (0, 5, Ok(())),
            (5, 20, Ok(())),
            (20, 30, Err("429 too many")),
            (30, 900, Ok(())),
            (40, 900, Err("504 too late")),
        ];
        for (sent, answered, result) in calls {
            tally.note(result.map_err(str::to_owned), at(sent)..at(answered), &(at(10)..at(100)));
        }
        let first_failure = Some("504 too late".to_owned());
        assert_eq!(Tally::default().and(tally), Tally { offered: 3, done: 1, refused: 1, failed: 1, first_failure });
    }
}

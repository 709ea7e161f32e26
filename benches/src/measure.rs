//! Closed-loop load: each client sends its next request when it has the
//! answer to the last.

use std::future::Future;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tokio::time::Instant;

use crate::work::{Cost, Usage};

/// Part of the time that is thrown away at the beginning.
pub const WARM_UP: f64 = 0.15;
/// Errors in a row after which a client gives up.
const MAX_ERRORS_IN_A_ROW: u32 = 100;

/// One measurement.
#[derive(Debug, Clone, Serialize)]
pub struct Sample {
    /// Answered requests a second.
    pub per_second: f64,
    /// Median latency, in microseconds.
    pub p50_us: u64,
    /// 99th percentile of the latency, in microseconds.
    pub p99_us: u64,
    /// Answered requests.
    pub count: usize,
    /// The same with those at the beginning, which are not measured.
    pub answered: u64,
    /// What each of them has cost the servers, where that is known.
    pub cost: Option<Cost>,
    /// Requests that failed.
    pub errors: u64,
    /// The first failure.
    pub first_error: Option<String>,
}

/// Value at a quantile of sorted values; 0 of none.
pub fn quantile(sorted: &[u64], quantile: f64) -> u64 {
    let last = sorted.len().saturating_sub(1);
    sorted.get((last as f64 * quantile).round() as usize).copied().unwrap_or(0)
}

/// The middle one.
pub fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<_> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    match values.len() {
        0 => 0.0,
        n if n % 2 == 1 => values[n / 2],
        n => f64::midpoint(values[n / 2 - 1], values[n / 2]),
    }
}

/// One client of a closed loop. It owns its connection and its buffers.
pub trait Caller: Send + 'static {
    /// Makes the call of this number and checks the answer.
    fn call(&mut self, number: u64) -> impl Future<Output = Result<(), String>> + Send;
}

/// As [`closed_loop`], and notes what the servers, these processes, did for it.
pub async fn costly_loop<C: Caller>(
    servers: &[u32],
    clients: usize,
    time: Duration,
    make: impl Fn(usize) -> C,
) -> Sample {
    let before = Usage::of(servers);
    let mut sample = closed_loop(clients, time, make).await;
    sample.cost = (!servers.is_empty()).then(|| Usage::of(servers).since(&before, sample.answered));
    sample
}

/// Notes the latency of a call; whether it counts for the rate. One that is
/// answered after the end does not, but its latency may be the longest.
fn note(latencies: &mut Vec<u64>, call: Range<Instant>, measured: Range<Instant>) -> bool {
    if call.end >= measured.start {
        latencies.push((call.end - call.start).as_micros() as u64);
    }
    measured.contains(&call.end)
}

/// Runs `clients` workers for a time. `make` gives each worker its caller.
pub async fn closed_loop<C: Caller>(clients: usize, time: Duration, make: impl Fn(usize) -> C) -> Sample {
    let barrier = Arc::new(tokio::sync::Barrier::new(clients));
    let workers: Vec<_> = (0..clients)
        .map(|worker| {
            let (mut caller, barrier) = (make(worker), barrier.clone());
            tokio::spawn(async move {
                // The first call opens the connection and counts only if it fails.
                let opened = caller.call(0).await;
                barrier.wait().await;
                let begin = Instant::now() + time.mul_f64(WARM_UP);
                let end = Instant::now() + time;
                let (mut latencies, mut errors, mut first) = (Vec::new(), u64::from(opened.is_err()), opened.err());
                let (mut in_a_row, mut answered, mut count) = (0, 0_u64, 0_usize);
                let mut now = Instant::now();
                for number in 1.. {
                    let start = now;
                    if start >= end || in_a_row >= MAX_ERRORS_IN_A_ROW {
                        break;
                    }
                    let result = caller.call(number).await;
                    now = Instant::now();
                    match result {
                        Ok(()) => {
                            in_a_row = 0;
                            answered += 1;
                            count += usize::from(note(&mut latencies, start..now, begin..end));
                        }
                        Err(reason) => {
                            in_a_row += 1;
                            errors += 1;
                            first.get_or_insert(reason);
                        }
                    }
                }
                (latencies, errors, first, answered, count)
            })
        })
        .collect();
    let (mut latencies, mut errors, mut first_error, mut answered, mut count) = (Vec::new(), 0, None, 0, 0_usize);
    for worker in workers {
        let (more, failed, first, all, in_time) = worker.await.expect("a worker does not panic");
        latencies.extend(more);
        errors += failed;
        answered += all;
        count += in_time;
        first_error = first_error.or(first);
    }
    latencies.sort_unstable();
    Sample {
        per_second: count as f64 / time.mul_f64(1.0 - WARM_UP).as_secs_f64(),
        p50_us: quantile(&latencies, 0.5),
        p99_us: quantile(&latencies, 0.99),
        count,
        answered,
        cost: None,
        errors,
        first_error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_and_medians() {
        let values: Vec<u64> = (1..=101).collect();
        assert_eq!((quantile(&values, 0.5), quantile(&values, 0.99), quantile(&values, 1.0)), (51, 100, 101));
        assert_eq!(quantile(&[], 0.5), 0);
        assert!((median([3.0, 1.0, 2.0]) - 2.0).abs() < f64::EPSILON);
        assert!((median([4.0, 1.0]) - 2.5).abs() < f64::EPSILON);
    }

    struct Alternating;

    impl Caller for Alternating {
        async fn call(&mut self, number: u64) -> Result<(), String> {
            tokio::time::sleep(Duration::from_millis(2)).await;
            if number % 2 == 1 { Err("planned".to_owned()) } else { Ok(()) }
        }
    }

    struct Failing;

    impl Caller for Failing {
        fn call(&mut self, _: u64) -> impl Future<Output = Result<(), String>> + Send {
            std::future::ready(Err("always".to_owned()))
        }
    }

    #[tokio::test]
    async fn answers_and_errors_are_told_apart() {
        // A busy machine may stand still for all of a short measurement.
        let mut time = Duration::from_millis(300);
        let sample = loop {
            let sample = closed_loop(2, time, |_| Alternating).await;
            if sample.count > 0 || time > Duration::from_secs(10) {
                break sample;
            }
            time *= 4;
        };
        assert!(sample.count > 0 && sample.errors > 0, "{sample:?}");
        assert!(sample.p50_us >= 2_000 && sample.p99_us >= sample.p50_us, "{sample:?}");
        assert_eq!(sample.first_error.as_deref(), Some("planned"));
        // A worker whose every call fails gives up instead of spinning.
        let sample = closed_loop(1, Duration::from_hours(1), |_| Failing).await;
        assert_eq!((sample.count, sample.errors), (0, 1 + u64::from(MAX_ERRORS_IN_A_ROW)));
    }

    /// Keeps out a good p99 of servers that have stopped answering.
    #[test]
    fn a_stall_that_outlasts_the_measurement_shows_in_the_latency() {
        let (zero, mut latencies) = (Instant::now(), Vec::new());
        let at = |micros: u64| zero + Duration::from_micros(micros);
        let calls = [(0, 5), (5, 20), (20, 900)];
        let counted = calls.map(|(sent, answered)| note(&mut latencies, at(sent)..at(answered), at(10)..at(100)));
        assert_eq!((counted, latencies), ([false, true, false], vec![15, 880]));
    }
}

//! Fan-out: how fast a write reaches many watchers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use serde::Serialize;
use serde_json::json;
use tokio::time::{Instant, MissedTickBehavior};

use crate::kube::{Operation, Targets, measure, namespace};
use crate::measure::{Sample, quantile};

/// Marks the time at which the write was sent, in microseconds from the
/// beginning of the measurement.
const MARK: &[u8] = b"\"sent\":\"";

/// When a write was sent, and when its answer or its event came, in microseconds
/// from the beginning of the measurement.
#[derive(Debug, Clone, Copy)]
struct Trip {
    sent: u64,
    came: u64,
}

/// How long each took, sorted.
fn durations(trips: &[Trip]) -> Vec<u64> {
    let mut durations: Vec<u64> = trips.iter().map(|trip| trip.came.saturating_sub(trip.sent)).collect();
    durations.sort_unstable();
    durations
}

/// How much later than its write's answer each event came, sorted. The answers
/// are in the order of sending.
fn lags(events: &[Trip], answers: &[Trip]) -> Vec<u64> {
    let lag = |event: &Trip| {
        let at = answers.binary_search_by_key(&event.sent, |answer| answer.sent).ok()?;
        Some(event.came.saturating_sub(answers[at].came))
    };
    let mut lags: Vec<u64> = events.iter().filter_map(lag).collect();
    lags.sort_unstable();
    lags
}

/// The result.
#[derive(Debug, Serialize)]
pub struct FanOut {
    watchers: usize,
    servers: usize,
    writes_per_second: f64,
    deliveries_per_second: f64,
    /// From sending the write to receiving the event.
    p50_ms: f64,
    pub p99_ms: f64,
    /// From the write's answer to receiving the event; 0 where that came first.
    pub after_answer_p99_ms: f64,
    /// From sending the write to its answer.
    write_p99_ms: f64,
    deliveries: u64,
    /// Writes × watchers − deliveries: must be 0.
    pub missing: i64,
    /// Creates in another namespace meanwhile.
    pub load: Option<Sample>,
}

impl std::fmt::Display for FanOut {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "watch          {:>4} watchers on {} servers: {:.0} writes/s, {:.0} deliveries/s, p50 {:.2} ms, p99 {:.2} ms (the write {:.2} ms, after its answer {:.2} ms), {} missing",
            self.watchers,
            self.servers,
            self.writes_per_second,
            self.deliveries_per_second,
            self.p50_ms,
            self.p99_ms,
            self.write_p99_ms,
            self.after_answer_p99_ms,
            self.missing
        )?;
        let Some(load) = &self.load else { return Ok(()) };
        write!(f, "; beside {:.0} creates/s, {} errors", load.per_second, load.errors)
    }
}

/// Writes at a rate with that many watchers, while so many other `writers`
/// create as fast as they can in another namespace.
pub async fn run(
    targets: &Targets,
    watchers: usize,
    rate: u32,
    writers: usize,
    time: Duration,
    bytes: usize,
) -> Result<FanOut, String> {
    let path = namespace(targets).await?;
    let zero = Instant::now();
    let written = Arc::new(AtomicU64::new(0));
    let done = Arc::new(AtomicBool::new(false));
    let mut tasks = Vec::new();
    for watcher in 0..watchers {
        let client = targets.client(watcher);
        let mut watch = client.watch(&path).await.map_err(|error| format!("watcher {watcher}: {error}"))?;
        let (written, done) = (written.clone(), done.clone());
        tasks.push(tokio::spawn(async move {
            let mut events = Vec::new();
            loop {
                let line = match tokio::time::timeout(Duration::from_millis(200), watch.next_line()).await {
                    Ok(Ok(Some(line))) => line,
                    Ok(Ok(None)) => return Err("the server ended the watch".to_owned()),
                    Ok(Err(error)) => return Err(error.to_string()),
                    Err(_) if done.load(Ordering::Acquire) => return Ok(events),
                    Err(_) => continue,
                };
                if let Some(sent) = sent_at(&line) {
                    events.push(Trip { sent, came: zero.elapsed().as_micros() as u64 });
                }
                if done.load(Ordering::Acquire) && events.len() as u64 >= written.load(Ordering::Acquire) {
                    return Ok(events);
                }
            }
        }));
    }

    let writer = targets.client(0);
    let padding = "x".repeat(bytes);
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / rate.max(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let beside = async {
        if writers == 0 { Ok(None) } else { measure(targets, Operation::Create, writers, time, bytes).await.map(Some) }
    };
    let paced = async {
        let begin = Instant::now();
        let mut answers = Vec::new();
        while begin.elapsed() < time {
            ticks.tick().await;
            let number = written.load(Ordering::Relaxed);
            let sent = zero.elapsed().as_micros() as u64;
            let object = json!({
                "apiVersion": "v1",
                "kind": "ConfigMap",
                "metadata": {"name": format!("w-{number}")},
                "data": {"sent": sent.to_string(), "value": padding},
            });
            let response = writer.post(&path, &object).await.map_err(|error| error.to_string())?;
            if response.status != 201 {
                return Err(format!("{} {}", response.status, response.text()));
            }
            answers.push(Trip { sent, came: zero.elapsed().as_micros() as u64 });
            written.store(number + 1, Ordering::Release);
        }
        Ok::<(f64, Vec<Trip>), String>((begin.elapsed().as_secs_f64(), answers))
    };
    let (load, (seconds, answers)) = tokio::try_join!(beside, paced)?;
    done.store(true, Ordering::Release);

    let mut events: Vec<Trip> = Vec::new();
    for task in tasks {
        events.extend(task.await.map_err(|error| error.to_string())??);
    }
    let latencies = durations(&events);
    let written = written.load(Ordering::Acquire);
    Ok(FanOut {
        watchers,
        servers: targets.len(),
        writes_per_second: written as f64 / seconds,
        deliveries_per_second: latencies.len() as f64 / seconds,
        p50_ms: quantile(&latencies, 0.5) as f64 / 1_000.0,
        p99_ms: quantile(&latencies, 0.99) as f64 / 1_000.0,
        after_answer_p99_ms: quantile(&lags(&events, &answers), 0.99) as f64 / 1_000.0,
        write_p99_ms: quantile(&durations(&answers), 0.99) as f64 / 1_000.0,
        deliveries: latencies.len() as u64,
        missing: (written * watchers as u64) as i64 - latencies.len() as i64,
        load,
    })
}

fn sent_at(line: &[u8]) -> Option<u64> {
    let at = line.windows(MARK.len()).position(|window| window == MARK)? + MARK.len();
    let digits = line[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    std::str::from_utf8(&line[at..at + digits]).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_held_against_the_answer_to_its_own_write() {
        let trip = |sent, came| Trip { sent, came };
        let answers = [trip(10, 40), trip(50, 60)];
        let events = [trip(50, 67), trip(10, 30), trip(10, 42)];
        assert_eq!(lags(&events, &answers), [0, 2, 7]);
        assert_eq!(durations(&events), [17, 20, 32]);
    }

    #[test]
    fn the_mark_is_found_wherever_it_stands() {
        assert_eq!(sent_at(br#"{"object":{"data":{"sent":"123456","value":"x"}}}"#), Some(123_456));
        assert_eq!(sent_at(br#"{"object":{"data":{"value":"x"}}}"#), None);
        assert_eq!(sent_at(br#""sent":"x""#), None);
    }
}

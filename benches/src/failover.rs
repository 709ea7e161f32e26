//! The write gap: how long after kill -9 of the leader a client of another
//! master waits for its next acknowledged write.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use barque_tests::{Client, Cluster, Options};
use http::Method;
use nix::sys::signal::Signal;
use serde::Serialize;
use tokio::sync::mpsc::Receiver;
use tokio::time::Instant;

use crate::kube::{Targets, configmap, namespace};
use crate::measure::median;

/// A gap is not measured further than this.
const GIVE_UP: Duration = Duration::from_mins(1);
/// Time of undisturbed writing before a kill.
const WARM_UP: Duration = Duration::from_millis(1_500);
/// Writers for each server.
const WRITERS: usize = 2;
/// A write without an answer after this long is tried anew.
const ATTEMPT: Duration = Duration::from_secs(2);

/// The result.
#[derive(Debug, Serialize)]
pub struct Gaps {
    kills: usize,
    /// Milliseconds.
    pub median_ms: f64,
    min_ms: f64,
    max_ms: f64,
    each_ms: Vec<f64>,
}

impl Gaps {
    /// Of single gaps.
    pub fn new(gaps: Vec<Duration>) -> Self {
        let mut each_ms: Vec<_> = gaps.iter().map(|gap| gap.as_secs_f64() * 1_000.0).collect();
        each_ms.sort_by(f64::total_cmp);
        Self {
            kills: each_ms.len(),
            median_ms: median(each_ms.iter().copied()),
            min_ms: each_ms.first().copied().unwrap_or(0.0),
            max_ms: each_ms.last().copied().unwrap_or(0.0),
            each_ms,
        }
    }
}

impl std::fmt::Display for Gaps {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "failover       {} kills: write gap median {:.0} ms, min {:.0} ms, max {:.0} ms",
            self.kills, self.median_ms, self.min_ms, self.max_ms
        )
    }
}

/// Kills leaders of a local cluster, one after the other.
pub async fn kill_leaders(kills: usize, directory: Option<&Path>) -> Result<Vec<Duration>, String> {
    let options = Options { directory: directory.map(Path::to_path_buf), ..Options::default() };
    let cluster = Cluster::start(options).await;
    let path = namespace(&Targets::of(&cluster)).await?;
    let mut gaps = Vec::new();
    for _ in 0..kills {
        let leader = cluster.leader().await;
        let others: Vec<_> = cluster
            .masters()
            .iter()
            .filter(|master| master.name != leader.name)
            .map(|master| cluster.client_of(master))
            .collect();
        gaps.push(gap(&others, &path, leader.pid()).await?);
        let back = cluster.restart(&leader.name).await;
        cluster.await_ready(&back).await;
    }
    Ok(gaps)
}

/// Kills one given process.
pub async fn kill_once(targets: &Targets, pid: u32) -> Result<Duration, String> {
    let path = namespace(targets).await?;
    let clients: Vec<_> = (0..targets.len()).map(|server| targets.client(server)).collect();
    gap(&clients, &path, pid).await
}

/// Clients that write all the time.
pub struct Writers {
    stop: Arc<AtomicBool>,
    /// When each acknowledged write was sent and answered.
    acknowledged: Receiver<(Instant, Instant)>,
    /// What requests got instead of a good answer, in order.
    failures: Arc<Mutex<Vec<String>>>,
}

impl Writers {
    /// Starts some for each client, and lets them write for a while.
    pub async fn start(clients: &[Client], path: &str, warm_up: Duration) -> Result<Self, String> {
        let stop = Arc::new(AtomicBool::new(false));
        let failures = Arc::new(Mutex::new(Vec::new()));
        let (sender, acknowledged) = tokio::sync::mpsc::channel::<(Instant, Instant)>(4_096);
        for client in clients.iter().cycle().take(clients.len() * WRITERS) {
            let (client, path, sender) = (client.clone(), path.to_owned(), sender.clone());
            let (stop, failures) = (stop.clone(), failures.clone());
            tokio::spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    let object = configmap(&format!("gap-{:016x}", rand::random::<u64>()), 64);
                    let sent = Instant::now();
                    let request = client.request(Method::POST, &path).json(&object).timeout(ATTEMPT);
                    let failure = match request.send().await {
                        Ok(response) if response.status == 201 => {
                            if sender.send((sent, Instant::now())).await.is_err() {
                                return;
                            }
                            continue;
                        }
                        Ok(response) => format!("{} {}", response.status, response.text()),
                        Err(error) => error.to_string(),
                    };
                    let failure = format!("{} after {} ms: {failure}", client.address(), sent.elapsed().as_millis());
                    failures.lock().expect("no panic while it is held").push(failure);
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            });
        }
        let mut writers = Self { stop, acknowledged, failures };
        if writers.go_on(warm_up).await.writes.is_empty() {
            return Err("no write succeeds even before anything happens".into());
        }
        Ok(writers)
    }

    /// What requests got instead of a good answer since the last time.
    pub fn failures(&self) -> Vec<String> {
        std::mem::take(&mut self.failures.lock().expect("no panic while it is held"))
    }

    /// Goes on for a while, and notes what is acknowledged.
    pub async fn go_on(&mut self, time: Duration) -> Stretch {
        let began = Instant::now();
        let mut stretch = Stretch { began, ended: began + time, writes: Vec::new() };
        while let Ok(Some(write)) = tokio::time::timeout_at(stretch.ended, self.acknowledged.recv()).await {
            stretch.writes.push(write);
        }
        stretch
    }

    /// Waits for the first write that was sent at or after a moment.
    pub async fn first_after(&mut self, moment: Instant) -> Result<Instant, String> {
        let first = tokio::time::timeout(GIVE_UP, async {
            while let Some((sent, answered)) = self.acknowledged.recv().await {
                if sent >= moment {
                    return Some(answered);
                }
            }
            None
        });
        first.await.ok().flatten().ok_or_else(|| format!("no write succeeds within {} s", GIVE_UP.as_secs()))
    }
}

/// Some time of writing.
pub struct Stretch {
    began: Instant,
    ended: Instant,
    /// When each write was sent, and when acknowledged.
    pub writes: Vec<(Instant, Instant)>,
}

impl Stretch {
    /// The longest time without an acknowledgement.
    pub fn longest_pause(&self) -> Duration {
        self.longest_pause_until(self.ended)
    }

    /// The same until a write is acknowledged that was sent after a moment.
    pub fn longest_pause_until(&self, moment: Instant) -> Duration {
        let (mut last, mut longest) = (self.began, Duration::ZERO);
        for (sent, answered) in &self.writes {
            // Answers may be noted out of order by a hair.
            longest = longest.max(answered.saturating_duration_since(last));
            last = last.max(*answered);
            if *sent >= moment {
                return longest;
            }
        }
        longest.max(self.ended.saturating_duration_since(last))
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Writes all the time, kills, and waits for the first acknowledged write
/// that was *sent* after the kill: the dead leader cannot have taken it.
async fn gap(clients: &[Client], path: &str, pid: u32) -> Result<Duration, String> {
    let mut writers = Writers::start(clients, path, WARM_UP).await?;
    let killed = Instant::now();
    if !barque_tests::process::signal(pid, Signal::SIGKILL) {
        return Err(format!("cannot kill process {pid}"));
    }
    Ok(writers.first_after(Instant::now()).await? - killed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_counts_until_a_later_write_is_acknowledged() {
        let began = Instant::now();
        let at = |millis| began + Duration::from_millis(millis);
        let writes = [(0, 5), (4, 12), (5, 40), (41, 45), (45, 145)].map(|(sent, answered)| (at(sent), at(answered)));
        let stretch = Stretch { began, ended: at(150), writes: writes.to_vec() };
        assert_eq!(stretch.longest_pause_until(at(10)), Duration::from_millis(28));
        assert_eq!(stretch.longest_pause(), Duration::from_millis(100));
        assert_eq!(Stretch { ended: at(400), ..stretch }.longest_pause(), Duration::from_millis(255));
    }
}

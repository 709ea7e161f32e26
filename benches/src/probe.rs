//! What disk and loopback can do at best: the frame for every other number.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::Barrier;
use std::time::Duration;

use serde::Serialize;
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

use crate::measure::quantile;

/// Files that are synced at once, as the logs of three replicas on one disk are.
const REPLICAS: usize = 3;

/// The result.
#[derive(Debug, Serialize)]
pub struct Probe {
    bytes: usize,
    fsyncs_per_second: f64,
    pub fsync_p50_us: u64,
    fsync_p99_us: u64,
    /// When [`REPLICAS`] files are synced at once.
    pub shared_fsync_p50_us: u64,
    round_trips_per_second: f64,
    pub round_trip_p50_us: u64,
    round_trip_p99_us: u64,
}

impl std::fmt::Display for Probe {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(
            f,
            "append+fdatasync of {} B, one at a time: {:.0}/s, p50 {:.3} ms, p99 {:.3} ms",
            self.bytes,
            self.fsyncs_per_second,
            self.fsync_p50_us as f64 / 1_000.0,
            self.fsync_p99_us as f64 / 1_000.0
        )?;
        let shared_ms = self.shared_fsync_p50_us as f64 / 1_000.0;
        writeln!(f, "the same to {REPLICAS} files at once: p50 {shared_ms:.3} ms")?;
        write!(
            f,
            "loopback round trip of {} B, one at a time: {:.0}/s, p50 {:.3} ms, p99 {:.3} ms",
            self.bytes,
            self.round_trips_per_second,
            self.round_trip_p50_us as f64 / 1_000.0,
            self.round_trip_p99_us as f64 / 1_000.0
        )
    }
}

/// Measures them, one after the other.
pub async fn run(directory: &Path, bytes: usize, time: Duration) -> Result<Probe, String> {
    let path = directory.to_path_buf();
    let disk = move || -> std::io::Result<(Vec<u64>, Vec<u64>)> {
        let alone = fsync_loop(&path, bytes, time)?;
        let shared = shared_fsyncs(&path, bytes, alone.len().div_ceil(REPLICAS))?;
        Ok((alone, shared))
    };
    let (fsyncs, shared) = tokio::task::spawn_blocking(disk)
        .await
        .map_err(|error| error.to_string())?
        .map_err(|error| format!("{}: {error}", directory.display()))?;
    let trips = socket_loop(bytes, time).await.map_err(|error| format!("loopback: {error}"))?;
    let rate = |latencies: &[u64]| latencies.len() as f64 / time.as_secs_f64();
    Ok(Probe {
        bytes,
        fsyncs_per_second: rate(&fsyncs),
        fsync_p50_us: quantile(&fsyncs, 0.5),
        fsync_p99_us: quantile(&fsyncs, 0.99),
        shared_fsync_p50_us: quantile(&shared, 0.5),
        round_trips_per_second: rate(&trips),
        round_trip_p50_us: quantile(&trips, 0.5),
        round_trip_p99_us: quantile(&trips, 0.99),
    })
}

/// Appends and syncs; how many microseconds that took.
fn append(file: &mut File, block: &[u8]) -> std::io::Result<u64> {
    let start = Instant::now();
    file.write_all(block)?;
    file.sync_data()?;
    Ok(start.elapsed().as_micros() as u64)
}

fn fsync_loop(directory: &Path, bytes: usize, time: Duration) -> std::io::Result<Vec<u64>> {
    let path = directory.join(barque_tests::unique("fsync-probe"));
    let mut file = File::create(&path)?;
    let block = vec![0x55; bytes];
    let mut latencies = Vec::new();
    let begin = Instant::now();
    while begin.elapsed() < time {
        latencies.push(append(&mut file, &block)?);
    }
    std::fs::remove_file(&path)?;
    latencies.sort_unstable();
    Ok(latencies)
}

/// In each round all files begin together. Left to themselves they would wait
/// for each other's syncs of the round before, which those of one write do not.
fn shared_fsyncs(directory: &Path, bytes: usize, rounds: usize) -> std::io::Result<Vec<u64>> {
    let files = (0..REPLICAS).map(|_| NamedTempFile::new_in(directory)).collect::<std::io::Result<Vec<_>>>()?;
    let (block, barrier) = (vec![0x55; bytes], Barrier::new(REPLICAS));
    // It goes on after a failure, because the others wait for it.
    let replica = |mut file: NamedTempFile| {
        let mut results = Vec::with_capacity(rounds);
        for _ in 0..rounds {
            barrier.wait();
            results.push(append(file.as_file_mut(), &block));
        }
        results
    };
    let mut latencies = std::thread::scope(|scope| {
        let threads: Vec<_> = files.into_iter().map(|file| scope.spawn(move || replica(file))).collect();
        let results = threads.into_iter().flat_map(|thread| thread.join().expect("it does not panic"));
        results.collect::<std::io::Result<Vec<u64>>>()
    })?;
    latencies.sort_unstable();
    Ok(latencies)
}

async fn socket_loop(bytes: usize, time: Duration) -> std::io::Result<Vec<u64>> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let echo = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let mut buffer = vec![0; bytes];
        loop {
            stream.read_exact(&mut buffer).await?;
            stream.write_all(&buffer).await?;
        }
        #[expect(unreachable_code, reason = "names the type of the errors above")]
        Ok::<(), std::io::Error>(())
    });
    let mut stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let mut buffer = vec![0x55; bytes];
    let mut latencies = Vec::new();
    let begin = Instant::now();
    while begin.elapsed() < time {
        let start = Instant::now();
        stream.write_all(&buffer).await?;
        stream.read_exact(&mut buffer).await?;
        latencies.push(start.elapsed().as_micros() as u64);
    }
    echo.abort();
    latencies.sort_unstable();
    Ok(latencies)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_is_synced_in_every_round_and_none_is_left() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(shared_fsyncs(directory.path(), 16, 2).unwrap().len(), 2 * REPLICAS);
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}

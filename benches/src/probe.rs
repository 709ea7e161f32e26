//! What disk and loopback can do at best: the frame for every other number.

use std::fs::File;
use std::io::{Read, Seek, Write};
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

use crate::measure::quantile;

/// Of a group of three, whose logs lie on one disk.
const FOLLOWERS: usize = 2;

/// Where the next entry of a log goes.
#[derive(Debug, Clone, Copy)]
enum Log {
    /// Behind the end of its file, as in RocksDB and in the loop of one file.
    Appended,
    /// Over what the file holds already: a sync has no new size to record.
    Overwritten,
}

/// The result.
#[derive(Debug, Serialize)]
pub struct Probe {
    bytes: usize,
    fsyncs_per_second: f64,
    pub fsync_p50_us: u64,
    fsync_p99_us: u64,
    /// Until a majority has synced an entry, with nothing else to do.
    pub bare_commit_p50_us: u64,
    /// The same with logs that are overwritten.
    pub bare_commit_in_place_p50_us: u64,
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
        writeln!(
            f,
            "synced by two of three threads that do nothing else: p50 {:.3} ms, {:.3} ms if they overwrite",
            self.bare_commit_p50_us as f64 / 1_000.0,
            self.bare_commit_in_place_p50_us as f64 / 1_000.0
        )?;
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
    let disk = move || -> std::io::Result<[Vec<u64>; 3]> {
        let alone = fsync_loop(&path, bytes, time)?;
        let commits = |log| bare_commits(&path, bytes, alone.len().div_ceil(1 + FOLLOWERS), log);
        let (appended, overwritten) = (commits(Log::Appended)?, commits(Log::Overwritten)?);
        Ok([alone, appended, overwritten])
    };
    let [fsyncs, appended, overwritten] = tokio::task::spawn_blocking(disk)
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
        bare_commit_p50_us: quantile(&appended, 0.5),
        bare_commit_in_place_p50_us: quantile(&overwritten, 0.5),
        round_trips_per_second: rate(&trips),
        round_trip_p50_us: quantile(&trips, 0.5),
        round_trip_p99_us: quantile(&trips, 0.99),
    })
}

/// Writes and syncs; how many microseconds that took.
fn write_synced(file: &mut File, block: &[u8]) -> std::io::Result<u64> {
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
        latencies.push(write_synced(&mut file, &block)?);
    }
    std::fs::remove_file(&path)?;
    latencies.sort_unstable();
    Ok(latencies)
}

/// A file without a name, for so many entries.
fn log_file(directory: &Path, block: &[u8], entries: usize, log: Log) -> std::io::Result<File> {
    let mut file = tempfile::tempfile_in(directory)?;
    if matches!(log, Log::Overwritten) {
        // One by one: the kernel keeps what is written at once in large pieces, and syncs those whole.
        (0..entries).try_for_each(|_| file.write_all(block))?;
        file.sync_all()?;
        file.rewind()?;
    }
    Ok(file)
}

/// The least that any replicated log has to do for one writer: the leader sends an
/// entry, syncs it, and waits until a follower has. There is no TLS, nothing is
/// encoded or applied, answers take no socket, and the slower follower is waited
/// for outside of the measured time.
fn bare_commits(directory: &Path, bytes: usize, rounds: usize, log: Log) -> std::io::Result<Vec<u64>> {
    let block = vec![0x55; bytes];
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    let (answer, answers) = mpsc::channel();
    std::thread::scope(|scope| {
        // The followers end with these.
        let mut links = Vec::new();
        for _ in 0..FOLLOWERS {
            let link = std::net::TcpStream::connect(listener.local_addr()?)?;
            link.set_nodelay(true)?;
            links.push(link);
            let (mut incoming, mut file) = (listener.accept()?.0, log_file(directory, &block, rounds, log)?);
            let (answer, mut entry) = (answer.clone(), block.clone());
            scope.spawn(move || {
                while incoming.read_exact(&mut entry).is_ok() {
                    let _ = answer.send(write_synced(&mut file, &entry));
                }
            });
        }
        drop(answer);
        let mut file = log_file(directory, &block, rounds, log)?;
        let follower = || answers.recv().map_err(std::io::Error::other).flatten();
        let mut latencies = Vec::with_capacity(rounds);
        for _ in 0..rounds {
            let start = Instant::now();
            links.iter_mut().try_for_each(|link| link.write_all(&block))?;
            write_synced(&mut file, &block)?;
            follower()?;
            latencies.push(start.elapsed().as_micros() as u64);
            follower()?;
        }
        latencies.sort_unstable();
        Ok(latencies)
    })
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
    fn only_a_log_that_is_appended_to_grows() {
        let directory = tempfile::tempdir().unwrap();
        for (log, before) in [(Log::Appended, 0), (Log::Overwritten, 32)] {
            let mut file = log_file(directory.path(), &[0; 16], 2, log).unwrap();
            assert_eq!(file.metadata().unwrap().len(), before);
            write_synced(&mut file, &[1; 16]).unwrap();
            assert_eq!(file.metadata().unwrap().len(), before.max(16));
        }
    }

    #[test]
    fn every_round_is_committed_and_no_file_is_left() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(bare_commits(directory.path(), 16, 3, Log::Appended).unwrap().len(), 3);
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}

//! Three disks under simulated time, with probes, writes and reports at random phases.

use std::ops::Range;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use super::*;
use crate::measure::Delays;
use crate::options::Timings;

/// All times are in ticks of 100 ms.
const FAULT: Range<u64> = 100..700;
const HUNG: u64 = 600;

fn time(ticks: u64) -> Duration {
    Duration::from_millis(ticks * 100)
}

#[derive(Default)]
struct Disk {
    writing: Option<Range<u64>>,
    last: Range<u64>,
    has_entries: bool,
    delays: Delays,
    /// Its peak, and the end of its last sync.
    report: (Duration, u64),
}

impl Disk {
    fn writing_for(&self, now: u64) -> Duration {
        time(self.writing.as_ref().map_or(0, |write| now - write.start))
    }
}

/// How long after the start of the fault the first master would resign, and would be unfit.
fn play(seed: u64, syncs: [u64; 3]) -> [Option<u64>; 2] {
    let (mut random, start) = (StdRng::seed_from_u64(seed), Instant::now());
    let load = [0.0, 0.02, 1.0][random.random_range(0..3_usize)];
    let phases = [(); 3].map(|()| random.random_range(0..20_u64));
    let mut disks = phases.map(|phase| Disk { last: phase..phase, ..Disk::default() });
    let (mut resigns, mut unfit) = (None, None);
    for now in 20..1000_u64 {
        let (is_written, instant) = (random.random_bool(load), start + time(now));
        for ((disk, sync), phase) in disks.iter_mut().zip(syncs).zip(phases) {
            disk.has_entries |= is_written;
            if disk.writing.is_none() && (std::mem::take(&mut disk.has_entries) || now >= disk.last.end + 20) {
                let takes = if FAULT.contains(&(now - phase / 5)) { sync } else { 0 };
                disk.writing = Some(now..now + takes);
            }
            if let Some(write) = disk.writing.take_if(|write| write.end <= now) {
                disk.delays.note(instant, time(write.end - write.start));
                disk.last = write;
            }
            if now % 10 == phase % 10 {
                let peak = disk.delays.recent(instant).fold(disk.writing_for(now), Duration::max);
                disk.report = (peak, disk.last.end);
            }
        }
        let [own, peers @ ..] = &disks;
        let (last, age) = (time(own.last.end - own.last.start), time(now - own.last.end));
        let seen = Disks {
            writing_for: own.writing_for(now),
            sync: Measured { last, mean: last, age },
            peers: peers.iter().map(|it| PeerDisk { peak: it.report.0, synced_ago: time(now - it.report.1) }).collect(),
            quorum: 2,
        };
        let elapsed = now.saturating_sub(FAULT.start);
        resigns = resigns.or(seen.is_outlier(Timings::default().slow_disk).then_some(elapsed));
        unfit = unfit.or(seen.is_stalled().then_some(elapsed));
    }
    [resigns, unfit]
}

#[test]
fn a_slow_quorum_keeps_its_leader_and_its_clients_from_onset_to_recovery() {
    for seed in 0..100 {
        for syncs in [[25; 3], [33; 3], [50; 3], [50, 30, 20], [50, 50, 0]] {
            assert_eq!(play(seed, syncs), [None, None], "seed {seed}, {syncs:?}");
        }
    }
}

#[test]
fn one_slow_or_hung_disk_costs_leadership_and_clients() {
    for seed in 0..100 {
        for (syncs, within) in [([50, 0, 0], 65), ([HUNG, 0, 0], 65), ([HUNG, 50, 50], 180)] {
            assert!(play(seed, syncs).iter().all(|at| at.is_some_and(|at| at <= within)), "seed {seed}, {syncs:?}");
        }
    }
}

#[test]
fn disks_that_all_hang_are_found_and_the_leader_stays() {
    for seed in 0..100 {
        assert!(matches!(play(seed, [HUNG; 3]), [None, Some(100..=130)]), "seed {seed}");
    }
}

//! Finds OOM kills in the kernel log.
//!
//! Docker's `OOMKilled` flag is lost when systemd removes a container's cgroup before containerd has
//! read its `memory.events`. The kernel log outlives the cgroup, and a restart of the agent.
//!
//! The kernel handles one OOM at a time, and logs in this order (`mm/oom_kill.c`):
//!
//! 1. `oom-kill:...,task_memcg=CGROUP,...`, at most ten times in five seconds;
//! 2. `Killed process PID`;
//! 3. with `memory.oom.group`, `Tasks in CGROUP are going to be killed`, and line 2 for each of them.
//!
//! A kill with neither line 1 nor line 3 is anonymous. It explains one SIGKILL at about that time,
//! in a Pod whose cgroup has counted an OOM kill.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};

use barque_api::k8s_openapi::jiff::Timestamp;
use nix::fcntl::OFlag;
use parking_lot::Mutex;

use crate::cgroups::Group;
use crate::pods::model::{Exit, Observed, RunState};

const DEVICE: &str = "/dev/kmsg";
/// Major 1, minor 11.
const DEVICE_NUMBER: u64 = 0x10b;
/// A read returns one record, and fails if that does not fit.
const MAX_RECORD_BYTES: usize = 8192;
/// Records read in one call.
const MAX_RECORDS: usize = 1 << 17;
/// Kills remembered, of each kind.
const MAX_KILLS: usize = 1024;
/// The kernel's rate limit for line 1.
const BURST: usize = 10;
const BURST_MICROS: u64 = 5_000_000;
/// A kill this soon after a line of a group kill is part of it.
const GROUP_MICROS: u64 = 250_000;
/// The longest time from an anonymous kill to the exit that it explains.
const EXIT_SECONDS: i64 = 10;
/// The exit code after SIGKILL.
const KILLED: i32 = 137;

/// The OOM kills of this boot. Knows none until [`Self::open`] succeeds.
#[derive(Default)]
pub(crate) struct OomLog(Mutex<Option<(File, Kills)>>);

impl OomLog {
    /// Starts at the oldest record that the kernel has. Needs `CAP_SYSLOG` on most systems.
    pub fn open(&self) -> io::Result<()> {
        // System containers may link the path to their console.
        if fs::metadata(DEVICE)?.rdev() != DEVICE_NUMBER {
            return Err(io::Error::other("/dev/kmsg is not the kernel log"));
        }
        let file = File::options().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(DEVICE)?;
        *self.0.lock() = Some((file, Kills::default()));
        Ok(())
    }

    /// Reads new records, without waiting for any.
    pub fn refresh(&self, now: Timestamp) {
        let mut guard = self.0.lock();
        let Some((file, kills)) = guard.as_mut() else { return };
        let mut buffer = [0; MAX_RECORD_BYTES];
        for _ in 0..MAX_RECORDS {
            match file.read(&mut buffer) {
                Ok(length) if length > 0 => kills.add(&String::from_utf8_lossy(&buffer[..length]), now),
                // After records were overwritten, reading continues at the oldest one left.
                Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::Interrupted) => {}
                _ => break,
            }
        }
        if kills.refreshed_at == Timestamp::default() {
            // Those of the backlog may be of any age.
            kills.anonymous.clear();
        }
        kills.refreshed_at = now;
    }

    /// Marks the OOM kills among the exits that `known` lacks. `pod` finds the Pod's cgroup.
    pub fn mark(&self, known: &Observed, seen: &mut Observed, pod: impl Fn() -> Option<Group>, now: Timestamp) {
        self.refresh(now);
        let mut guard = self.0.lock();
        let Some((_, kills)) = guard.as_mut() else { return };
        let counted = || pod().and_then(|pod| pod.read("memory.events")).is_some_and(|events| has_kills(&events));
        for record in &mut seen.containers {
            let RunState::Exited(exit) = &mut record.state else { continue };
            let is_known =
                known.containers.iter().any(|old| old.id == record.id && old.exit().is_some_and(|it| !it.is_lost()));
            if is_known || exit.start_error || exit.is_lost() {
                continue;
            }
            // Also when the engine knows, so that the kill cannot explain another exit.
            let is_logged = kills.explains(&record.id, record.created_at, exit, &counted);
            exit.oom_killed |= is_logged;
        }
    }
}

fn has_kills(events: &str) -> bool {
    events.lines().any(|line| line.strip_prefix("oom_kill ").is_some_and(|count| count != "0"))
}

/// The last OOM line.
#[derive(Default, Clone, Copy)]
enum Last {
    #[default]
    Other,
    Summary,
    Anonymous,
    /// A line of a group kill, with its kernel time in microseconds.
    Group(u64),
}

#[derive(Default)]
struct Kills {
    /// The victims' cgroups.
    named: VecDeque<String>,
    /// For each anonymous kill, the two refreshes between which it happened. The log's own clock drifts.
    anonymous: VecDeque<(Timestamp, Timestamp)>,
    /// Kernel times of the latest summaries (line 1), in microseconds.
    summaries: VecDeque<u64>,
    last: Last,
    refreshed_at: Timestamp,
}

impl Kills {
    fn add(&mut self, record: &str, now: Timestamp) {
        let Some((micros, text)) = parse(record) else { return };
        if text.starts_with("oom-kill:") {
            if let Some((_, rest)) = text.split_once(",task_memcg=") {
                self.name(rest.split(',').next().unwrap_or_default());
            }
            push(&mut self.summaries, micros, BURST);
            self.last = Last::Summary;
        } else if let Some(rest) = text.strip_prefix("Tasks in /") {
            if matches!(self.last, Last::Anonymous) {
                self.anonymous.pop_back();
            }
            self.name(rest.split(' ').next().unwrap_or_default());
            self.last = Last::Group(micros);
        } else if text.contains("ut of memory: Killed process ") {
            let is_limited = self.summaries.len() == BURST
                && self.summaries.front().is_some_and(|first| micros.saturating_sub(*first) <= BURST_MICROS);
            self.last = match self.last {
                Last::Summary => Last::Other,
                Last::Group(at) if micros.saturating_sub(at) <= GROUP_MICROS => Last::Group(micros),
                _ if is_limited => {
                    push(&mut self.anonymous, (self.refreshed_at, now), MAX_KILLS);
                    Last::Anonymous
                }
                _ => Last::Other,
            };
        }
    }

    fn name(&mut self, cgroup: &str) {
        if self.named.iter().all(|known| known != cgroup) {
            push(&mut self.named, cgroup.to_owned(), MAX_KILLS);
        }
    }

    /// Whether the OOM killer hit a container. `counted` says whether it ever hit its Pod.
    fn explains(&mut self, id: &str, created_at: Timestamp, exit: &Exit, counted: &dyn Fn() -> bool) -> bool {
        // Both cgroup drivers put a container's id into the name of its cgroup.
        if self.named.iter().any(|cgroup| cgroup.contains(id)) {
            return true;
        }
        let fits = self.anonymous.iter().position(|(from, until)| {
            *until > created_at
                && *from <= exit.finished_at
                && exit.finished_at.as_second() - until.as_second() <= EXIT_SECONDS
        });
        fits.filter(|_| exit.code == KILLED && counted()).and_then(|index| self.anonymous.remove(index)).is_some()
    }
}

/// The time in microseconds and the text of `PRIORITY,SEQUENCE,TIME,FLAGS;TEXT`, if the kernel wrote it.
fn parse(record: &str) -> Option<(u64, &str)> {
    let (header, text) = record.lines().next()?.split_once(';')?;
    let mut fields = header.split(',');
    // Records from user space have a facility, which is in the higher bits.
    if fields.next()?.parse::<u32>().ok()? > 7 {
        return None;
    }
    Some((fields.nth(1)?.parse().ok()?, text))
}

fn push<T>(queue: &mut VecDeque<T>, item: T, limit: usize) {
    if queue.len() == limit {
        queue.pop_front();
    }
    queue.push_back(item);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::testing::at;

    const VICTIM: &str = "Memory cgroup out of memory: Killed process 7 (dd) total-vm:1kB";

    fn summary(id: &str) -> String {
        format!(
            "oom-kill:constraint=CONSTRAINT_MEMCG,cpuset=docker-sibling.scope,task_memcg=/p/docker-{id}.scope,task=dd"
        )
    }

    fn log(kills: &mut Kills, millis: u64, text: &str) {
        kills.add(&format!("6,1,{},-;{text}\n", millis * 1000), at(20));
    }

    fn explains(kills: &mut Kills, id: &str, code: i32, counted: bool) -> bool {
        kills.explains(id, at(1), &Exit::with_code(code, Some(at(1)), at(20)), &|| counted)
    }

    /// Keeps out OOM kills that are reported as `Error`.
    #[test]
    fn group_kills_are_found_beyond_the_rate_limit() {
        let mut kills = Kills::default();
        let ids: Vec<_> = (10..22).map(|number| format!("c{number}")).collect();
        for (index, id) in ids.iter().enumerate() {
            let millis = 300 * index as u64;
            if index < BURST {
                log(&mut kills, millis, &summary(id));
            }
            let group = format!("Tasks in /p/docker-{id}.scope are going to be killed due to memory.oom.group set");
            for text in [VICTIM, group.as_str(), VICTIM, VICTIM] {
                log(&mut kills, millis, text);
            }
        }
        assert!(ids.iter().all(|id| explains(&mut kills, id, KILLED, true)));
        assert!(!explains(&mut kills, "sibling", KILLED, true));
    }

    #[test]
    fn an_anonymous_kill_explains_one_sigkill() {
        let mut kills = Kills::default();
        for _ in 0..BURST {
            log(&mut kills, 0, &summary("first"));
            log(&mut kills, 0, VICTIM);
        }
        assert!(explains(&mut kills, "first", KILLED, false));
        assert!(!explains(&mut kills, "other", KILLED, true));
        log(&mut kills, 1000, VICTIM);
        assert!(!explains(&mut kills, "other", 1, true));
        assert!(!explains(&mut kills, "other", KILLED, false));
        assert!(!kills.explains("later", at(1), &Exit::with_code(KILLED, Some(at(1)), at(40)), &|| true));
        assert!(explains(&mut kills, "other", KILLED, true));
        assert!(!explains(&mut kills, "sibling", KILLED, true));
    }

    #[test]
    fn only_the_kernel_is_believed() {
        let mut kills = Kills::default();
        kills.add(&format!("14,1,0,-;{}\n", summary("forged")), at(20));
        assert!(!explains(&mut kills, "forged", KILLED, true));
    }

    #[test]
    fn a_pod_counts_kills_not_ooms() {
        assert!(has_kills("oom 0\noom_kill 10\n"));
        assert!(!has_kills("oom 3\noom_kill 0\noom_group_kill 0\n"));
    }
}

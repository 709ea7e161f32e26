//! One writer appends numbered records to a file on a shared volume. Was there ever a second
//! writer, and is every acknowledged record in the file?

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::history::Violation;

/// The writer, a script for `busybox sh`. About ten times a second it appends a record to the
/// file `$LOG`, syncs it, and then acknowledges it by replacing the file `$ACK` with a copy.
/// `$POD_UID` and `$NODE` identify it.
///
/// A record is `POD_UID NODE INCARNATION SEQUENCE .`; the dot tells a whole one from a torn one.
pub const SCRIPT: &str = r#"set -e
trap 'exit 0' TERM
incarnation=$(busybox cut -c1-8 /proc/sys/kernel/random/uuid)
echo >>"$LOG"
busybox sync "${LOG%/*}"
sequence=0
while :; do
  sequence=$((sequence + 1))
  record="$POD_UID $NODE $incarnation $sequence ."
  echo "$record" >>"$LOG"
  busybox sync "$LOG"
  echo "$record" >"$ACK.$incarnation"
  busybox mv -f "$ACK.$incarnation" "$ACK"
  busybox usleep 100000
done
"#;

/// As [`SCRIPT`], for several writers on a small machine: four records a second, and no sync.
/// Like a database, it writes for three more seconds after SIGTERM.
pub const LINGERING_SCRIPT: &str = r#"set -e
left=-1
trap 'left=12; trap "" TERM' TERM
incarnation=$(busybox cut -c1-8 /proc/sys/kernel/random/uuid)
echo >>"$LOG"
sequence=0
while [ "$left" != 0 ]; do
  left=$((left - 1))
  sequence=$((sequence + 1))
  record="$POD_UID ${NODE:-unknown} $incarnation $sequence ."
  echo "$record" >>"$LOG"
  echo "$record" >"$ACK.$incarnation"
  busybox mv -f "$ACK.$incarnation" "$ACK"
  busybox usleep 250000
done
"#;

/// The kind of violation in which a writer wrote after its successor had begun.
pub const TWO_WRITERS: &str = "two-writers";
/// The kind of violation in which an acknowledged record is not in the file.
pub const LOST_APPEND: &str = "lost-append";

/// One run of [`SCRIPT`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Writer {
    /// The UID of its Pod.
    pub pod: String,
    /// Its node.
    pub node: String,
    /// Differs for each start of the container.
    pub incarnation: String,
}

impl fmt::Display for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "incarnation {} of Pod {} on {}", self.incarnation, self.pod, self.node)
    }
}

/// A record's writer and sequence number.
fn parse(line: &str) -> Option<(Writer, u64)> {
    let words: Vec<&str> = line.split_ascii_whitespace().collect();
    let [pod, node, incarnation, sequence, "."] = words[..] else { return None };
    let writer = Writer { pod: pod.to_owned(), node: node.to_owned(), incarnation: incarnation.to_owned() };
    Some((writer, sequence.parse().ok()?))
}

/// Which writers must not overlap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Between {
    /// Any two.
    Containers,
    /// Two on different nodes.
    Nodes,
}

/// Each writer that wrote after another one had begun.
fn overlaps(log: &str, between: Between) -> Vec<Violation> {
    // The numbers of each writer's first and last line.
    let mut spans: BTreeMap<Writer, (usize, usize)> = BTreeMap::new();
    for (line, number) in log.lines().zip(1..) {
        if let Some((writer, _)) = parse(line) {
            spans.entry(writer).or_insert((number, number)).1 = number;
        }
    }
    let overlap = |(writer, &(first, last)): (&Writer, &(usize, usize))| {
        let mut rivals = spans.iter().filter(|(other, _)| between == Between::Containers || other.node != writer.node);
        let (other, (began, _)) = rivals.find(|(_, (began, _))| first < *began && *began < last)?;
        Some(Violation::new(TWO_WRITERS, format!("{writer} wrote line {last} after {other} had begun in line {began}")))
    };
    spans.iter().filter_map(overlap).collect()
}

/// What one writer has acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// When its first acknowledgement was seen.
    pub first: u64,
    /// When its last one was seen.
    pub last: u64,
    /// Its records up to this number are acknowledged.
    pub sequence: u64,
}

/// The acknowledgements that a client has seen.
#[derive(Debug, Clone, Default)]
pub struct Acknowledgements {
    writers: BTreeMap<Writer, Progress>,
    times: Vec<u64>,
    /// How far each writer had come when its successor was first seen.
    superseded: BTreeMap<Writer, u64>,
}

impl Acknowledgements {
    /// Notes the content of `$ACK`, unless it is old news or no record. Times must not decrease.
    pub fn observe(&mut self, at: u64, content: &str) {
        let Some((writer, sequence)) = parse(content) else { return };
        if !self.writers.contains_key(&writer)
            && let Some((previous, progress)) = self.newest()
        {
            self.superseded.insert(previous, progress.sequence);
        }
        let progress = self.writers.entry(writer).or_insert(Progress { first: at, last: at, sequence: 0 });
        if sequence > progress.sequence {
            progress.last = at;
            progress.sequence = sequence;
            self.times.push(at);
        }
    }

    /// The writer that began last.
    pub fn newest(&self) -> Option<(Writer, Progress)> {
        let newest = self.writers.iter().max_by_key(|(_, progress)| progress.first);
        newest.map(|(writer, progress)| (writer.clone(), *progress))
    }

    /// The writer that acknowledged last.
    pub fn latest(&self) -> Option<(Writer, Progress)> {
        let latest = self.writers.iter().max_by_key(|(_, progress)| progress.last);
        latest.map(|(writer, progress)| (writer.clone(), *progress))
    }

    /// The number of acknowledged records.
    pub fn count(&self) -> u64 {
        self.writers.values().map(|progress| progress.sequence).sum()
    }

    /// The longest time without an acknowledgement between two moments.
    pub fn longest_gap(&self, from: u64, to: u64) -> u64 {
        let (mut previous, mut longest) = (from, 0);
        for at in self.times.iter().copied().filter(|at| (from..=to).contains(at)).chain([to]) {
            longest = at.saturating_sub(previous).max(longest);
            previous = at;
        }
        longest
    }

    /// Checks the content of `$LOG`, which must have been read after the last acknowledgement.
    pub fn check(&self, log: &str) -> Vec<Violation> {
        let mut written: BTreeSet<Writer> = BTreeSet::new();
        // Each writer that came too late, with the first evidence.
        let mut late: BTreeMap<Writer, String> = BTreeMap::new();
        let mut previous: Option<Writer> = None;
        for (index, line) in log.lines().enumerate() {
            let Some((writer, _)) = parse(line) else { continue };
            if let Some(other) = previous.as_ref().filter(|other| **other != writer) {
                // A Pod may restart its container, but not once another Pod has taken over.
                let superseded = written.contains(&writer)
                    || (other.pod != writer.pod && written.iter().any(|earlier| earlier.pod == writer.pod));
                if superseded && !late.contains_key(other) {
                    let evidence = || format!("{writer} wrote line {} after {other} had begun", index + 1);
                    late.entry(writer.clone()).or_insert_with(evidence);
                }
            }
            written.insert(writer.clone());
            previous = Some(writer);
        }
        late.into_values().map(|detail| Violation::new(TWO_WRITERS, detail)).chain(self.losses(log)).collect()
    }

    /// As [`Self::check`], but a replaced Pod may start again once its successor has stopped, as after a restore.
    pub fn check_overlap(&self, log: &str, between: Between) -> Vec<Violation> {
        [overlaps(log, between), self.losses(log)].concat()
    }

    /// Finds writers that went on after their successor's first acknowledgement, which a disk that both have
    /// overwritten may not show. One record may be late: a writer can freeze between its sync and its acknowledgement.
    pub fn check_order(&self) -> Vec<Violation> {
        let late = self.superseded.iter().filter(|(writer, then)| self.writers[*writer].sequence > **then + 1);
        late.map(|(writer, _)| Violation::new(TWO_WRITERS, format!("{writer} acknowledged after its successor")))
            .collect()
    }

    fn losses(&self, log: &str) -> Vec<Violation> {
        let mut written: BTreeMap<Writer, BTreeSet<u64>> = BTreeMap::new();
        for (writer, sequence) in log.lines().filter_map(parse) {
            written.entry(writer).or_default().insert(sequence);
        }
        let mut found = Vec::new();
        for (writer, progress) in &self.writers {
            let (present, acknowledged) = (written.remove(writer).unwrap_or_default(), progress.sequence);
            if let Some(lost) = (1..=acknowledged).find(|sequence| !present.contains(sequence)) {
                let detail = format!("{writer} acknowledged {acknowledged} records, but record {lost} is missing");
                found.push(Violation::new(LOST_APPEND, detail));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `ax1` is record 1 of incarnation `x` of Pod `a`.
    fn record(short: &str) -> String {
        format!("{} node {} {} .\n", &short[..1], &short[1..2], &short[2..])
    }

    fn acknowledgements(records: &str) -> Acknowledgements {
        let mut seen = Acknowledgements::default();
        for (short, at) in records.split(' ').zip(0..) {
            seen.observe(at, &record(short));
        }
        seen
    }

    fn kinds(log: &str, acknowledged: &str) -> Vec<&'static str> {
        let log: String = log.split(' ').map(record).collect();
        acknowledgements(acknowledged).check(&log).iter().map(|violation| violation.kind).collect()
    }

    #[test]
    fn restarts_failovers_and_unacknowledged_records_are_allowed() {
        assert_eq!(kinds("ax1 ax2 ax3 ay1 bz1 bz2", "ax2 ay1 bz1"), [""; 0]);
    }

    #[test]
    fn a_second_writer_is_reported_once() {
        assert_eq!(kinds("ax1 by1 ax2 by2 ax3 by3", "by3"), [TWO_WRITERS], "interleaved Pods");
        assert_eq!(kinds("ax1 ay1 ax2", "ax1"), [TWO_WRITERS], "two containers of one Pod");
        assert_eq!(kinds("ax1 by1 az1", "ax1"), [TWO_WRITERS], "a replaced Pod that starts again");
    }

    /// Pods `a` and `b` are on one node, and `c` is on another.
    fn overlap_kinds(log: &str, acknowledged: &str, between: Between) -> Vec<&'static str> {
        let log = log.split(' ').map(record).collect::<String>().replace("c node", "c other");
        acknowledgements(acknowledged).check_overlap(&log, between).iter().map(|violation| violation.kind).collect()
    }

    #[test]
    fn a_restored_pod_may_follow_its_successor_but_not_overlap_it() {
        assert_eq!(overlap_kinds("ax1 by1 by2 az1 az2", "az2", Between::Containers), [""; 0]);
        assert_eq!(overlap_kinds("ax1 by1 az1 by2 az2 by3", "az2", Between::Containers), [TWO_WRITERS]);
        assert_eq!(overlap_kinds("ax1 ay1 ax2", "ax1", Between::Containers), [TWO_WRITERS]);
        assert_eq!(overlap_kinds("ax1 by1", "ax2", Between::Containers), [LOST_APPEND]);
    }

    #[test]
    fn pods_of_one_node_may_share_a_file() {
        assert_eq!(overlap_kinds("ax1 by1 ax2 by2 cz1", "ax2", Between::Nodes), [""; 0]);
        assert_eq!(overlap_kinds("ax1 cz1 by1 ax2", "ax2", Between::Nodes), [TWO_WRITERS]);
    }

    #[test]
    fn the_latest_writer_need_not_be_the_newest() {
        let seen = acknowledgements("ax1 by1 ax2");
        assert_eq!((seen.latest().unwrap().0.pod, seen.newest().unwrap().0.pod), ("a".to_owned(), "b".to_owned()));
    }

    #[test]
    fn an_acknowledgement_covers_all_earlier_records() {
        assert_eq!(kinds("ax1 ax3", "ax3"), [LOST_APPEND]);
        assert_eq!(kinds("ax1 by1", "ax2 by1"), [LOST_APPEND]);
        assert_eq!(kinds("by1", "ax1 by1"), [LOST_APPEND]);
    }

    #[test]
    fn a_torn_record_counts_as_missing() {
        let log = "\na node x 1 .\na node x 2\0\0\nb node y 1 .\n";
        assert_eq!(acknowledgements("ax1 by1").check(log), []);
        assert_eq!(acknowledgements("ax2").check(log)[0].kind, LOST_APPEND);
    }

    #[test]
    fn repeated_and_overtaken_acknowledgements_end_no_gap() {
        let seen = acknowledgements("ax1 ax3 ax3 ax2 ax3 by1 by2");
        assert_eq!((seen.longest_gap(0, 6), seen.longest_gap(3, 6), seen.longest_gap(0, 20)), (4, 2, 14));
        let (writer, progress) = seen.newest().unwrap();
        assert_eq!((writer.pod.as_str(), progress), ("b", Progress { first: 5, last: 6, sequence: 2 }));
        assert_eq!(seen.count(), 5);
    }

    #[test]
    fn only_the_record_in_flight_may_be_acknowledged_after_a_successor() {
        let mut seen = Acknowledgements::default();
        let records = [("a h1 x 7 .", 0), ("b h2 y 1 .", 0), ("a h1 x 8 .", 0), ("b h2 y 5 .", 0), ("a h1 x 9 .", 1)];
        for ((record, violations), at) in records.into_iter().zip(0..) {
            seen.observe(at, record);
            assert_eq!(seen.check_order().len(), violations, "{record}");
        }
    }
}

//! Is a run worth anything? Masters get bugs that others had, one after
//! another, and each must be caught.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use barque_chaos::history::appends::TWO_WRITERS;
use barque_faults::Bug;
use clap::Args;
use tokio::time::Instant;

use crate::failure::Harness;
use crate::nemesis::Tempo;
use crate::plan::Plan;
use crate::scenario::{Forgetting, Scenario};
use crate::table::Table;
use crate::verdict::Summary;
use crate::workload::Workload;
use crate::{cluster, fencing, run, unique};

/// Options of `barque-jepsen bugs`.
#[derive(Debug, Args)]
pub struct Options {
    /// Only these.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Runs after which a bug counts as not caught.
    #[arg(long, default_value_t = 3)]
    attempts: u64,
    /// Writes the outcome into the table of this file.
    #[arg(long)]
    table: Option<PathBuf>,
    /// Leaves out those that the table says were caught: an earlier call was
    /// broken off.
    #[arg(long, requires = "table")]
    go_on: bool,
    /// Where what was recorded goes.
    #[arg(long, default_value = "jepsen/store")]
    store: PathBuf,
}

const TABLE: Table = Table {
    begin: "<!-- bugs: filled by `barque-jepsen bugs --table` -->",
    end: "<!-- end of bugs -->",
    columns: &["switch", "bug", "where seen", "caught by", "after"],
};

/// What the table says of a bug that was not caught.
const ESCAPED: &str = "**not caught**";

/// Bugs that show only by a chance of milliseconds: `barque-simulate --bugs`
/// catches them, or their like. Here they are tried when asked for.
const SIMULATED: &[Bug] = &[Bug::UnsyncedVote, Bug::Unfenced];
/// Bugs whose switches do no harm, because openraft rules them out.
const PREVENTED: &[Bug] = &[Bug::TermGoesOn];

/// What brings a bug out. Many share one, for each costs a run without any bug.
fn scenario(bug: Bug) -> Plan {
    // Faults hit a cluster at work, one at a time, and last from and to (ms).
    let of = |faults: &[Scenario], lasting: [u64; 2], seconds| {
        let [shortest, longest] = lasting.map(Duration::from_millis);
        Plan {
            time: Duration::from_secs(seconds),
            nodes: 0,
            docker: 0,
            clients: 6,
            workloads: Some(vec![Workload::Registers, Workload::Lists, Workload::Append, Workload::Once]),
            faults: Some(faults.to_vec()),
            tempo: Tempo { interval: Duration::from_secs(1), shortest, longest, together: 1, writes: 50 },
            least_rate: 0,
            hasty: true,
            patience: Duration::from_secs(15),
            ..Plan::default()
        }
    };
    let with_nodes = |plan| Plan { nodes: 3, clients: 4, workloads: None, ..plan };
    // The two that are left need the time to start and to elect.
    let amnesia = |forgetting| Plan { forgetting, ..of(&[Scenario::Amnesia], [2000, 2500], 25) };
    match bug {
        // A replica that lags behind what it is told.
        Bug::StaleRead | Bug::ReusedReadIndex | Bug::ReadNotApplied => {
            of(&[Scenario::Stutter, Scenario::SlowDisk], [500, 1500], 8)
        }
        Bug::UnsyncedLog | Bug::AcknowledgedEarly => of(&[Scenario::PowerOutage], [50, 300], 8),
        Bug::TermGoesOn => of(&[Scenario::LeaderBehind], [200, 600], 12),
        // Only a start shows what is missing on a disk.
        Bug::SyncErrorIgnored => of(&[Scenario::BrokenDisk, Scenario::Outage], [500, 1000], 12),
        Bug::UnsyncedVote => of(&[Scenario::KillLeader, Scenario::SlowDisk, Scenario::PowerOutage], [100, 1500], 60),
        // Long enough for the others to go on without it.
        Bug::WithoutQuorum | Bug::OldAcknowledgement => of(&[Scenario::IsolateLeader], [1500, 2000], 12),
        Bug::UnknownIsRefused => of(&[Scenario::KillLeader], [100, 300], 12),
        // After a kill the state is made from the log again. It is read from the disk
        // after a graceful stop, at which watchers get a bookmark as well.
        Bug::DedupLost | Bug::SplitBatch | Bug::HistoryLost | Bug::RevisionBack | Bug::EarlyBookmark => {
            of(&[Scenario::Restart], [100, 300], 10)
        }
        Bug::BlankVotes => amnesia(&[Forgetting::EmptyDisk]),
        Bug::OldCopy => amnesia(&[Forgetting::OldCopy]),
        Bug::TornTail => amnesia(&[Forgetting::TornLog]),
        Bug::Unfenced => with_nodes(of(&[Scenario::PauseLeader], [1000, 2000], 30)),
        Bug::FenceTooEarly | Bug::LeaseNeverEnds => unreachable!("{bug:?} has a plan in `fencing`"),
        Bug::TwinStartsEarly | Bug::EpochForgets | Bug::BootRestartsWriter => {
            unreachable!("{bug:?} has a plan in `unique`")
        }
        Bug::Overcommitted => with_nodes(of(&[], [0, 0], 5)),
        Bug::MassEviction => {
            // Nodes count as dead after ten seconds of silence, and have to be there
            // before it begins.
            let mut plan = with_nodes(of(&[Scenario::IsolateAgents], [20_000, 20_000], 28));
            plan.tempo.writes = 300;
            plan
        }
        Bug::WatchSkips
        | Bug::WatchGap
        | Bug::WatchRepeats
        | Bug::SelectorExit
        | Bug::AppliedTwice
        | Bug::LostUpdate
        | Bug::CreateOverwrites
        | Bug::HalfTransaction
        | Bug::ListAhead
        | Bug::AllocatedTwice => of(&[], [0, 0], 4),
    }
}

/// Kinds of violations, by what they are about. None of them comes from a
/// cluster or a harness that is merely slow or stuck.
const READS: &[&str] = &[
    "stale-read",
    "stale-list",
    "went-back",
    "out-of-order",
    "not-linearizable",
    crate::porcupine::ILLEGAL,
    "cycle",
    "torn-list",
    "wrong-count",
    "lost-field",
    "bad-backup",
];
const WRITES: &[&str] = &[
    "refused-write-applied",
    "applied-twice",
    "written-twice",
    "element-twice",
    "created-twice",
    "lost-update",
    "lost-write",
    "false-conflict",
    "foreign-conflict",
    "lists-disagree",
    "half-seen",
    "wrong-total",
    "locked-twice",
    "unfenced-write",
    "over-quota",
    "allocated-twice",
];
const DATA: &[&str] =
    &["damage-without-cause", "diverged", "replicas-differ", "revision-twice", "wrong-revision", "thin-air"];
const WATCHES: &[&str] = &[
    "filtered",
    "ordered",
    "unique",
    "atomic",
    "bookmarkable",
    "resumable",
    "flagged",
    "reliable",
    "previous",
    // Told that history is gone, which it must not be.
    "watch-lost",
];

/// By what a bug may be caught: anything else is no proof that it was seen.
fn proofs(bug: Bug) -> &'static [&'static [&'static str]] {
    match bug {
        Bug::StaleRead | Bug::ReusedReadIndex | Bug::OldAcknowledgement | Bug::ReadNotApplied => &[READS],
        Bug::ListAhead => &[READS, DATA],
        Bug::UnknownIsRefused | Bug::AppliedTwice | Bug::LostUpdate | Bug::CreateOverwrites | Bug::HalfTransaction => {
            &[READS, WRITES]
        }
        // Without an event the order of changes has a gap: a write seems lost.
        Bug::WatchSkips
        | Bug::WatchGap
        | Bug::WatchRepeats
        | Bug::EarlyBookmark
        | Bug::SelectorExit
        | Bug::HistoryLost => &[WATCHES, &["lost-write"]],
        Bug::UnsyncedLog
        | Bug::UnsyncedVote
        | Bug::AcknowledgedEarly
        | Bug::TermGoesOn
        | Bug::RevisionBack
        | Bug::DedupLost
        | Bug::SyncErrorIgnored
        | Bug::SplitBatch => &[READS, WRITES, DATA, WATCHES],
        // A leader ends when a follower's log goes back.
        Bug::WithoutQuorum | Bug::BlankVotes | Bug::OldCopy | Bug::TornTail => {
            &[READS, WRITES, DATA, WATCHES, &["crashed"]]
        }
        Bug::Unfenced => &[&["bound-twice", "overcommitted", "unavailable"]],
        Bug::AllocatedTwice => &[&["allocated-twice"]],
        Bug::Overcommitted => &[&["overcommitted"]],
        Bug::MassEviction => &[&["evicted"]],
        Bug::FenceTooEarly
        | Bug::LeaseNeverEnds
        | Bug::TwinStartsEarly
        | Bug::EpochForgets
        | Bug::BootRestartsWriter => &[&[TWO_WRITERS]],
    }
}

fn plan(bug: Bug, seed: u64) -> Plan {
    Plan { seed, bugs: vec![bug], sought: proofs(bug).concat(), ..scenario(bug) }
}

/// What became of one bug.
struct Caught {
    bug: Bug,
    /// The violations by which it was found, and after how long.
    by: Option<(Vec<&'static str>, Duration)>,
}

/// What runs without any bug show, by their faults.
type Controls = BTreeMap<String, BTreeSet<&'static str>>;

fn kinds(summary: &Summary) -> BTreeSet<&'static str> {
    summary.violations.iter().map(|violation| violation.kind).collect()
}

fn runs_on_hosts(bug: Bug) -> bool {
    fencing::BUGS.contains(&bug) || unique::BUGS.contains(&bug)
}

/// The kinds of violations in the run on test hosts that exposes a bug, and why it was aborted.
async fn on_hosts(
    bug: Bug,
    planted: bool,
    seed: u64,
    options: &Options,
) -> Harness<(BTreeSet<&'static str>, Option<String>)> {
    if unique::BUGS.contains(&bug) {
        let summary = unique::recorded(&unique::Plan::exposing(bug, planted, seed), &options.store).await?;
        return Ok((summary.kinds(), summary.broken));
    }
    let summary = fencing::recorded(&fencing::Plan::exposing(bug, planted, seed), &options.store).await?;
    Ok((summary.kinds(), summary.broken))
}

/// What is seen under the faults of a bug when it is switched off: where
/// nothing works, every bug would seem to be caught.
async fn control(bug: Bug, options: &Options, controls: &mut Controls) -> Harness<BTreeSet<&'static str>> {
    if runs_on_hosts(bug) {
        println!("== no bug, the faults of {}", bug.name());
        let (seen, broken) = on_hosts(bug, false, 1, options).await?;
        if let Some(why) = broken {
            return Err(format!("a run without any bug came to no verdict: {why}").into());
        }
        return Ok(seen);
    }
    let healthy = Plan { seed: 1, forgetting: Forgetting::ALL, ..scenario(bug) };
    let faults: Vec<_> = healthy.faults.iter().flatten().map(|fault| fault.name()).collect();
    let name = format!("[{}], {} nodes", faults.join(", "), healthy.nodes);
    if let Some(seen) = controls.get(&name) {
        return Ok(seen.clone());
    }
    println!("== no bug, faults {name}");
    let (summary, _) = run::recorded(&healthy, &options.store).await?;
    if let Some(why) = &summary.broken {
        return Err(format!("a run without any bug, faults {name}, came to no verdict: {why}").into());
    }
    for violation in &summary.violations {
        println!("WITHOUT ANY BUG {}: {}", violation.kind, violation.detail);
    }
    let seen = kinds(&summary);
    controls.insert(name, seen.clone());
    Ok(seen)
}

/// The kinds of violations in one run with a bug.
async fn violations_with(bug: Bug, seed: u64, options: &Options) -> Harness<BTreeSet<&'static str>> {
    if runs_on_hosts(bug) {
        return Ok(on_hosts(bug, true, seed, options).await?.0);
    }
    Ok(kinds(&run::recorded(&plan(bug, seed), &options.store).await?.0))
}

/// Runs with a bug until something proves it that is not seen `without` it.
async fn hunt(bug: Bug, options: &Options, without: &BTreeSet<&'static str>) -> Harness<Caught> {
    let began = Instant::now();
    for seed in 1..=options.attempts {
        println!("== {}: {}", bug.name(), bug.what());
        // A cluster with a bug may be in no state to be asked anything. That
        // alone proves nothing.
        let seen = match violations_with(bug, seed, options).await {
            Ok(seen) => seen,
            Err(error) => {
                println!("the run could not begin: {error}");
                continue;
            }
        };
        let proves =
            |kind: &&'static str| proofs(bug).iter().any(|proofs| proofs.contains(kind)) && !without.contains(kind);
        let by: Vec<_> = seen.iter().copied().filter(proves).collect();
        if !by.is_empty() {
            println!("caught: {}", by.join(", "));
            return Ok(Caught { bug, by: Some((by, began.elapsed())) });
        }
        println!("not caught with seed {seed}; seen was {seen:?}");
    }
    Ok(Caught { bug, by: None })
}

fn row(caught: &Caught) -> String {
    let bug = caught.bug;
    let (by, after) = match &caught.by {
        Some((kinds, after)) => (kinds.join(", "), format!("{} s", after.as_secs())),
        None => (ESCAPED.to_owned(), "–".to_owned()),
    };
    format!("| `{}` | {} | {} | {by} | {after} |", bug.name(), bug.what().trim_end_matches('.'), bug.seen_in())
}

/// Whether a table has a bug among those that were caught.
fn is_caught(bug: Bug, table: &str) -> bool {
    let row = format!("| `{}` |", bug.name());
    table.lines().any(|line| line.starts_with(&row) && !line.contains(ESCAPED))
}

/// Switches on each bug until it is caught; true if all are, and nothing is
/// wrong without them.
///
/// # Errors
/// When the harness fails, or the binary has no bugs to switch on.
pub async fn catch(options: &Options) -> Harness<bool> {
    if !cluster::is_armed() {
        return Err(
            "the binary has no bugs to switch on: build it with `--features faults`, as `make jepsen` does".into()
        );
    }
    let mut chosen = Vec::new();
    for name in &options.only {
        chosen.push(Bug::find(name).ok_or_else(|| format!("there is no bug {name:?}"))?);
    }
    if chosen.is_empty() {
        chosen.extend(Bug::ALL.iter().filter(|bug| !SIMULATED.contains(bug) && !PREVENTED.contains(bug)));
    }
    let names: Vec<_> = Bug::ALL.iter().map(|bug| bug.name()).collect();
    if let Some(path) = &options.table {
        // Nobody wants to hear after the first bug that there is no such table.
        TABLE.write(path, &names, &[])?;
        if options.go_on {
            let table = std::fs::read_to_string(path)?;
            chosen.retain(|bug| !is_caught(*bug, &table));
        }
    }
    let mut rows = Vec::new();
    let (mut all, mut controls) = (true, Controls::new());
    for bug in chosen {
        let without = match control(bug, options, &mut controls).await {
            Ok(without) => without,
            // The next one may fare better.
            Err(error) => {
                println!("{} was not tried: {error}", bug.name());
                all = false;
                continue;
            }
        };
        let caught = hunt(bug, options, &without).await?;
        all &= caught.by.is_some() && without.is_empty();
        rows.push((bug.name(), row(&caught)));
        if let Some(path) = &options.table {
            TABLE.write(path, &names, &rows)?;
        }
    }
    println!("{}", TABLE.of(rows.iter().map(|(_, row)| row.as_str())));
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::violation;

    #[test]
    fn a_hunt_goes_on_until_there_is_a_proof() {
        let found = ["half-seen", "allocated-twice"].map(|kind| violation(kind, String::new()));
        let hunt = plan(Bug::AllocatedTwice, 1);
        assert!(!hunt.is_enough(&found[..1]) && hunt.is_enough(&found));
        assert!(scenario(Bug::AllocatedTwice).is_enough(&found[..1]), "without a bug anything is");
        assert!(!Plan::default().is_enough(&found));
    }

    #[test]
    fn a_table_says_what_is_left_to_do() {
        let found = Caught { bug: Bug::StaleRead, by: Some((vec!["stale-read"], Duration::from_secs(9))) };
        let table = row(&found) + "\n" + &row(&Caught { bug: Bug::DedupLost, by: None });
        let caught = [Bug::StaleRead, Bug::DedupLost, Bug::WatchGap].map(|bug| is_caught(bug, &table));
        assert_eq!(caught, [true, false, false]);
    }
}

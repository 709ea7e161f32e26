//! Keeps out hot paths that become dearer unnoticed: callgrind counts their
//! instructions, which `instructions.txt` has for one walk of each.
//! `BARQUE_UPDATE_INSTRUCTIONS=1` writes it anew.
//!
//! Seeds of hash maps, uids and clocks differ from run to run; they change where
//! things lie, and little of what is done. The tolerance has room for that.

use std::collections::{BTreeMap, BTreeSet};
use std::env::consts::{ARCH, OS};
use std::path::Path;
use std::process::Command;

const PROGRAM: &str = env!("CARGO_BIN_EXE_barque-paths");
const RECORD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/instructions.txt");
/// The most that a path may cost, in percent of its record.
const MOST_PERCENT: u64 = 110;
/// The least: below it, the record would let the gain be lost again.
const LEAST_PERCENT: u64 = 80;
/// Has glibc copy and fill with plain vector loops. Otherwise it chooses by the
/// size of caches, and callgrind counts `rep movsb` once for each byte.
const TUNABLES: &str = "glibc.cpu.x86_rep_movsb_threshold=0x7fffffff:\
                        glibc.cpu.x86_rep_stosb_threshold=0x7fffffff:\
                        glibc.cpu.x86_non_temporal_threshold=0x7fffffff";

/// Instructions for one walk, by path.
type Counts = BTreeMap<String, u64>;

#[test]
#[ignore = "needs the release profile: make instructions"]
fn hot_paths_cost_what_is_recorded() {
    let header = header();
    if std::env::var_os("BARQUE_UPDATE_INSTRUCTIONS").is_some() {
        let text = record(&header, &count());
        print!("{text}");
        std::fs::write(RECORD, text).expect("the record can be written");
        return;
    }
    if Command::new("valgrind").arg("--version").output().is_err() {
        barque_prerequisites::missing("valgrind");
        return;
    }
    let text = std::fs::read_to_string(RECORD).expect("the record is there");
    let recorded_for = text.lines().next().expect("the record has a header");
    let (table, fine) = compare(&counts(&text), &count());
    if recorded_for != header {
        print!("{table}");
        barque_prerequisites::missing(&format!("a record for `{header}`, not `{recorded_for}` (ARGS=--accept)"));
        return;
    }
    assert!(fine, "\n{table}If that is as it should be: make instructions ARGS=--accept");
    print!("{table}");
}

/// What counts depend on beside the code: compiler, architecture, profile.
fn header() -> String {
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let version = printed(Command::new(rustc).arg("--version"));
    let profile = Path::new(PROGRAM).parent().and_then(Path::file_name).expect("the directory of a profile");
    let profile = profile.to_string_lossy().replace("optimized", "release");
    format!("# {}, {ARCH}-{OS}, {profile}", version.trim())
}

fn count() -> Counts {
    let directory = tempfile::tempdir().expect("a directory");
    let mut valgrind = Command::new("valgrind");
    valgrind.current_dir(directory.path()).env_clear().env("GLIBC_TUNABLES", TUNABLES);
    valgrind.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    valgrind.args(["--tool=callgrind", "--quiet", "--callgrind-out-file=dump"]);
    // One function in two spellings: Valgrind 3.19 dumps nothing if both options have the same pattern with a last `*`.
    valgrind.args(["--toggle-collect=*walk_measured_path*", "--dump-after=*measured_path*"]);
    let walks = printed(valgrind.args([PROGRAM, "count"]));
    let dumps = (1..=u8::MAX).map(|number| directory.path().join(format!("dump.{number}")));
    let dumps: Vec<String> = dumps.map_while(|path| std::fs::read_to_string(path).ok()).collect();
    per_walk(&walks, &dumps)
}

fn printed(command: &mut Command) -> String {
    let output = command.output().expect("the program is installed");
    assert!(output.status.success(), "{command:?}: {}\n{}", output.status, String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

/// From what `barque-paths count` prints, and callgrind's dumps in the same order.
fn per_walk(walks: &str, dumps: &[String]) -> Counts {
    assert_eq!(numbers(walks).count(), dumps.len(), "one dump for each path");
    let total = |dump: &String| -> u64 {
        let total = dump.lines().find_map(|line| line.strip_prefix("totals:")).expect("a dump has totals");
        total.trim().parse().expect("one kind of events is counted")
    };
    numbers(walks).zip(dumps.iter().map(total)).map(|((name, times), total)| (name, total / times)).collect()
}

/// Lines of a name and a number; those that begin with `#` are left out.
fn numbers(text: &str) -> impl Iterator<Item = (String, u64)> {
    text.lines().filter(|line| !line.starts_with('#')).map(|line| {
        let (name, number) = line.split_once(' ').expect("a name and a number");
        (name.to_owned(), number.trim().parse().expect("a number"))
    })
}

fn counts(text: &str) -> Counts {
    numbers(text).collect()
}

fn record(header: &str, counts: &Counts) -> String {
    let mut text = format!("{header}\n# Instructions for one walk. Written by `make instructions ARGS=--accept`.\n");
    for (name, instructions) in counts {
        text += &format!("{name:<16} {instructions:>10}\n");
    }
    text
}

/// A table of all paths, and whether each is within the tolerance.
fn compare(recorded: &Counts, now: &Counts) -> (String, bool) {
    let row = |[name, before, after, ratio, complaint]: [&str; 5]| {
        format!("{name:<16} {before:>10} {after:>10} {ratio:>6}  {complaint}").trim_end().to_owned() + "\n"
    };
    let cell = |count: Option<u64>| count.map_or_else(|| "-".to_owned(), |count| count.to_string());
    let mut table = row(["path", "recorded", "now", "ratio", ""]);
    let mut fine = true;
    let names: BTreeSet<&String> = recorded.keys().chain(now.keys()).collect();
    for name in names {
        let (before, after) = (recorded.get(name).copied(), now.get(name).copied());
        let complaint = match (before, after) {
            (None, _) => "not recorded",
            (_, None) => "no longer walked",
            (Some(before), Some(after)) if after * 100 > before * MOST_PERCENT => "dearer",
            (Some(before), Some(after)) if after * 100 < before * LEAST_PERCENT => "cheaper",
            _ => "",
        };
        let ratio = before.zip(after).map(|(before, after)| format!("{:.2}", after as f64 / before as f64));
        table += &row([name.as_str(), &cell(before), &cell(after), ratio.as_deref().unwrap_or("-"), complaint]);
        fine &= complaint.is_empty();
    }
    (table, fine)
}

#[test]
fn totals_are_divided_by_the_walks_of_their_path() {
    let dumps = [4_000, 900].map(|total| format!("events: Ir\nsummary: 1\n\nfn=(1) main\n0 7\n\ntotals: {total}\n"));
    assert_eq!(per_walk("patch 40\nget 3\n", &dumps), counts("get 300\npatch 100"));
}

#[test]
#[should_panic(expected = "one dump for each path")]
fn a_missing_dump_is_noticed() {
    per_walk("patch 40\nget 3\n", &["totals: 4000\n".to_owned()]);
}

#[test]
fn a_record_is_read_as_it_was_written() {
    let written = Counts::from([("get".to_owned(), 7), ("a-name-wider-than-its-column".to_owned(), 12_345_678_901)]);
    let text = record("# a compiler", &written);
    assert_eq!(text.lines().next(), Some("# a compiler"));
    assert_eq!(counts(&text), written);
}

#[test]
fn a_tenth_more_and_a_fifth_less_are_tolerated() {
    for (now, fine) in [("get 799", false), ("get 800", true), ("get 1100", true), ("get 1101", false)] {
        assert_eq!(compare(&counts("get 1000"), &counts(now)).1, fine, "{now}");
    }
}

#[test]
fn the_table_says_what_is_wrong_with_each_path() {
    let (table, fine) = compare(&counts("a 100\nb 100\nc 100\ne 100"), &counts("a 150\nb 50\nd 70\ne 101"));
    let wanted = [
        "path               recorded        now  ratio",
        "a                       100        150   1.50  dearer",
        "b                       100         50   0.50  cheaper",
        "c                       100          -      -  no longer walked",
        "d                         -         70      -  not recorded",
        "e                       100        101   1.01",
    ];
    assert_eq!(table.lines().collect::<Vec<_>>(), wanted);
    assert!(!fine);
}

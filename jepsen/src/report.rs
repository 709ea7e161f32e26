//! What is kept of a run: the verdict and the history as JSON and EDN, and a time
//! line for people.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use barque_chaos::history::cycles::Transaction;
use barque_chaos::history::{Action, Operation, Outcome, edn};
use barque_tests::time_stamp;
use serde::Serialize;

use crate::failure::Harness;
use crate::part::Record;
use crate::scenario::Event;
use crate::verdict::Summary;

/// Operations drawn in the time line; more do not fit into a browser.
const DRAWN: usize = 20_000;
/// Pixels of a second.
const SCALE: f64 = 60.0;

/// Makes a directory for a run, which tells when it began, and its seed.
///
/// # Errors
/// When it cannot be made.
pub fn directory(store: &Path, seed: u64) -> Harness<PathBuf> {
    std::fs::create_dir_all(store)?;
    let name = format!("{}-{seed}", time_stamp());
    for number in 1..usize::MAX {
        // Another one may have begun in the same second, and ended at once.
        let path = store.join(if number == 1 { name.clone() } else { format!("{name}-{number}") });
        match std::fs::create_dir(&path) {
            Ok(()) => return Ok(path),
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err("no name is left for this run".into())
}

/// Writes everything into the run's directory.
///
/// # Errors
/// When a file cannot be written.
pub fn write(store: &Path, summary: &Summary, parts: &[Record], faults: &[Event]) -> Harness<()> {
    std::fs::write(store.join("verdict.json"), serde_json::to_vec_pretty(summary)?)?;
    std::fs::write(store.join("faults.json"), serde_json::to_vec_pretty(faults)?)?;
    let mut operations: Vec<Operation> = parts
        .iter()
        .flat_map(|part| part.seen.registers.history())
        .chain(
            parts.iter().flat_map(|part| part.seen.large.operations.lock().expect("no panic while it is held").clone()),
        )
        .collect();
    let transactions: Vec<Transaction> = parts
        .iter()
        .flat_map(|part| part.seen.appends.transactions.lock().expect("no panic while it is held").clone())
        .collect();
    lines(&store.join("history.jsonl"), &operations)?;
    lines(&store.join("appends.jsonl"), &transactions)?;
    let banks: Vec<_> = parts.iter().map(|part| part.seen.bank.history().clone()).collect();
    lines(&store.join("bank.jsonl"), &banks)?;
    export(store, &operations, parts)?;
    let watched: Vec<_> = parts.iter().flat_map(|part| &part.watched).map(|(_, watcher)| watcher).collect();
    std::fs::write(store.join("watchers.json"), serde_json::to_vec(&watched)?)?;
    operations.extend(transactions.iter().flat_map(drawn));
    operations.sort_by_key(|operation| operation.call);
    std::fs::write(store.join("timeline.html"), timeline(summary, &operations, faults)?)?;
    Ok(())
}

/// Writes the histories for Knossos and Elle.
fn export(store: &Path, operations: &[Operation], parts: &[Record]) -> Harness<()> {
    let (knossos, elle) = (store.join("knossos"), store.join("elle"));
    std::fs::create_dir_all(&knossos)?;
    std::fs::create_dir_all(&elle)?;
    for (key, history) in edn::registers(operations) {
        std::fs::write(knossos.join(format!("{key}.edn")), history)?;
    }
    // Each part starts with empty lists under the same keys.
    for (number, part) in parts.iter().enumerate() {
        let transactions = part.seen.appends.transactions.lock().expect("no panic while it is held");
        if !transactions.is_empty() {
            std::fs::write(elle.join(format!("part-{number}.edn")), edn::list_append(&transactions))?;
        }
    }
    Ok(())
}

/// One line of JSON for each.
fn lines<T: Serialize>(path: &Path, all: &[T]) -> Harness<()> {
    let mut file = std::io::BufWriter::new(std::fs::File::create(path)?);
    for one in all {
        serde_json::to_writer(&mut file, one)?;
        file.write_all(b"\n")?;
    }
    Ok(file.flush()?)
}

/// What the time line shows of a transaction: the elements that it appended.
fn drawn(transaction: &Transaction) -> Vec<Operation> {
    let mut drawn = Vec::new();
    for (key, elements) in &transaction.appended {
        for element in elements {
            let outcome = match transaction.back {
                Some(_) => Outcome::Done { value: Some(*element), revision: None },
                None => Outcome::Unknown,
            };
            drawn.push(Operation {
                process: 0,
                key: key.clone(),
                call: transaction.call,
                back: transaction.back.unwrap_or(transaction.call),
                action: Action::Overwrite { value: *element },
                outcome,
            });
        }
    }
    drawn
}

/// Copies logs and configurations of the members.
///
/// # Errors
/// When a file cannot be copied.
pub fn keep_logs(from: &Path, store: &Path) -> Harness<()> {
    for entry in std::fs::read_dir(from)? {
        let path = entry?.path();
        if path.is_file()
            && let Some(name) = path.file_name()
        {
            std::fs::copy(&path, store.join(name))?;
        }
    }
    Ok(())
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('"', "&quot;")
}

fn colour(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Done { .. } => "#6db56d",
        Outcome::Absent | Outcome::Present | Outcome::Conflict => "#7fa8d9",
        Outcome::Refused => "#bbbbbb",
        Outcome::Unknown => "#e8a33d",
    }
}

/// A page with one row for each key, one column of pixels for each sixtieth of
/// a second, and the faults as bands above.
fn timeline(summary: &Summary, operations: &[Operation], faults: &[Event]) -> Result<String, std::fmt::Error> {
    let x = |time: u64| time as f64 / 1e9 * SCALE;
    let mut keys: Vec<&str> = operations.iter().map(|operation| operation.key.as_str()).collect();
    keys.sort_unstable();
    keys.dedup();
    let end = operations.iter().map(|operation| operation.call).max().unwrap_or(0);
    let top = faults.len().min(12) * 14 + 20;
    let height = top + keys.len() * 12 + 20;
    let mut page = String::new();
    let verdict = summary.verdict.headline();
    write!(
        page,
        "<!doctype html><meta charset=utf-8><title>seed {}</title><style>body{{font:13px sans-serif}}svg{{display:block}}\
         text{{font:10px monospace}}</style><h1>Seed {}: {verdict}</h1><p>{} faults, {} calls answered, {} unknown. \
         Green: done; blue: refused by the state of the object; orange: unknown; grey: not taken.</p><ul>",
        summary.seed, summary.seed, summary.faults, summary.answered, summary.unknown
    )?;
    for violation in summary.violations.iter().take(100) {
        write!(page, "<li><b>{}</b> {}</li>", violation.kind, escaped(&violation.detail))?;
    }
    let all = operations.len();
    if all > DRAWN {
        write!(page, "<li>The first {DRAWN} of {all} calls are drawn; the files beside this one have all.</li>")?;
    }
    write!(page, "</ul><div style=\"overflow:auto\"><svg width=\"{:.0}\" height=\"{height}\">", x(end) + 200.0)?;
    for (row, fault) in faults.iter().enumerate() {
        let (from, to) = (x(fault.from), x(fault.to));
        let y = row % 12 * 14;
        write!(
            page,
            "<rect x=\"{from:.1}\" y=\"{y}\" width=\"{:.1}\" height=\"12\" fill=\"#d98a8a\"/>\
             <rect x=\"{from:.1}\" y=\"{top}\" width=\"{:.1}\" height=\"{height}\" fill=\"#d98a8a\" opacity=\"0.08\"/>\
             <text x=\"{from:.1}\" y=\"{}\">{:?} {}</text>",
            to - from,
            to - from,
            y + 10,
            fault.fault,
            escaped(&fault.victims.join(" "))
        )?;
    }
    for operation in operations.iter().take(DRAWN) {
        let row = keys.binary_search(&operation.key.as_str()).unwrap_or(0);
        let width = if operation.open() { 3.0 } else { (x(operation.back) - x(operation.call)).max(1.0) };
        write!(
            page,
            "<rect x=\"{:.1}\" y=\"{}\" width=\"{width:.1}\" height=\"10\" fill=\"{}\" opacity=\"0.7\"><title>{}</title></rect>",
            x(operation.call),
            top + row * 12,
            colour(&operation.outcome),
            escaped(&operation.describe())
        )?;
    }
    for (row, key) in keys.iter().enumerate() {
        write!(page, "<text x=\"{:.0}\" y=\"{}\">{}</text>", x(end) + 10.0, top + row * 12 + 9, escaped(key))?;
    }
    page.push_str("</svg></div>");
    Ok(page)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps out two fields of one name, for what was written and what was told.
    #[test]
    fn a_history_can_be_read_again() {
        let (action, outcome) = (Action::Create { value: 7 }, Outcome::Done { value: None, revision: Some(9) });
        let written = [Operation { process: 1, key: "k".to_owned(), call: 2, back: 3, action, outcome }];
        let file = tempfile::NamedTempFile::new().unwrap();
        lines(file.path(), &written).unwrap();
        assert_eq!([serde_json::from_reader::<_, Operation>(file.reopen().unwrap()).unwrap()], written);
    }

    #[test]
    fn each_run_has_a_directory_that_tells_its_time_and_seed() {
        let store = tempfile::tempdir().unwrap();
        let made: Vec<PathBuf> = (0..3).map(|_| directory(store.path(), 7).unwrap()).collect();
        assert!(made[0] != made[1] && made[1] != made[2] && made[0] != made[2], "{made:?}");
        for path in &made {
            let name = path.file_name().unwrap().to_string_lossy();
            let (day, rest) = name.split_once('T').unwrap();
            assert!(day.len() == 10 && rest[8..].starts_with("Z-7"), "{name}");
        }
    }
}

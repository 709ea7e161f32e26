//! Watches the masters while they run. What their logs and states do is read
//! from their own trace events, so that nothing has to be built into them.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::fmt::{self, Write as _};
use std::fs::File;
use std::hash::{DefaultHasher, Hasher};
use std::io::{BufWriter, Write as _};
use std::sync::Arc;

use barque_chaos::history::Violation;
use barque_store::{MasterId, Term};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// Last lines of the trace that are kept for people.
const LINES_KEPT: usize = 400;
/// More violations than that say nothing new.
const MOST_VIOLATIONS: usize = 20;

/// An entry's place in all logs.
type Place = (u64, u64);

#[derive(Default)]
struct Seen {
    /// Terms of the entries in each master's log, by index.
    logs: BTreeMap<u64, BTreeMap<u64, u64>>,
    /// Content of each entry, and the term of the one before it where known.
    entries: HashMap<Place, (u64, Option<u64>)>,
    /// Term, digest and revision after each index.
    applied: BTreeMap<u64, (u64, u64, u64)>,
    /// Who leads in each term.
    leaders: BTreeMap<u64, String>,
    witness: Option<u64>,
    violations: Vec<Violation>,
    hash: DefaultHasher,
    lines: VecDeque<String>,
    file: Option<BufWriter<File>>,
}

/// See the module's documentation.
#[derive(Clone)]
pub struct Judge {
    begun: Instant,
    seen: Arc<Mutex<Seen>>,
}

impl Judge {
    /// Nothing seen yet. The whole trace goes to a file, if asked for.
    pub fn new(trace: Option<File>) -> Self {
        let seen = Seen { file: trace.map(BufWriter::new), ..Seen::default() };
        Self { begun: Instant::now(), seen: Arc::new(Mutex::new(seen)) }
    }

    /// Names the member that has no state to compare.
    pub fn set_witness(&self, witness: Option<u64>) {
        self.seen.lock().witness = witness;
    }

    /// Nanoseconds since the beginning.
    pub fn now(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Writes something into the trace.
    pub fn note(&self, text: fmt::Arguments<'_>) {
        let now = self.now();
        self.seen.lock().line(now, text);
    }

    /// A promise was broken.
    pub fn accuse(&self, kind: &'static str, detail: String) {
        self.note(format_args!("VIOLATION {kind}: {detail}"));
        self.seen.lock().accuse(kind, detail);
    }

    /// Who does the duties of a leader has seen all that was applied anywhere
    /// under earlier terms.
    pub fn check_leader(&self, id: MasterId, term: Term, applied: u64) {
        let before = self.seen.lock().newest_before(term.0);
        if applied < before {
            let detail =
                format!("master {id} leads in {term} and has applied {applied}, but {before} was applied before");
            self.accuse("leader-behind", detail);
        }
    }

    /// What was found so far, and the hash of the trace.
    pub fn verdict(&self) -> (Vec<Violation>, u64) {
        let mut seen = self.seen.lock();
        if let Some(file) = &mut seen.file {
            let _ = file.flush();
        }
        (seen.violations.clone(), seen.hash.finish())
    }

    /// The end of the trace.
    pub fn last_lines(&self) -> Vec<String> {
        self.seen.lock().lines.iter().cloned().collect()
    }

    /// In how many terms somebody led, and how many entries were applied.
    pub fn extent(&self) -> (usize, usize) {
        let seen = self.seen.lock();
        (seen.leaders.len(), seen.applied.len())
    }
}

impl Seen {
    fn line(&mut self, now: u64, text: fmt::Arguments<'_>) {
        let line = format!("{:>10}.{:03} {text}", now / 1_000_000, now / 1000 % 1000);
        self.hash.write(line.as_bytes());
        if let Some(file) = &mut self.file {
            let _ = writeln!(file, "{line}");
        }
        if self.lines.len() == LINES_KEPT {
            self.lines.pop_front();
        }
        self.lines.push_back(line);
    }

    /// The last index that was applied anywhere with an entry of an earlier term.
    fn newest_before(&self, term: u64) -> u64 {
        let earlier = self.applied.iter().rev().find(|(_, (of, _, _))| *of < term);
        earlier.map_or(0, |(index, _)| *index)
    }

    fn accuse(&mut self, kind: &'static str, detail: String) {
        if self.violations.len() < MOST_VIOLATIONS {
            self.violations.push(Violation { kind, detail });
        }
    }

    /// Log matching: an entry is the same in all logs, and so are all before it.
    fn appended(&mut self, master: u64, index: u64, term: u64, content: u64) {
        let log = self.logs.entry(master).or_default();
        log.split_off(&index);
        let before = index.checked_sub(1).and_then(|before| log.get(&before).copied());
        log.insert(index, term);
        let known = self.entries.entry((index, term)).or_insert((content, before));
        known.1 = known.1.or(before);
        let same = known.0 == content && (before.is_none() || known.1 == before);
        if !same {
            let detail = format!("master {master} has another entry {index} of term {term}, or another one before it");
            self.accuse("log-matching", detail);
        }
    }

    /// State machine safety: what is applied once at an index is applied there
    /// by everybody, and leads to the same state.
    fn applied(&mut self, master: u64, index: u64, term: u64, digest: u64, revision: u64) {
        // It keeps no objects. Its log is checked like any other.
        if self.witness == Some(master) {
            return;
        }
        let now = (term, digest, revision);
        let first = *self.applied.entry(index).or_insert(now);
        if first != now {
            let detail = format!("master {master} is at {now:?} after entry {index}, another was at {first:?}");
            self.accuse("states-differ", detail);
        }
    }

    /// Election safety: a term has one leader.
    fn leads(&mut self, master: u64, term: u64, leader: &str) {
        if leader == "None" {
            return;
        }
        let first = self.leaders.entry(term).or_insert_with(|| leader.to_owned());
        if first != leader {
            let detail = format!("in term {term} {first} leads, to master {master} it is {leader}");
            self.accuse("two-leaders", detail);
        }
    }
}

#[derive(Default)]
struct Fields {
    message: String,
    numbers: BTreeMap<&'static str, u64>,
    texts: BTreeMap<&'static str, String>,
}

impl Visit for Fields {
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.numbers.insert(field.name(), value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            let _ = write!(self.message, "{value:?}");
        } else {
            self.texts.insert(field.name(), format!("{value:?}"));
        }
    }
}

/// The master whose thread this is.
fn master() -> u64 {
    let thread = std::thread::current();
    thread.name().and_then(|name| name.strip_prefix("master-")?.parse().ok()).unwrap_or(0)
}

impl<S: Subscriber> Layer<S> for Judge {
    fn on_event(&self, event: &Event<'_>, _context: Context<'_, S>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        let (master, now) = (master(), self.now());
        let number = |name: &str| fields.numbers.get(name).copied().unwrap_or_default();
        let mut seen = self.seen.lock();
        match fields.message.as_str() {
            "appended" => {
                let (index, term, content) = (number("index"), number("term"), number("content"));
                seen.line(now, format_args!("{master} appended {index} of {term}: {content:08x}"));
                seen.appended(master, index, term, content);
            }
            "applied" => {
                let (index, term, digest) = (number("index"), number("term"), number("digest"));
                let revision = number("revision");
                seen.line(now, format_args!("{master} applied {index} of {term}: {digest:016x} at {revision}"));
                seen.applied(master, index, term, digest, revision);
            }
            "leadership changed" => {
                let text = |name: &str| fields.texts.get(name).map_or("None", String::as_str);
                let (term, leader) = (text("term"), text("leader"));
                seen.line(now, format_args!("{master} leadership {term} {leader} {}", text("established")));
                seen.leads(master, term.parse().unwrap_or_default(), leader);
            }
            _ if *event.metadata().level() <= Level::INFO => {
                let mut line = String::new();
                for (name, value) in &fields.texts {
                    let _ = write!(line, " {name}={value}");
                }
                seen.line(now, format_args!("{master} {} {}{line}", event.metadata().level(), fields.message));
            }
            _ => {}
        }
    }
}

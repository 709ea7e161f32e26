//! What became of the objects, second by second, in the columns that `kubectl
//! get` has for them.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Write as _;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::{Object, Resource};
use barque_store::{Event, EventKind, Revision, View};
use serde_json::Value;

/// Columns that change while nothing happens or with each release, or that say what the name says.
const LEFT_OUT: &[&str] = &["Name", "Age", "Duration", "Last Schedule", "Last Seen", "Created At", "Version"];
/// Columns of wide tables that are worth it.
const WIDE: &[&str] = &["Node"];
/// Characters that the API server adds to `generateName`.
const RANDOM: usize = 5;
/// Columns of which chance decides, or the life of a leader.
const BY_CHANCE: &[&str] = &["node ", "restarts ", "endpoints "];
/// Changes read from the history in one go.
const AT_ONCE: usize = 10_000;

/// See the module's documentation.
pub struct Timeline {
    kinds: Vec<Followed>,
    generated: Generated,
    text: String,
}

/// Names and uids that chance has made, and what stands for them here. Kinds
/// speak of those before them.
type Generated = Vec<(String, String)>;

struct Followed {
    resource: std::sync::Arc<Resource>,
    seen: Revision,
    /// Names by uid: random ones are counted instead.
    names: HashMap<String, String>,
    counted: HashMap<String, usize>,
    /// What was shown last, by uid.
    rows: BTreeMap<String, String>,
    /// What the containers of an object run, by its uid.
    images: HashMap<String, String>,
}

/// What happened to an object within a second.
struct Change {
    uid: String,
    name: String,
    /// `None` when it is gone.
    row: Option<String>,
}

impl Timeline {
    /// Follows some kinds from now on.
    pub fn new(kinds: Vec<std::sync::Arc<Resource>>, view: &View) -> Self {
        let followed = |resource| Followed {
            resource,
            seen: view.revision(),
            names: HashMap::new(),
            counted: HashMap::new(),
            rows: BTreeMap::new(),
            images: HashMap::new(),
        };
        Self { kinds: kinds.into_iter().map(followed).collect(), generated: Vec::new(), text: String::new() }
    }

    /// Writes down something besides.
    pub fn say(&mut self, text: &str) {
        let _ = writeln!(self.text, "{text}");
    }

    /// Writes down what has changed.
    ///
    /// # Errors
    /// When more has happened than a store remembers.
    pub fn look(&mut self, second: u64, view: &View) -> Result<(), String> {
        for kind in &mut self.kinds {
            let mut changes: Vec<Change> = Vec::new();
            loop {
                let (events, complete) =
                    view.changes(&kind.resource.storage, kind.seen, AT_ONCE).map_err(|error| error.to_string())?;
                kind.seen = complete;
                for event in &events {
                    let change = kind.change(event, &mut self.generated);
                    match changes.iter_mut().find(|other| other.uid == change.uid) {
                        Some(other) => *other = change,
                        None => changes.push(change),
                    }
                }
                if events.len() < AT_ONCE {
                    break;
                }
            }
            // What happens at one moment has no order to speak of.
            changes.sort_by(|one, other| (&one.name, &one.row).cmp(&(&other.name, &other.row)));
            for change in changes {
                kind.write(second, change, &mut self.text);
            }
        }
        Ok(())
    }

    /// All that was written down.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// What there is now, without what chance has chosen.
    pub fn end(&self) -> Vec<String> {
        let mut rows = Vec::new();
        // Events are told as well as can be: those of a leader that dies are lost.
        for kind in self.kinds.iter().filter(|kind| kind.resource.kind != "Event") {
            for (uid, row) in &kind.rows {
                let name = &kind.names[uid];
                let name = name.split_once('#').map_or(name.as_str(), |(prefix, _)| prefix);
                let cells = without_chance(row);
                let images = kind.images.get(uid).map_or("", String::as_str);
                rows.push(format!("{}/{name} {cells}{images}", kind.resource.plural));
            }
        }
        rows.sort();
        rows
    }
}

impl Followed {
    fn change(&mut self, event: &Event, generated: &mut Generated) -> Change {
        let object = event.record.object();
        let uid = event.record.uid().to_owned();
        let name = self.name(&uid, object, generated);
        if let Some(Value::Array(containers)) = object.get(&["spec", "containers"]) {
            let images = containers.iter().fold(String::new(), |all, one| format!("{all}, image {}", one["image"]));
            self.images.insert(uid.clone(), images);
        }
        let row = (event.kind != EventKind::Deleted).then(|| readable(cells(&self.resource, object), generated));
        Change { uid, name, row }
    }

    fn name(&mut self, uid: &str, object: &Object, generated: &mut Generated) -> String {
        if let Some(name) = self.names.get(uid) {
            return name.clone();
        }
        let prefix = object.text(&["metadata", "generateName"]);
        let suffix = object.name().strip_prefix(prefix).unwrap_or_default();
        let own = if self.resource.kind == "Event" {
            format!("of {}", object.text(&["involvedObject", "kind"]))
        } else if prefix.is_empty() || suffix.len() != RANDOM {
            // Volumes are called after the uids of their claims.
            let shown = readable(object.name().to_owned(), generated);
            generated.push((uid.to_owned(), shown.clone()));
            shown
        } else {
            let count = self.counted.entry(prefix.to_owned()).or_default();
            *count += 1;
            let shown = format!("{prefix}#{count}");
            generated.extend([object.name(), uid].map(|chosen| (chosen.to_owned(), shown.clone())));
            shown
        };
        let name = match object.namespace() {
            "" | "default" => own,
            other => format!("{other}/{own}"),
        };
        self.names.insert(uid.to_owned(), name.clone());
        name
    }

    fn write(&mut self, second: u64, change: Change, out: &mut String) {
        let Change { uid, name, row } = change;
        let before = self.rows.get(&uid);
        if before == row.as_ref() && row.is_some() {
            return;
        }
        let (sign, text) = match (&row, before) {
            (Some(row), None) => ('+', row.as_str()),
            (Some(row), Some(_)) => (' ', row.as_str()),
            (None, Some(_)) => ('-', "gone"),
            (None, None) => ('-', "came and went"),
        };
        let _ = writeln!(out, "{:>7} {sign} {}/{name}  {text}", clock(second), self.resource.plural);
        match row {
            Some(row) => drop(self.rows.insert(uid, row)),
            None => drop(self.rows.remove(&uid)),
        }
    }
}

/// A row, or a line with one, without the cells of which chance decides.
pub fn without_chance(row: &str) -> String {
    let certain = |cell: &&str| !BY_CHANCE.iter().any(|column| cell.starts_with(column));
    row.split(", ").filter(certain).collect::<Vec<_>>().join(", ")
}

/// A text without the names and uids that chance has made.
fn readable(text: String, generated: &[(String, String)]) -> String {
    generated.iter().fold(text, |text, (real, shown)| text.replace(real.as_str(), shown))
}

/// Time since the beginning, as in `1:02:03`, `2:03` or `3`.
fn clock(seconds: u64) -> String {
    let (hours, minutes, rest) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    match (hours, minutes) {
        (0, 0) => rest.to_string(),
        (0, _) => format!("{minutes}:{rest:02}"),
        _ => format!("{hours}:{minutes:02}:{rest:02}"),
    }
}

fn cells(resource: &Resource, object: &Object) -> String {
    let all = resource.cells(object, Timestamp::UNIX_EPOCH);
    let shown = resource.columns.iter().zip(all).filter(|(column, _)| {
        let name = &*column.name;
        column.kind != "date" && !LEFT_OUT.contains(&name) && (column.priority == 0 || WIDE.contains(&name))
    });
    let text = |cell: Value| match cell {
        // "2 (5s ago)": how often, not how long ago.
        Value::String(text) => text.split(" (").next().unwrap_or_default().to_owned(),
        other => other.to_string(),
    };
    let cells = shown.map(|(column, cell)| format!("{} {}", column.name.to_lowercase(), text(cell)));
    cells.collect::<Vec<_>>().join(", ")
}

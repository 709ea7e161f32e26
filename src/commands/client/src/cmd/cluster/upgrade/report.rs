//! Applies the table of changes to a cluster, decides whether the upgrade may begin, and words the result. Pure.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::changes::{CHANGES, Change, Scope, TOO_OLD};
use super::facts::{Affected, Facts};
use crate::cmd::remedy::{Remedy, relayed};

const TARGET: &str = env!("CARGO_PKG_VERSION");
/// Objects that the text names for one change.
const MAX_SHOWN: usize = 50;
/// The code of all checks that could not be made.
pub const NOT_CHECKED: &str = "NotChecked";

/// What `--accept` takes.
pub fn acceptable_codes() -> impl Iterator<Item = &'static str> {
    let breaking = CHANGES.iter().filter(|change| matches!(change.scope, Scope::Breaks { .. }));
    breaking.map(|change| change.code).filter(|code| *code != TOO_OLD).chain([NOT_CHECKED])
}

struct Row {
    change: &'static Change,
    affected: Vec<Affected>,
    stops: bool,
}

/// What an upgrade to this command's version changes in one cluster.
pub struct Report {
    rows: Vec<Row>,
    unchecked: BTreeSet<String>,
    stops_for_unchecked: bool,
}

impl Report {
    /// An upgrade that has begun is safest when it is finished, so then only a member that is too old stops it.
    pub fn new(facts: Facts, accepted: &[String]) -> Self {
        let stops = |code: &str| code == TOO_OLD || !(facts.has_begun() || accepted.iter().any(|it| it == code));
        let row = |change: &'static Change| match change.scope {
            Scope::Cluster => Some(Row { change, affected: Vec::new(), stops: false }),
            Scope::Breaks { find, .. } => {
                let affected = find(&facts);
                (!affected.is_empty()).then(|| Row { change, affected, stops: stops(change.code) })
            }
        };
        let mut rows: Vec<Row> = CHANGES.iter().filter(|change| (change.when)(&facts)).filter_map(row).collect();
        // What needs a decision comes last, where it stays on the screen.
        rows.sort_by_key(|row| (row.stops, !row.affected.is_empty()));
        let stops_for_unchecked = !facts.unchecked.is_empty() && stops(NOT_CHECKED);
        Self { rows, unchecked: facts.unchecked, stops_for_unchecked }
    }

    /// The codes that stop the upgrade.
    pub fn obstacles(&self) -> Vec<&'static str> {
        let codes = self.rows.iter().filter(|row| row.stops).map(|row| row.change.code);
        codes.chain(self.stops_for_unchecked.then_some(NOT_CHECKED)).collect()
    }

    pub fn is_complete(&self) -> bool {
        self.unchecked.is_empty()
    }

    pub fn json(&self) -> Value {
        let change = |Row { change, affected, stops }: &Row| {
            json!({
                "code": change.code, "stops": stops, "effect": change.effect.plain(), "remedy": change.remedy.plain(),
                "objects": affected,
            })
        };
        json!({"target": TARGET, "changes": self.rows.iter().map(change).collect::<Vec<_>>(), "unchecked": self.unchecked})
    }

    pub fn text(&self) -> String {
        let mut lines = Vec::new();
        if !self.rows.is_empty() {
            lines.push(format!("What behaves differently in {TARGET}:\n"));
        } else if self.unchecked.is_empty() {
            lines.push(format!("No object is affected by the changes up to {TARGET}."));
        }
        for Row { change, affected, stops } in &self.rows {
            lines.push(format!("{}[{}] {}", if *stops { "STOP " } else { "" }, change.code, change.effect));
            for Affected { namespace, name, detail } in affected.iter().take(MAX_SHOWN) {
                let place = if namespace.is_empty() { String::new() } else { format!(" in {namespace}") };
                // Any team can write an annotation, and must not control an administrator's terminal.
                lines.push(relayed(format!("  {name}{place}: {detail}").replace(char::is_control, "?")));
            }
            if affected.len() > MAX_SHOWN {
                let more = affected.len() - MAX_SHOWN;
                let listing = Remedy::new("barque cluster upgrade --dry-run -o json", &[]);
                lines.push(format!("  and {more} more, which `{listing}` lists"));
            }
            lines.push(format!("  Remedy: {}\n", change.remedy));
        }
        let mark = if self.stops_for_unchecked { "STOP " } else { "" };
        lines
            .extend(self.unchecked.iter().map(|what| relayed(format!("{mark}[{NOT_CHECKED}] could not check {what}"))));
        let preflight = Remedy::new("barque cluster upgrade --dry-run", &[]);
        lines.push(format!("For a version after {TARGET}, run `{preflight}` with its binary."));
        lines.join("\n")
    }
}

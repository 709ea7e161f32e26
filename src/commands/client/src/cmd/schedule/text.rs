//! Answers of `barque schedule` for people.

use std::fmt::Write as _;

use barque_scheduler::explain::{Explanation, Outcome};
use barque_scheduler::moves::Obstacle;

use super::{Done, Placement, Replayed};

/// Rows of cells, in columns.
fn table(rows: &[Vec<String>]) -> String {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
    let widths: Vec<usize> = (0..columns).map(|column| width(column).unwrap_or(0)).collect();
    let mut text = String::new();
    for row in rows {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(&widths) {
            // Writing to a String cannot fail.
            let _ = write!(line, "{cell:<width$}  ");
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

/// What every filter and score says.
pub fn explanation(explanation: &Explanation) -> String {
    let outcome = match &explanation.outcome {
        Outcome::Bound(node) => format!("goes to {node}"),
        Outcome::WaitsForVolumes(node) => {
            format!("goes to {node} when its volumes, or the rest of its group, are ready")
        }
        Outcome::Preempts { node, victims } if victims.is_empty() => {
            format!("goes to {node} once terminating Pods are gone")
        }
        Outcome::Preempts { node, victims } => format!("goes to {node} in place of {}", victims.join(", ")),
        Outcome::Unschedulable(message) => message.clone(),
    };
    let mut text = format!("{} ({}): {outcome}\n", explanation.pod, explanation.scheduler_name);
    let (suitable, rejected): (Vec<_>, Vec<_>) = explanation.nodes.iter().partition(|node| !node.scores.is_empty());
    if let Some(first) = suitable.first() {
        let mut head = vec!["NODE".to_owned(), "TOTAL".to_owned()];
        head.extend(first.scores.iter().map(|score| format!("{}*{}", score.plugin, score.weight)));
        let mut rows = vec![head];
        for node in &suitable {
            let mut row = vec![node.node.clone(), format!("{:.1}", node.total)];
            row.extend(node.scores.iter().map(|score| format!("{:.1}", score.points)));
            rows.push(row);
        }
        text.push('\n');
        text.push_str(&table(&rows));
    }
    if !rejected.is_empty() {
        let mut rows = vec![vec!["NODE".to_owned(), "REJECTED BY".to_owned()]];
        for node in rejected {
            let reasons: Vec<_> = node.rejected.iter().map(|r| format!("{}: {}", r.plugin, r.reason)).collect();
            rows.push(vec![node.node.clone(), reasons.join("; ")]);
        }
        text.push('\n');
        text.push_str(&table(&rows));
    }
    text
}

/// What became of recorded Pods.
pub fn replayed(replayed: &Replayed) -> String {
    let mut rows = vec![vec!["POD".to_owned(), "NODE".to_owned(), "WAITS".to_owned()]];
    let cells = |p: &Placement| vec![p.pod.clone(), p.node.clone(), p.reason.clone()];
    rows.extend(replayed.bound.iter().chain(&replayed.waiting).map(cells));
    format!("{}{} bound, {} waiting\n", table(&rows), replayed.bound.len(), replayed.waiting.len())
}

/// What was moved.
pub fn moves(moves: &[Done]) -> String {
    if moves.is_empty() {
        return "no Pod would score significantly higher on another node\n".to_owned();
    }
    let mut rows = vec![["POD", "FROM", "TO", "WHY", "RESULT"].map(ToOwned::to_owned).to_vec()];
    for Done { proposed, result } in moves {
        let pod = format!("{}/{}", proposed.namespace, proposed.pod);
        rows.push(vec![pod, proposed.from.clone(), proposed.to.clone(), proposed.reason.clone(), result.clone()]);
    }
    table(&rows)
}

/// Why a Pod stays, and how to move it.
pub fn skipped(obstacle: Obstacle) -> String {
    let remedy = match obstacle {
        Obstacle::LocalData => "use --evict --lose-local-data",
        Obstacle::OptedOut | Obstacle::InvalidAnnotation => "set the annotation barque.dev/rebalance to \"true\"",
        Obstacle::NodeOptedOut => {
            "remove its annotation cluster-autoscaler.kubernetes.io/scale-down-disabled or karpenter.sh/do-not-disrupt"
        }
        Obstacle::FailedMove => "fix the cause, then remove the ReplicaSet's annotation barque.dev/failed-move",
        Obstacle::Pinned => "remove that field",
        Obstacle::Changing | Obstacle::NotReady => "try again later, or use --evict",
        Obstacle::Irreplaceable | Obstacle::NoSurge | Obstacle::Budget => "use --evict",
    };
    format!("kept: {obstacle}; {remedy}")
}

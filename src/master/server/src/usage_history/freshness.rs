//! Which reports are new. The leader serves a silent node's last report for two minutes, and an agent whose
//! runtime is down sends its last one again and again.
//!
//! A node's clock may be wrong, so the time in a report is only compared with that in the previous one.

use std::collections::HashMap;
use std::sync::Arc;

use barque_proto::v1::NodeUsage;

struct Seen {
    measured_at_ms: u64,
    /// When the leader last listed the node.
    listed_at: u64,
}

/// The latest report of each node. Times are seconds on a monotonic clock.
#[derive(Default)]
pub struct Freshness(HashMap<String, Seen>);

impl Freshness {
    /// The reports that have arrived since the previous round. A node's first one is of unknown age, and left out.
    pub fn new_reports<'a>(&mut self, now: u64, period: u64, reports: &'a [Arc<NodeUsage>]) -> Vec<&'a NodeUsage> {
        // One round may be missed, so that an election costs one sample and not two.
        self.0.retain(|_, seen| now.saturating_sub(seen.listed_at) < period * 5 / 2);
        let mut fresh: Vec<&NodeUsage> = Vec::new();
        for report in reports {
            let seen = Seen { measured_at_ms: report.measured_at_ms, listed_at: now };
            let previous = self.0.insert(report.node_name.clone(), seen);
            if previous.is_some_and(|previous| previous.measured_at_ms != report.measured_at_ms) {
                fresh.push(report);
            }
        }
        fresh
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_counts_once_and_only_if_its_age_is_known() {
        let mut freshness = Freshness::default();
        for (now, measured_at_ms, expected, case) in [
            (0, 500, 0, "the first"),
            (20, 600, 1, "a new one"),
            (40, 600, 0, "a repeat"),
            (60, 100, 1, "the node's clock went back"),
            (100, 200, 1, "one round was missed"),
            (160, 300, 0, "two rounds were missed"),
            (180, 400, 1, "the next one"),
        ] {
            let reports = [Arc::new(NodeUsage { node_name: "n".into(), measured_at_ms, ..NodeUsage::default() })];
            assert_eq!(freshness.new_reports(now, 20, &reports).len(), expected, "{case}");
        }
    }
}

//! The parameters of a run.

use std::path::PathBuf;
use std::time::Duration;

use barque_chaos::history::Violation;
use barque_faults::Bug;
use clap::ValueEnum;

use crate::nemesis::Tempo;
use crate::scenario::{Forgetting, Scenario};
use crate::workload::Workload;
use crate::{cluster, disk};

/// What a run is made of.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Chooses the faults.
    pub seed: u64,
    /// How long faults are injected.
    pub time: Duration,
    /// It ends earlier after so many faults.
    pub count: Option<usize>,
    /// Masters.
    pub masters: u64,
    /// How many of them are witnesses.
    pub witnesses: u64,
    /// Simulated nodes; 0 leaves out agents and Pods.
    pub nodes: u32,
    /// Nodes with real containers, if this machine has Docker.
    pub docker: u32,
    /// An earlier release's binary, which makes this a mixed cluster.
    pub previous: Option<PathBuf>,
    /// Clients of each workload.
    pub clients: usize,
    /// What clients do; `None` for all but large objects.
    pub workloads: Option<Vec<Workload>>,
    /// Faults to choose from; `None` for [`Scenario::defaults`].
    pub faults: Option<Vec<Scenario>>,
    /// Ways of amnesia to choose from.
    pub forgetting: &'static [Forgetting],
    /// How often they come and how long they last.
    pub tempo: Tempo,
    /// Fewer answered calls per second make the run void.
    pub least_rate: u64,
    /// Fewer faults make the run void; `None` derives the number from its length.
    pub least_faults: Option<usize>,
    /// Bugs that the masters have.
    pub bugs: Vec<Bug>,
    /// The run ends with the first violation.
    pub hasty: bool,
    /// Of these kinds only, if there are any.
    pub sought: Vec<&'static str>,
    /// A master that lost its data is built anew within this time, and watchers
    /// come to the end.
    pub patience: Duration,
    /// Within this time after the last fault all operations succeed.
    pub recovery: Duration,
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            seed: 0,
            time: Duration::from_mins(2),
            count: None,
            masters: 3,
            witnesses: 0,
            nodes: 6,
            docker: 3,
            previous: None,
            clients: 4,
            workloads: None,
            faults: None,
            forgetting: Forgetting::ALL,
            tempo: Tempo::default(),
            least_rate: 10,
            least_faults: None,
            bugs: Vec::new(),
            hasty: false,
            sought: Vec::new(),
            patience: Duration::from_mins(1),
            recovery: Duration::from_secs(10),
        }
    }
}

impl Plan {
    /// Checks that the cluster can exist and suits the faults.
    ///
    /// # Errors
    /// Names the option to change.
    pub fn validate(&self) -> Result<(), &'static str> {
        if self.witnesses >= self.masters.div_ceil(2) {
            return Err("--masters must be more than twice --witnesses");
        }
        if self.previous.is_some() && self.masters - self.witnesses < 2 {
            return Err("--previous needs --masters 2 or more");
        }
        let loses_disks = |fault: &Scenario| matches!(fault, Scenario::LostMinority | Scenario::LostMajority);
        if self.masters < 3 && self.faults.iter().flatten().any(loses_disks) {
            return Err("lost-minority and lost-majority need --masters 3 or more");
        }
        Ok(())
    }

    /// The faults to choose from, as far as this machine and binary can do
    /// them.
    pub fn possible(&self) -> Vec<Scenario> {
        let all = self.faults.clone().unwrap_or_else(Scenario::defaults);
        let can = |fault: &Scenario| {
            (disk::available() || !fault.needs_disk()) && (cluster::is_armed() || *fault != Scenario::Place)
        };
        all.into_iter().filter(can).collect()
    }

    /// The fewest faults that justify a verdict after this time under faults.
    pub fn required_faults(&self, elapsed: Duration) -> usize {
        self.least_faults.unwrap_or_else(|| {
            // Not `possible`: a run whose faults this machine cannot inject has tested nothing.
            let mut kinds = self.faults.clone().unwrap_or_else(Scenario::defaults);
            kinds.retain(|fault| !fault.is_disaster());
            // A slow last fault prolongs the run, but leaves no room for more.
            self.tempo.least_faults(&kinds, elapsed.min(self.time)).min(self.count.unwrap_or(usize::MAX))
        })
    }

    /// Whether the run ends with these violations.
    pub fn is_enough(&self, found: &[Violation]) -> bool {
        self.hasty && found.iter().any(|violation| self.sought.is_empty() || self.sought.contains(&violation.kind))
    }

    /// What clients are to do.
    pub fn workloads(&self) -> Vec<Workload> {
        let mut workloads = self.workloads.clone().unwrap_or_else(|| {
            Workload::value_variants().iter().copied().filter(|workload| *workload != Workload::Large).collect()
        });
        let needs_nodes = |workload: &Workload| matches!(workload, Workload::Placement | Workload::Rollout);
        workloads.retain(|workload| self.nodes > 0 || !needs_nodes(workload));
        workloads
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn impossible_clusters_are_refused() {
        let valid = |masters, witnesses, fault| {
            Plan { masters, witnesses, faults: Some(vec![fault]), ..Plan::default() }.validate().is_ok()
        };
        assert!(
            valid(3, 1, Scenario::LostMajority) && valid(5, 2, Scenario::LostMinority) && valid(1, 0, Scenario::Kill)
        );
        assert!(!valid(0, 0, Scenario::Kill) && !valid(4, 2, Scenario::Kill) && !valid(2, 0, Scenario::LostMajority));
    }

    #[test]
    fn a_mixed_cluster_needs_a_master_of_each_version() {
        let valid = |masters| Plan { masters, previous: Some("barque".into()), ..Plan::default() }.validate().is_ok();
        assert!(valid(2) && !valid(1));
    }

    #[test]
    fn a_run_needs_no_more_faults_than_its_plan_allows() {
        let kills = || Plan { faults: Some(vec![Scenario::Kill]), ..Plan::default() };
        let required = |plan: Plan| plan.required_faults(Duration::from_mins(10));
        assert_eq!(required(kills()), 12, "two minutes were planned");
        assert_eq!(required(Plan { count: Some(2), ..kills() }), 2);
        assert_eq!(required(Plan { least_faults: Some(30), ..kills() }), 30);
        assert_eq!(required(Plan { faults: Some(vec![Scenario::Restore]), ..kills() }), 0);
    }
}

//! Bin packing against an exact solver: the profile that prefers full nodes
//! never needs more of them than the proven bound of best fit decreasing
//! (11/9 of the optimum and 6/9), and mostly needs no more than the optimum.
//!
//! Where memory counts as well, the bound is weaker. No node is begun while a
//! Pod fits on another, so of any two nodes the shares of processors and memory
//! add up to more than one. All shares together are at most twice the optimum:
//! fewer than four times as many nodes are used.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use proptest::prelude::*;
use serde_json::json;

use crate::fixtures::*;
use crate::plan::{PlanOptions, plan};
use crate::profile::{Plugin, Profile, Profiles, ResourceName, Strategy as Liking};
use crate::state::ClusterState;

/// Tenths of a processor, and quarters of a GiB.
type Size = (u64, u64);

/// Capacity of a node.
const CAPACITY: Size = (40, 32);
const CPU: &[ResourceName] = &[ResourceName::Cpu];
const BOTH: &[ResourceName] = &[ResourceName::Cpu, ResourceName::Memory];

/// The sum of two sizes, if a node has room for it.
fn together(one: Size, other: Size) -> Option<Size> {
    let sum = (one.0 + other.0, one.1 + other.1);
    (sum.0 <= CAPACITY.0 && sum.1 <= CAPACITY.1).then_some(sum)
}

/// The least number of nodes, by trying everything that could be better.
fn optimum(sizes: &[Size]) -> usize {
    fn search(sizes: &[Size], open: &mut Vec<Size>, best: &mut usize) {
        let Some((size, rest)) = sizes.split_first() else {
            *best = open.len().min(*best);
            return;
        };
        if open.len() >= *best {
            return;
        }
        let mut tried = HashSet::new();
        for at in 0..open.len() {
            let before = open[at];
            // Nodes that are equally full are the same.
            if let Some(sum) = together(before, *size).filter(|_| tried.insert(before)) {
                open[at] = sum;
                search(rest, open, best);
                open[at] = before;
            }
        }
        open.push(*size);
        search(rest, open, best);
        open.pop();
    }
    let mut sizes = sizes.to_vec();
    sizes.sort_unstable_by(|a, b| b.cmp(a));
    let mut best = sizes.len();
    search(&sizes, &mut Vec::new(), &mut best);
    best
}

fn packing(resources: &[ResourceName]) -> Profile {
    let weights = Plugin::SCORES.map(|score| i64::from(score == Plugin::NodeResourcesFit));
    Profile {
        strategy: Liking::MostAllocated,
        fit_resources: resources.iter().cloned().map(|name| (name, 1)).collect(),
        weights,
        spreads_siblings: false,
        ..Profile::default()
    }
}

/// How full the nodes are that the scheduler uses.
fn used(resources: &[ResourceName], sizes: &[Size]) -> Vec<Size> {
    let mut state = ClusterState::new(Arc::new(Profiles::new(vec![packing(resources)])));
    for at in 0..sizes.len() {
        state.set_node(node(&format!("n{at:02}"), json!({})));
    }
    let pods = sizes
        .iter()
        .enumerate()
        .map(|(at, (cpu, memory))| pod(&format!("p{at:02}"), requests(cpu * 100, memory * 256)));
    let plan = plan(&state, &queue(pods), &PlanOptions::default());
    assert_eq!(plan.binds.len(), sizes.len());
    let mut nodes: HashMap<&str, Size> = HashMap::new();
    for bind in &plan.binds {
        let request = &bind.pod.shape.requests.resources;
        let size = (request.milli_cpu as u64 / 100, request.memory as u64 / (256 << 20));
        let full = nodes.entry(&*bind.node).or_default();
        *full = together(*full, size).expect("no node is overfilled");
    }
    nodes.into_values().collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    #[test]
    fn packing_is_close_to_the_optimum(cpus in proptest::collection::vec(1..=CAPACITY.0, 1..13)) {
        let sizes: Vec<Size> = cpus.iter().map(|cpu| (*cpu, 0)).collect();
        let (best, used) = (optimum(&sizes), used(CPU, &sizes).len());
        prop_assert!(9 * used <= 11 * best + 6, "{used} nodes instead of {best} for {sizes:?}");
    }

    #[test]
    fn packing_two_resources_keeps_its_bound(
        sizes in proptest::collection::vec((1..=CAPACITY.0, 1..=CAPACITY.1), 1..13),
    ) {
        let (best, nodes) = (optimum(&sizes), used(BOTH, &sizes));
        for (at, one) in nodes.iter().enumerate() {
            let apart = nodes[..at].iter().all(|other| together(*one, *other).is_none());
            prop_assert!(apart, "two of {nodes:?} could be one, for {sizes:?}");
        }
        prop_assert!((best..4 * best).contains(&nodes.len()), "{nodes:?} instead of {best} nodes for {sizes:?}");
    }
}

#[test]
fn packing_is_mostly_optimal() {
    for (resources, percent) in [(CPU, 90), (BOTH, 75)] {
        // A fixed sequence, so that the share does not change from run to run.
        let mut seed = 7u64;
        let mut next = |below: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (seed >> 33) % below
        };
        let mut size = || (1 + next(CAPACITY.0 / 2), if resources.len() > 1 { 1 + next(CAPACITY.1 / 2) } else { 0 });
        let cases = 200;
        let optimal = (0..cases)
            .filter(|_| {
                let sizes: Vec<Size> = (0..10).map(|_| size()).collect();
                used(resources, &sizes).len() == optimum(&sizes)
            })
            .count();
        println!("{resources:?}: optimal in {optimal} of {cases} cases");
        assert!(optimal * 100 >= cases * percent, "{resources:?}: {optimal} of {cases}");
    }
}

//! Scenarios of controllers and scheduler, and a few seeds of the simulator.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::process::{Command, Output};

fn run(arguments: &[&str]) -> Output {
    // It takes every processor, and its time is simulated. The clusters of other tests have real timeouts.
    Command::new("nice").arg(env!("CARGO_BIN_EXE_barque-simulate")).args(arguments).output().unwrap()
}

fn simulate(arguments: &[&str]) {
    let output = run(arguments);
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
}

/// Keeps workloads doing what `tests/data/scenarios/*.txt` says, second by
/// second, and coming to the same end however hard leaders have it. Here each
/// bears one hardship; with `make scenarios` all of them.
#[test]
fn scenarios_go_as_they_are_written() {
    let scenarios = concat!(env!("CARGO_MANIFEST_DIR"), "/../data/scenarios");
    simulate(&["--scenarios", scenarios, "--hardships", "1"]);
}

/// Keeps what was once asked for from showing in what there is in the end.
#[test]
fn workloads_end_as_if_they_had_no_past() {
    simulate(&["--changes", "--seeds", "12"]);
}

/// Keeps the checks of the simulator from going blind.
#[test]
fn planted_bugs_are_caught() {
    simulate(&["--bugs", "--seeds", "60", "--seconds", "20"]);
}

/// Keeps the promises of the store under faults; and, while only a minority has
/// them, clients getting on.
#[test]
fn some_seeds_break_no_promise() {
    simulate(&["--seeds", "4", "--seconds", "20"]);
    simulate(&["--seeds", "3", "--seconds", "20", "--mode", "liveness"]);
}

/// Keeps what happens a matter of the seed alone: what was found once can be looked
/// at again.
#[test]
fn a_seed_goes_the_same_way_twice() {
    simulate(&["--seeds", "2", "--seconds", "10", "--twice"]);
}

/// Keeps reports of what failed short: faults that do not matter are left out.
#[test]
fn a_seed_that_fails_tells_the_faults_that_matter() {
    // This one shows without any fault.
    let output = run(&["--seeds", "2", "--seconds", "20", "--bug", "torn-transactions"]);
    let text = String::from_utf8_lossy(&output.stdout);
    let is_shorter = |line: &str| {
        // `of 9 faults, 0 are needed (2 repetitions):`
        let numbers: Vec<u32> = line.split(|c: char| !c.is_ascii_digit()).filter_map(|n| n.parse().ok()).collect();
        numbers[1] < numbers[0]
    };
    let shorter = text.lines().filter(|line| line.contains("are needed")).any(is_shorter);
    assert!(output.status.code() == Some(1) && shorter, "{text}{}", String::from_utf8_lossy(&output.stderr));
}

/// Keeps Pods on one node each, and workloads as they were asked for, whatever
/// happens to masters and nodes.
#[test]
fn workloads_survive_some_seeds() {
    simulate(&["--seeds", "4", "--seconds", "20", "--workloads"]);
}

/// Keeps unique Pods from running twice, and from staying down after the last repair.
#[test]
fn unique_pods_never_run_twice() {
    simulate(&["--unique", "--seeds", "4", "--seconds", "40"]);
}

/// Keeps out leadership transfers between equally slow disks, moves into a blocked zone, and moves that trade
/// working Pods for crash loops. With the fourth seed, the actions must help.
#[test]
fn self_healing_is_no_worse_than_doing_nothing() {
    simulate(&["--control", "--seeds", "4"]);
}

/// Keeps `barque cluster survive` from predicting more or fewer replicas than run after a zone's loss.
#[test]
fn the_prediction_matches_a_simulated_loss() {
    simulate(&["--survive", "--seeds", "3"]);
}

/// Keeps out a leader that stays although others cannot call it, and leadership that never rests behind a firewall.
#[test]
fn three_masters_serve_under_every_pattern_of_blocked_calls() {
    simulate(&["--links", "three", "--seeds", "1"]);
}

/// The same where one of the three cannot take over.
#[test]
fn two_masters_and_a_witness_serve_under_every_pattern_of_blocked_calls() {
    simulate(&["--links", "witness", "--seeds", "1"]);
}

/// Keeps out a leader that is linked with a minority only.
#[test]
fn five_masters_serve_through_a_majority_under_blocked_calls() {
    simulate(&["--links", "five", "--seeds", "1"]);
}

/// Keeps heartbeats from queueing behind entries and snapshots, and those from being sent twice.
#[test]
fn bulk_data_on_slow_links_causes_no_election() {
    simulate(&["--links", "bandwidth", "--seeds", "1"]);
}

/// Keeps a join through a closed port from costing the quorum.
#[test]
fn a_learner_that_cannot_call_the_leader_gets_no_vote() {
    simulate(&["--links", "learner", "--seeds", "1"]);
}

/// Keeps out leadership transfers that fail writes, or after which writers wait for an ordinary election.
#[test]
fn leadership_transfers_fail_no_write_and_pause_none_for_long() {
    simulate(&["--links", "transfer", "--seeds", "1"]);
}

/// Keeps out a master that publishes a new leader under the term of its last synced vote.
#[test]
fn a_leader_is_published_with_its_own_term() {
    simulate(&["--seeds", "13..14", "--workloads"]);
}

//! Judges one round by the cluster's state before and after it. No I/O.

use barque_chaos::history::Violation;
use barque_chaos::history::appends::Writer;

use crate::failure::violation;
use crate::writers::scenario::{Expected, Scenario};

/// A healthy cluster at one moment.
#[derive(Debug, Clone)]
pub struct State {
    pub writer: Writer,
    pub hosts: Vec<HostState>,
}

#[derive(Debug, Clone)]
pub struct HostState {
    pub name: &'static str,
    /// The ID and start time of the container of a Pod that did not opt in.
    pub bystander: String,
    /// How often the watchdog has fired.
    pub resets: u32,
}

/// `replaced` says whether another container took over while the fault lasted. `after` is the
/// state after the repair, or why the cluster did not become healthy.
pub fn check(
    fault: Scenario,
    on_ceph: bool,
    before: &State,
    replaced: bool,
    after: &Result<State, String>,
) -> Vec<Violation> {
    // A host that reaches no Ceph cannot unmount, so only its reset stops the writer.
    let loses_storage = on_ceph && fault.expected() == Expected::Replaced;
    let mut found = Vec::new();
    let mut report = |kind: &'static str, detail: String| {
        found.push(violation(kind, format!("{} with the writer on {}: {detail}", fault.name(), before.writer.node)));
    };
    if fault.expected() == Expected::Replaced && !replaced {
        report("no-recovery", "the writer was not replaced in time".to_owned());
    }
    match after {
        Err(why) => report("no-recovery", format!("after the repair, {why}")),
        Ok(after) => {
            if fault.expected() == Expected::Undisturbed && after.writer != before.writer {
                report("needless-fence", format!("{} gave way to {}", before.writer, after.writer));
            }
            for (old, new) in before.hosts.iter().zip(&after.hosts) {
                let spared = (fault.spares_host() && !loses_storage) || old.name != before.writer.node;
                if spared && new.resets != old.resets {
                    report("needless-reset", format!("the watchdog reset {}", old.name));
                } else if spared && new.bystander != old.bystander {
                    report("bystander-restarted", format!("a Pod on {} that did not opt in was restarted", old.name));
                }
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(change: impl FnOnce(&mut State)) -> State {
        let writer = Writer { pod: "a".to_owned(), node: "h1".to_owned(), incarnation: "x".to_owned() };
        let hosts = ["h1", "h2"].map(|name| HostState { name, bystander: "c".to_owned(), resets: 0 });
        let mut state = State { writer, hosts: hosts.to_vec() };
        change(&mut state);
        state
    }

    fn kinds(fault: Scenario, replaced: bool, change: impl FnOnce(&mut State)) -> Vec<&'static str> {
        check(fault, false, &state(|_| ()), replaced, &Ok(state(change))).iter().map(|found| found.kind).collect()
    }

    #[test]
    fn a_writer_must_be_replaced_only_if_its_host_is_lost() {
        let restart = |state: &mut State| state.writer.incarnation.push('y');
        assert_eq!(kinds(Scenario::PowerOff, true, restart), [""; 0]);
        assert_eq!(kinds(Scenario::PowerOff, false, restart), ["no-recovery"]);
        assert_eq!(kinds(Scenario::QuorumLoss, false, restart), [""; 0]);
        assert_eq!(kinds(Scenario::AgentRestart, false, restart), ["needless-fence"]);
        assert_eq!(kinds(Scenario::LeaderChange, false, |_| ()), [""; 0]);
    }

    #[test]
    fn only_a_broken_host_may_be_reset() {
        assert_eq!(kinds(Scenario::AgentHung, true, |state| state.hosts[0].resets = 1), [""; 0]);
        assert_eq!(kinds(Scenario::AgentHung, true, |state| state.hosts[1].resets = 1), ["needless-reset"]);
        assert_eq!(kinds(Scenario::Partition, true, |state| state.hosts[0].resets = 1), ["needless-reset"]);
        let restart = |state: &mut State| state.hosts[0].bystander.push('d');
        assert_eq!(kinds(Scenario::QuorumLoss, false, restart), ["bystander-restarted"]);
        assert_eq!(kinds(Scenario::DockerKilled, false, restart), [""; 0]);
    }

    #[test]
    fn on_ceph_a_partition_may_reset_only_the_writers_host() {
        for (fault, host, violations) in
            [(Scenario::Partition, 0, 0), (Scenario::Partition, 1, 1), (Scenario::QuorumLoss, 0, 1)]
        {
            let after = Ok(state(|state| state.hosts[host].resets = 1));
            assert_eq!(check(fault, true, &state(|_| ()), true, &after).len(), violations);
        }
    }

    #[test]
    fn a_cluster_that_stays_unhealthy_is_a_violation() {
        let found = check(Scenario::QuorumLoss, false, &state(|_| ()), false, &Err("h2 is not ready".to_owned()));
        assert_eq!(found[0].detail, "quorum-loss with the writer on h1: after the repair, h2 is not ready");
    }
}

//! The faults by name, and what a seed draws. No I/O.

use std::time::Duration;

use clap::ValueEnum;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use serde::Serialize;

/// How long containerd is stopped. Docker holds calls back for a minute, and fails them after that.
const OUTAGES: [Duration; 2] = [Duration::from_secs(15), Duration::from_secs(75)];

/// What an administrator does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// `docker stop`
    Stop,
    /// `docker kill`
    Kill,
    /// `docker restart`
    Restart,
    /// `docker start` of exited containers.
    Start,
    /// `docker pause`
    Pause,
    /// `docker rm --force`
    Remove,
    /// dockerd gets SIGTERM, and is started again.
    RestartDocker,
    /// dockerd gets SIGKILL, and is started again.
    KillDocker,
    /// containerd is stopped, and started at once.
    RestartContainerd,
    /// containerd is stopped for 15 or 75 s.
    StopContainerd,
    /// Jobs finish while containerd is stopped, so that Docker misses their exits.
    MissExit,
    /// A database's container is stopped, and a copy starts with its name, settings and labels.
    Recreate,
    /// The agent is restarted while Jobs start.
    RestartAgent,
    /// Jobs get SIGQUIT, survive it, and finish.
    ThreadDump,
}

/// A fault, and its circumstances. Each fault uses those that concern it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Round {
    pub fault: Fault,
    /// Whether the agent is down during the fault.
    pub agent_down: bool,
    /// The setting with which dockerd is started again.
    pub live_restore: bool,
    /// How long containerd is stopped.
    pub outage: Duration,
    /// Drawn in advance, so that what the host shows cannot change later rounds.
    picks: Vec<usize>,
}

impl Round {
    /// Its victims, each at most once.
    pub fn choose<T>(&self, mut candidates: Vec<T>) -> Vec<T> {
        let picks = self.picks.iter().take(candidates.len());
        picks.map(|pick| candidates.remove(pick % candidates.len())).collect()
    }
}

/// A round for each of the faults, in a random order.
pub fn draw(random: &mut StdRng, faults: &[Fault]) -> Vec<Round> {
    let mut faults = faults.to_vec();
    faults.shuffle(random);
    let round = |fault: Fault| {
        // Most starts are refused, and cost no time.
        let victims: usize = if fault == Fault::Start { 8 } else { random.random_range(1..=4) };
        Round {
            fault,
            agent_down: random.random_bool(0.3),
            live_restore: random.random_bool(0.6),
            outage: OUTAGES[usize::from(random.random_bool(0.5))],
            picks: (0..victims).map(|_| usize::from(random.random::<u16>())).collect(),
        }
    };
    faults.into_iter().map(round).collect()
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn a_seed_fixes_the_rounds_and_their_victims() {
        let plan = |seed| draw(&mut StdRng::seed_from_u64(seed), Fault::value_variants());
        assert_eq!(plan(1), plan(1));
        assert_ne!(plan(1), plan(2));
        let start = plan(1).into_iter().find(|round| round.fault == Fault::Start).unwrap();
        let mut victims = start.choose(vec![1, 2, 3]);
        victims.sort_unstable();
        assert_eq!(victims, [1, 2, 3]);
    }
}

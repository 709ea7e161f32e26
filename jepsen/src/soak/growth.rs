//! What the cluster holds after each event, and whether that keeps growing.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use crate::failure::Harness;
use crate::game_day::fleet::{Fleet, NODES};

/// Unneeded images stay for ten minutes, which must fit into the first quarter.
pub const SHORTEST_RUN: Duration = Duration::from_mins(40);
/// Growth by less than this part of a figure is noise.
const NOISE: u64 = 20;

/// One figure over time.
#[derive(Debug, Default, Serialize)]
pub struct Series {
    slack: u64,
    /// Of a figure that is meant to grow until it gets there.
    limit: Option<u64>,
    /// By second; of the machine that holds most.
    pub samples: BTreeMap<u64, u64>,
}

impl Series {
    /// The lowest values of the last three quarters of the run, if each is clearly above the one before.
    /// With a limit, if the last is above that.
    pub fn growth(&self) -> Option<[u64; 3]> {
        let end = *self.samples.last_key_value()?.0;
        let lowest = |quarter: u64| {
            self.samples.range(end * quarter / 4..=end * (quarter + 1) / 4).map(|(_, value)| *value).min()
        };
        let floors = [lowest(1)?, lowest(2)?, lowest(3)?];
        let grows = match self.limit {
            Some(limit) => floors[2] > limit,
            None => floors.is_sorted_by(|before, after| before + self.slack.max(before / NOISE) < *after),
        };
        grows.then_some(floors)
    }
}

/// Adds a sample to each series.
pub async fn sample(fleet: &Fleet, now: Duration, all: &mut BTreeMap<String, Series>) -> Harness<()> {
    let masters = fleet.masters().into_iter().map(|host| (host, "sh soak/usage.sh master"));
    let nodes = NODES.map(|host| (host, "sh soak/usage.sh node"));
    for (host, script) in masters.chain(nodes).chain(fleet.admin(0).map(|host| (host, "sh soak/usage.sh cluster"))) {
        for line in fleet.run_quietly(host, script).await?.0.lines() {
            let [value, rule, name] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else {
                return Err(format!("{host} reports {line:?}").into());
            };
            let series = all.entry(name.to_owned()).or_default();
            match rule.strip_prefix("max=") {
                Some(limit) => series.limit = Some(limit.parse()?),
                None => series.slack = rule.parse()?,
            }
            let most = series.samples.entry(now.as_secs()).or_default();
            *most = value.parse::<u64>()?.max(*most);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(limit: Option<u64>, value: fn(u64) -> u64) -> Series {
        Series { slack: 4, limit, samples: (0..=60).map(|at| (at, value(at))).collect() }
    }

    #[test]
    fn a_store_may_fill_up_to_its_limit() {
        assert_eq!(series(Some(60), |at| at).growth(), None);
        assert_eq!(series(Some(40), |at| at).growth(), Some([15, 30, 45]));
    }

    #[test]
    fn a_leak_is_told_from_a_warm_up_a_step_and_a_sawtooth() {
        let growth = |value: fn(u64) -> u64| series(None, value).growth();
        assert_eq!(growth(|at| 100 + at), Some([115, 130, 145]));
        assert_eq!(growth(|at| 100 + at + at % 5 * 30), Some([115, 130, 145]));
        assert_eq!(growth(|at| 100 + 5 * at.min(25)), None);
        assert_eq!(growth(|at| if at < 40 { 100 } else { 200 }), None);
        assert_eq!(growth(|at| 100 + at % 10 * 30), None);
        assert_eq!(growth(|at| at / 5), None);
    }
}

//! The faults that hold together in one round. No I/O.

use std::fmt;

use clap::ValueEnum;
use serde::{Serialize, Serializer};

use super::plan::{self, Partial};
use crate::failure::Harness;

/// A fault of all masters and agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Slowdown {
    #[value(name = "all-slow-syncs")]
    Syncs,
    #[value(name = "all-slow-cpu")]
    Cpu,
}

/// At most one fault of each kind, written as `hung-disk+flap`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Faults {
    pub slowdown: Option<Slowdown>,
    pub master: Option<Partial>,
    pub node: Option<Partial>,
}

fn names<T: ValueEnum>(values: &[T]) -> Vec<String> {
    values.iter().filter_map(ValueEnum::to_possible_value).map(|it| it.get_name().to_owned()).collect()
}

impl Faults {
    /// The rounds of a seed, and whether a master's fault hits the leader.
    pub fn draw(seed: u64, is_combined: bool) -> (Vec<Self>, bool) {
        let (drawn, hits_leader) = plan::draw(seed);
        let ([master, node], none) = (drawn.map(Some), Self::default());
        if !is_combined {
            return (vec![Self { master, ..none }, Self { node, ..none }], hits_leader);
        }
        // Five has no factor in common with the period of the single faults, so each comes in each combination.
        let round = match seed % 5 {
            1 => Self { slowdown: Some(Slowdown::Syncs), ..none },
            2 => Self { slowdown: Some(Slowdown::Cpu), ..none },
            3 => Self { master, node, ..none },
            4 => Self { slowdown: Some(Slowdown::Syncs), node, ..none },
            _ => Self { slowdown: Some(Slowdown::Cpu), master, ..none },
        };
        (vec![round], hits_leader)
    }

    pub fn parse(text: &str) -> Harness<Self> {
        let mut faults = Self::default();
        for name in text.split('+') {
            let is_second = if let Ok(slowdown) = Slowdown::from_str(name, false) {
                faults.slowdown.replace(slowdown).is_some()
            } else if let Ok(fault) = Partial::from_str(name, false) {
                let slot = if fault.hits_node() { &mut faults.node } else { &mut faults.master };
                slot.replace(fault).is_some()
            } else {
                let known = [names(Slowdown::value_variants()), names(Partial::value_variants())].concat();
                return Err(format!("the faults are {}", known.join(", ")).into());
            };
            if is_second {
                return Err("a round takes one fault of all machines, one of a master and one of a node".into());
            }
        }
        Ok(faults)
    }

    /// Those that hit single machines.
    pub fn partial(self) -> impl Iterator<Item = Partial> {
        self.master.into_iter().chain(self.node)
    }
}

impl fmt::Display for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = [names(self.slowdown.as_slice()), names(self.master.as_slice()), names(self.node.as_slice())];
        f.write_str(&all.concat().join("+"))
    }
}

impl Serialize for Faults {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_can_be_repeated_by_its_name() {
        for (seed, name) in [
            (1, "all-slow-syncs"),
            (2, "all-slow-cpu"),
            (3, "read-only-disk+docker-stopped"),
            (4, "all-slow-syncs+docker-hung"),
            (5, "all-slow-cpu+one-way"),
        ] {
            let faults = Faults::parse(name).unwrap();
            assert_eq!(Faults::draw(seed, true).0, [faults]);
            assert_eq!(faults.to_string(), name);
        }
        for text in ["", "flap+", "flap+docker-hung", "no-peers+hung-disk", "all-slow-cpu+all-slow-syncs"] {
            assert!(Faults::parse(text).is_err(), "{text}");
        }
    }
}

//! Which packets get lost. Faults overlap: what a member loses is the sum of
//! all that are on.

use std::collections::BTreeMap;

use super::{Fate, Network, NetworkError};

/// What becomes of packets on one way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    from: String,
    to: String,
    fate: Fate,
}

const ALL: Fate = Fate::Lost(100);
/// A third.
const SOME: Fate = Fate::Lost(33);
/// Less than followers are sent under load.
const SLOW: Fate = Fate::Slow(100);

fn loss(from: &str, to: &str, fate: Fate) -> Loss {
    Loss { from: from.to_owned(), to: to.to_owned(), fate }
}

/// Two groups hear nothing of each other.
pub fn apart(ones: &[String], others: &[String]) -> Vec<Loss> {
    let pairs =
        ones.iter().flat_map(|one| others.iter().filter(move |other| *other != one).map(move |other| (one, other)));
    pairs.flat_map(|(one, other)| [loss(one, other, ALL), loss(other, one, ALL)]).collect()
}

/// Each hears only the next one.
pub fn ring(members: &[String]) -> Vec<Loss> {
    let mut losses = Vec::new();
    for (index, to) in members.iter().enumerate() {
        for (other, from) in members.iter().enumerate() {
            if other != index && other != (index + 1) % members.len() {
                losses.push(loss(from, to, ALL));
            }
        }
    }
    losses
}

/// Some of everything between all of them.
pub fn lossy(members: &[String]) -> Vec<Loss> {
    apart(members, members).into_iter().map(|loss| Loss { fate: SOME, ..loss }).collect()
}

/// Little gets through between these and all others.
pub fn slow(ones: &[String], others: &[String]) -> Vec<Loss> {
    apart(ones, others).into_iter().map(|loss| Loss { fate: SLOW, ..loss }).collect()
}

/// What the network does now.
#[derive(Default)]
pub struct Losses(BTreeMap<String, Vec<Loss>>);

impl Losses {
    /// Makes the network lose this, and nothing else.
    ///
    /// # Errors
    /// When it cannot be changed.
    pub fn set<'a>(&mut self, network: &Network, wanted: impl Iterator<Item = &'a Loss>) -> Result<(), NetworkError> {
        let mut by_member: BTreeMap<String, Vec<Loss>> = BTreeMap::new();
        for loss in wanted {
            let of = by_member.entry(loss.to.clone()).or_default();
            if !of.contains(loss) {
                of.push(loss.clone());
            }
        }
        for name in &network.members {
            let (now, wanted) = (self.0.get(name), by_member.get(name));
            if now != wanted {
                let losses: Vec<_> = wanted.into_iter().flatten().map(|loss| (loss.from.as_str(), loss.fate)).collect();
                network.lose(name, &losses)?;
            }
        }
        self.0 = by_member;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_apart_hears_nothing_and_a_ring_is_one_way() {
        let names = ["a", "b", "c"].map(str::to_owned);
        assert_eq!(apart(&names[..1], &names[1..]).len(), 4);
        assert_eq!(apart(&names, &names[..1]).len(), 4, "nobody is cut off from itself");
        let ways: Vec<_> = ring(&names).into_iter().map(|loss| format!("{}{}", loss.from, loss.to)).collect();
        assert_eq!(ways, ["ca", "ab", "bc"]);
    }
}

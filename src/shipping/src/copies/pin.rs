//! Which digest a tag is pinned to, given what the nodes have. No I/O.

use std::collections::BTreeSet;

use barque_images::cached::Cached;

use crate::nodes::{Nodes, Runtime};

/// The copies that the namespace may use.
#[derive(Default)]
pub struct Seen {
    pub tagged: Vec<Cached>,
    /// Those of the present pin.
    pub pinned: Vec<Cached>,
    /// The nodes that may have others.
    pub silent: BTreeSet<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Choice<'a> {
    Digest(&'a str),
    /// The tag has another image than the pin, and only a silent node could tell which is newer.
    Unknown,
    Absent,
}

impl Seen {
    fn copies(&self, digest: &str) -> Vec<&Cached> {
        self.tagged.iter().chain(&self.pinned).filter(|it| it.digest == digest).collect()
    }

    /// Whether nodes have it, and none knows of a registry that does.
    pub fn is_local(&self, digest: &str) -> bool {
        let copies = self.copies(digest);
        !copies.is_empty() && copies.iter().all(|it| it.is_local)
    }

    pub fn choose<'a>(&'a self, pin: Option<&'a str>) -> Choice<'a> {
        let rank = |it: &&Cached| (it.created, Some(it.digest.as_str()) == pin, !it.is_local, it.digest.clone());
        let Some(newest) = self.tagged.iter().max_by_key(rank) else {
            return pin.map_or(Choice::Absent, Choice::Digest);
        };
        let Some(pin) = pin else { return Choice::Digest(&newest.digest) };
        let Some(created) = self.copies(pin).iter().map(|it| it.created).max() else {
            // A tag that was pulled may be stale, but one that was built or loaded is meant.
            return match self.tagged.iter().filter(|it| self.is_local(&it.digest)).max_by_key(rank) {
                None => Choice::Digest(pin),
                Some(local) if self.silent.is_empty() => Choice::Digest(&local.digest),
                Some(_) => Choice::Unknown,
            };
        };
        // A local tag can be moved back by hand. That shows only if no node has it on the pin any more.
        let follows_tag = newest.created > created || (self.is_local(pin) && self.silent.is_empty());
        Choice::Digest(if follows_tag { newest.digest.as_str() } else { pin })
    }
}

/// Why not every node could get an image that no registry has.
pub fn obstacle(nodes: &Nodes, copies: bool) -> Option<&'static str> {
    let platforms: BTreeSet<&str> = nodes.values().filter(|it| it.is_real()).map(|it| it.platform.as_str()).collect();
    if !copies {
        Some("images.copyBetweenNodes is off")
    } else if nodes.values().any(|node| node.runtime == Runtime::TooOld) {
        Some("some agents are too old to copy images")
    } else {
        (platforms.len() > 1).then_some("the nodes have different platforms")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `l2` is local and was created at 2, and so is `l2x`. `r2` is from a registry.
    fn copies(digests: &str) -> Vec<Cached> {
        let copy = |digest: &str| {
            let mut copy = Cached::default();
            (copy.is_local, copy.created) = (digest.starts_with('l'), digest[1..2].parse().unwrap());
            digest.clone_into(&mut copy.digest);
            copy
        };
        digests.split_whitespace().map(copy).collect()
    }

    #[test]
    fn a_pin_follows_its_tag_but_never_a_stale_one() {
        use Choice::{Absent, Digest, Unknown};
        for (pin, pinned, tagged, silent, expected) in [
            (None, "", "", "", Absent),
            (None, "", "r1 l2x l2", "", Digest("l2x")),
            (None, "", "r2 l2", "", Digest("r2")),
            (Some("r2"), "r2", "r1 l2", "", Digest("r2")),
            (Some("r2"), "r2", "r2 r3", "n", Digest("r3")),
            (Some("r2"), "", "r3", "", Digest("r2")),
            (Some("r2"), "", "l1 r3", "", Digest("l1")),
            (Some("l2"), "", "l1", "n", Unknown),
            (Some("l2"), "l2", "", "", Digest("l2")),
            (Some("l2"), "l2", "l2 l2x l1", "", Digest("l2")),
            (Some("l2"), "l2", "l2x", "", Digest("l2x")),
            (Some("l2"), "l2", "l1", "", Digest("l1")),
            (Some("l2"), "l2", "l1", "n", Digest("l2")),
            (Some("l2"), "l2", "l2 l3", "n", Digest("l3")),
        ] {
            let silent = silent.split_whitespace().map(str::to_owned).collect();
            let seen = Seen { tagged: copies(tagged), pinned: copies(pinned), silent };
            assert_eq!(seen.choose(pin), expected, "{pin:?}; {pinned}; {tagged}");
        }
    }
}

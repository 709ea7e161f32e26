//! Which digest a tag is pinned to, given what the nodes have. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use barque_images::cached::Cached;

use crate::nodes::Nodes;
use crate::pods::Started;

/// The copies that the namespace may use.
#[derive(Default)]
pub struct Seen {
    /// By node.
    pub tagged: BTreeMap<String, Cached>,
    /// Those of the present pin.
    pub pinned: BTreeMap<String, Cached>,
    /// The containers of the namespace's running Pods that name the tag.
    pub running: Vec<Started>,
    /// The nodes that may have others.
    pub silent: BTreeSet<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Choice<'a> {
    Digest(&'a str),
    /// Somebody once pulled this under the tag. It will do if the registry fails.
    Pulled(&'a str),
    /// No node has this pin.
    Missing(&'a str),
    /// The tag has another image than the pin, and only a silent node could tell which is newer.
    Unknown,
    Absent,
}

impl Seen {
    fn copies(&self, digest: &str) -> Vec<&Cached> {
        self.tagged.values().chain(self.pinned.values()).filter(|it| it.digest == digest).collect()
    }

    /// Whether nodes have it, and none knows of a registry that does.
    fn is_local(&self, digest: &str) -> bool {
        let copies = self.copies(digest);
        !copies.is_empty() && copies.iter().all(|it| it.is_local)
    }

    fn created(&self, digest: &str) -> Option<i64> {
        self.copies(digest).iter().map(|it| it.created).max()
    }

    /// The newest image that runs, unless another has since been loaded under the tag on such a node.
    fn in_use(&self) -> Option<&str> {
        let candidates = self.running.iter().filter_map(|run| {
            let is_same = |it: &&Cached| it.id == run.digest || it.digest == run.digest;
            let loaded = self.tagged.get(&run.node).filter(|it| !is_same(it) && self.is_local(&it.digest));
            let known = loaded.or_else(|| self.tagged.values().find(is_same)).map(|it| it.digest.as_str());
            let digest = known.or(run.is_pullable.then_some(run.digest.as_str()))?;
            Some((loaded.is_some(), self.created(digest), digest))
        });
        candidates.max().map(|(_, _, digest)| digest)
    }

    pub fn choose<'a>(&'a self, pin: Option<&'a str>) -> Choice<'a> {
        let rank = |it: &&Cached| (it.created, Some(it.digest.as_str()) == pin, it.digest.clone());
        // Any namespace may have pulled a tag at any time, but one that was built or loaded is meant.
        let local = self.tagged.values().filter(|it| self.is_local(&it.digest)).max_by_key(rank);
        let Some(pin) = pin else {
            let pulled = self.tagged.values().max_by_key(rank).map_or(Choice::Absent, |it| Choice::Pulled(&it.digest));
            return self.in_use().or(local.map(|it| it.digest.as_str())).map_or(pulled, Choice::Digest);
        };
        match (self.created(pin), local, self.silent.is_empty()) {
            (None, None, true) => Choice::Missing(pin),
            (None, Some(local), true) => Choice::Digest(&local.digest),
            (None, Some(_), false) => Choice::Unknown,
            (Some(created), Some(local), _) if local.created > created => Choice::Digest(&local.digest),
            // A local tag can be moved back by hand. That shows only if no node has it on the pin any more.
            (Some(_), Some(local), true) if self.is_local(pin) => Choice::Digest(&local.digest),
            _ => Choice::Digest(pin),
        }
    }

    /// Whether it would be a new pin that only copies could bring to other nodes.
    pub fn needs_copies(&self, digest: &str, pin: Option<&str>) -> bool {
        pin != Some(digest) && self.is_local(digest)
    }
}

/// Why not every node could get an image that no registry has.
pub fn obstacle(nodes: &Nodes, copies: bool) -> Option<&'static str> {
    let platforms: BTreeSet<&str> = nodes.values().filter(|it| it.is_real()).map(|it| it.platform.as_str()).collect();
    if copies {
        (platforms.len() > 1).then_some("the nodes have different platforms")
    } else {
        Some("images.copyBetweenNodes is off")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `l2` is local and was created at 2, and so is `l2x`. `r2` is from a registry. The nodes count from 0.
    fn copies(digests: &str) -> BTreeMap<String, Cached> {
        let copy = |digest: &str| {
            let mut copy = Cached::default();
            (copy.is_local, copy.created) = (digest.starts_with('l'), digest[1..2].parse().unwrap());
            digest.clone_into(&mut copy.digest);
            copy
        };
        digests.split_whitespace().enumerate().map(|(node, digest)| (node.to_string(), copy(digest))).collect()
    }

    #[test]
    fn the_first_pin_is_what_runs_unless_its_node_has_loaded_another() {
        for (runs, tagged, expected) in [
            ("r1", "r1 r2 l3", "r1"),
            ("r1", "r2", "r1"),
            ("r1", "", "r1"),
            ("l1", "l1 l2", "l1"),
            ("r2", "l1 r2", "l1"),
            ("l1", "r3 l2", "l2"),
        ] {
            let is_pullable = runs.starts_with('r');
            let run = Started { node: "0".to_owned(), image: String::new(), digest: runs.to_owned(), is_pullable };
            let seen = Seen { tagged: copies(tagged), running: vec![run], ..Seen::default() };
            assert_eq!(seen.choose(None), Choice::Digest(expected), "{runs}; {tagged}");
        }
    }

    #[test]
    fn only_a_new_local_pin_can_meet_an_obstacle() {
        let seen = Seen { tagged: copies("l1 l2 r3"), ..Seen::default() };
        assert_eq!(["l1", "l2", "r3"].map(|it| seen.needs_copies(it, Some("l1"))), [false, true, false]);
    }

    #[test]
    fn a_pin_follows_only_a_local_tag() {
        use Choice::{Absent, Digest, Missing, Pulled, Unknown};
        for (pin, pinned, tagged, silent, expected) in [
            (None, "", "", "", Absent),
            (None, "", "r1 l2x l2", "", Digest("l2x")),
            (None, "", "r3 l2", "", Digest("l2")),
            (None, "", "r1 r2", "", Pulled("r2")),
            (Some("r2"), "r2", "r1 l2", "", Digest("r2")),
            (Some("r2"), "r2", "r2 r3", "", Digest("r2")),
            (Some("l2"), "l2", "r3", "", Digest("l2")),
            (Some("l2"), "", "r3", "", Missing("l2")),
            (Some("l2"), "", "r3", "n", Digest("l2")),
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
            let seen = Seen { tagged: copies(tagged), pinned: copies(pinned), running: Vec::new(), silent };
            assert_eq!(seen.choose(pin), expected, "{pin:?}; {pinned}; {tagged}");
        }
    }
}

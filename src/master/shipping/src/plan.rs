//! What the leader does about an image, given what the nodes have just said. No I/O.
//!
//! A node that has said nothing keeps its place in a record, but never justifies a removal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_images::shipped::Name;
use barque_store::Snapshot;

use crate::agents::{Held, Listing};
use crate::needs::Needs;
use crate::nodes::{self, Node, Nodes};
use crate::records::{self, IMAGES, Image};
use crate::spare::Spares;

/// A reboot causes no copy.
const UNREADY_GRACE: Duration = Duration::from_mins(2);
/// Files that were used more recently may be part of a transfer.
const MIN_IDLE: Duration = Duration::from_mins(10);
const KEEP_SINCE_SHIPPED: Duration = Duration::from_hours(24);
/// Unless it has this many newer ones in its repository. Helm, whose history is not read, keeps as many revisions.
const KEPT_PER_REPOSITORY: usize = 10;
/// Bridges a workload that is deleted and created again.
const KEEP_SINCE_NEEDED: Duration = Duration::from_mins(10);
const KEEP_INCOMPLETE: Duration = Duration::from_hours(1);
/// A restored backup has no record of newer images, which the next apply may want.
const KEEP_WHOLE_STRAY: Duration = Duration::from_hours(24);

pub struct Facts<'a> {
    pub snapshot: &'a Snapshot,
    pub now: Timestamp,
    pub nodes: Nodes,
    /// Of all namespaces that occur in the records or the listings.
    pub needs: Needs,
    pub spares: Spares,
    /// Of the nodes that have responded in this pass.
    pub listings: BTreeMap<String, Listing>,
    /// For how long this leader has seen each node not ready or under disk pressure, and each image unneeded.
    pub unready: BTreeMap<String, Duration>,
    pub pressed: BTreeMap<String, Duration>,
    pub unneeded: BTreeMap<Name, Duration>,
}

pub struct Step {
    /// The record as it should be; `None` deletes it.
    pub record: Option<Image>,
    /// The nodes that lose their files, once that is written.
    pub remove: BTreeSet<String>,
}

impl Facts<'_> {
    /// The nodes that have said that they have the image, or a part of it.
    pub fn held(&self, name: &Name) -> BTreeMap<&str, Held> {
        self.listings.iter().filter_map(|(node, listing)| Some((node.as_str(), *listing.get(name)?))).collect()
    }

    pub fn step(&self, image: &Image) -> Step {
        let (mut next, held) = (self.corrected(image), self.held(image.name()));
        let everywhere = || held.keys().map(|node| (*node).to_owned()).collect::<BTreeSet<_>>();
        if image.is_orphan(self.snapshot) {
            // The record stays, hidden, until the last node has given the files up.
            return Step { record: (!next.nodes().is_empty()).then_some(next), remove: everywhere() };
        }
        if self.is_expired(&next, &held) {
            return Step { record: None, remove: everywhere() };
        }
        next.namespace_uid = records::namespace_uid(self.snapshot, image.name().namespace());
        let mut remove = BTreeSet::new();
        if image.is_uploaded {
            remove = self.relief(image, &held);
            // Never both: each counts on copies that the other may take.
            if remove.is_empty() {
                remove = self.surplus(image, &held);
            }
        }
        for node in &remove {
            next.forget(node);
        }
        if !remove.is_empty() && next.nodes().is_empty() {
            return Step { record: None, remove };
        }
        next.short_since = self.shortage(&next).map(|_| image.short_since.unwrap_or(self.now.as_second()));
        Step { record: Some(next), remove }
    }

    fn corrected(&self, image: &Image) -> Image {
        let mut next = image.clone();
        for node in image.nodes().iter().filter(|node| !self.nodes.contains_key(*node)) {
            next.forget(node);
        }
        for (node, listing) in self.listings.iter().filter(|(node, _)| self.nodes.contains_key(*node)) {
            match listing.get(image.name()) {
                None => next.forget(node),
                Some(held) if held.is_whole && image.is_uploaded => next.add_holder(node),
                Some(_) => {
                    if next.holders.remove(node) {
                        next.targets.insert(node.clone());
                    }
                }
            }
        }
        next
    }

    fn is_expired(&self, image: &Image, held: &BTreeMap<&str, Held>) -> bool {
        let (age, unneeded) = (image.age(self.now), self.unneeded.get(image.name()).copied());
        if image.is_uploaded {
            let is_replaced = self.spares.collects_garbage && self.spares.newer(image) >= KEPT_PER_REPOSITORY;
            return unneeded >= Some(KEEP_SINCE_NEEDED)
                && (is_replaced || age.or(unneeded) >= Some(KEEP_SINCE_SHIPPED));
        }
        let is_silent = |node: &String| self.nodes[node].is_usable() && !self.listings.contains_key(node);
        // Pods may be running from files that a restored cluster has no complete record of.
        let is_in_use = self.needs.contains_key(image.name()) && held.values().any(|it| it.is_whole);
        let is_active = image.nodes().iter().any(is_silent) || held.values().any(|it| it.idle < KEEP_INCOMPLETE);
        age.is_none_or(|age| age >= KEEP_INCOMPLETE) && !is_in_use && !is_active
    }

    /// The copies that nodes under disk pressure give up before they evict a Pod.
    fn relief(&self, image: &Image, held: &BTreeMap<&str, Held>) -> BTreeSet<String> {
        let need = self.needs.get(image.name());
        let is_safe =
            held.iter().any(|(node, it)| it.is_whole && self.nodes.get(*node).is_some_and(Node::takes_copies));
        let may_go = is_safe || self.spares.may_go(image, need, self.now);
        let gives_way = |node: &str| match (self.pressed.get(node), need) {
            (None, _) => false,
            (Some(_), Some(need)) => may_go && !need.nodes.contains(node),
            // The condition outlasts the shortage by minutes. An image that has found room since is awaiting its apply.
            (Some(pressed), None) => may_go || image.age(self.now) >= Some(*pressed),
        };
        held.keys().copied().filter(|node| gives_way(node)).map(str::to_owned).collect()
    }

    /// The idle copies beyond two confirmed ones, which are in two zones if the cluster has two.
    fn surplus(&self, image: &Image, held: &BTreeMap<&str, Held>) -> BTreeSet<String> {
        let runs = |node: &str| self.needs.get(image.name()).is_some_and(|need| need.nodes.contains(node));
        let whole = held.iter().filter(|(_, it)| it.is_whole).filter_map(|(node, _)| self.nodes.get(*node));
        let mut fit: Vec<&Node> = whole.filter(|node| node.is_ready && node.is_schedulable).collect();
        fit.sort_by_key(|node| (node.zone.is_empty(), !runs(&node.name), node.has_disk_pressure));
        let Some((&first, others)) = fit.split_first() else { return BTreeSet::new() };
        let second = others.iter().find(|node| nodes::adds_zone(&[first], node)).or(others.first());
        let Some(&second) = second else { return BTreeSet::new() };
        if self.nodes.values().any(|node| node.is_real() && nodes::adds_zone(&[first, second], node)) {
            return BTreeSet::new();
        }
        let idle = held.iter().filter(|(_, it)| it.idle >= MIN_IDLE).map(|(node, _)| (*node).to_owned());
        idle.filter(|node| !runs(node) && *node != first.name && *node != second.name).collect()
    }

    /// The holders that can be counted on, if they are too few: there is none, or a node could improve on them.
    pub fn shortage(&self, image: &Image) -> Option<Vec<&Node>> {
        if !image.is_uploaded || image.is_orphan(self.snapshot) {
            return None;
        }
        let mut holders: Vec<&Node> = image.holders.iter().filter_map(|node| self.nodes.get(node)).collect();
        holders.retain(|node| node.is_schedulable && self.unready.get(&node.name).is_none_or(|it| *it < UNREADY_GRACE));
        let helps = |node: &Node| node.takes_copies() && nodes::improves(&holders, node);
        let is_short = holders.is_empty() || self.nodes.values().any(helps);
        is_short.then_some(holders)
    }

    /// The images that have no record and that nothing names.
    pub fn strays(&self) -> BTreeSet<Name> {
        let unneeded = self.listings.values().flat_map(BTreeMap::keys).filter(|name| !self.needs.contains_key(*name));
        unneeded.filter(|name| IMAGES.record(self.snapshot, &records::key(name)).is_none()).cloned().collect()
    }

    /// Which nodes lose them, given for how long this leader has seen each of [`Self::strays`].
    pub fn expired_strays(&self, ages: &BTreeMap<Name, Duration>) -> BTreeMap<Name, BTreeSet<String>> {
        let mut strays: BTreeMap<Name, BTreeSet<String>> = BTreeMap::new();
        for (node, listing) in &self.listings {
            for (name, held) in listing {
                if held.idle >= MIN_IDLE && ages.get(name).is_some_and(|age| !held.is_whole || *age >= KEEP_WHOLE_STRAY)
                {
                    strays.entry(name.clone()).or_default().insert(node.clone());
                }
            }
        }
        strays
    }
}

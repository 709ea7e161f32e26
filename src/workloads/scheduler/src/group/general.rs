//! Groups of which the placement depends on other Pods, on volumes or on
//! devices.

use std::cmp::Reverse;
use std::collections::HashSet;

use barque_runtime::ObjectName;

use super::kept::Change;
use super::rivals::Rivals;
use super::shelves::{Reach, Shelves};
use super::{Candidate, Refusal, candidates, position, refuse};
use crate::affinity::Neighbours;
use crate::devices;
use crate::failure::{Failure, Rejection};
use crate::node::{NodeInfo, Usage};
use crate::pod::PodInfo;
use crate::profile::{Plugin, Profile};
use crate::reach::Required;
use crate::room::{has_room, reject_room};
use crate::score::{self, Crowd, Marks, Scale};
use crate::spread::{Domains, Siblings};
use crate::state::Slot;
use crate::storage::{Needs, Step, has_slots};
use crate::topology::{Counts, Topology};
use crate::work::Work;

/// See the module's documentation.
pub struct GeneralGroup {
    candidates: Vec<Candidate>,
    failed: Failure,
    hard: Domains,
    soft: Domains,
    neighbours: Neighbours,
    attracts: bool,
    siblings: Option<Siblings>,
    /// The owner's Pods, if enough of them have to survive the loss of a zone...
    zones: Siblings,
    /// ... and how many there are, placed or not.
    kin: i64,
    needs: Option<Needs>,
    required: Required,
    devices: Option<devices::Needs>,
    rivals: Rivals,
    /// Placements of the plan that are counted here.
    seen: usize,
    /// The last refusal, and when that was.
    last: Option<((usize, usize, usize), Refusal)>,
    /// Every node is looked at for each Pod.
    scans: bool,
    /// A place has been looked for before, in whichever plan.
    is_asked_again: bool,
    sorted: Option<Sorted>,
}

/// The nodes that have room, sorted.
struct Sorted {
    shelves: Shelves,
    /// How much is counted by domain: with more there are other traits.
    width: usize,
    /// Entries of [`Work::touched`] that are taken in.
    touched: usize,
    /// Nodes around which something has changed since.
    stale: Vec<Slot>,
}

impl GeneralGroup {
    /// Of Pods like this one. With `scans` every node is looked at for each of
    /// them; where volumes or devices matter that is so in any case.
    pub fn new(work: &Work<'_>, pod: &PodInfo, scans: bool) -> Self {
        let (state, namespace, profile) = (work.state, &pod.name.namespace, work.state.profile(pod));
        let needs = (!pod.shape.claims.is_empty()).then(|| state.storage().needs(pod));
        let (needs, missing) = match needs {
            Some(Ok(needs)) => (Some(needs), None),
            Some(Err(missing)) => (None, Some(missing)),
            None => (None, None),
        };
        let mut required = state.storage().required(pod);
        // A driver that no node has yet may be starting. The Pod waits for it on its node, as upstream.
        required.drivers.retain(|driver| state.storage().reports.has_driver(driver));
        let of_devices = || state.devices().needs(pod, state.namespaces(), profile.devices_ready_within);
        let devices = pod.shape.needs_devices().then(of_devices);
        let (devices, missing) = match devices {
            Some(Ok(devices)) => (Some(devices), missing),
            Some(Err(unknown)) => (None, missing.or(Some(unknown))),
            None => (None, missing),
        };
        let (candidates, failed) = candidates(work, profile, pod, missing.as_ref());
        let explicit = !pod.shape.hard_spread.is_empty() || !pod.shape.soft_spread.is_empty();
        let indifferent = profile.ignore_preferred_of_existing
            && pod.shape.terms.as_ref().is_none_or(|terms| terms.preferred.is_empty());
        Self {
            candidates,
            failed,
            hard: Domains::new(state, &pod.shape, namespace, &pod.labels, true),
            soft: Domains::new(state, &pod.shape, namespace, &pod.labels, false),
            neighbours: Neighbours::new(state, namespace, &pod.labels, pod.shape.terms.as_ref()),
            attracts: !indifferent,
            siblings: (!explicit && profile.spreads_siblings).then(|| Siblings::new(state, pod.owner.as_ref())),
            zones: Siblings::new(state, pod.owner.as_ref().filter(|_| pod.shape.survivors > 0)),
            kin: kin(work, pod),
            rivals: Rivals::new(state, pod, needs.as_ref()),
            scans: scans || devices.is_some() || pod.shape.uses_storage(),
            needs,
            required,
            devices,
            seen: 0,
            last: None,
            is_asked_again: false,
            sorted: None,
        }
    }

    /// Whether something is missing that no node can give.
    pub fn is_hopeless(&self) -> bool {
        self.failed.missing.is_some()
    }

    /// See [`Group::steps`](super::Group::steps).
    pub fn steps(&self, work: &Work<'_>, pod: &PodInfo, slot: Slot) -> Option<Vec<Step>> {
        let node = work.state.node(slot)?;
        let volumes = self.needs.as_ref().filter(|needs| !needs.are_bound());
        let devices = self.devices.as_ref().filter(|needs| !needs.are_settled(work.state.devices(), pod, node));
        if volumes.is_none() && devices.is_none() {
            return None;
        }
        let mut steps = volumes.and_then(|needs| needs.steps(node, &work.taken)).unwrap_or_default();
        if let Some(Ok(claims)) = devices.map(|needs| needs.steps(work.state.devices(), pod, node, &work.taken.devices))
        {
            steps.extend(claims.into_iter().map(Step::Devices));
        }
        Some(steps)
    }

    /// Counts what the plan has placed since the last look.
    pub fn catch_up(&mut self, work: &Work<'_>) {
        for (placed, slot) in work.placed.iter().skip(self.seen) {
            self.count(work, placed, *slot, 1);
        }
        self.seen = work.placed.len();
    }

    /// The plan is over: what it has placed counts no more.
    pub(super) fn rewind(&mut self, work: &Work<'_>) {
        for (placed, slot) in work.placed.iter().take(std::mem::take(&mut self.seen)) {
            self.count(work, placed, *slot, -1);
        }
        self.last = None;
    }

    /// Goes on in another plan: counts the changes since the last one, and takes
    /// the nodes in `stale` for unknown.
    pub(super) fn resume<'a>(
        &mut self,
        work: &Work<'_>,
        pod: &PodInfo,
        changes: impl Iterator<Item = &'a Change>,
        stale: &[Slot],
    ) {
        for change in changes {
            self.count(work, &change.pod, change.slot, change.by);
        }
        self.kin = kin(work, pod);
        if let Some(mut sorted) = self.sorted.take() {
            sorted.stale.extend(stale);
            sorted.touched = work.touched.len();
            self.keep(sorted);
        }
    }

    /// [`Self::shift`] that is more than a trial: siblings count, and the nodes
    /// around have to be sorted anew.
    fn count(&mut self, work: &Work<'_>, other: &PodInfo, slot: Slot, by: i64) {
        let mut differs = self.shift(work, other, slot, by);
        differs |= self.zones.shift(other, slot, by);
        if let Some(siblings) = &mut self.siblings {
            differs |= siblings.shift(other, slot, by);
        }
        if differs && let Some(mut sorted) = self.sorted.take() {
            // Large domains need no other place, the node itself is known to have changed.
            let fine = self.counts().map(Counts::topology).filter(|topology| topology.is_fine());
            sorted.stale.extend(fine.flat_map(|topology| topology.around(slot)).filter(|near| **near != slot));
            self.keep(sorted);
        }
    }

    /// Keeps the sorted nodes, unless it is less work to sort all of them anew.
    fn keep(&mut self, sorted: Sorted) {
        if sorted.stale.len() <= self.candidates.len() {
            self.sorted = Some(sorted);
        }
    }

    /// A Pod comes to a node (`by` is 1), or leaves it (-1). Says whether that
    /// makes a difference.
    pub fn shift(&mut self, work: &Work<'_>, other: &PodInfo, slot: Slot, by: i64) -> bool {
        let (namespace, labels, terms) = (&other.name.namespace, &other.labels, other.shape.terms.as_deref());
        let mut differs = false;
        if !other.terminating {
            differs |= self.hard.shift(namespace, labels, slot, by);
            differs |= self.soft.shift(namespace, labels, slot, by);
        }
        differs |= self.neighbours.shift(work.state, namespace, labels, terms, slot, by);
        self.rivals.shift(other, slot, by);
        differs
    }

    /// How many things are counted by domain. None is given up, also when the last
    /// Pod whose terms have brought it in is gone.
    pub(super) fn width(&self) -> usize {
        self.counts().count()
    }

    /// All that is counted by domain and may matter for the choice of a node.
    fn counts(&self) -> impl Iterator<Item = &Counts> {
        let zones = self.siblings.iter().chain([&self.zones]).map(Siblings::in_zones);
        self.hard.counts().chain(self.soft.counts()).chain(self.neighbours.counts()).chain(zones)
    }

    /// One of the filters that depend on other Pods or on volumes.
    pub fn reject_by(
        &self,
        plugin: Plugin,
        work: &Work<'_>,
        pod: &PodInfo,
        slot: Slot,
        node: &NodeInfo,
        gone: &HashSet<ObjectName>,
    ) -> Option<Rejection> {
        let others = || work.mounting_on(slot, pod.priority).filter(|other| !gone.contains(&other.name));
        // A node has to admit the Pod whether those for which room is kept have
        // come or not.
        let expected = || work.expected_on(slot, pod.priority);
        match plugin {
            Plugin::VolumeRestrictions => {
                if let Some(rejection) = self.rivals.reject(slot) {
                    return Some(rejection);
                }
                let disks = &pod.shape.disks;
                let taken = !disks.is_empty()
                    && others()
                        .any(|other| other.shape.disks.iter().any(|used| disks.iter().any(|d| d.conflicts(used))));
                // The rivals do not include a twin for which room is only kept.
                let unique = &pod.shape.unique;
                let has_twin = unique.is_some() && others().any(|other| other.shape.unique == *unique);
                (taken || has_twin).then_some(Rejection::Disk)
            }
            Plugin::NodeVolumeLimits => {
                let fine = self.needs.is_none() || has_slots(work.state.storage(), node, pod, others());
                (!fine).then_some(Rejection::VolumeLimit)
            }
            Plugin::VolumeBinding => {
                let unbound = self.needs.as_ref().and_then(|needs| needs.reject(node, &work.taken));
                unbound
                    .or_else(|| work.state.storage().reports.reject(&self.required, &node.name).map(Rejection::Lacks))
            }
            Plugin::VolumeZone => self.needs.as_ref()?.reject_zone(node),
            Plugin::PodTopologySpread => {
                let spread = self.hard.reject(slot).or_else(|| self.hard.reject_beside(slot, expected()));
                spread.or_else(|| self.reject_zone(pod, slot))
            }
            Plugin::InterPodAffinity => self.neighbours.reject(slot).or_else(|| {
                let namespaces = work.state.namespaces();
                expected().find_map(|other| self.neighbours.reject_beside(other, node, namespaces))
            }),
            Plugin::DynamicResources => {
                self.devices.as_ref()?.reject(work.state.devices(), pod, node, &work.taken.devices)
            }
            _ => None,
        }
    }

    /// All of these filters.
    pub fn reject(
        &self,
        work: &Work<'_>,
        pod: &PodInfo,
        slot: Slot,
        node: &NodeInfo,
        gone: &HashSet<ObjectName>,
    ) -> Option<Rejection> {
        const ABOUT_VOLUMES: [Plugin; 4] =
            [Plugin::VolumeRestrictions, Plugin::NodeVolumeLimits, Plugin::VolumeBinding, Plugin::VolumeZone];
        const ABOUT_PODS: [Plugin; 2] = [Plugin::PodTopologySpread, Plugin::InterPodAffinity];
        let filters = work.state.profile(pod).filters;
        let volumes: &[Plugin] = if pod.shape.uses_storage() { &ABOUT_VOLUMES } else { &[] };
        // The search for devices is the most expensive filter.
        let devices: &[Plugin] = if pod.shape.needs_devices() { &[Plugin::DynamicResources] } else { &[] };
        let mut plugins = volumes.iter().chain(&ABOUT_PODS).chain(devices).filter(|plugin| filters.has(**plugin));
        plugins.find_map(|plugin| self.reject_by(*plugin, work, pod, slot, node, gone))
    }

    /// Whether enough of the owner's Pods would be left without this zone. The
    /// first Pod of a zone is always welcome.
    fn reject_zone(&self, pod: &PodInfo, slot: Slot) -> Option<Rejection> {
        if pod.shape.survivors == 0 {
            return None;
        }
        let most = (self.kin - i64::from(pod.shape.survivors)).max(1);
        (self.zones.in_zone_of(slot) >= most).then_some(Rejection::ZoneLoss)
    }

    /// How much other Pods attract this one to a node, and what is known of the
    /// node itself.
    fn surroundings(&self, profile: &Profile, candidate: &Candidate) -> Marks {
        let weight = profile.hard_pod_affinity_weight;
        let attraction = if self.attracts { self.neighbours.attraction(candidate.slot, weight) } else { 0 };
        Marks { attraction, ..candidate.marks() }
    }

    /// How crowded it is around a node. Constraints have to be weighed before.
    fn crowd(&self, slot: Slot) -> Crowd {
        self.siblings.as_ref().map_or_else(|| self.soft.crowd(slot), |siblings| siblings.crowd(slot))
    }

    /// Nodes that admit the Pod now, with what is known about them.
    pub fn feasible(&mut self, work: &Work<'_>, pod: &PodInfo) -> Vec<(Slot, Marks)> {
        self.catch_up(work);
        let (profile, gone) = (work.state.profile(pod), HashSet::new());
        let mut feasible = Vec::new();
        for candidate in &self.candidates {
            let slot = candidate.slot;
            let (Some(node), Some(usage)) = (work.state.node(slot), work.usage(slot, pod.priority)) else { continue };
            if has_room(profile, &pod.shape, node, &usage) && self.reject(work, pod, slot, node, &gone).is_none() {
                let fit = score::fit(profile, node, &usage, &pod.shape);
                let balance = score::balance(profile, node, &usage, &pod.shape);
                let devices = self
                    .devices
                    .as_ref()
                    .map_or(0, |needs| needs.earliness(work.state.devices(), pod, node, &work.taken.devices));
                feasible.push((slot, Marks { fit, balance, devices, ..self.surroundings(profile, candidate) }));
            }
        }
        if !self.soft.is_empty() {
            let slots = feasible.iter().map(|(slot, _)| *slot);
            let compared: Vec<Slot> = slots.filter(|slot| self.soft.compares(*slot)).collect();
            self.soft.weigh(compared.len(), |_, topology| topology.span(compared.iter().copied()));
        }
        for (slot, marks) in &mut feasible {
            marks.crowd = self.crowd(*slot);
        }
        feasible
    }

    /// Sorts the nodes that have changed, or all of them.
    fn sort(&mut self, work: &Work<'_>, pod: &PodInfo) -> Sorted {
        let width = self.width();
        let Some(mut sorted) = self.sorted.take().filter(|sorted| sorted.width == width) else {
            let reach = |topology: &Topology| {
                let outside = topology.domain_count();
                let domains = self.candidates.iter().map(|node| topology.domain(node.slot).unwrap_or(outside));
                Reach::new(domains.collect())
            };
            let reaches = self.soft.small().map(|topology| topology.map(reach)).collect();
            let mut shelves = Shelves::new(self.candidates.len(), reaches);
            shelves.fill(|at, traits| self.describe(work, pod, at, traits));
            return Sorted { shelves, width, touched: work.touched.len(), stale: Vec::new() };
        };
        let mut traits = Vec::new();
        for slot in work.touched[sorted.touched..].iter().chain(&sorted.stale) {
            let Some(at) = position(&self.candidates, *slot) else { continue };
            traits.clear();
            match self.describe(work, pod, at, &mut traits) {
                Some(points) => sorted.shelves.put(at, &traits, points),
                None => sorted.shelves.take(at),
            }
        }
        sorted.touched = work.touched.len();
        sorted.stale.clear();
        sorted
    }

    /// Adds the traits of a candidate to a list, and gives its points; `None`
    /// without room.
    fn describe(&self, work: &Work<'_>, pod: &PodInfo, at: usize, traits: &mut Vec<i64>) -> Option<i64> {
        let candidate = &self.candidates[at];
        let points = points(work, work.state.profile(pod), pod, candidate)?;
        let slot = candidate.slot;
        let siblings = self.siblings.as_ref().map_or(0, |siblings| siblings.on_node(slot));
        traits.extend([candidate.taints, candidate.preference, siblings]);
        traits.extend(self.counts().map(|counts| counts.trait_of(slot)));
        traits.extend(self.company(work, pod, slot));
        Some(points)
    }

    /// What those for which room is kept on a node mean for this Pod: they set the
    /// node apart from others that are alike. Nothing for most nodes.
    fn company(&self, work: &Work<'_>, pod: &PodInfo, slot: Slot) -> Vec<i64> {
        let expected = || work.expected_on(slot, pod.priority);
        let (Some(node), Some(_)) = (work.state.node(slot), expected().next()) else { return Vec::new() };
        let namespaces = work.state.namespaces();
        let apart = expected().any(|other| self.neighbours.reject_beside(other, node, namespaces).is_some());
        self.hard.expected(slot, expected()).chain([i64::from(apart)]).collect()
    }

    /// The best node by the shelves: the same as by a look at all nodes.
    fn best_sorted(&mut self, work: &Work<'_>, pod: &PodInfo) -> Option<Slot> {
        self.catch_up(work);
        let sorted = self.sort(work, pod);
        let (profile, gone) = (work.state.profile(pod), HashSet::new());
        let mut open = Vec::new();
        for shelf in sorted.shelves.all() {
            let candidate = &self.candidates[shelf.top];
            let slot = candidate.slot;
            let Some(node) = work.state.node(slot) else { continue };
            if self.reject(work, pod, slot, node, &gone).is_none() {
                open.push((slot, Marks { images: 0, ..self.surroundings(profile, candidate) }, shelf));
            }
        }
        if !self.soft.is_empty() {
            // What holds for the best node of a shelf holds for all that lie there.
            let compared: Vec<_> = open.iter().filter(|(slot, ..)| self.soft.compares(*slot)).collect();
            let nodes = compared.iter().map(|(_, _, shelf)| shelf.nodes).sum();
            let traits: Vec<&[i64]> = compared.iter().map(|(_, _, shelf)| shelf.traits).collect();
            self.soft.weigh(nodes, |number, topology| {
                let counted = sorted.shelves.domains_on(&traits, number);
                counted.unwrap_or_else(|| topology.span(compared.iter().map(|(slot, ..)| *slot)))
            });
        }
        let mut scale = Scale::default();
        for (slot, marks, _) in &mut open {
            marks.crowd = self.crowd(*slot);
            scale.take(marks);
        }
        let total = |marks: &Marks, points: i64| score::total(&scale.points(marks), profile) + points;
        let best = open.iter().max_by_key(|(slot, marks, shelf)| (total(marks, shelf.points), Reverse(*slot)));
        let best = best.map(|(slot, ..)| *slot);
        self.sorted = Some(sorted);
        best
    }

    /// The best node by a look at all of them.
    fn best_of_all(&mut self, work: &Work<'_>, pod: &PodInfo) -> Option<Slot> {
        let profile = work.state.profile(pod);
        let feasible = self.feasible(work, pod);
        let mut scale = Scale::default();
        for (_, marks) in &feasible {
            scale.take(marks);
        }
        let total = |marks: &Marks| score::total(&scale.points(marks), profile);
        let best = feasible.iter().max_by_key(|(slot, marks)| (total(marks), Reverse(*slot)));
        best.map(|(slot, _)| *slot)
    }

    /// Finds the best node for one more Pod.
    pub fn place(&mut self, work: &Work<'_>, pod: &PodInfo) -> Result<Slot, Refusal> {
        if let Some((stamp, refusal)) = &self.last
            && *stamp == work.stamp()
        {
            return Err(refusal.clone());
        }
        // To sort the nodes for one Pod is more work than to look at them.
        let scans = self.scans || !std::mem::replace(&mut self.is_asked_again, true);
        let best = if scans { self.best_of_all(work, pod) } else { self.best_sorted(work, pod) };
        if let Some(slot) = best {
            return Ok(slot);
        }
        let (profile, gone) = (work.state.profile(pod), HashSet::new());
        let reject = |slot: Slot, node: &NodeInfo, usage: &Usage| {
            let reasons = reject_room(profile, &pod.shape, node, usage);
            if !reasons.is_empty() {
                return reasons;
            }
            self.reject(work, pod, slot, node, &gone).into_iter().collect()
        };
        let refusal = refuse(work, pod, &self.candidates, &self.failed, reject);
        self.last = Some((work.stamp(), refusal.clone()));
        Err(refusal)
    }
}

/// See [`ClusterState::kin`](crate::state::ClusterState::kin).
fn kin(work: &Work<'_>, pod: &PodInfo) -> i64 {
    pod.owner.as_ref().map_or(0, |owner| i64::from(work.state.kin(owner)))
}

/// The weighted points of a node for which no comparison with others is
/// needed; `None` without room.
fn points(work: &Work<'_>, profile: &Profile, pod: &PodInfo, candidate: &Candidate) -> Option<i64> {
    let slot = candidate.slot;
    let (node, usage) = (work.state.node(slot)?, work.usage(slot, pod.priority)?);
    has_room(profile, &pod.shape, node, &usage).then(|| {
        let fit = score::fit(profile, node, &usage, &pod.shape);
        let balance = score::balance(profile, node, &usage, &pod.shape);
        score::total(&[0, 0, fit, 0, 0, balance, candidate.images, 0], profile)
    })
}

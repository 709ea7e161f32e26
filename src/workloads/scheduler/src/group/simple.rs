//! Groups in which a placement changes only the node that was chosen.

use std::cmp::Reverse;

use super::kept::Change;
use super::shelves::Shelves;
use super::{Candidate, Refusal, candidates, position, refuse};
use crate::failure::Failure;
use crate::node::{NodeInfo, Usage};
use crate::pod::PodInfo;
use crate::room::{has_room, reject_room};
use crate::score::{self, Gauge, Marks, Scale};
use crate::spread::Siblings;
use crate::state::Slot;
use crate::work::Work;

/// Where the weight of a score stands in a profile.
const SPREAD: usize = 3;

/// See the module's documentation.
pub struct SimpleGroup {
    candidates: Vec<Candidate>,
    failed: Failure,
    scale: Scale,
    gauge: Gauge,
    /// By zone and siblings on the node; the points are without those for siblings.
    shelves: Shelves,
    siblings: Siblings,
    /// The version in which each candidate was last ranked.
    ranked: Vec<u32>,
    /// Entries of [`Work::placed`] that are taken in...
    counted: usize,
    /// ... of [`Work::touched`]...
    touched: usize,
    /// ... and of [`Work::risen`].
    risen: usize,
    /// See [`Profile::prefers_emptier`](crate::profile::Profile::prefers_emptier).
    prefers_emptier: bool,
    /// Once no node has room none will have until one rises.
    exhausted: Option<Refusal>,
}

impl SimpleGroup {
    /// Of Pods like this one.
    pub fn new(work: &Work<'_>, pod: &PodInfo) -> Self {
        let profile = work.state.profile(pod);
        let (candidates, failed) = candidates(work, profile, pod, None);
        // Without a choice, as for the Pods of a DaemonSet, siblings make no difference.
        let owner = pod.owner.as_ref().filter(|_| profile.spreads_siblings && candidates.len() > 1);
        let mut siblings = Siblings::new(work.state, owner);
        if owner.is_some() {
            for (placed, slot) in &work.placed {
                siblings.shift(placed, *slot, 1);
            }
        }
        let mut scale = Scale::default();
        for candidate in &candidates {
            scale.take(&candidate.marks());
        }
        let mut group = Self {
            ranked: candidates.iter().map(|candidate| work.version(candidate.slot)).collect(),
            candidates,
            failed,
            scale,
            gauge: Gauge::default(),
            shelves: Shelves::new(0, Vec::new()),
            siblings,
            counted: work.placed.len(),
            touched: work.touched.len(),
            risen: work.risen.len(),
            prefers_emptier: profile.prefers_emptier(),
            exhausted: None,
        };
        let mut shelves = Shelves::new(group.candidates.len(), Vec::new());
        shelves.fill(|at, traits| {
            let (shelf, points) = group.describe(work, pod, at)?;
            traits.extend(shelf);
            Some(points)
        });
        group.shelves = shelves;
        group
    }

    /// The plan is over: what it has placed counts no more.
    pub(super) fn rewind(&mut self, work: &Work<'_>) {
        for (placed, slot) in work.placed.iter().take(self.counted) {
            self.siblings.shift(placed, *slot, -1);
        }
        self.exhausted = None;
    }

    /// Goes on in another plan: counts the changes since the last one, and ranks
    /// the nodes in `stale` anew.
    pub(super) fn resume<'a>(
        &mut self,
        work: &Work<'_>,
        pod: &PodInfo,
        changes: impl Iterator<Item = &'a Change>,
        stale: &[Slot],
    ) {
        for change in changes {
            self.siblings.shift(&change.pod, change.slot, change.by);
        }
        for (placed, slot) in &work.placed {
            self.siblings.shift(placed, *slot, 1);
        }
        (self.counted, self.touched, self.risen) = (work.placed.len(), work.touched.len(), work.risen.len());
        for slot in stale {
            if let Some(at) = position(&self.candidates, *slot) {
                self.rank(work, pod, at);
            }
        }
    }

    /// The traits of a candidate, and its points; `None` without room.
    fn describe(&self, work: &Work<'_>, pod: &PodInfo, at: usize) -> Option<([i64; 2], i64)> {
        let candidate = &self.candidates[at];
        let slot = candidate.slot;
        let (node, usage) = (work.state.node(slot)?, work.usage(slot, pod.priority)?);
        let profile = work.state.profile(pod);
        if !has_room(profile, &pod.shape, node, &usage) {
            return None;
        }
        let (fit, balance) = self.gauge.points(profile, node, &usage, &pod.shape);
        let marks = Marks { fit, balance, ..candidate.marks() };
        let mut points = self.scale.points(&marks);
        points[SPREAD] = 0;
        let zone = self.siblings.in_zones().topology().domain(slot).map_or(-1, |zone| zone as i64);
        Some(([zone, self.siblings.on_node(slot)], score::total(&points, profile)))
    }

    /// Puts a candidate where it belongs now.
    fn rank(&mut self, work: &Work<'_>, pod: &PodInfo, at: usize) {
        self.ranked[at] = work.version(self.candidates[at].slot);
        match self.describe(work, pod, at) {
            Some((traits, points)) => self.shelves.put(at, &traits, points),
            None => self.shelves.take(at),
        }
    }

    /// Whether the plan has changed a candidate since it was ranked.
    fn is_stale(&self, work: &Work<'_>, at: usize) -> bool {
        self.ranked[at] != work.version(self.candidates[at].slot)
    }

    /// Whether a node may have become better by what was placed on it. Where
    /// more seems to be in use than there is, because something is assumed for
    /// containers without requests, it can no more lose.
    fn may_gain(&self, work: &Work<'_>, pod: &PodInfo, slot: Slot) -> bool {
        let (Some(node), Some(usage)) = (work.state.node(slot), work.usage(slot, pod.priority)) else { return false };
        let (request, total) = (&pod.shape.requests, &node.allocatable);
        !self.prefers_emptier
            || usage.score_milli_cpu.saturating_add(request.score_milli_cpu) > total.milli_cpu
            || usage.score_memory.saturating_add(request.score_memory) > total.memory
    }

    /// Takes in what the plan has changed since the last look, for whichever
    /// group.
    fn catch_up(&mut self, work: &Work<'_>, pod: &PodInfo) {
        let mut changed = Vec::new();
        for (placed, slot) in work.placed.iter().skip(self.counted) {
            if self.siblings.shift(placed, *slot, 1) {
                changed.push(*slot);
            }
        }
        self.counted = work.placed.len();
        let touched = work.touched[self.touched..].iter().copied();
        changed.extend(touched.filter(|slot| self.may_gain(work, pod, *slot)));
        self.touched = work.touched.len();
        while let Some(slot) = work.risen.get(self.risen) {
            self.risen += 1;
            changed.push(*slot);
            if position(&self.candidates, *slot).is_some() {
                self.exhausted = None;
            }
        }
        for slot in changed {
            if let Some(at) = position(&self.candidates, slot)
                && self.is_stale(work, at)
            {
                self.rank(work, pod, at);
            }
        }
        // All others have only become worse: it is enough to rank them anew when
        // they are on top.
        let mut stale = Vec::new();
        loop {
            stale.extend(self.shelves.all().map(|shelf| shelf.top).filter(|at| self.is_stale(work, *at)));
            if stale.is_empty() {
                return;
            }
            for at in stale.drain(..) {
                self.rank(work, pod, at);
            }
        }
    }

    /// Finds the best node for one more Pod.
    pub fn place(&mut self, work: &Work<'_>, pod: &PodInfo) -> Result<Slot, Refusal> {
        self.catch_up(work, pod);
        if let Some(refusal) = &self.exhausted {
            return Err(refusal.clone());
        }
        let weight = work.state.profile(pod).weights[SPREAD];
        let mut around = Scale::default();
        for shelf in self.shelves.all() {
            around.take_crowd(self.siblings.crowd(self.candidates[shelf.top].slot));
        }
        let tops = self.shelves.all().map(|shelf| {
            let slot = self.candidates[shelf.top].slot;
            (shelf.points + weight * around.spread(self.siblings.crowd(slot)), Reverse(slot))
        });
        let best = tops.max();
        best.map(|(_, Reverse(slot))| slot).ok_or_else(|| self.exhaust(work, pod))
    }

    fn exhaust(&mut self, work: &Work<'_>, pod: &PodInfo) -> Refusal {
        let profile = work.state.profile(pod);
        let reject = |_: Slot, node: &NodeInfo, usage: &Usage| reject_room(profile, &pod.shape, node, usage);
        let refusal = refuse(work, pod, &self.candidates, &self.failed, reject);
        self.exhausted = Some(refusal.clone());
        refusal
    }
}

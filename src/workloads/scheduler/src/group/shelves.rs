//! The nodes of a group, sorted so that the best one is found without a look at
//! all of them. Nodes that other Pods cannot tell apart, now and after every
//! placement elsewhere, lie on one shelf: only the best of each is looked at.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

/// What the nodes of a shelf have in common.
type Traits = Arc<[i64]>;

/// Nodes that share an entry of a [`Pile`] if their points are the same.
const RUN_NODES: usize = u64::BITS as usize;

/// See the module's documentation. Nodes are known by their number in the
/// group; of equals the first is the best.
pub struct Shelves {
    shelves: BTreeMap<Traits, Pile>,
    /// Where each node lies, with its points.
    places: Vec<Option<(Traits, i64)>>,
    reaches: Vec<Option<Reach>>,
}

/// The nodes of one shelf, the best first. Neighbours with the same points are bits
/// of one entry: among nodes that are alike a move seldom changes the tree.
#[derive(Default)]
struct Pile {
    /// By points and number of the run; none is 0.
    runs: BTreeMap<(Reverse<i64>, usize), u64>,
    nodes: usize,
}

impl Pile {
    /// The key of a node's entry, and its bit there.
    fn locate(node: usize, points: i64) -> ((Reverse<i64>, usize), u64) {
        ((Reverse(points), node / RUN_NODES), 1 << (node % RUN_NODES))
    }

    /// Of these points and nodes, faster than one by one.
    fn of(mut nodes: Vec<(Reverse<i64>, usize)>) -> Self {
        nodes.sort_unstable();
        let mut runs: Vec<_> = nodes.iter().map(|&(Reverse(points), node)| Self::locate(node, points)).collect();
        runs.dedup_by(|next, run| {
            let same = next.0 == run.0;
            if same {
                run.1 |= next.1;
            }
            same
        });
        Self { runs: runs.into_iter().collect(), nodes: nodes.len() }
    }

    /// Adds a node that is not there.
    fn insert(&mut self, node: usize, points: i64) {
        let (key, bit) = Self::locate(node, points);
        *self.runs.entry(key).or_insert(0) |= bit;
        self.nodes += 1;
    }

    /// Takes a node away that is there with these points.
    fn remove(&mut self, node: usize, points: i64) {
        let (key, bit) = Self::locate(node, points);
        if let Entry::Occupied(mut run) = self.runs.entry(key) {
            *run.get_mut() &= !bit;
            if *run.get() == 0 {
                run.remove();
            }
            self.nodes -= 1;
        }
    }

    /// The best node, and its points.
    fn top(&self) -> Option<(usize, i64)> {
        let (&(Reverse(points), run), bits) = self.runs.first_key_value()?;
        Some((run * RUN_NODES + bits.trailing_zeros() as usize, points))
    }
}

/// A shelf that is not empty.
pub struct Shelf<'a> {
    /// What its nodes have in common.
    pub traits: &'a [i64],
    /// The best of them...
    pub top: usize,
    /// ... with its points.
    pub points: i64,
    /// How many there are.
    pub nodes: usize,
}

/// On which shelves the nodes of a topology's domains lie. Domains that reach the
/// same shelves are counted together: there are far fewer such sets than nodes.
pub struct Reach {
    /// The domain of each node.
    domains: Vec<usize>,
    /// How many nodes of each domain lie on which shelves.
    nodes: Vec<BTreeMap<Traits, usize>>,
    /// How many domains reach the same shelves.
    alike: BTreeMap<Vec<Traits>, usize>,
}

impl Reach {
    /// Of the domains with these numbers, one for each node.
    pub fn new(domains: Vec<usize>) -> Self {
        let count = domains.iter().max().map_or(0, |last| last + 1);
        Self { domains, nodes: vec![BTreeMap::new(); count], alike: BTreeMap::from([(Vec::new(), count)]) }
    }

    /// A node comes to a shelf, or leaves it.
    fn shift(&mut self, node: usize, shelf: &Traits, comes: bool) {
        let shelves = &mut self.nodes[self.domains[node]];
        let before = shelves.get(shelf).copied().unwrap_or(0);
        let after = if comes { before + 1 } else { before.saturating_sub(1) };
        if before > 0 && after > 0 {
            shelves.insert(Arc::clone(shelf), after);
            return;
        }
        let reached = |shelves: &BTreeMap<Traits, usize>| shelves.keys().cloned().collect::<Vec<_>>();
        let known = reached(shelves);
        if let Some(domains) = self.alike.get_mut(&known) {
            *domains -= 1;
            if *domains == 0 {
                self.alike.remove(&known);
            }
        }
        if after > 0 {
            shelves.insert(Arc::clone(shelf), after);
        } else {
            shelves.remove(shelf);
        }
        *self.alike.entry(reached(shelves)).or_insert(0) += 1;
    }
}

impl Shelves {
    /// For so many nodes; none of them is there yet. For topologies with a reach
    /// [`Self::domains_on`] counts domains.
    pub fn new(nodes: usize, reaches: Vec<Option<Reach>>) -> Self {
        Self { shelves: BTreeMap::new(), places: vec![None; nodes], reaches }
    }

    /// Puts all nodes on shelves that are still empty, faster than one by one.
    /// `describe` adds a node's traits to an empty list and gives its points;
    /// `None` leaves it out.
    pub fn fill(&mut self, describe: impl Fn(usize, &mut Vec<i64>) -> Option<i64>) {
        let mut piles: BTreeMap<Traits, Vec<(Reverse<i64>, usize)>> = BTreeMap::new();
        let mut traits = Vec::new();
        for node in 0..self.places.len() {
            traits.clear();
            let Some(points) = describe(node, &mut traits) else { continue };
            if let Some(pile) = piles.get_mut(traits.as_slice()) {
                pile.push((Reverse(points), node));
            } else {
                piles.insert(Arc::from(traits.as_slice()), vec![(Reverse(points), node)]);
            }
        }
        for (traits, pile) in piles {
            for &(Reverse(points), node) in &pile {
                for reach in self.reaches.iter_mut().flatten() {
                    reach.shift(node, &traits, true);
                }
                self.places[node] = Some((Arc::clone(&traits), points));
            }
            self.shelves.insert(traits, Pile::of(pile));
        }
    }

    /// Puts a node where it belongs now.
    pub fn put(&mut self, node: usize, traits: &[i64], points: i64) {
        if let Some((known, before)) = &mut self.places[node]
            && **known == *traits
        {
            if *before != points
                && let Some(shelf) = self.shelves.get_mut(traits)
            {
                shelf.remove(node, *before);
                shelf.insert(node, points);
                *before = points;
            }
            return;
        }
        self.take(node);
        let traits = match self.shelves.get_key_value(traits) {
            Some((known, _)) => Arc::clone(known),
            None => Arc::from(traits),
        };
        for reach in self.reaches.iter_mut().flatten() {
            reach.shift(node, &traits, true);
        }
        self.shelves.entry(Arc::clone(&traits)).or_default().insert(node, points);
        self.places[node] = Some((traits, points));
    }

    /// Takes a node away.
    pub fn take(&mut self, node: usize) {
        let Some((traits, points)) = self.places[node].take() else { return };
        for reach in self.reaches.iter_mut().flatten() {
            reach.shift(node, &traits, false);
        }
        if let Some(shelf) = self.shelves.get_mut(&traits) {
            shelf.remove(node, points);
            if shelf.nodes == 0 {
                self.shelves.remove(&traits);
            }
        }
    }

    /// The shelves, in the order of their traits.
    pub fn all(&self) -> impl Iterator<Item = Shelf<'_>> {
        self.shelves.iter().filter_map(|(traits, pile)| {
            let (top, points) = pile.top()?;
            Some(Shelf { traits, top, points, nodes: pile.nodes })
        })
    }

    /// How many domains of a topology have nodes on these shelves, which are given
    /// by their traits and in order; `None` for a topology without a reach.
    pub fn domains_on(&self, shelves: &[&[i64]], topology: usize) -> Option<usize> {
        let reach = self.reaches.get(topology)?.as_ref()?;
        let is_there = |traits: &Traits| shelves.binary_search(&&**traits).is_ok();
        let there = reach.alike.iter().filter(|(reached, _)| reached.iter().any(is_there));
        Some(there.map(|(_, domains)| domains).sum())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The best node of each shelf, its points, and the number of nodes.
    fn tops(shelves: &Shelves) -> Vec<(usize, i64, usize)> {
        shelves.all().map(|shelf| (shelf.top, shelf.points, shelf.nodes)).collect()
    }

    #[test]
    fn the_best_of_each_shelf_is_on_top() {
        let mut shelves = Shelves::new(4, Vec::new());
        for (node, traits, points) in [(0, [1, 0], 5), (1, [1, 0], 7), (2, [1, 0], 7), (3, [2, 0], 1)] {
            shelves.put(node, &traits, points);
        }
        assert_eq!(tops(&shelves), [(1, 7, 3), (3, 1, 1)]);
        shelves.put(0, &[1, 0], 9);
        assert_eq!(tops(&shelves), [(0, 9, 3), (3, 1, 1)]);
        shelves.put(0, &[1, 0], 5);
        shelves.put(1, &[2, 0], 7);
        assert_eq!(tops(&shelves), [(2, 7, 2), (1, 7, 2)]);
        shelves.take(2);
        shelves.take(0);
        assert_eq!(tops(&shelves), [(1, 7, 2)], "an empty shelf is gone");
    }

    #[test]
    fn equal_neighbours_share_an_entry_and_keep_their_order() {
        const NODES: usize = 2 * RUN_NODES + 1;
        let entries = |shelves: &Shelves| shelves.shelves.values().map(|pile| pile.runs.len()).sum::<usize>();
        let mut shelves = Shelves::new(NODES, Vec::new());
        shelves.fill(|_, _| Some(7));
        assert_eq!(entries(&shelves), 3);
        for node in 0..NODES {
            assert_eq!(tops(&shelves), [(node, 7, NODES)]);
            shelves.put(node, &[], 5);
        }
        assert_eq!((tops(&shelves), entries(&shelves)), (vec![(0, 5, NODES)], 3));
    }

    #[test]
    fn domains_are_counted_by_the_shelves_that_they_reach() {
        // Two nodes each in the domains 0 and 1, one in 2.
        let mut shelves = Shelves::new(5, vec![None, Some(Reach::new(vec![0, 0, 1, 1, 2]))]);
        for (node, traits) in [(0, [1]), (1, [2]), (2, [1]), (3, [1]), (4, [3])] {
            shelves.put(node, &traits, 0);
        }
        let on = |shelves: &Shelves, traits: &[&[i64]]| shelves.domains_on(traits, 1);
        assert_eq!(on(&shelves, &[&[1]]), Some(2));
        assert_eq!(on(&shelves, &[&[1], &[2]]), Some(2), "domain 0 counts once");
        assert_eq!(on(&shelves, &[&[2], &[3]]), Some(2));
        assert_eq!(on(&shelves, &[]), Some(0));
        assert_eq!(shelves.domains_on(&[&[1]], 0), None);
        shelves.take(0);
        shelves.put(2, &[3], 0);
        assert_eq!(on(&shelves, &[&[1]]), Some(1), "domain 1 still has a node there");
        assert_eq!(on(&shelves, &[&[3]]), Some(2));
    }
}

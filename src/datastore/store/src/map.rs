//! The objects of one resource: a persistent B+tree of records.
//!
//! A clone shares all nodes; a change copies those on its path that are shared.
//! What that costs is mostly waiting for memory, so the tree is shallow, and a
//! search reads only the names that each node keeps side by side, never a record.

use std::cmp::Ordering;
use std::ops::Bound;
use std::slice;
use std::sync::Arc;

use crate::key::ObjectName;
use crate::record::Record;

/// The objects of one resource, in LIST order. Copying a node, and dropping the
/// original, touches the reference count of each of its items: wider nodes
/// would add more of these than they save in levels.
pub type ResourceMap = Tree<16>;

/// Namespace and name; ordered as [`ObjectName`] is.
type Name<'a> = (&'a [u8], &'a [u8]);

fn name_of(record: &Record) -> Name<'_> {
    let object = &record.key().object;
    (object.namespace.as_bytes(), object.name.as_bytes())
}

/// Names in one buffer, each of their two texts behind its length. Copies of a
/// node share it until a name comes or goes.
#[derive(Clone, Default)]
struct Names(Arc<[u8]>);

/// What stands before a packed text.
fn length(text: &[u8]) -> [u8; 4] {
    u32::try_from(text.len()).expect("objects are limited to a few MiB").to_ne_bytes()
}

/// The first of packed texts, and the others.
fn unpack_text(packed: &[u8]) -> (&[u8], &[u8]) {
    let (length, rest) = packed.split_first_chunk::<4>().expect("a node has a name for each item");
    rest.split_at(u32::from_ne_bytes(*length) as usize)
}

/// The first of packed names, and the others.
fn unpack(packed: &[u8]) -> (Name<'_>, &[u8]) {
    let (namespace, rest) = unpack_text(packed);
    let (name, rest) = unpack_text(rest);
    ((namespace, name), rest)
}

/// Packed names without the first `count`.
fn skip(packed: &[u8], count: usize) -> &[u8] {
    (0..count).fold(packed, |rest, _| unpack(rest).1)
}

impl Names {
    fn first(&self) -> Name<'_> {
        unpack(&self.0).0
    }

    /// A binary search from `low` to before `high`: where the name is, or would be.
    fn search(&self, mut low: usize, mut high: usize, name: Name<'_>) -> Result<usize, usize> {
        let mut from_low = skip(&self.0, low);
        while low < high {
            let middle = low.midpoint(high);
            let (found, behind) = unpack(skip(from_low, middle - low));
            match found.cmp(&name) {
                Ordering::Less => (low, from_low) = (middle + 1, behind),
                Ordering::Equal => return Ok(middle),
                Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    /// Which of so many children a name belongs to.
    fn child(&self, children: usize, name: Name<'_>) -> usize {
        self.search(1, children, name).unwrap_or_else(|behind| behind - 1)
    }

    fn split_at(&self, at: usize) -> (&[u8], &[u8]) {
        self.0.split_at(self.0.len() - skip(&self.0, at).len())
    }

    fn join(parts: &[&[u8]]) -> Self {
        Self(Arc::from(parts.concat()))
    }

    fn of<'a>(names: impl Iterator<Item = Name<'a>>) -> Self {
        let mut packed = Vec::new();
        for (namespace, name) in names {
            for part in [&length(namespace)[..], namespace, &length(name)[..], name] {
                packed.extend_from_slice(part);
            }
        }
        Self(Arc::from(packed))
    }

    fn insert(&mut self, at: usize, (namespace, name): Name<'_>) {
        let (before, behind) = self.split_at(at);
        *self = Self::join(&[before, &length(namespace)[..], namespace, &length(name)[..], name, behind]);
    }

    fn remove(&mut self, at: usize) {
        let (before, behind) = self.split_at(at);
        *self = Self::join(&[before, skip(behind, 1)]);
    }
}

#[derive(Clone)]
enum Items {
    Records(Vec<Arc<Record>>),
    Children(Vec<Arc<Node>>),
}

#[derive(Clone)]
struct Node {
    /// One for each item. That of a child is above everything in the children
    /// before it, and not above anything in it. No search looks at that of a first
    /// child: it repeats the name which the parent has for this node, so that
    /// neighbours can be joined as they are. At the tree's left edge it means nothing.
    names: Names,
    items: Items,
}

impl Default for Node {
    fn default() -> Self {
        Self { names: Names::default(), items: Items::Records(Vec::new()) }
    }
}

impl Node {
    fn of_records(records: Vec<Arc<Record>>) -> Self {
        Self { names: Names::of(records.iter().map(|record| name_of(record))), items: Items::Records(records) }
    }

    fn of_children(children: Vec<Arc<Self>>) -> Self {
        Self { names: Names::of(children.iter().map(|child| child.names.first())), items: Items::Children(children) }
    }

    fn len(&self) -> usize {
        match &self.items {
            Items::Records(records) => records.len(),
            Items::Children(children) => children.len(),
        }
    }

    fn split_off(&mut self, at: usize) -> Self {
        let (left, right) = self.names.split_at(at);
        let names = Names(Arc::from(right));
        self.names = Names(Arc::from(left));
        let items = match &mut self.items {
            Items::Records(records) => Items::Records(records.split_off(at)),
            Items::Children(children) => Items::Children(children.split_off(at)),
        };
        Self { names, items }
    }

    fn append(&mut self, right: Self) {
        self.names = Names::join(&[&self.names.0[..], &right.names.0[..]]);
        match (&mut self.items, right.items) {
            (Items::Records(records), Items::Records(more)) => records.extend(more),
            (Items::Children(children), Items::Children(more)) => children.extend(more),
            _ => unreachable!("all records are at the same depth"),
        }
    }
}

/// Records by namespace and name, in nodes of at most `WIDTH` items (4 or more).
#[derive(Clone, Default)]
pub struct Tree<const WIDTH: usize> {
    root: Arc<Node>,
    len: usize,
}

impl<const WIDTH: usize> Tree<WIDTH> {
    /// No node but the root has fewer items. Two at least, so that each has a neighbour.
    const FEWEST: usize = if WIDTH < 8 { 2 } else { WIDTH / 4 };

    /// A tree of records that are in order, no name twice: built level by level,
    /// without a search.
    pub(crate) fn of_sorted(records: &[Arc<Record>]) -> Self {
        let mut level = Self::level(records, Node::of_records);
        while level.len() > 1 {
            level = Self::level(&level, Node::of_children);
        }
        Self { root: level.pop().unwrap_or_default(), len: records.len() }
    }

    /// As few nodes as hold the items, evenly filled: the last has enough, too.
    fn level<T: Clone>(mut items: &[T], node: fn(Vec<T>) -> Node) -> Vec<Arc<Node>> {
        let mut nodes = Vec::new();
        for to_come in (1..=items.len().div_ceil(WIDTH)).rev() {
            let (own, rest) = items.split_at(items.len() / to_come);
            nodes.push(Arc::new(node(own.to_vec())));
            items = rest;
        }
        nodes
    }

    /// Number of records.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is no record.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// One record.
    #[must_use]
    pub fn get(&self, object: &ObjectName) -> Option<&Arc<Record>> {
        self.find(&object.namespace, &object.name)
    }

    /// One record by the parts of its name.
    #[must_use]
    pub fn find(&self, namespace: &str, name: &str) -> Option<&Arc<Record>> {
        let (records, place) = self.leaf((namespace.as_bytes(), name.as_bytes()));
        place.ok().map(|at| &records[at])
    }

    /// The record of a name, or else one next to where that would be; `None` only
    /// if there is none at all.
    pub(crate) fn near(&self, object: &ObjectName) -> Option<&Arc<Record>> {
        let (records, place) = self.leaf((object.namespace.as_bytes(), object.name.as_bytes()));
        records.get(place.unwrap_or_else(|behind| behind.saturating_sub(1)))
    }

    /// The records among which a name is, or would be, and its place there.
    fn leaf(&self, name: Name<'_>) -> (&[Arc<Record>], Result<usize, usize>) {
        let mut node = &self.root;
        loop {
            match &node.items {
                Items::Children(children) => node = &children[node.names.child(children.len(), name)],
                Items::Records(records) => return (records, node.names.search(0, records.len(), name)),
            }
        }
    }

    /// All records in order.
    #[must_use]
    pub fn values(&self) -> Values<'_> {
        self.values_from(Bound::Unbounded)
    }

    /// The records in order, from a namespace and name on.
    #[must_use]
    pub fn values_from(&self, start: Bound<(&str, &str)>) -> Values<'_> {
        let name = match start {
            Bound::Included((namespace, name)) | Bound::Excluded((namespace, name)) => (namespace, name),
            Bound::Unbounded => ("", ""),
        };
        let name = (name.0.as_bytes(), name.1.as_bytes());
        let (mut node, mut ahead) = (&self.root, Vec::new());
        loop {
            match &node.items {
                Items::Children(children) => {
                    let at = node.names.child(children.len(), name);
                    ahead.push(children[at + 1..].iter());
                    node = &children[at];
                }
                Items::Records(records) => {
                    let at = match node.names.search(0, records.len(), name) {
                        Ok(at) if matches!(start, Bound::Excluded(_)) => at + 1,
                        Ok(at) | Err(at) => at,
                    };
                    return Values { records: records[at..].iter(), ahead };
                }
            }
        }
    }

    /// Adds a record, in place of the one with its name if there is one.
    pub fn insert(&mut self, record: Arc<Record>) {
        let Some(right) = Self::insert_below(Arc::make_mut(&mut self.root), record, &mut self.len) else { return };
        self.root = Arc::new(Node::of_children(vec![Arc::clone(&self.root), Arc::new(right)]));
    }

    /// Gives back the node's new right neighbour if it had to be split.
    fn insert_below(node: &mut Node, record: Arc<Record>, total: &mut usize) -> Option<Node> {
        let added_at = match &mut node.items {
            Items::Records(records) => match node.names.search(0, records.len(), name_of(&record)) {
                Ok(at) => {
                    records[at] = record;
                    return None;
                }
                Err(at) => {
                    node.names.insert(at, name_of(&record));
                    records.insert(at, record);
                    *total += 1;
                    at
                }
            },
            Items::Children(children) => {
                let at = node.names.child(children.len(), name_of(&record));
                let right = Self::insert_below(Arc::make_mut(&mut children[at]), record, total)?;
                node.names.insert(at + 1, right.names.first());
                children.insert(at + 1, Arc::new(right));
                at + 1
            }
        };
        let len = node.len();
        // Names that come in order never return to the left part: it stays as full as it can.
        (len > WIDTH).then(|| node.split_off(if added_at + 1 == len { len - Self::FEWEST } else { len / 2 }))
    }

    /// Takes out the record of a name, if there is one.
    pub fn remove(&mut self, object: &ObjectName) {
        let name = (object.namespace.as_bytes(), object.name.as_bytes());
        Self::remove_below(Arc::make_mut(&mut self.root), name, &mut self.len);
        if let Items::Children(children) = &self.root.items
            && children.len() == 1
        {
            self.root = Arc::clone(&children[0]);
        }
    }

    /// May leave the node itself with too few items.
    fn remove_below(node: &mut Node, name: Name<'_>, total: &mut usize) {
        match &mut node.items {
            Items::Records(records) => {
                let Ok(at) = node.names.search(0, records.len(), name) else { return };
                node.names.remove(at);
                records.remove(at);
                *total -= 1;
            }
            Items::Children(children) => {
                let at = node.names.child(children.len(), name);
                Self::remove_below(Arc::make_mut(&mut children[at]), name, total);
                if children[at].len() >= Self::FEWEST {
                    return;
                }
                // Joins it with a neighbour, and halves the two if they are too many for one.
                let right_at = at.max(1);
                let right = Arc::unwrap_or_clone(children.remove(right_at));
                node.names.remove(right_at);
                let left = Arc::make_mut(&mut children[right_at - 1]);
                left.append(right);
                let len = left.len();
                if len > WIDTH {
                    let right = left.split_off(len / 2);
                    node.names.insert(right_at, right.names.first());
                    children.insert(right_at, Arc::new(right));
                }
            }
        }
    }
}

/// Records of a [`Tree`] in order.
pub struct Values<'a> {
    records: slice::Iter<'a, Arc<Record>>,
    /// The nodes still to come on each level, from the root down.
    ahead: Vec<slice::Iter<'a, Arc<Node>>>,
}

impl<'a> Iterator for Values<'a> {
    type Item = &'a Arc<Record>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(record) = self.records.next() {
                return Some(record);
            }
            match self.ahead.last_mut()?.next().map(|node| &node.items) {
                Some(Items::Records(records)) => self.records = records.iter(),
                Some(Items::Children(children)) => self.ahead.push(children.iter()),
                None => {
                    self.ahead.pop();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::ids::Revision;
    use crate::key::Key;
    use crate::snapshot::range;

    type Model = BTreeMap<ObjectName, Arc<Record>>;

    /// Texts that begin with each other, with bytes that a separator could be taken for.
    const TEXTS: [&str; 8] = ["", "\0", "a", "a\0", "a-", "a/", "ab", "\u{10ffff}"];
    const NAMES: usize = 512;

    fn object(number: usize) -> ObjectName {
        ObjectName::new(TEXTS[number / 64], format!("{}{}", TEXTS[number / 8 % 8], "x".repeat(number % 8 * 40)))
    }

    fn record(object: ObjectName) -> Arc<Record> {
        let key = Key { resource: Arc::from("pods"), object };
        Arc::new(Record::from_parts(key, String::new(), Bytes::new(), 0, Revision(1)))
    }

    /// Asserts what [`Node`] promises, between the bounds that those above give it. Tells its height.
    fn check_node<const WIDTH: usize>(node: &Node, low: Option<Name<'_>>, high: Option<Name<'_>>) -> usize {
        assert!(node.len() <= WIDTH);
        assert!(skip(&node.names.0, node.len()).is_empty());
        let names: Vec<_> = (0..node.len()).map(|at| unpack(skip(&node.names.0, at)).0).collect();
        match &node.items {
            Items::Records(records) => {
                assert_eq!(names, records.iter().map(|record| name_of(record)).collect::<Vec<_>>());
                assert!(names.iter().all(|name| low.is_none_or(|low| low <= *name)));
                assert!(names.iter().all(|name| high.is_none_or(|high| *name < high)));
                1
            }
            Items::Children(children) => {
                assert!(children.len() >= 2);
                assert!(low.is_none_or(|low| low == names[0]));
                let mut heights = Vec::new();
                for (at, child) in children.iter().enumerate() {
                    assert!(child.len() >= Tree::<WIDTH>::FEWEST);
                    let low = if at == 0 { low } else { Some(names[at]) };
                    let high = if at + 1 == names.len() { high } else { Some(names[at + 1]) };
                    heights.push(check_node::<WIDTH>(child, low, high));
                }
                assert!(heights.iter().all(|height| *height == heights[0]));
                heights[0] + 1
            }
        }
    }

    fn addresses<'a>(records: impl Iterator<Item = &'a Arc<Record>>) -> Vec<*const Record> {
        records.map(Arc::as_ptr).collect()
    }

    fn check<const WIDTH: usize>(tree: &Tree<WIDTH>, model: &Model, probe: &ObjectName) {
        check_node::<WIDTH>(&tree.root, None, None);
        assert_eq!((tree.len(), tree.is_empty()), (model.len(), model.is_empty()));
        for start in [Bound::Unbounded, Bound::Included(probe), Bound::Excluded(probe)] {
            let expected = model.range::<ObjectName, _>((start, Bound::Unbounded)).map(|(_, record)| record);
            let found = tree.values_from(start.map(|object| (&*object.namespace, &*object.name)));
            assert_eq!(addresses(found), addresses(expected), "from {start:?}");
        }
    }

    /// Each step inserts or removes a run of names, and may keep a clone, which must stay as it is.
    fn play<const WIDTH: usize>(steps: &[(bool, usize, usize, bool)]) {
        let objects: Vec<_> = (0..NAMES).map(object).collect();
        let (mut tree, mut model, mut kept) = (Tree::<WIDTH>::default(), Model::new(), Vec::new());
        // In the end all go, in scattered order.
        let emptying = (0..NAMES / 4).map(|step| (false, step * 148 % NAMES, 4, step % 32 == 0));
        for (inserts, first, count, keeps) in steps.iter().copied().chain(emptying) {
            if keeps {
                kept.push((tree.clone(), model.clone(), first));
            }
            for object in objects[first..].iter().take(count) {
                assert_eq!(tree.get(object).map(Arc::as_ptr), model.get(object).map(Arc::as_ptr));
                if inserts {
                    let record = record(object.clone());
                    tree.insert(Arc::clone(&record));
                    model.insert(object.clone(), record);
                } else {
                    tree.remove(object);
                    model.remove(object);
                }
            }
            check(&tree, &model, &objects[first]);
        }
        assert!(tree.is_empty());
        for (tree, model, probe) in &kept {
            check(tree, model, &objects[*probe]);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn it_and_its_clones_are_ordered_maps(
            steps in prop::collection::vec(
                (prop::bool::weighted(0.6), 0..NAMES, prop_oneof![1..3_usize, 1..80_usize], prop::bool::weighted(0.2)),
                0..150,
            ),
        ) {
            play::<4>(&steps);
            play::<5>(&steps);
            play::<16>(&steps);
        }

        #[test]
        fn a_range_ends_with_its_namespace(numbers in prop::collection::vec(0..NAMES, 0..60), after in 0..NAMES) {
            let (mut map, after) = (ResourceMap::default(), object(after));
            for number in numbers {
                map.insert(record(object(number)));
            }
            for namespace in TEXTS {
                let within = |record: &&Arc<Record>| &*record.key().object.namespace == namespace;
                assert_eq!(addresses(range(&map, Some(namespace), None)), addresses(map.values().filter(within)));
                let behind = map.values().filter(|record| record.key().object > after).take_while(within);
                assert_eq!(addresses(range(&map, Some(namespace), Some(&after))), addresses(behind));
            }
        }
    }

    #[test]
    fn names_that_come_in_order_fill_the_nodes() {
        let mut map = ResourceMap::default();
        for number in 0..2_000 {
            map.insert(record(ObjectName::new("default", format!("{number:04}"))));
        }
        // Half-full nodes would need a fourth level.
        assert_eq!(check_node::<16>(&map.root, None, None), 3);
    }

    #[test]
    fn sorted_records_of_any_number_make_a_tree() {
        let mut model = Model::new();
        for number in 0..NAMES {
            let records: Vec<_> = model.values().cloned().collect();
            let next = object(number * 149 % NAMES);
            check(&Tree::<4>::of_sorted(&records), &model, &next);
            let mut map = ResourceMap::of_sorted(&records);
            check(&map, &model, &next);
            let added = record(next.clone());
            map.insert(Arc::clone(&added));
            model.insert(next.clone(), added);
            check(&map, &model, &next);
        }
    }
}

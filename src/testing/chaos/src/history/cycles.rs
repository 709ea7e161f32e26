//! Transactions over several objects: their dependencies must have no cycle.
//!
//! Each object holds a list, and each transaction appends unique elements to
//! some and reads others, so that what was read says what came before it.
//! Edges: *write-write* (appended right after), *write-read* (saw the element),
//! *read-write* (did not see an element that came later), and *real time*
//! (was answered before the other was sent). A cycle means that no order of the
//! transactions explains what they saw: the store is not strictly serializable.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::history::Violation;

/// One transaction that took effect, or may have.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// When it was sent (ns).
    pub call: u64,
    /// When its answer had come (ns); `None` when none came.
    pub back: Option<u64>,
    /// Elements appended: object → elements, in order.
    pub appended: BTreeMap<String, Vec<u64>>,
    /// Lists read: object → elements.
    pub read: BTreeMap<String, Vec<u64>>,
}

/// Looks for impossible reads and for cycles. Transactions that certainly had
/// no effect must be left out, except for their elements: give those in
/// `failed`.
#[must_use]
pub fn check(transactions: &[Transaction], failed: &BTreeSet<u64>) -> Vec<Violation> {
    let mut found = Vec::new();
    let orders = orders(transactions, &mut found);
    let mut writer: BTreeMap<(&str, u64), usize> = BTreeMap::new();
    for (index, transaction) in transactions.iter().enumerate() {
        for (key, elements) in &transaction.appended {
            for element in elements {
                if writer.insert((key, *element), index).is_some() {
                    found.push(Violation::new("element-twice", format!("{element} was appended to {key} twice")));
                }
            }
        }
    }
    for (key, order) in &orders {
        for element in *order {
            if failed.contains(element) {
                found.push(Violation::new("refused-write-applied", format!("{element} in {key}")));
            } else if !writer.contains_key(&(*key, *element)) {
                found.push(Violation::new("thin-air", format!("{element} in {key} was appended by nobody")));
            }
        }
    }
    for (index, transaction) in transactions.iter().enumerate() {
        intermediate(index, transaction, transactions, &writer, &mut found);
    }
    if let Some(cycle) = cycle(&edges(transactions, &orders, &writer)) {
        let steps: Vec<_> = cycle.iter().map(|(from, why)| format!("{:?} —{why}→", transactions[*from])).collect();
        found.push(Violation::new("cycle", steps.join(" ")));
    }
    found
}

/// The longest list read of each object; every other one must be a prefix.
fn orders<'a>(transactions: &'a [Transaction], found: &mut Vec<Violation>) -> BTreeMap<&'a str, &'a [u64]> {
    let mut orders: BTreeMap<&str, &[u64]> = BTreeMap::new();
    for (key, read) in transactions.iter().flat_map(|transaction| &transaction.read) {
        let longest = orders.entry(key).or_default();
        let (short, long) = if read.len() > longest.len() { (*longest, &read[..]) } else { (&read[..], *longest) };
        if !long.starts_with(short) {
            found.push(Violation::new("lists-disagree", format!("{key} was read as {short:?} and as {long:?}")));
        }
        *longest = long;
    }
    orders
}

/// A read must see all or nothing of what a transaction appended to a list.
fn intermediate(
    index: usize,
    transaction: &Transaction,
    transactions: &[Transaction],
    writer: &BTreeMap<(&str, u64), usize>,
    found: &mut Vec<Violation>,
) {
    for (key, read) in &transaction.read {
        let Some(last) = read.last() else { continue };
        let Some(&by) = writer.get(&(key.as_str(), *last)) else { continue };
        if by != index && transactions[by].appended[key].last() != Some(last) {
            found.push(Violation::new("half-seen", format!("{key} was read in the middle of a transaction: {read:?}")));
        }
    }
}

type Edges = Vec<BTreeMap<usize, &'static str>>;

fn edges(
    transactions: &[Transaction],
    orders: &BTreeMap<&str, &[u64]>,
    writer: &BTreeMap<(&str, u64), usize>,
) -> Edges {
    // Beside the transactions themselves there is one node for each answer:
    // "everything answered by now". It keeps real time at O(n) edges.
    let count = transactions.len();
    let mut edges: Edges = vec![BTreeMap::new(); 2 * count];
    let mut add = |from: usize, to: usize, why: &'static str| {
        if from != to {
            edges[from].entry(to).or_insert(why);
        }
    };
    for (key, order) in orders {
        for pair in order.windows(2) {
            if let (Some(&first), Some(&second)) = (writer.get(&(*key, pair[0])), writer.get(&(*key, pair[1]))) {
                add(first, second, "write-write");
            }
        }
    }
    for (index, transaction) in transactions.iter().enumerate() {
        for (key, read) in &transaction.read {
            if let Some(&by) = read.last().and_then(|last| writer.get(&(key.as_str(), *last))) {
                add(by, index, "write-read");
            }
            let next = orders.get(key.as_str()).and_then(|order| order.get(read.len()));
            if let Some(&by) = next.and_then(|next| writer.get(&(key.as_str(), *next))) {
                add(index, by, "read-write");
            }
        }
    }
    let mut answered: Vec<(u64, usize)> =
        transactions.iter().enumerate().filter_map(|(index, transaction)| Some((transaction.back?, index))).collect();
    answered.sort_unstable();
    for (position, (_, index)) in answered.iter().enumerate() {
        add(*index, count + position, "real time");
        if position > 0 {
            add(count + position - 1, count + position, "real time");
        }
    }
    for (index, transaction) in transactions.iter().enumerate() {
        let before = answered.partition_point(|(back, _)| *back < transaction.call);
        if before > 0 {
            add(count + before - 1, index, "real time");
        }
    }
    edges
}

/// One cycle, as transactions with the reason of the step to the next one.
fn cycle(edges: &Edges) -> Option<Vec<(usize, &'static str)>> {
    const NEW: u8 = 0;
    const OPEN: u8 = 1;
    const CLOSED: u8 = 2;
    let mut state = vec![NEW; edges.len()];
    for root in 0..edges.len() {
        if state[root] != NEW {
            continue;
        }
        let mut stack = vec![(root, edges[root].iter())];
        state[root] = OPEN;
        while let Some((node, next)) = stack.last_mut() {
            let node = *node;
            match next.next() {
                None => {
                    state[node] = CLOSED;
                    stack.pop();
                }
                Some((&to, _)) if state[to] == NEW => {
                    state[to] = OPEN;
                    stack.push((to, edges[to].iter()));
                }
                Some((&to, _)) if state[to] == OPEN => {
                    let path: Vec<usize> = stack.iter().map(|(node, _)| *node).skip_while(|node| *node != to).collect();
                    let transactions = edges.len() / 2;
                    let steps = path.iter().enumerate().map(|(position, node)| {
                        let to = path.get(position + 1).unwrap_or(&path[0]);
                        (*node, edges[*node][to])
                    });
                    return Some(steps.filter(|(node, _)| *node < transactions).collect());
                }
                Some(_) => {}
            }
        }
    }
    None
}

#[cfg(test)]
mod tests;

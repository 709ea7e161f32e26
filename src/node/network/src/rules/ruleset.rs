//! A model of an nftables table that renders the commands to create or update it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use crate::services::ServiceName;

/// The endpoints behind each UDP destination; `None` stands for every address of
/// the node.
pub type UdpTargets = BTreeMap<(Option<IpAddr>, u16), BTreeSet<SocketAddr>>;

/// Where a fragment comes from. When two claim one destination, the lesser wins.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    /// The node itself.
    Base,
    /// A Service.
    Service(ServiceName),
    /// A NetworkPolicy, by namespace and name.
    Policy(String, String),
    /// A sandbox, by id.
    Sandbox(String),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Item {
    /// `set` or `map`, and the name, which determines the declaration.
    Set(&'static str, String),
    Chain(String),
    /// The set's name and the key.
    Element(String, String),
}

/// The sets, chains and elements that one object needs. Fragments may repeat each
/// other's; an item stays as long as one of them has it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fragment {
    items: BTreeMap<Item, String>,
    pub(super) udp: UdpTargets,
}

impl Fragment {
    pub(super) fn set(&mut self, name: &str, declaration: String) {
        self.items.insert(Item::Set("set", name.to_owned()), declaration);
    }

    pub(super) fn map(&mut self, name: &str, declaration: String) {
        self.items.insert(Item::Set("map", name.to_owned()), declaration);
    }

    /// Adds a chain, and returns its name.
    pub(super) fn chain(&mut self, name: impl Into<String>, rules: &[String]) -> String {
        let name = name.into();
        self.items.insert(Item::Chain(name.clone()), rules.join("\n  "));
        name
    }

    pub(super) fn member(&mut self, set: &str, key: String) {
        self.items.insert(Item::Element(set.to_owned(), key), String::new());
    }

    pub(super) fn entry(&mut self, map: &str, key: String, comment: Option<&str>, value: &str) {
        let comment = comment.map(|text| format!(" comment \"{text}\"")).unwrap_or_default();
        self.items.insert(Item::Element(map.to_owned(), key), format!("{comment} : {value}"));
    }
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct Ruleset {
    fragments: BTreeMap<Owner, Fragment>,
    /// Sorted.
    owners: BTreeMap<Item, Vec<Owner>>,
    /// What changed since the last commit, with its content at that time.
    changed: BTreeMap<Item, Option<String>>,
    changed_udp: BTreeMap<Owner, UdpTargets>,
}

impl Ruleset {
    /// Replaces an owner's fragment; an empty one removes it.
    pub fn put(&mut self, owner: Owner, new: Fragment) {
        let none = Fragment::default();
        let old = self.fragments.get(&owner).unwrap_or(&none);
        let gone = old.items.keys().filter(|item| !new.items.contains_key(item));
        let differing = new.items.iter().filter(|(item, content)| old.items.get(item) != Some(content));
        for item in gone.chain(differing.map(|(item, _)| item)) {
            let before = self.content(item).cloned();
            self.changed.entry(item.clone()).or_insert(before);
            let owners = self.owners.entry(item.clone()).or_default();
            match owners.binary_search(&owner) {
                Ok(at) if !new.items.contains_key(item) => drop(owners.remove(at)),
                Ok(_) => {}
                Err(at) => owners.insert(at, owner.clone()),
            }
            if owners.is_empty() {
                self.owners.remove(item);
            }
        }
        if old.udp != new.udp {
            self.changed_udp.entry(owner.clone()).or_insert_with(|| old.udp.clone());
        }
        if new == none {
            self.fragments.remove(&owner);
        } else {
            self.fragments.insert(owner, new);
        }
    }

    fn content(&self, item: &Item) -> Option<&String> {
        self.fragments.get(self.owners.get(item)?.first()?)?.items.get(item)
    }

    /// Commands that replace the table in one transaction.
    pub fn replacement(&self, table: &str) -> String {
        let additions = additions(table, self.owners.keys().filter_map(|item| Some((item, self.content(item)?))));
        // Earlier versions had a table of the same name in the family `ip`.
        ["ip", "inet"].map(|family| format!("add table {family} {table}\ndelete table {family} {table}\n")).concat()
            + &additions
    }

    /// Commands for the changes since the last commit; empty if there are none.
    pub fn update(&self, table: &str) -> String {
        // What refers to a set or chain must be gone before that is deleted.
        let (mut first, mut last, mut added) = (String::new(), String::new(), Vec::new());
        for (item, before) in &self.changed {
            let now = self.content(item);
            if now == before.as_ref() {
                continue;
            }
            added.extend(now.map(|now| (item, now)));
            match item {
                _ if before.is_none() => {}
                Item::Element(set, key) => first.push_str(&format!("delete element inet {table} {set} {{ {key} }}\n")),
                Item::Set(kind, name) => last.push_str(&format!("delete {kind} inet {table} {name}\n")),
                Item::Chain(name) => {
                    first.push_str(&format!("flush chain inet {table} {name}\n"));
                    if now.is_none() {
                        last.push_str(&format!("delete chain inet {table} {name}\n"));
                    }
                }
            }
        }
        first + &additions(table, added.into_iter()) + &last
    }

    /// Notes that the kernel has the current state. Returns the UDP destinations
    /// that changed, before and after.
    pub fn commit(&mut self) -> (UdpTargets, UdpTargets) {
        self.changed.clear();
        let changed = std::mem::take(&mut self.changed_udp);
        let now = changed.keys().filter_map(|owner| self.fragments.get(owner)).flat_map(|it| it.udp.clone()).collect();
        (changed.into_values().flatten().collect(), now)
    }

    /// All UDP destinations.
    pub fn udp(&self) -> UdpTargets {
        self.fragments.values().rev().flat_map(|fragment| fragment.udp.clone()).collect()
    }

    /// The number of rules or elements in each chain and set, by `(is_chain, name)`.
    pub(crate) fn sizes(&self) -> BTreeMap<(bool, &str), usize> {
        let mut sizes = BTreeMap::new();
        for item in self.owners.keys() {
            let (key, size) = match item {
                Item::Set(_, name) => ((false, name.as_str()), 0),
                Item::Element(set, _) => ((false, set.as_str()), 1),
                Item::Chain(name) => ((true, name.as_str()), self.content(item).map_or(0, |it| it.lines().count())),
            };
            *sizes.entry(key).or_default() += size;
        }
        sizes
    }
}

fn additions<'a>(table: &str, items: impl Iterator<Item = (&'a Item, &'a String)>) -> String {
    let mut out = String::new();
    let mut elements: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (item, content) in items {
        match item {
            Item::Set(kind, name) => out.push_str(&format!("{kind} {name} {{\n  {content}\n}}\n")),
            Item::Chain(name) => out.push_str(&format!("chain {name} {{\n  {content}\n}}\n")),
            Item::Element(set, key) => elements.entry(set).or_default().push(format!("{key}{content}")),
        }
    }
    if !out.is_empty() {
        out = format!("table inet {table} {{\n{out}}}\n");
    }
    for (set, elements) in elements {
        out.push_str(&format!("add element inet {table} {set} {{\n  {}\n}}\n", elements.join(",\n  ")));
    }
    out
}

//! What other crates can name.

use std::collections::{BTreeMap, BTreeSet};

use syn::Item;

use crate::tree::{Definition, ItemId, ModuleId, Tree, has, is_public};

pub struct Exports<'a> {
    pub tree: &'a Tree,
    /// Every public path, re-exports included.
    pub paths: BTreeSet<String>,
    /// Each public item's paths. The first is the shortest in its own crate, if it has one there.
    pub items: BTreeMap<ItemId, Vec<String>>,
}

impl<'a> Exports<'a> {
    pub fn of(tree: &'a Tree) -> Self {
        let mut exports = Self { tree, paths: BTreeSet::new(), items: BTreeMap::new() };
        for (name, root) in &tree.crates {
            exports.visit(name, &[*root]);
        }
        for (item, paths) in &mut exports.items {
            let home = tree.root(tree.items[*item].0);
            paths.sort_by_key(|path| (tree.crates[path.split("::").next().unwrap()] != home, path.len(), path.clone()));
        }
        exports
    }

    /// `modules` leads from a crate to the module at `prefix`.
    fn visit(&mut self, prefix: &str, modules: &[ModuleId]) {
        for (name, definition) in self.tree.public_names(modules[modules.len() - 1]) {
            let path = format!("{prefix}::{name}");
            match definition {
                Some(Definition::Module(inner)) if !modules.contains(&inner) => {
                    self.visit(&path, &[modules, &[inner]].concat());
                }
                Some(Definition::Item(item)) => self.items.entry(item).or_default().push(path.clone()),
                _ => {}
            }
            self.paths.insert(path);
        }
    }

    /// The types that `released` lacks, and that could gain no field or variant once they are released.
    pub fn open_types_since(&self, released: &Exports<'_>) -> Vec<String> {
        let is_open = |item: &Item| match item {
            Item::Struct(it) => !has(&it.attrs, "non_exhaustive") && it.fields.iter().all(|it| is_public(&it.vis)),
            Item::Enum(it) => !has(&it.attrs, "non_exhaustive"),
            _ => false,
        };
        let new = self.items.iter().filter(|(_, paths)| !paths.iter().any(|path| released.paths.contains(path)));
        new.filter(|(item, _)| is_open(&self.tree.items[**item].1)).map(|(_, paths)| paths[0].clone()).collect()
    }
}

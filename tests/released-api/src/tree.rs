//! The modules and items of the libraries in `src/`, and what a name means in each module.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};
use quote::{ToTokens, format_ident};
use syn::{Attribute, Ident, Item, ItemMacro, ItemMod, UseTree, Visibility};

use crate::macros::{self, Call};

/// Macros of other crates, which declare nothing public here. Any other that cannot be expanded is an error.
const FOREIGN_MACROS: [&str; 3] = ["sockopt_impl", "task_local", "thread_local"];

pub type ModuleId = usize;
pub type ItemId = usize;

/// A function and a module may have the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Namespace {
    Type,
    Value,
}

/// What a path leads to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Definition {
    Module(ModuleId),
    Item(ItemId),
    /// In another workspace, or in the prelude.
    External(Vec<String>),
}

enum Meaning {
    Defined(Namespace, Definition),
    Imported(Vec<String>),
}

#[derive(Default)]
struct Module {
    parent: Option<ModuleId>,
    is_private: bool,
    /// With whether each is public.
    names: BTreeMap<String, Vec<(bool, Meaning)>>,
    globs: Vec<(bool, Vec<String>)>,
}

#[derive(Default)]
pub struct Tree {
    pub crates: BTreeMap<String, ModuleId>,
    pub items: Vec<(ModuleId, Item)>,
    modules: Vec<Module>,
    /// By name and module, with the name of their crate.
    macros: BTreeMap<String, BTreeMap<ModuleId, (Ident, TokenStream)>>,
    calls: Vec<(ModuleId, ItemMacro)>,
}

/// Where the items that are being added come from.
struct Place<'a> {
    module: ModuleId,
    package: &'a Path,
    /// Of its child modules' files.
    directory: PathBuf,
    out_dir: &'a dyn Fn(&Path) -> PathBuf,
}

pub fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

pub fn has(attributes: &[Attribute], name: &str) -> bool {
    attributes.iter().any(|attribute| attribute.path().segments.last().is_some_and(|last| last.ident == name))
}

/// Whether an item exists without tests and optional features.
pub fn is_compiled(attributes: &[Attribute]) -> bool {
    let mut conditions = attributes.iter().filter(|attribute| attribute.path().is_ident("cfg"));
    conditions.all(|attribute| {
        let condition = attribute.meta.require_list().unwrap().tokens.to_string();
        condition.starts_with("not") || condition.starts_with("target_os")
    })
}

/// Parsing is slow in a debug build, so this skips tests and the bodies of functions.
fn parse(text: &str) -> Vec<Item> {
    fn without_bodies(tokens: TokenStream) -> TokenStream {
        let (mut is_function, mut is_macro) = (false, false);
        let each = |token: TokenTree| match &token {
            TokenTree::Group(group) if group.delimiter() == Delimiter::Brace && !std::mem::take(&mut is_macro) => {
                let inner =
                    if std::mem::take(&mut is_function) { TokenStream::new() } else { without_bodies(group.stream()) };
                Group::new(Delimiter::Brace, inner).into()
            }
            TokenTree::Ident(word) => {
                is_function |= word == "fn";
                token
            }
            TokenTree::Punct(mark) => {
                is_function &= mark.as_char() != ';';
                is_macro = mark.as_char() == '!';
                token
            }
            _ => token,
        };
        tokens.into_iter().map(each).collect()
    }
    let product = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap();
    syn::parse2::<syn::File>(without_bodies(product.parse().unwrap())).unwrap_or_else(|it| panic!("{it}: {text}")).items
}

fn read(path: &Path) -> Vec<Item> {
    parse(&std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display())))
}

fn crate_name(package: &Path) -> Ident {
    format_ident!("barque_{}", package.file_name().unwrap().to_string_lossy().replace('-', "_"))
}

impl Tree {
    /// `out_dir` gives the directory with the generated code of a package.
    pub fn load(root: &Path, out_dir: &dyn Fn(&Path) -> PathBuf) -> Self {
        let mut tree = Self::default();
        for entry in std::fs::read_dir(root.join("src")).unwrap() {
            let package = entry.unwrap().path();
            let directory = package.join("src");
            if directory.join("lib.rs").exists() {
                let (module, items) = (tree.new_module(None), read(&directory.join("lib.rs")));
                tree.crates.insert(crate_name(&package).to_string(), module);
                tree.add(&Place { module, package: &package, directory, out_dir }, items);
            }
        }
        while !tree.calls.is_empty() {
            let (modules, calls): (Vec<ModuleId>, Vec<Call>) = tree.take_calls().into_iter().unzip();
            for (module, text) in modules.into_iter().zip(macros::expand(&calls)) {
                tree.add(&Place { module, package: root, directory: root.to_owned(), out_dir }, parse(&text));
            }
        }
        tree
    }

    fn take_calls(&mut self) -> Vec<(ModuleId, Call)> {
        let with_rules = |(module, call): (ModuleId, ItemMacro)| {
            let name = call.mac.path.segments.last().unwrap().ident.to_string();
            let named = self.macros.get(&name).unwrap_or_else(|| panic!("cannot expand {name}!"));
            // Modules may each have a macro of one name.
            let (home, rules) = named.get(&module).or_else(|| named.values().next_back()).unwrap().clone();
            (module, Call { home, rules, arguments: call.mac.tokens })
        };
        std::mem::take(&mut self.calls).into_iter().map(with_rules).collect()
    }

    fn new_module(&mut self, parent: Option<ModuleId>) -> ModuleId {
        self.modules.push(Module { parent, ..Module::default() });
        self.modules.len() - 1
    }

    fn bind(&mut self, module: ModuleId, name: &Ident, is_public: bool, meaning: Meaning) {
        self.modules[module].names.entry(name.to_string()).or_default().push((is_public, meaning));
    }

    fn add(&mut self, place: &Place<'_>, items: Vec<Item>) {
        for item in items {
            let (attributes, name) = match &item {
                Item::Struct(it) => (&it.attrs, Some((&it.vis, &it.ident, Namespace::Type))),
                Item::Enum(it) => (&it.attrs, Some((&it.vis, &it.ident, Namespace::Type))),
                Item::Trait(it) => (&it.attrs, Some((&it.vis, &it.ident, Namespace::Type))),
                Item::Type(it) => (&it.attrs, Some((&it.vis, &it.ident, Namespace::Type))),
                Item::Fn(it) => (&it.attrs, Some((&it.vis, &it.sig.ident, Namespace::Value))),
                Item::Const(it) => (&it.attrs, Some((&it.vis, &it.ident, Namespace::Value))),
                Item::Static(it) => (&it.attrs, Some((&it.vis, &it.ident, Namespace::Value))),
                Item::Impl(it) => (&it.attrs, None),
                Item::Mod(it) => (&it.attrs, None),
                Item::Use(it) => (&it.attrs, None),
                Item::Macro(it) => (&it.attrs, None),
                other => panic!("unknown kind of item: {}", other.to_token_stream()),
            };
            if !is_compiled(attributes) {
                continue;
            }
            if let Some((visibility, name, namespace)) = name {
                let meaning = Meaning::Defined(namespace, Definition::Item(self.items.len()));
                self.bind(place.module, name, is_public(visibility), meaning);
            }
            match item {
                Item::Mod(module) => self.add_module(place, module),
                Item::Use(import) => self.import(place.module, is_public(&import.vis), &[], &import.tree),
                Item::Macro(call) => self.add_macro(place, call),
                item => self.items.push((place.module, item)),
            }
        }
    }

    fn add_module(&mut self, place: &Place<'_>, item: ItemMod) {
        assert!(!has(&item.attrs, "path"), "#[path] is not supported: mod {}", item.ident);
        let (module, directory) = (self.new_module(Some(place.module)), place.directory.join(item.ident.to_string()));
        self.modules[module].is_private = !is_public(&item.vis);
        let meaning = Meaning::Defined(Namespace::Type, Definition::Module(module));
        self.bind(place.module, &item.ident, is_public(&item.vis), meaning);
        let file = Some(directory.with_extension("rs")).filter(|file| file.exists());
        let items = item.content.map_or_else(|| read(&file.unwrap_or_else(|| directory.join("mod.rs"))), |it| it.1);
        self.add(&Place { module, directory, ..*place }, items);
    }

    fn add_macro(&mut self, place: &Place<'_>, item: ItemMacro) {
        let called = &item.mac.path.segments.last().unwrap().ident;
        if let Some(name) = &item.ident {
            let home = crate_name(place.package);
            if has(&item.attrs, "macro_export") {
                let exported = Definition::External(vec![home.to_string(), name.to_string()]);
                self.bind(self.root(place.module), name, true, Meaning::Defined(Namespace::Value, exported));
            }
            self.macros.entry(name.to_string()).or_default().insert(place.module, (home, item.mac.tokens));
        } else if called == "include_proto" {
            let package = item.mac.parse_body::<syn::LitStr>().unwrap().value();
            self.add(place, read(&(place.out_dir)(place.package).join(format!("{package}.rs"))));
        } else if called == "declare_raft_types" {
            let name = item.mac.tokens.into_iter().take_while(|token| token.to_string() != ":").last().unwrap();
            self.add(place, parse(&format!("pub struct {name} {{ sealed: () }}")));
        } else if !FOREIGN_MACROS.iter().any(|name| called == name) {
            self.calls.push((place.module, item));
        }
    }

    fn import(&mut self, module: ModuleId, is_public: bool, prefix: &[String], tree: &UseTree) {
        let with = |last: &Ident| prefix.iter().cloned().chain([last.to_string()]).collect::<Vec<String>>();
        let target = |last: &Ident| Meaning::Imported(if last == "self" { prefix.to_vec() } else { with(last) });
        match tree {
            UseTree::Path(path) => self.import(module, is_public, &with(&path.ident), &path.tree),
            UseTree::Group(group) => group.items.iter().for_each(|tree| self.import(module, is_public, prefix, tree)),
            UseTree::Glob(_) => self.modules[module].globs.push((is_public, prefix.to_vec())),
            UseTree::Rename(it) => self.bind(module, &it.rename, is_public, target(&it.ident)),
            UseTree::Name(it) if it.ident == "self" => {
                self.bind(module, &format_ident!("{}", prefix.last().unwrap()), is_public, target(&it.ident));
            }
            UseTree::Name(it) => self.bind(module, &it.ident, is_public, target(&it.ident)),
        }
    }

    pub fn root(&self, module: ModuleId) -> ModuleId {
        self.modules[module].parent.map_or(module, |parent| self.root(parent))
    }

    /// What the beginning of a path leads to, and how many segments that takes. The rest name a variant or an
    /// associated item. `None` if the last segment is not in this namespace.
    pub fn resolve(&self, module: ModuleId, path: &[String], namespace: Namespace) -> Option<(Definition, usize)> {
        self.follow(module, path, namespace, &mut Vec::new())
    }

    /// `open` holds the lookups in progress, which an import such as `use a::a` would repeat for ever.
    fn follow(
        &self,
        mut module: ModuleId,
        path: &[String],
        namespace: Namespace,
        open: &mut Vec<(ModuleId, String, Namespace)>,
    ) -> Option<(Definition, usize)> {
        for (index, name) in path.iter().enumerate() {
            let namespace = if index + 1 == path.len() { namespace } else { Namespace::Type };
            let found = match name.as_str() {
                "crate" => Definition::Module(self.root(module)),
                "self" => Definition::Module(module),
                "super" => Definition::Module(self.modules[module].parent?),
                _ => match self.lookup(module, name, namespace, open) {
                    Some(found) => found,
                    None if index > 0 => return None,
                    None => self
                        .crates
                        .get(name)
                        .map_or(Definition::External(vec![name.clone()]), |it| Definition::Module(*it)),
                },
            };
            match found {
                Definition::Module(next) => module = next,
                Definition::Item(_) => return Some((found, index + 1)),
                Definition::External(start) => {
                    return Some((Definition::External([&start, &path[index + 1..]].concat()), path.len()));
                }
            }
        }
        Some((Definition::Module(module), path.len()))
    }

    fn lookup(
        &self,
        module: ModuleId,
        name: &str,
        namespace: Namespace,
        open: &mut Vec<(ModuleId, String, Namespace)>,
    ) -> Option<Definition> {
        let lookup = (module, name.to_owned(), namespace);
        if open.contains(&lookup) {
            return None;
        }
        open.push(lookup);
        let Module { names, globs, .. } = &self.modules[module];
        let named = names.get(name).into_iter().flatten().find_map(|(_, meaning)| match meaning {
            Meaning::Defined(own, definition) => (*own == namespace).then(|| definition.clone()),
            Meaning::Imported(path) => {
                self.follow(module, path, namespace, open).filter(|(_, taken)| *taken == path.len()).map(|it| it.0)
            }
        });
        let found = named.or_else(|| {
            globs.iter().find_map(|(_, path)| match self.follow(module, path, Namespace::Type, open)? {
                (Definition::Module(source), _) => self.lookup(source, name, namespace, open),
                _ => None,
            })
        });
        open.pop();
        found
    }

    fn globs(&self, module: ModuleId) -> impl Iterator<Item = (bool, Definition)> {
        let globs = self.modules[module].globs.iter();
        globs.filter_map(move |(is_public, path)| Some((*is_public, self.resolve(module, path, Namespace::Type)?.0)))
    }

    /// The paths of other workspaces' modules from which a module imports everything.
    pub fn external_globs(&self, module: ModuleId) -> Vec<String> {
        let external = |(_, source)| if let Definition::External(path) = source { Some(path.join("::")) } else { None };
        self.globs(module).filter_map(external).collect()
    }

    /// The names that other crates can use in a module, with what they mean.
    pub fn public_names(&self, module: ModuleId) -> Vec<(String, Option<Definition>)> {
        let mut found = Vec::new();
        for (name, meanings) in self.modules[module].names.iter().filter(|(name, _)| *name != "_") {
            for (_, meaning) in meanings.iter().filter(|(is_public, _)| *is_public) {
                match meaning {
                    Meaning::Defined(_, definition) => found.push((name.clone(), Some(definition.clone()))),
                    Meaning::Imported(path) => {
                        for namespace in [Namespace::Type, Namespace::Value] {
                            let whole = self.resolve(module, path, namespace).filter(|(_, taken)| *taken == path.len());
                            found.push((name.clone(), whole.map(|(definition, _)| definition)));
                        }
                    }
                }
            }
        }
        for (is_public, source) in self.globs(module) {
            if let (true, Definition::Module(source)) = (is_public, source) {
                found.extend(self.public_names(source));
            }
        }
        // The re-export of a function leaves out a private module of the same name.
        found.retain(|(_, it)| !matches!(it, Some(Definition::Module(module)) if self.modules[*module].is_private));
        found
    }
}

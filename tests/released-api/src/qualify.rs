//! Rewrites types so that they mean outside a crate what they mean where they are written.

use std::collections::BTreeMap;

use syn::visit_mut::{self, VisitMut};
use syn::{
    Expr, ExprPath, GenericArgument, Generics, Item, ItemType, Lifetime, Path, PathArguments, QSelf, Signature,
    TraitBound, Type, TypePath, parse_quote,
};

use crate::exports::Exports;
use crate::tree::{Definition, ModuleId, Namespace};

/// Where a type is written.
#[derive(Clone)]
pub struct Scope<'a> {
    exports: &'a Exports<'a>,
    module: ModuleId,
    /// Generic parameters, which hide the module's names.
    parameters: Vec<String>,
    /// What `Self` stands for, and the parameters of an alias.
    substitutes: BTreeMap<String, Type>,
    is_private: bool,
}

/// A piece of syntax with types in it.
pub trait Syntax: Clone {
    fn accept(&mut self, visitor: &mut dyn VisitMut);
}

impl Syntax for Type {
    fn accept(&mut self, visitor: &mut dyn VisitMut) {
        visitor.visit_type_mut(self);
    }
}

impl Syntax for Generics {
    fn accept(&mut self, visitor: &mut dyn VisitMut) {
        visitor.visit_generics_mut(self);
    }
}

impl Syntax for Signature {
    fn accept(&mut self, visitor: &mut dyn VisitMut) {
        visitor.visit_signature_mut(self);
    }
}

impl<'a> Scope<'a> {
    pub fn new(exports: &'a Exports<'a>, module: ModuleId) -> Self {
        Self { exports, module, parameters: Vec::new(), substitutes: BTreeMap::new(), is_private: false }
    }

    pub fn with_generics(&self, generics: &Generics) -> Self {
        let mut inner = self.clone();
        inner.parameters.extend(generics.type_params().map(|it| it.ident.to_string()));
        inner.parameters.extend(generics.const_params().map(|it| it.ident.to_string()));
        inner
    }

    pub fn with_self(mut self, own: &Type) -> Self {
        self.substitutes.insert("Self".to_owned(), own.clone());
        self
    }

    /// `None` if it has a type that other crates cannot name.
    pub fn qualify<T: Syntax>(&self, syntax: &T) -> Option<T> {
        let (mut scope, mut syntax) = (self.clone(), syntax.clone());
        syntax.accept(&mut scope);
        (!scope.is_private).then_some(syntax)
    }

    fn resolve(&self, path: &Path, length: usize, namespace: Namespace) -> Option<(Definition, usize)> {
        let names: Vec<String> = path.segments.iter().take(length).map(|it| it.ident.to_string()).collect();
        let is_local = |first: &String| first == "Self" || self.parameters.contains(first);
        if path.leading_colon.is_some() || names.first().is_none_or(is_local) {
            return None;
        }
        self.exports.tree.resolve(self.module, &names, namespace)
    }

    fn rewrite(&mut self, qself: &mut Option<QSelf>, path: &mut Path, namespace: Namespace) {
        let length = qself.as_ref().map_or(path.segments.len(), |qself| qself.position);
        let namespace = if qself.is_some() { Namespace::Type } else { namespace };
        let (text, taken) = match self.resolve(path, length, namespace) {
            Some((Definition::External(names), taken)) => (names.join("::"), taken),
            Some((Definition::Item(item), taken)) if self.exports.items.contains_key(&item) => {
                (self.exports.items[&item][0].clone(), taken)
            }
            Some(_) => return self.is_private = true,
            None => return,
        };
        let mut whole: Path = syn::parse_str(&text).unwrap();
        whole.segments.last_mut().unwrap().arguments = path.segments[taken - 1].arguments.clone();
        if let Some(qself) = qself {
            qself.position = whole.segments.len();
        }
        whole.segments.extend(path.segments.iter().skip(taken).cloned());
        *path = whole;
    }

    /// What a private alias stands for, with these arguments.
    fn expand(&self, module: ModuleId, alias: &ItemType, arguments: &PathArguments) -> Option<Type> {
        let mut inner = Self::new(self.exports, module);
        let given =
            if let PathArguments::AngleBracketed(list) = arguments { list.args.iter().collect() } else { vec![] };
        let mut types =
            given.into_iter().filter_map(|it| if let GenericArgument::Type(it) = it { Some(it) } else { None });
        for parameter in alias.generics.type_params() {
            let argument =
                types.next().map_or_else(|| inner.qualify(&parameter.default.as_ref()?.1), |it| self.qualify(it))?;
            inner.substitutes.insert(parameter.ident.to_string(), argument);
        }
        inner.qualify(&*alias.ty).filter(|_| alias.generics.lifetimes().next().is_none())
    }
}

impl VisitMut for Scope<'_> {
    fn visit_type_mut(&mut self, node: &mut Type) {
        if let Type::Path(TypePath { qself: None, path, .. }) = node {
            if let Some(substitute) = self.substitutes.get(&path.segments[0].ident.to_string()) {
                let rest: Vec<_> = path.segments.iter().skip(1).collect();
                return *node =
                    if rest.is_empty() { substitute.clone() } else { parse_quote!(<#substitute> #(::#rest)*) };
            }
            if let Some((Definition::Item(item), _)) = self.resolve(path, path.segments.len(), Namespace::Type)
                && !self.exports.items.contains_key(&item)
                && let (module, Item::Type(alias)) = &self.exports.tree.items[item]
                && let Some(expanded) = self.expand(*module, alias, &path.segments.last().unwrap().arguments)
            {
                return *node = expanded;
            }
        }
        visit_mut::visit_type_mut(self, node);
    }

    fn visit_type_path_mut(&mut self, node: &mut TypePath) {
        visit_mut::visit_type_path_mut(self, node);
        self.rewrite(&mut node.qself, &mut node.path, Namespace::Type);
    }

    fn visit_trait_bound_mut(&mut self, node: &mut TraitBound) {
        visit_mut::visit_trait_bound_mut(self, node);
        self.rewrite(&mut None, &mut node.path, Namespace::Type);
    }

    /// The length of an array.
    fn visit_expr_mut(&mut self, node: &mut Expr) {
        match node {
            Expr::Path(ExprPath { qself, path, .. }) if path.segments[0].ident != "Self" => {
                self.rewrite(qself, path, Namespace::Value);
            }
            Expr::Lit(_) => {}
            _ => self.is_private = true,
        }
    }
}

/// Gives the elided lifetimes of a type a name.
pub fn name_lifetimes(node: &mut Type, name: &str) {
    struct Namer(Lifetime);

    impl VisitMut for Namer {
        fn visit_lifetime_mut(&mut self, node: &mut Lifetime) {
            if node.ident == "_" {
                node.clone_from(&self.0);
            }
        }

        fn visit_type_reference_mut(&mut self, node: &mut syn::TypeReference) {
            node.lifetime.get_or_insert_with(|| self.0.clone());
            visit_mut::visit_type_reference_mut(self, node);
        }

        // Functions have an elision of their own.
        fn visit_parenthesized_generic_arguments_mut(&mut self, _: &mut syn::ParenthesizedGenericArguments) {}
        fn visit_type_fn_ptr_mut(&mut self, _: &mut syn::TypeFnPtr) {}
    }

    Namer(syn::parse_str(name).unwrap()).visit_type_mut(node);
}

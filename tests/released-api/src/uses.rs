//! Writes what a program may do with each public item. A value whose type cannot be named is `any()`.

use proc_macro2::TokenStream;
use quote::{ToTokens, format_ident, quote};
use syn::punctuated::Punctuated;
use syn::{
    Attribute, Fields, FnArg, GenericParam, Generics, ImplItem, Item, ItemEnum, ItemImpl, ItemStruct, ItemTrait, Path,
    ReturnType, Signature, Token, TraitItem, Type, TypeParamBound, parse_quote,
};

use crate::compiler::Use;
use crate::exports::Exports;
use crate::qualify::{Scope, name_lifetimes};
use crate::tree::{has, is_compiled, is_public};

/// The traits of derive macros that have another name, or are not in the prelude.
const DERIVED: [(&str, &str); 10] = [
    ("Args", "clap::Args"),
    ("Debug", "std::fmt::Debug"),
    ("Deserialize", "serde::Deserialize<'static>"),
    ("Enumeration", "TryFrom<i32>"),
    ("Error", "std::error::Error"),
    ("Hash", "std::hash::Hash"),
    ("Message", "prost::Message"),
    ("Serialize", "serde::Serialize"),
    ("Subcommand", "clap::Subcommand"),
    ("ValueEnum", "clap::ValueEnum"),
];
const DERIVED_FROM_PRELUDE: [&str; 7] = ["Clone", "Copy", "Default", "Eq", "Ord", "PartialEq", "PartialOrd"];

/// What is done, and the items that do it.
type Checks = Vec<(String, TokenStream)>;

pub fn generate(exports: &Exports<'_>) -> Vec<Use> {
    let import = |path: &String| Use { what: format!("{path}: path"), code: format!("use {path} as _;") };
    let mut uses: Vec<Use> = exports.paths.iter().map(import).collect();
    for (id, (module, item)) in exports.tree.items.iter().enumerate() {
        let scope = Scope::new(exports, *module);
        let checked: Vec<(String, Checks)> = match item {
            Item::Impl(block) => implementation(&scope, block).into_iter().collect(),
            _ => by_each_path(&scope, exports.items.get(&id).map_or(&[], Vec::as_slice), item),
        };
        let imports = exports
            .tree
            .external_globs(*module)
            .iter()
            .map(|path| format!("use {path}::*; "))
            .collect::<Vec<_>>()
            .concat();
        for (subject, checks) in checked {
            uses.extend(checks.into_iter().map(|(what, code)| Use {
                what: format!("{subject}: {what}"),
                code: format!("const _: () = {{ {imports}{code} }};"),
            }));
        }
    }
    uses
}

/// A struct or enum is checked by its first path, and must be the same type by the others.
fn by_each_path(scope: &Scope<'_>, paths: &[String], item: &Item) -> Vec<(String, Checks)> {
    let parse = |text: &str| syn::parse_str::<Path>(text).unwrap();
    let check = |text: &String| match item {
        Item::Struct(ItemStruct { generics, .. }) | Item::Enum(ItemEnum { generics, .. }) if *text != paths[0] => {
            let (first, path) = (Declared::new(scope, &parse(&paths[0]), generics)?, parse(text));
            let (own, arguments) = (&first.own, generics.split_for_impl().1);
            Some(vec![(
                "same type".to_owned(),
                first.function(quote!((it: *mut #own) -> *mut #path #arguments), quote!(it)),
            )])
        }
        _ => named(scope, &parse(text), item),
    };
    paths.iter().filter_map(|text| Some((text.clone(), check(text)?))).collect()
}

fn named(scope: &Scope<'_>, path: &Path, item: &Item) -> Option<Checks> {
    let code = match item {
        Item::Struct(item) => return structure(scope, path, item),
        Item::Enum(item) => return enumeration(scope, path, item),
        Item::Trait(item) => return implementations(scope, path, item),
        Item::Fn(item) => call(scope, quote!(#path), &item.sig),
        Item::Const(item) => constant(scope, &item.ty, quote!(#path))?,
        Item::Static(item) => {
            let own = scope.qualify(&*item.ty)?;
            quote!(static CHECK: &#own = &#path;)
        }
        Item::Type(item) => {
            let Declared { scope, generics, own } = Declared::new(scope, path, &item.generics)?;
            let (parameters, bounds, meaning) =
                (generics.split_for_impl().0, &generics.where_clause, scope.qualify(&*item.ty)?);
            quote!(fn check #parameters(it: *mut #own) -> *mut (#meaning) #bounds { it })
        }
        _ => return None,
    };
    Some(vec![("signature".to_owned(), code)])
}

fn constant(scope: &Scope<'_>, own: &Type, path: TokenStream) -> Option<TokenStream> {
    scope.qualify(own).map(|own| quote!(const CHECK: #own = #path;))
}

/// A type or trait with its generic parameters.
struct Declared<'a> {
    scope: Scope<'a>,
    generics: Generics,
    own: Type,
}

impl<'a> Declared<'a> {
    fn new(scope: &Scope<'a>, path: &Path, generics: &Generics) -> Option<Self> {
        let arguments = generics.split_for_impl().1;
        let own: Type = parse_quote!(#path #arguments);
        let scope = scope.with_generics(generics).with_self(&own);
        Some(Self { generics: scope.qualify(generics)?, scope, own })
    }

    fn function(&self, rest: TokenStream, body: TokenStream) -> TokenStream {
        let (parameters, _, bounds) = self.generics.split_for_impl();
        quote!(fn check #parameters #rest #bounds { #body })
    }

    /// Builds a struct or a variant from all its fields.
    fn literal(&self, path: TokenStream, fields: &Fields) -> TokenStream {
        let values = fields.iter().map(|field| value(self.scope.qualify(&field.ty)));
        let (own, members) = (&self.own, fields.members());
        let literal = match fields {
            Fields::Named(_) => quote!(#path { #(#members: #values),* }),
            Fields::Unnamed(_) => quote!(#path(#(#values),*)),
            Fields::Unit => path,
        };
        self.function(quote!(() -> #own), literal)
    }

    fn derived(&self, attributes: &[Attribute]) -> Checks {
        let lists = attributes.iter().filter(|it| it.path().is_ident("derive"));
        let macros = lists.flat_map(|it| it.parse_args_with(Punctuated::<Path, Token![,]>::parse_terminated).unwrap());
        let check = |path: Path| {
            let name = path.segments.last()?.ident.to_string();
            let known = DERIVED.iter().find(|it| it.0 == name).map(|it| it.1);
            let text = known.or(DERIVED_FROM_PRELUDE.into_iter().find(|it| *it == name))?;
            let (mut generics, bound) = (self.generics.clone(), text.parse::<TokenStream>().unwrap());
            // It is implemented where the type parameters have it too.
            for parameter in generics.type_params_mut() {
                parameter.bounds.push(parse_quote!(#bound));
            }
            for parameter in generics.lifetimes_mut() {
                parameter.bounds.push(parse_quote!('static));
            }
            Some((format!("impl {name}"), implements(&generics, &self.own, bound)))
        };
        macros.filter_map(check).collect()
    }
}

fn value(own: Option<Type>) -> TokenStream {
    own.map_or_else(|| quote!(any()), |own| quote!(any::<#own>()))
}

/// The names of the parameters that a call may spell out.
fn explicit(generics: &Generics) -> Vec<&syn::Ident> {
    let mut names = Vec::new();
    for parameter in &generics.params {
        match parameter {
            GenericParam::Type(it) => names.push(&it.ident),
            GenericParam::Const(it) => names.push(&it.ident),
            GenericParam::Lifetime(_) => {}
        }
    }
    names
}

fn implements(generics: &Generics, own: &Type, bound: TokenStream) -> TokenStream {
    let mut needed = generics.clone();
    needed.params.push(parse_quote!(This: ?Sized + #bound));
    let ((parameters, _, bounds), needed, names) =
        (generics.split_for_impl(), needed.split_for_impl().0, explicit(generics));
    quote!(fn need #needed() #bounds {} fn check #parameters() #bounds { need::<#(#names,)* #own>() })
}

fn structure(scope: &Scope<'_>, path: &Path, item: &ItemStruct) -> Option<Checks> {
    let declared = Declared::new(scope, path, &item.generics)?;
    let (mut checks, own) = (declared.derived(&item.attrs), &declared.own);
    for (field, member) in item.fields.iter().zip(item.fields.members()) {
        if is_public(&field.vis) && is_compiled(&field.attrs) {
            let kind = declared.scope.qualify(&field.ty).unwrap_or(parse_quote!(_));
            let code = declared.function(quote!((it: &mut #own)), quote!(let _: *mut #kind = &raw mut it.#member;));
            checks.push((format!("field {}", member.to_token_stream()), code));
        }
    }
    if !has(&item.attrs, "non_exhaustive") && item.fields.iter().all(|field| is_public(&field.vis)) {
        checks.push(("literal".to_owned(), declared.literal(quote!(#path), &item.fields)));
    }
    Some(checks)
}

fn enumeration(scope: &Scope<'_>, path: &Path, item: &ItemEnum) -> Option<Checks> {
    let declared = Declared::new(scope, path, &item.generics)?;
    let (mut checks, own) = (declared.derived(&item.attrs), &declared.own);
    let variants: Vec<&syn::Variant> = item.variants.iter().filter(|variant| is_compiled(&variant.attrs)).collect();
    for variant in &variants {
        let name = &variant.ident;
        let code = if has(&variant.attrs, "non_exhaustive") {
            let members = variant.fields.members();
            declared.function(quote!((it: &#own)), quote!(if let #path::#name { #(#members: _,)* .. } = it {}))
        } else {
            declared.literal(quote!(#path::#name), &variant.fields)
        };
        checks.push((format!("variant {name}"), code));
        for source in variant.fields.iter().filter(|field| has(&field.attrs, "from")) {
            let converts = |source: Type| implements(&declared.generics, own, quote!(From<#source>));
            checks.extend(declared.scope.qualify(&source.ty).map(|it| (format!("impl From for {name}"), converts(it))));
        }
    }
    if !has(&item.attrs, "non_exhaustive") {
        let names = variants.iter().map(|variant| &variant.ident);
        let code = declared.function(quote!((it: &#own)), quote!(match *it { #(#path::#names { .. } => {})* }));
        checks.push(("exhaustive match".to_owned(), code));
    }
    Some(checks)
}

fn receiver_type(kind: &syn::ReceiverKind) -> Type {
    match kind {
        syn::ReceiverKind::Value => parse_quote!(Self),
        syn::ReceiverKind::Reference(_, lifetime, mutability) => parse_quote!(&#lifetime #mutability Self),
        syn::ReceiverKind::Typed(_, written) => (**written).clone(),
        _ => panic!("a receiver of an unknown kind"),
    }
}

/// A function with the released signature, which calls today's.
fn call(scope: &Scope<'_>, callee: TokenStream, signature: &Signature) -> TokenStream {
    let scope = scope.with_generics(&signature.generics);
    let Some(inner) = scope.qualify(&signature.generics) else {
        // Only its name can be checked.
        return quote!(fn check() { #callee; });
    };
    let mut generics = inner.clone();
    let (mut inputs, mut arguments, mut borrows_self) = (Vec::new(), Vec::new(), false);
    let mut is_complete = true;
    for (index, input) in signature.inputs.iter().enumerate() {
        let (name, written) = (
            format_ident!("argument{index}"),
            match input {
                FnArg::Receiver(it) => &receiver_type(&it.kind),
                FnArg::Typed(it) => &*it.ty,
            },
        );
        let Some(mut kind) = scope.qualify(written) else {
            is_complete = false;
            arguments.push(quote!(any()));
            continue;
        };
        if let (FnArg::Receiver(_), Type::Reference(reference)) = (input, &mut kind)
            && reference.lifetime.is_none()
        {
            (reference.lifetime, borrows_self) = (Some(parse_quote!('this)), true);
            generics.params.insert(0, parse_quote!('this));
        }
        inputs.push(quote!(#name: #kind));
        arguments.push(quote!(#name));
    }
    let mut output = match &signature.output {
        ReturnType::Default => Some(parse_quote!(())),
        ReturnType::Type(_, kind) => scope.qualify(&**kind),
    };
    if borrows_self && let Some(output) = &mut output {
        name_lifetimes(output, "'this");
    }
    let (names, (parameters, _, bounds)) = (explicit(&inner), generics.split_for_impl());
    let (constness, asyncness) = (signature.constness.filter(|_| is_complete && output.is_some()), signature.asyncness);
    let wait = asyncness.map(|_| quote!(.await));
    let result = quote!(#callee::<#(#names),*>(#(#arguments),*) #wait);
    let (output, body) = output.map_or_else(|| (quote!(()), quote!(#result;)), |it| (quote!(#it), result.clone()));
    quote!(#constness #asyncness fn check #parameters(#(#inputs),*) -> #output #bounds { #body })
}

/// The public items of an inherent `impl`, or that a type implements a trait.
fn implementation(scope: &Scope<'_>, block: &ItemImpl) -> Option<(String, Checks)> {
    let scope = scope.with_generics(&block.generics);
    let mut own = scope.qualify(&*block.self_ty)?;
    name_lifetimes(&mut own, "'static");
    let scope = scope.with_self(&own);
    let (generics, subject) = (scope.qualify(&block.generics)?, text(&own));
    if let Some((implemented, _)) = &block.trait_ {
        let mut bound: Type = scope.qualify(&parse_quote!(#implemented))?;
        name_lifetimes(&mut bound, "'static");
        let what = format!("impl {}", text(&bound));
        let mut checks = vec![(what.clone(), implements(&generics, &own, quote!(#bound)))];
        for item in &block.items {
            if let ImplItem::Type(it) = item
                && !text(&it.ty).contains("Self::")
                && let (name, Some(kind), None) = (&it.ident, scope.qualify(&it.ty), it.generics.lt_token)
            {
                let (parameters, _, bounds) = generics.split_for_impl();
                let code =
                    quote!(fn check #parameters(it: *mut <#own as #bound>::#name) -> *mut (#kind) #bounds { it });
                checks.push((format!("{what}, type {name}"), code));
            }
        }
        return Some((subject, checks));
    }
    let check = |item: &ImplItem| match item {
        ImplItem::Fn(it) if is_public(&it.vis) && is_compiled(&it.attrs) => {
            let name = &it.sig.ident;
            let ((parameters, _, bounds), check) =
                (generics.split_for_impl(), call(&scope, quote!(<#own>::#name), &it.sig));
            let code = quote!(struct Of<T: ?Sized>(T); impl #parameters Of<#own> #bounds { #check });
            Some((format!("fn {name}"), code))
        }
        ImplItem::Const(it) if is_public(&it.vis) && is_compiled(&it.attrs) && generics.params.is_empty() => {
            let name = &it.ident;
            Some((format!("const {name}"), constant(&scope, &it.ty, quote!(<#own>::#name))?))
        }
        _ => None,
    };
    Some((subject, block.items.iter().filter_map(check).collect()))
}

fn text(kind: &Type) -> String {
    kind.to_token_stream().to_string().replace(" :: ", "::")
}

/// Implements a trait with only what it requires, and with all that it has. `None` if it is sealed.
fn implementations(scope: &Scope<'_>, path: &Path, item: &ItemTrait) -> Option<Checks> {
    let (scope, arguments) = (scope.with_generics(&item.generics), item.generics.split_for_impl().1);
    // The implementing type is generic, so that supertraits and the bounds of associated types can be assumed.
    let (mut generics, supertraits) = (item.generics.clone(), &item.supertraits);
    generics.params.push(parse_quote!(Own0));
    generics.make_where_clause().predicates.push(parse_quote!(Self: #supertraits));
    let (mut own, mut required, mut provided) = (vec![format_ident!("Own0")], Vec::new(), Vec::new());
    for member in &item.items {
        match member {
            TraitItem::Type(it) => {
                let (name, bounds, parameter) = (&it.ident, &it.bounds, format_ident!("Own{}", own.len()));
                generics.params.push(parse_quote!(#parameter: #bounds));
                required.push(quote!(type #name = #parameter;));
                own.push(parameter);
            }
            TraitItem::Const(it) => {
                let (name, kind) = (&it.ident, scope.qualify(&it.ty)?);
                if it.default.is_some() { &mut provided } else { &mut required }
                    .push(quote!(const #name: #kind = panic!();));
            }
            TraitItem::Fn(it) if is_compiled(&it.attrs) => {
                let code = scope.with_generics(&it.sig.generics).qualify(&it.sig).map(|signature| {
                    let body = placeholder(&signature.output);
                    quote!(#signature { #body })
                });
                if it.default.is_some() { provided.extend(code) } else { required.push(code?) }
            }
            _ => {}
        }
    }
    let generics = scope.qualify(&generics)?;
    let (parameters, _, bounds) = generics.split_for_impl();
    let attribute = has(&item.attrs, "async_trait").then(|| quote!(#[async_trait::async_trait]));
    let with = |members: &[TokenStream]| {
        quote! {
            struct Own<#(#own),*>(#(#own),*);
            #attribute impl #parameters #path #arguments for Own<#(#own),*> #bounds { #(#members)* }
        }
    };
    let all = [required.as_slice(), &provided].concat();
    let mut checks = vec![("implementation".to_owned(), with(&required)), ("overrides".to_owned(), with(&all))];
    let (mut user, implied) =
        (scope.qualify(&item.generics)?, scope.qualify::<Generics>(&parse_quote!(<T: #supertraits>))?);
    user.params.push(parse_quote!(Own0: ?Sized + #path #arguments));
    let implied = implied.type_params().next()?.bounds.to_token_stream();
    checks.push(("supertraits".to_owned(), implements(&user, &parse_quote!(Own0), implied)));
    Some(checks)
}

/// A body that fits a return type. `impl Trait` needs a concrete type.
fn placeholder(output: &ReturnType) -> TokenStream {
    let ReturnType::Type(_, kind) = output else { return quote!() };
    let Type::ImplTrait(opaque) = &**kind else { return quote!(loop {}) };
    let is = |name: &str| {
        opaque
            .bounds
            .iter()
            .any(|it| matches!(it, TypeParamBound::Trait(it) if it.path.segments.last().unwrap().ident == name))
    };
    if is("Iterator") { quote!(std::iter::empty()) } else { quote!(async { loop {} }) }
}

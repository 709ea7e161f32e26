//! Expands the `macro_rules!` that declare items. The compiler does the work: each rule is rewritten
//! to give its expansion as text.

use std::process::Command;

use proc_macro2::{Ident, TokenStream, TokenTree};
use quote::quote;

use crate::compiler::{run, rustc};

/// A macro's rules, and the arguments of one call.
pub struct Call {
    /// What `$crate` stands for.
    pub home: Ident,
    pub rules: TokenStream,
    pub arguments: TokenStream,
}

/// The source text of each call's expansion.
pub fn expand(calls: &[Call]) -> Vec<String> {
    let prints = calls.iter().map(|Call { home, rules, arguments }| {
        // Each rule is a matcher, `=`, `>`, a body and `;`.
        let tokens: Vec<TokenTree> = rules.clone().into_iter().collect();
        let rules = tokens.chunks(5).map(|rule| {
            let (matcher, TokenTree::Group(body)) = (&rule[0], &rule[3]) else { panic!("no rule: {rules}") };
            let body: TokenStream = body.stream().to_string().replace("$ crate", &home.to_string()).parse().unwrap();
            quote!(#matcher => { stringify! { #body } };)
        });
        quote!({
            macro_rules! expansion { #(#rules)* }
            print!("{}\0", expansion! { #arguments });
        })
    });
    let directory = tempfile::tempdir().unwrap();
    let (source, program) = (directory.path().join("expand.rs"), directory.path().join("expand"));
    std::fs::write(&source, quote!(fn main() { #(#prints)* }).to_string()).unwrap();
    run(rustc().arg(source).arg("-o").arg(&program));
    run(&mut Command::new(program)).split_terminator('\0').map(str::to_owned).collect()
}

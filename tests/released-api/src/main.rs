//! Keeps programs compiling that were written against the last release.
//!
//! From the release's source it generates one line for each thing that such a program may do, and
//! compiles those against today's crates. See docs/internals/packaging.md for what it cannot see.
#![allow(clippy::unwrap_used, reason = "tests")]

mod compiler;
mod exports;
mod macros;
mod qualify;
mod release;
mod samples;
mod tree;
mod uses;

use std::collections::BTreeSet;

use self::compiler::{Cargo, breaks};
use self::exports::Exports;

/// The release that `make previous` builds.
fn last_release() -> String {
    let makefile = std::fs::read_to_string(release::workspace_root().join("Makefile")).unwrap();
    makefile.lines().find_map(|line| line.strip_prefix("REV := ")).unwrap().to_owned()
}

#[test]
fn what_compiled_with_the_last_release_compiles_and_new_types_are_sealed() {
    let cargo = Cargo::prepare();
    let Some(released) = release::load(&last_release(), &cargo) else { return };
    let released = Exports::of(&released);
    let uses = uses::generate(&released);
    assert!(uses.len() > 10_000, "only {} uses were generated", uses.len());
    let broken = breaks(&uses, |file| cargo.compile(file));
    let list: Vec<String> = broken.iter().map(|(what, error)| format!("{what}: {error}")).collect();
    assert!(list.is_empty(), "see \"Extend a released type\" in docs/ARCHITECTURE.md:\n{}", list.join("\n"));

    let open = Exports::of(&release::load_working_tree(&cargo)).open_types_since(&released);
    assert!(open.is_empty(), "new public types need #[non_exhaustive]:\n{}", open.join("\n"));
}

/// Keeps out a guard that is blind on real code, or that cries wolf. Mending these would break 0.3.0's users.
#[test]
fn the_guard_finds_what_0_3_0_broke() {
    let cargo = Cargo::prepare();
    let Some(released) = release::load("cf00863", &cargo) else { return };
    let broken = breaks(&uses::generate(&Exports::of(&released)), |file| cargo.compile(file));
    let expected: BTreeSet<&str> = include_str!("../breaks-of-0.2.0.txt").lines().collect();
    assert_eq!(broken.keys().map(String::as_str).collect::<BTreeSet<_>>(), expected, "{broken:#?}");
}

//! The guard on a small library: each kind of break is found, and each compatible change passes.

use std::path::Path;

use tempfile::TempDir;

use crate::compiler::{breaks, compile_against, run, rustc};
use crate::exports::Exports;
use crate::tree::Tree;
use crate::uses;

const RELEASED: &str = r"
    mod inner {
        type Outcome<T> = Result<T, std::io::Error>;
        #[derive(Clone)] pub struct Open { pub count: u8 }
        #[non_exhaustive] pub struct Sealed { pub name: String }
        impl Sealed { pub fn name(&self, _: &str) -> &str { &self.name } pub async fn load(size: u8) -> Outcome<Self> { todo!() } }
    }
    pub use inner::{Open, Sealed};
    pub mod alias { pub use crate::inner::*; }
    pub enum Kind { A, B { size: u8 } }
    pub mod old { pub use crate::Kind; }
    pub struct Unit;
    #[derive(Default)] pub struct Wrapper<T>(T);
    #[non_exhaustive] pub enum Reason { Full }
    pub trait Store: Send { type Key: Clone; fn get(&self, key: Self::Key); fn flush(&self) {} }
    pub const NAMES: [&str; 1] = [stringify!(a)];
    macro_rules! id { ($name:ident) => { pub struct $name(pub u64); }; }
    id!(Term);
    impl From<u64> for Term { fn from(number: u64) -> Self { Self(number) } }
";

fn library(source: &str) -> (TempDir, Tree) {
    let root = tempfile::tempdir().unwrap();
    let file = root.path().join("src/sample/src/lib.rs");
    std::fs::create_dir_all(file.parent().unwrap()).unwrap();
    std::fs::write(&file, source).unwrap();
    run(rustc()
        .args(["--crate-name=barque_sample", "--crate-type=lib", "--emit=metadata", "--out-dir"])
        .args([root.path(), &file]));
    let tree = Tree::load(root.path(), &Path::to_owned);
    (root, tree)
}

/// The broken uses, and the new open types, after these replacements.
fn verdict(changes: &[(&str, &str)]) -> (Vec<String>, Vec<String>) {
    let source = changes.iter().fold(RELEASED.to_owned(), |source, (old, new)| {
        assert!(source.contains(old), "{old}");
        source.replacen(old, new, 1)
    });
    let ((_root, released), (root, changed)) = (library(RELEASED), library(&source));
    let released = Exports::of(&released);
    let broken = breaks(&uses::generate(&released), |file| compile_against(root.path(), &["barque_sample"], file));
    let broken = broken.into_keys().map(|what| what.replace("barque_sample::", ""));
    (broken.collect(), Exports::of(&changed).open_types_since(&released))
}

#[test]
fn each_kind_of_break_is_found() {
    let (broken, _) = verdict(&[
        ("pub use crate::inner::*;", "pub use crate::inner::Open;"),
        ("#[derive(Clone)] pub struct Open { pub count: u8 }", "pub struct Open { pub count: u8, pub more: u8 }"),
        ("pub name: String", "pub name: Box<str>"),
        ("load(size: u8)", "load(size: u16)"),
        ("A, B { size: u8 }", "A, B { size: u8, more: u8 }, C"),
        ("fn flush(&self) {}", "fn flush(&self);"),
        ("Store: Send", "Store"),
        ("pub use crate::Kind;", "pub use crate::Reason as Kind;"),
        ("pub struct Unit;", "pub struct Unit {}"),
        ("#[derive(Default)] ", ""),
        ("[&str; 1] = [", "[&str; 2] = [stringify!(b), "),
        ("pub struct $name", "#[non_exhaustive] pub struct $name"),
        ("impl From<u64> for Term", "impl Term"),
    ]);
    let expected = [
        "Kind: exhaustive match",
        "Kind: variant B",
        "NAMES: signature",
        "Open: impl Clone",
        "Open: literal",
        "Sealed: field name",
        "Sealed: fn load",
        "Store: implementation",
        "Store: supertraits",
        "Term: impl From < u64 >",
        "Term: literal",
        "Unit: literal",
        "Wrapper: impl Default",
        "alias::Sealed: path",
        "alias::Sealed: same type",
        "old::Kind: same type",
    ];
    assert_eq!(broken, expected);
}

#[test]
fn compatible_changes_pass_and_a_new_open_type_does_not() {
    let moved = "pub mod moved { pub enum Kind { A, B { size: u8 } } } pub use moved::Kind;";
    let new =
        "pub struct Literal { pub a: u8 } pub enum Matched { A } pub struct Private { a: u8 } id!(Term); id!(Index);";
    let (broken, open) = verdict(&[
        ("pub name: String", "pub name: String, pub more: u8"),
        ("{ Full }", "{ Full, Empty }"),
        ("fn flush(&self) {}", "fn flush(&self) {} fn close(&self) {}"),
        ("pub enum Kind { A, B { size: u8 } }", moved),
        ("id!(Term);", new),
    ]);
    assert_eq!(broken, [""; 0]);
    assert_eq!(open, ["barque_sample::Literal", "barque_sample::Matched", "barque_sample::Index"]);
}

//! The table of kinds in `docs/reference/kubernetes-api.md` is what the registry says.
//! `BARQUE_UPDATE_DOCS=1` writes it anew.

use std::fmt::Write as _;
use std::path::Path;

use crate::kinds;
use crate::resource::{ALL_METADATA, Registry, Resource};

const BEGIN: &str = "<!-- kinds: begin -->\n";
const END: &str = "<!-- kinds: end -->";

/// Where a kind leaves the common path.
fn deviations(registry: &Registry, row: &Resource) -> String {
    let mut found = Vec::new();
    if row.conversion.is_some() {
        let stored = registry.by_storage(&row.storage).expect("objects are stored in the shape of a row");
        found.push(format!("stored as {}", stored.api_version()));
    }
    let flags = [
        (row.derived.is_some(), "computed when read"),
        (row.deprecation.is_some(), "deprecated"),
        (row.tracks_generation, "has a generation"),
        (row.returns_deleted, "returned when deleted"),
    ];
    found.extend(flags.into_iter().filter(|(holds, _)| *holds).map(|(_, text)| text.to_owned()));
    match row.strategy.status_keeps {
        [] => {}
        all if all == ALL_METADATA => found.push("status keeps metadata".to_owned()),
        some => found.push(format!("status keeps {}", some.join(", "))),
    }
    found.join(", ")
}

fn table() -> String {
    let mut text =
        String::from("| group/version | kind | subresources | field selectors | notes |\n|---|---|---|---|---|\n");
    let registry = kinds::builtin();
    for row in registry.rows() {
        let list = |items: Vec<&str>| items.join(", ");
        writeln!(
            text,
            "| {} | {} | {} | {} | {} |",
            row.api_version(),
            row.kind,
            list(row.subresources.iter().map(|s| s.name.as_ref()).collect()),
            list(row.strategy.field_names.to_vec()),
            deviations(&registry, row),
        )
        .expect("texts can be written to");
    }
    text
}

#[test]
fn the_documented_table_is_the_registry() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/kubernetes-api.md");
    let document = std::fs::read_to_string(&path).expect("the document is there");
    let (before, rest) = document.split_once(BEGIN).expect("the table has a beginning");
    let (found, after) = rest.split_once(END).expect("the table has an end");
    let wanted = table();
    if std::env::var_os("BARQUE_UPDATE_DOCS").is_some() {
        std::fs::write(&path, format!("{before}{BEGIN}{wanted}{END}{after}")).expect("the document can be written");
        return;
    }
    assert_eq!(found, wanted, "write it anew with BARQUE_UPDATE_DOCS=1");
}

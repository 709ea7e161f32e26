//! Reads the output of `nft list table`. Its JSON form is not used: nft 1.0 cannot
//! express the maps' types in it.

use std::collections::BTreeMap;

use super::Ruleset;
use super::nat::AFFINITY;

/// The body of each chain and set, by `(is_chain, name)`.
fn blocks(listing: &str) -> impl Iterator<Item = ((bool, &str), &str)> {
    let content = listing.split_once('\n').map_or("", |(_, content)| content);
    content.split("\n\t}").filter_map(|block| {
        let (head, body) = block.split_once(" {")?;
        let (kind, name) = head.trim().split_once(' ')?;
        Some(((kind == "chain", name), body.trim()))
    })
}

fn elements(body: &str) -> Option<&str> {
    Some(body.split_once("elements = {")?.1.trim_end_matches('}'))
}

/// Whether the table has the ruleset's chains and sets, each with the right number
/// of rules or elements.
pub fn agrees(listing: &str, ruleset: &Ruleset) -> bool {
    let size = |(is_chain, name): (bool, &str), body: &str| match (is_chain, name.starts_with(AFFINITY)) {
        (true, _) => body.lines().count(),
        // Packets fill these.
        (false, true) => 0,
        (false, false) => elements(body).map_or(0, |elements| elements.split(',').count()),
    };
    blocks(listing).map(|(key, body)| (key, size(key, body))).collect::<BTreeMap<_, _>>() == ruleset.sizes()
}

/// Commands that carry session affinity over into a replacement of the table.
pub fn affinity(listing: &str, ruleset: &Ruleset, table: &str) -> String {
    let wanted = ruleset.sizes();
    let kept = blocks(listing).filter(|(key, _)| key.1.starts_with(AFFINITY) && wanted.contains_key(key));
    kept.filter_map(|((_, name), body)| Some(format!("add element inet {table} {name} {{{}}}\n", elements(body)?)))
        .collect()
}

//! What an object counts against the storage quota.
//!
//! Usually that is the length of its JSON. But controllers keep objects decoded, and a
//! list of tiny maps then takes many times its text, so dense JSON counts by its structure.

/// For each map that is not empty: about a third of its decoded size, like the others.
const MAP_BYTES: u64 = 192;
/// On top for each map that is an item of a list: a container, a variable, a toleration.
const LIST_ITEM_BYTES: u64 = 128;
/// For each further member or item.
const SEPARATOR_BYTES: u64 = 12;

/// Whether controllers may keep a resource's objects decoded. Custom resources they do not.
fn is_kept_decoded(resource: &str) -> bool {
    match resource.split_once('.') {
        Some((_, group)) => !group.contains('.') || group.ends_with(".k8s.io"),
        None => !matches!(resource, "configmaps" | "secrets" | "events"),
    }
}

/// The weight of an object's structure in bytes: an estimate from pairs of bytes, without parsing.
pub(crate) fn of_structure(resource: &str, json: &[u8]) -> u64 {
    if !is_kept_decoded(resource) {
        return 0;
    }
    let (mut maps, mut items, mut separators) = (0_u32, 0_u32, 0_u32);
    // Without branches, so that it is vectorized.
    for (&byte, &next) in json.iter().zip(json.get(1..).unwrap_or_default()) {
        let comma = u32::from(byte == b',');
        separators = separators.wrapping_add(comma);
        maps = maps.wrapping_add(u32::from(byte == b'{') & u32::from(next == b'"'));
        items = items.wrapping_add((comma | u32::from(byte == b'[')) & u32::from(next == b'{'));
    }
    u64::from(maps) * MAP_BYTES + u64::from(items) * LIST_ITEM_BYTES + u64::from(separators) * SEPARATOR_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_list_items_and_separators_count() {
        let json = br#"{"a":{"b":{}},"c":[{},{}]}"#;
        assert_eq!(of_structure("pods", json), 2 * MAP_BYTES + 2 * LIST_ITEM_BYTES + 2 * SEPARATOR_BYTES);
        assert_eq!(of_structure("configmaps", json), 0);
        assert_eq!(of_structure("widgets.example.com", json), 0);
    }
}

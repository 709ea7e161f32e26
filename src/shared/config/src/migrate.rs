//! Reads the files, settings and backups that masters of earlier releases wrote.
//!
//! Those have `defaults: N`, which chose a set of default values, and switches for behaviour that is now always on.
//! The cluster's stored settings keep the switches, because masters of 0.6.0 read them.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Once;

use serde_json::{Value, json};

use crate::source::warn;
use crate::tree;

/// Switches whose behaviour is always on. Their sections have no other option.
pub const RETIRED: [&str; 5] =
    ["identities.kubernetes", "releases.strict", "teams.wildcardsOwnNames", "traefik.internalGuards", "traefik.strict"];

/// The options that are off unless they are set, and that a file with `defaults: 2` or more asks for.
pub const IMPLIED: [&str; 2] = ["ingress.enabled", "loadBalancers.enabled"];

/// The sections of [`RETIRED`], some of them twice.
pub(crate) fn retired_sections() -> impl Iterator<Item = &'static str> {
    RETIRED.into_iter().filter_map(|option| Some(option.split_once('.')?.0))
}

pub(crate) fn is_retired_section(name: &str) -> bool {
    retired_sections().any(|section| section == name)
}

/// Drops `defaults` and the [`RETIRED`] keys from a master's document, and sets those of [`IMPLIED`] that it asks for.
///
/// The cluster's settings must be merged into the document first. Otherwise an implied value would override them.
pub fn master(document: &mut Value) {
    static WARNED: [Once; RETIRED.len()] = [const { Once::new() }; RETIRED.len()];
    let Some(own) = document.as_object_mut() else { return };
    for (option, warned) in RETIRED.into_iter().zip(&WARNED) {
        if tree::remove(own, option).as_ref().is_some_and(is_false) {
            let message = format!("{option}=false is ignored: it is always on; remove it, or set it to true");
            warned.call_once(|| warn(Path::new("settings"), message));
        }
    }
    own.retain(|section, value| !(is_retired_section(section) && (value.is_null() || *value == json!({}))));
    // The file reader accepts a quoted number.
    let number = |value: Value| value.as_f64().or_else(|| value.as_str()?.parse().ok());
    if own.remove("defaults").and_then(number).is_some_and(|defaults| defaults >= 2.0) {
        for option in IMPLIED {
            let section = option.split('.').next().and_then(|section| own.get(section));
            let is_malformed = section.is_some_and(|section| !section.is_object() && !section.is_null());
            if !is_malformed && tree::get(own, option).is_none_or(Value::is_null) {
                tree::set(own, option, Value::Bool(true));
            }
        }
    }
}

/// In any spelling that the file reader accepts.
fn is_false(value: &Value) -> bool {
    let is_word = |text: &str| ["false", "no", "n", "off"].iter().any(|word| text.eq_ignore_ascii_case(word));
    value.as_bool() == Some(false) || value.as_str().is_some_and(is_word)
}

/// Adds the flags from which commands of 0.6.0 conclude that the cluster has every default.
pub(crate) fn add_flags(flags: &mut impl Extend<(String, String)>) {
    let all = RETIRED.into_iter().map(|option| (option, "true")).chain([("defaults", "4")]);
    flags.extend(all.map(|(option, value)| (option.to_owned(), value.to_owned())));
}

/// The permission bits of users other than the owner and the group.
const OTHERS: u32 = 0o007;

/// Takes the rights of other users from the data directory. Releases up to 0.2.0 left them, and RocksDB's files
/// have whatever modes the umask leaves.
pub fn close_to_others(data_dir: &Path) -> io::Result<()> {
    let mode = fs::metadata(data_dir)?.permissions().mode();
    if mode & OTHERS == 0 {
        return Ok(());
    }
    fs::set_permissions(data_dir, Permissions::from_mode(mode & !OTHERS))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn yaml<T: serde::de::DeserializeOwned>(text: &str) -> T {
        serde_yaml::from_str(text).unwrap()
    }

    #[test]
    fn retired_keys_are_dropped_and_what_defaults_asked_for_is_kept() {
        let both = "{ingress: {enabled: true}, loadBalancers: {enabled: true}}";
        for (old, new) in [
            ("{}", "{}"),
            ("defaults: 1", "{}"),
            ("defaults: 2", both),
            ("{defaults: '4', ingress: null, loadBalancers: {enabled: null}}", both),
            ("{defaults: 4, ingress: {enabled: false}}", "{ingress: {enabled: false}, loadBalancers: {enabled: true}}"),
            ("{defaults: 4, ingress: false}", "{ingress: false, loadBalancers: {enabled: true}}"),
            ("{traefik: {strict: false, internalGuards: true}, teams: {}, releases: null, id: 1}", "{id: 1}"),
            ("identities: {kubernetes: true, other: 1}", "identities: {other: 1}"),
        ] {
            let mut document: Value = yaml(old);
            master(&mut document);
            assert_eq!(document, yaml::<Value>(new), "{old}");
        }
    }

    #[test]
    fn a_directory_of_any_name_keeps_only_the_rights_of_its_owner_and_group() {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
        close_to_others(dir.path()).unwrap();
        assert_eq!(fs::metadata(dir.path()).unwrap().permissions().mode() & 0o777, 0o750);
    }
}

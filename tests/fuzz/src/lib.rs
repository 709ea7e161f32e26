//! A target for each decoder: any bytes are either understood or refused.
//! What is understood must hold together (what is written can be read again,
//! what was completed needs no completion), and nothing may panic.
//!
//! `make fuzz` drives the targets with libFuzzer; the tests of this crate run
//! them over the corpora in `corpus/`, so that what was found once stays
//! found. A target is a row in [`TARGETS`].
#![allow(clippy::expect_used, clippy::unwrap_used, reason = "a failing target is the purpose of a target")]

mod large;
mod objects;
mod stored;
mod targets;

use targets::{api, cel, compose, http, images, peers, store};

/// A target: its name, which is that of its corpus, and what it does.
pub type Target = (&'static str, fn(&[u8]));

/// All targets.
pub const TARGETS: &[Target] = &[
    ("address", http::address),
    ("agent_message", peers::agent_message),
    ("apply", api::apply),
    ("audit_policy", http::audit_policy),
    ("backup", store::backup),
    ("cel", cel::expression),
    ("compose", compose::project),
    ("continue_token", http::continue_token),
    ("crd", api::definition),
    ("delete_options", http::delete_options),
    ("entry", store::entry),
    ("envelope", store::envelope),
    ("json", api::json),
    ("jsonpath", api::jsonpath),
    ("key_ring", store::key_ring),
    ("kinds", objects::kinds),
    ("large", large::body),
    ("media_types", http::media_types),
    ("patch", api::patch),
    ("peer_message", peers::peer_message),
    ("pem", http::pem),
    ("protobuf", http::protobuf),
    ("protobuf_kinds", objects::protobuf_kinds),
    ("quantity", api::quantity),
    ("saved_image", images::saved),
    ("schedule", api::schedule),
    ("sealed_backup", store::sealed_backup),
    ("selector", api::selector),
    ("snapshot", peers::snapshot),
    ("spdy", http::spdy),
    ("stored", stored::object),
    ("time", cel::time),
    ("token", http::token),
    ("token_file", http::token_file),
    ("transaction", store::transaction),
    ("websocket", http::websocket),
    ("yaml", api::yaml),
];

/// The target of a name.
#[must_use]
pub fn target(name: &str) -> Option<fn(&[u8])> {
    TARGETS.iter().find(|(known, _)| *known == name).map(|(_, run)| *run)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::{Path, PathBuf};

    use super::*;

    fn corpora() -> Vec<PathBuf> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus");
        std::fs::read_dir(root).unwrap().map(|entry| entry.unwrap().path()).collect()
    }

    /// Keeps out what was found once.
    #[test]
    fn corpora_are_digested() {
        for corpus in corpora() {
            let name = corpus.file_name().unwrap().to_string_lossy().into_owned();
            let run = target(&name).unwrap_or_else(|| panic!("corpus/{name} belongs to no target"));
            let mut inputs = 0;
            for entry in std::fs::read_dir(&corpus).unwrap() {
                let bytes = std::fs::read(entry.unwrap().path()).unwrap();
                run(&bytes);
                // And what a broken connection leaves of it.
                run(&bytes[..bytes.len() / 2]);
                inputs += 1;
            }
            assert!(inputs > 0, "corpus/{name} is empty");
        }
    }

    /// Keeps out targets that start from nothing.
    #[test]
    fn every_target_has_a_corpus() {
        let corpora: BTreeSet<String> =
            corpora().iter().map(|path| path.file_name().unwrap().to_string_lossy().into_owned()).collect();
        let missing: Vec<_> = TARGETS.iter().filter(|(name, _)| !corpora.contains(*name)).collect();
        assert!(missing.is_empty(), "without a corpus: {missing:?}");
    }

    #[test]
    fn names_are_sorted_and_unique() {
        let names: Vec<_> = TARGETS.iter().map(|(name, _)| *name).collect();
        let sorted: Vec<_> = names.iter().collect::<BTreeSet<_>>().into_iter().collect();
        assert_eq!(names.iter().collect::<Vec<_>>(), sorted);
    }
}

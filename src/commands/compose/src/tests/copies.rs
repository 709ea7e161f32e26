//! Claims that get a project's earlier data, at the first apply and at later ones.

use serde_json::{Value, json};

use super::Memory;
use crate::pins::anchor_name;
use crate::{COPIED, Classes, Conversion, Error, Existing, Input, Options, Origin, Volumes};

/// The claim of `./data`.
const DATA: &str = "data-3a6eb0790f";
const WRITER_AND_READER: &str = "a: {image: i, volumes: ['./data:/a']}, web: {image: i, volumes: ['./data:/b:ro']}";

fn convert(services: &str, claims: &[Value], waived: &[&str], moves_in: bool) -> Result<(Conversion, Volumes), Error> {
    let volumes = "{v: {x-size: 2g}, w: {name: own}, x: {external: true}}";
    let text = format!("{{services: {{{services}}}, volumes: {volumes}}}");
    let sources = vec![("compose.yaml".to_owned(), text)];
    let input = Input { sources, directory_name: "My.Shop".to_owned(), ..Input::default() };
    let files = Memory(&[("./data/rows", "1"), ("./data/sub/rows", "2")]);
    let waived = waived.iter().map(|key| (*key).to_owned()).collect();
    let (existing, classes) = (Existing::of(claims, &[], &[]), Classes::of(claims, &[]));
    let options = Options { existing, classes, waived, copies_directories: true, moves_in, ..Options::default() };
    Ok((crate::convert(&input, &files, &options)?, crate::volumes(&input, &files, &options)?))
}

fn copied(name: &str) -> Value {
    let spec = json!({"resources": {"requests": {"storage": "7Gi"}}});
    json!({"metadata": {"name": name, "annotations": {COPIED: "true"}}, "spec": spec})
}

#[test]
fn a_reader_shares_the_claim_only_if_that_has_the_files() {
    let earlier = json!({"metadata": {"name": DATA}});
    for (claims, waived, is_copied, is_shared) in [
        (vec![], vec![], true, true),
        (vec![copied(DATA)], vec![], false, true),
        (vec![earlier], vec![], false, false),
        (vec![], vec!["services.a.volumes[0]"], false, false),
    ] {
        let (converted, volumes) = convert(WRITER_AND_READER, &claims, &waived, false).unwrap();
        let has_claim = converted.template()["spec"]["volumes"][0]["persistentVolumeClaim"].is_object();
        assert_eq!((volumes.claims.contains_key(DATA), has_claim), (is_copied, is_shared), "{claims:?} {waived:?}");
    }
}

#[test]
fn a_later_apply_keeps_the_size_and_the_annotation() {
    let (converted, _) = convert(WRITER_AND_READER, &[copied(DATA)], &[], false).unwrap();
    let claim = converted.find("PersistentVolumeClaim", DATA);
    assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "7Gi");
    assert_eq!(claim["metadata"]["annotations"][COPIED], "true");
}

#[test]
fn a_global_service_has_no_claim_to_copy_into() {
    let services = "web: {image: i, volumes: ['./data:/a'], deploy: {mode: global}}";
    assert!(convert(services, &[], &[], false).unwrap_err().message.contains("are not copied"));
}

#[test]
fn nested_directories_are_told_to_be_apart() {
    let (converted, _) = convert("web: {image: i, volumes: ['./data:/a', './data/sub:/b']}", &[], &[], false).unwrap();
    assert_eq!(converted.warnings.iter().filter(|warning| warning.message.contains("its own copy")).count(), 1);
}

#[test]
fn volumes_have_the_names_that_compose_gives_them() {
    let (_, volumes) = convert("web: {image: i, volumes: ['v:/v', 'w:/w', 'x:/x']}", &[], &[], false).unwrap();
    let found = ["v", "own", "x"].map(|claim| (volumes.claims[claim].origin.clone(), volumes.claims[claim].has_size));
    let [v, w, x] = ["myshop_v", "own", "x"].map(str::to_owned);
    assert_eq!(found, [(Origin::Named(v), true), (Origin::Named(w), false), (Origin::External(x), false)]);
}

#[test]
fn a_service_that_was_moved_in_stays_with_a_path_that_it_only_reads() {
    let is_tied = |claims: &[Value], moves_in| {
        let (_, volumes) = convert("web: {image: i, volumes: ['/srv/www:/www:ro']}", claims, &[], moves_in).unwrap();
        !volumes.host_paths.is_empty()
    };
    let anchor = copied(&anchor_name("/srv/www"));
    assert_eq!([is_tied(&[], false), is_tied(&[], true), is_tied(&[anchor], false)], [false, true, true]);
}

//! Keys that the specification does not have.

use super::{Memory, run, web};
use crate::{Conversion, Error, Images, Input, Options, convert};

fn apply(text: &str, live: Option<&Conversion>, waived: &[&str]) -> Result<Conversion, Error> {
    let sources = vec![("compose.yaml".to_owned(), text.to_owned())];
    let input = Input { sources, directory_name: "My_Shop".to_owned(), ..Input::default() };
    let waived = waived.iter().map(|key| (*key).to_owned()).collect();
    let images = live.map_or_else(Images::default, |live| Images::of(&live.objects, &[], &[]));
    let options = Options { waived, images, checks_keys: true, records_keys: true, ..Options::default() };
    let files = Memory(&[("./other.yaml", "{services: {db: {image: i}}, volume: {a: }}")]);
    convert(&input, &files, &options)
}

#[test]
fn an_unknown_key_is_refused_at_every_level() {
    for (text, key, nearest) in [
        (web("volume: ['data:/data']"), "services.web.volume", "volumes"),
        (web("restrat: null"), "services.web.restrat", "restart"),
        (web("profiles: [unused], volume: []"), "services.web.volume", "volumes"),
        (web("ports: [{target: 80, publish: 80}]"), "services.web.ports[0].publish", "published"),
        (web("deploy: {resources: {limit: {cpus: 1}}}"), "services.web.deploy.resources.limit", "limits"),
        (web("ulimits: {nofile: {sofft: 1}}"), "services.web.ulimits.nofile.sofft", "soft"),
        (web("") + "volumes: {data: {extrenal: true}}", "volumes.data.extrenal", "external"),
        (web("") + "network: {a: }", "network", "networks"),
        (web("") + "include: [other.yaml]", "volume", "volumes"),
        ("services: {a: {image: i}, b: {extends: {service: a, fil: c}}}".to_owned(), "services.b.extends.fil", "file"),
    ] {
        let error = apply(&text, None, &[]).unwrap_err();
        assert_eq!(error.location, key, "{error}");
        assert!(error.message.contains(&format!("did you mean `{nearest}`?")), "{error}");
        assert!(apply(&text, None, &[key]).unwrap().warnings.iter().any(|it| it.key == key), "{key}");
    }
}

#[test]
fn extensions_older_keys_and_the_users_own_names_are_valid() {
    let keys = "x-a: {b: c}, cpu_shares: 2, environment: {volume: a}, logging: {options: {any: a}, x-b: c}";
    apply(&(web(keys) + "version: '2.4'\nx-common: {any: a}"), None, &[]).unwrap();
}

#[test]
fn only_a_key_that_was_waived_before_is_a_warning() {
    let typo = web("volume: []");
    let (unrecorded, waived) = (run(&[&typo], &[]).unwrap(), apply(&typo, None, &["volume"]).unwrap());
    assert!(apply(&typo, Some(&waived), &[]).unwrap().warned().contains(&"volume"));
    apply("services: {web: {image: i}, db: {image: i, volume: []}}", Some(&waived), &[]).unwrap_err();
    apply(&web("volume: [], port: []"), Some(&waived), &[]).unwrap_err();
    for live in [unrecorded, apply(&web(""), None, &[]).unwrap()] {
        assert_eq!(apply(&typo, Some(&live), &[]).unwrap_err().location, "services.web.volume");
    }
}

#[test]
fn an_empty_record_of_keys_changes_no_workload() {
    let text = web("restart: always");
    let unrecorded = run(&[&text], &[]).unwrap();
    assert_eq!(apply(&text, Some(&unrecorded), &[]).unwrap().objects, unrecorded.objects);
    let with_init = apply(&web("restart: always, init: true"), Some(&unrecorded), &[]).unwrap();
    assert_eq!(with_init.find("Deployment", "web")["metadata"]["annotations"][crate::images::UNKNOWN_KEYS], "[]");
}

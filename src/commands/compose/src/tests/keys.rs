//! Keys that the specification does not have, and keys that 0.5.0 dropped.

use barque_api::compose::{HOST_GATEWAY, INIT};

use super::{Memory, run, web};
use crate::{Choices, Converted, Error, Images, Input, Options, convert_with_choices};

fn apply(text: &str, live: Option<&Converted>, waived: &[&str]) -> Result<Converted, Error> {
    let sources = vec![("compose.yaml".to_owned(), text.to_owned())];
    let input = Input { sources, directory_name: "My_Shop".to_owned(), ..Input::default() };
    let options = Options { waived: waived.iter().map(|key| (*key).to_owned()).collect(), ..Options::default() };
    let images = live.map_or_else(Images::default, |live| Images::of(&live.objects, &[], &[]));
    let choices = Choices { checks_keys: true, records_keys: true, ..Choices::default() };
    let files = Memory(&[("./other.yaml", "{services: {db: {image: i}}, volume: {a: }}")]);
    Ok(convert_with_choices(&input, &files, &options, &images, &choices)?.converted)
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
fn only_a_key_that_the_project_may_run_with_is_a_warning() {
    let typo = web("volume: []");
    let (old, waived) = (run(&[&typo], &[]).unwrap(), apply(&typo, None, &["volume"]).unwrap());
    for live in [&old, &waived] {
        assert!(apply(&typo, Some(live), &[]).unwrap().warned().contains(&"volume"));
        apply("services: {web: {image: i}, db: {image: i, volume: []}}", Some(live), &[]).unwrap_err();
    }
    assert_eq!(apply(&typo, Some(&old), &[]).unwrap().objects, old.objects);
    apply(&web("volume: [], port: []"), Some(&waived), &[]).unwrap_err();
    apply(&typo, Some(&apply(&web(""), None, &[]).unwrap()), &[]).unwrap_err();
}

#[test]
fn a_key_is_new_if_the_service_runs_with_its_right_spelling() {
    for (right, wrong) in [
        ("volumes: ['data:/data']", "volume: ['data:/data']"),
        ("volumes: ['data:/data', '/cache']", "volume: ['data:/data', '/cache']"),
        ("restart: always", "restrat: always"),
        ("command: [a, b]", "comand: [a, b]"),
        ("deploy: {resources: {limits: {cpus: 1}}}", "deploy: {resources: {limit: {cpus: 1}}}"),
    ] {
        let [right, wrong] = [right, wrong].map(|keys| web(keys) + "volumes: {data: }");
        let [with_right, with_wrong] = [&right, &wrong].map(|text| run(&[text.as_str()], &[]).unwrap());
        for text in [wrong.clone(), wrong.replace("image: i", "image: j, working_dir: /w")] {
            let error = apply(&text, Some(&with_right), &[]).unwrap_err();
            assert!(error.message.contains("did you mean"), "{error}");
            apply(&text, Some(&with_wrong), &[]).unwrap();
        }
    }
}

#[test]
fn init_and_host_gateway_restart_no_service_unasked() {
    let keys = "init: true, extra_hosts: ['Host.Docker.Internal:host-gateway', 'a=192.0.2.1']";
    let has_both = |converted: &Converted| {
        let notes = &converted.template()["metadata"]["annotations"];
        notes[INIT] == "web" && notes[HOST_GATEWAY] == "host.docker.internal"
    };
    let old = run(&[&web(keys)], &[]).unwrap();
    let held = apply(&web(keys), Some(&old), &[]).unwrap();
    assert_eq!(held.objects, old.objects);
    assert_eq!(held.warnings.iter().filter(|it| it.message.contains("x-may-restart")).count(), 2);
    for (text, live) in [
        (web(keys), None),
        (web(keys).replace("image: i", "image: j"), Some(&old)),
        (web(&format!("{keys}, x-may-restart: true")), Some(&old)),
    ] {
        let new = apply(&text, live, &[]).unwrap();
        assert!(has_both(&new) && has_both(&apply(&web(keys), Some(&new), &[]).unwrap()), "{text}");
    }
}

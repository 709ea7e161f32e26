//! Tests of the file reader on an agent's options.

use barque_config::{ConfigError, Source};
use barque_process::errors::chain;
use serde_json::Value;

use crate::Options;

fn source(text: &str, sets: &str) -> Result<Source, ConfigError> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    Source::read(file.path(), &sets.split_terminator(',').map(str::to_owned).collect::<Vec<_>>())
}

fn agent(text: &str, sets: &str) -> Result<Value, String> {
    let parsed = source(text, sets).and_then(|source| Options::load(source, |_| Ok(())));
    parsed.map(|config| config.document()).map_err(|error| chain(&error))
}

#[test]
fn other_spellings_give_the_clean_result() {
    for (text, sets, clean) in [
        ("\u{feff}---\r\nmaxPods:\t5\r\n---\r\n# end\r\n", "", "maxPods: 5"),
        ("labels:\nzones:\ntls:\nlog:\nruntime:\n  docker:\n", "", "{}"),
        ("# nothing\n", "", "{}"),
        ("reservedCpu: 0.5\nreservedMemory: 1", "", "{reservedCpu: '0.5', reservedMemory: '1'}"),
        ("labels: {a: true, a.b/c: 1.10, d: , e: no}", "", "labels: {a: 'true', a.b/c: '1.10', d: '', e: 'no'}"),
        (
            "maxPods: '5'\nreservedPids: 1_000\nlog: {json: yes}",
            "",
            "{maxPods: 5, reservedPids: 1000, log: {json: true}}",
        ),
        ("maxPods: 5.0\nzones: [1, 2]", "", "{maxPods: 5, zones: ['1', '2']}"),
        ("runtime: simulated", "", "runtime: {simulated: {}}"),
        ("labels: {<<: {a: b, c: d}, c: &x e, f: *x}", "", "labels: {a: b, c: e, f: e}"),
        ("labels: {a: b}\nlabels: {c: d}\nlabels:\n", "", "labels: {a: b, c: d}"),
        ("masters: ['https://a:1/']", "", "masters: ['a:1']"),
        ("", "docker.seccompDefault=true", "runtime: {docker: {seccompDefault: true}}"),
        ("", "simulated.cpu=4", "runtime: {simulated: {cpu: '4'}}"),
        ("", "masters=[a:1,b:2],labels.a.io/b=1", "{masters: ['a:1', 'b:2'], labels: {a.io/b: '1'}}"),
        ("", "logsListen=[::]:1,log.level='a,b=c'", "{logsListen: '[::]:1', log: {level: 'a,b=c'}}"),
    ] {
        let clean = Options::parse(serde_yaml::from_str(clean).unwrap()).unwrap();
        assert_eq!(agent(text, sets), Ok(clean.document()), "{text} {sets}");
    }
}

#[test]
fn errors_name_line_option_and_form() {
    for (text, sets, expected) in [
        ("\nmaxPods: 5.000", "", "line 2: option maxPods: expected a whole number"),
        ("maxPods:", "", "line 1: option maxPods: has no value"),
        ("log:\n  json: maybe", "", "line 2: option log.json: expected true or false"),
        ("zones:\n- a\n- [b]", "", "line 3: option zones[1]: expected text"),
        ("\nmax_pods: 1", "", "line 2: option max_pods: unknown field `max_pods`; did you mean `maxPods`?"),
        ("maxPods: 1\n---\nzones: []", "", "line 3: a second document"),
        ("\na: b: c", "", "line 2: "),
        ("", "fenceAfterSeconds=5s", "--set: fenceAfterSeconds=5s: expected a whole number of seconds"),
    ] {
        let error = agent(text, sets).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

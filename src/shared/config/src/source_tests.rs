//! Tests of the file reader on a master's configuration.

use barque_process::errors::chain;

use crate::{ServerConfig, Source};

const MACHINE: &str = "id: 1\nname: m\ndataDir: /d\napi: {listen: '0.0.0.0:1'}\ncluster: {listen: '0.0.0.0:2'}\n\
                       tls: {ca: a, certificate: b, key: c}\n";

fn read(text: &str, sets: &str, strict: bool) -> Result<ServerConfig, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), format!("{text}\n{MACHINE}")).unwrap();
    let sets: Vec<String> = sets.split_terminator(',').map(str::to_owned).collect();
    let source = Source::read(file.path(), &sets).unwrap();
    source.strict(strict).parse_with(ServerConfig::parse).map_err(|error| chain(&error))
}

#[test]
fn of_conflicting_values_the_later_counts_and_a_check_fails() {
    let text = "log:\n  level: a\nlog:\n  level: b";
    assert_eq!(read(text, "", false).unwrap().log.level, "b");
    let error = read(text, "", true).unwrap_err();
    assert!(error.contains("option log.level has different values on line 2 and line 4"), "{error}");
}

#[test]
fn a_mistake_in_a_repeated_block_is_refused_with_its_line() {
    let error = read("log:\n  colour: a\nlog:\n  level: b", "", false).unwrap_err();
    assert!(error.contains("line 2: option log.colour: unknown field"), "{error}");
}

#[test]
fn an_override_replaces_an_option_under_either_name() {
    for text in ["", "duties: ['*']", "controllers: ['*']"] {
        for sets in ["duties=[job]", "controllers=[job]", "duties=[scheduler],controllers=[job]"] {
            assert_eq!(read(text, sets, false).unwrap().duties, ["job"], "{text} {sets}");
        }
    }
}

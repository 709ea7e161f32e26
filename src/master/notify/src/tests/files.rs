//! Good and bad receivers files.

use super::*;

#[test]
fn the_sample_is_valid_and_filters() {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../cluster-configs/monitoring/receivers.yaml");
    let receivers = Receivers::read(&sample, None).unwrap();
    assert_eq!((receivers.cluster(), receivers.has_heartbeat()), (Some("production"), true));
    let takers = |severity, is_application| -> Vec<&str> {
        receivers.all().iter().filter(|it| it.wants(severity, is_application)).map(|it| it.name()).collect()
    };
    assert_eq!(takers(Severity::Critical, false), ["pager", "chat", "phone", "ops"]);
    assert_eq!(takers(Severity::Warning, false), ["chat", "phone", "ops"]);
    assert_eq!(takers(Severity::Info, false), ["chat", "ops"]);
    assert_eq!(takers(Severity::Critical, true), ["chat"]);
}

#[test]
fn a_bad_file_is_refused_with_its_line_and_without_its_secrets() {
    const GOOD: &str = "- {name: a, text: {url: 'https://a.test/SECRET'}}\n";
    for (fields, expected) in [
        ("name: a", "same name"),
        ("name: 'https://SECRET'", "letters, digits"),
        ("name: b", "exactly one of"),
        ("name: b, text: {url: SECRET}, slack: {url: SECRET}", "exactly one of"),
        ("name: b, minSeverity: SECRET", "unknown value, expected one of `info`"),
        ("name: b, grouped: true, text: {url: 'https://a.test/SECRET'}", "only a `webhook`"),
        ("name: b, webhok: {}", "unknown key; did you mean `webhook`?"),
        ("name: b, slack: 'https://a.test/SECRET'", "`name: value` pairs"),
        ("name: b, slack: {url:https://a.test/SECRET}", "unknown key"),
        ("name: b, slack: {url: 'ftp://a.test/SECRET'}", "slack.url: expected a valid URL"),
        ("name: b, slack: {url: *SECRET }", "anchor"),
        ("name: b, webhook: {url: 'http://u:SECRET@a.test/api/v2/alerts/'}", "Alertmanager's own API"),
        ("name: b, text: {url: 'http://a.test', bearerToken: \"SECRET\\n\"}", "line breaks"),
        ("name: b, text: {url: 'http://u:SECRET@a.test', bearerToken: SECRET}", "cannot be combined"),
        ("name: b, email: {server: 'u:SECRET@a.test:25', from: a@a.test, to: []}", "HOST:PORT"),
        ("name: b, email: {server: 'a.test:25', from: a@a.test, to: []}", "1 to 20"),
        ("name: b, email: {server: 'a.test:25', from: a@a.test, to: [SECRET]}", "to[0]: expected one mail"),
        ("name: b, email: {server: 'a.test:25', from: a@a.test, to: [b@a.test], password: SECRET}", "set both"),
        ("name: b, email: {server: 'a.test:25', from: a@a.test, to: [b@a.test], password: x, tls: none}", "loopback"),
    ] {
        let error = read(&format!("receivers:\n{GOOD}- {{{fields}}}"), None).err().unwrap().to_string();
        assert!(error.contains("line 3") && error.contains(expected) && !error.contains("SECRET"), "{fields}: {error}");
    }
    let nine = format!("receivers:\n{}", GOOD.repeat(9));
    for (yaml, expected) in [("", "neither"), ("heartbeat: SECRET", "valid URL"), (nine.as_str(), "at most 8")] {
        let error = read(yaml, None).err().unwrap().to_string();
        assert!(error.contains(expected) && !error.contains("SECRET"), "{yaml}: {error}");
    }
}

//! Prometheus' text format 0.0.4. `prometheus-client` writes neither that nor sample
//! timestamps, from which metrics-server computes rates.

use std::fmt::Write as _;

use barque_model::k8s_openapi::jiff::Timestamp;

/// A metric's name and help text.
pub(crate) type Family = (&'static str, &'static str);

/// Escapes and joins labels.
pub(crate) fn labels(pairs: &[(&str, &str)]) -> String {
    let escape = |value: &str| value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    pairs.iter().map(|(name, value)| format!("{name}=\"{}\"", escape(value))).collect::<Vec<_>>().join(",")
}

/// A response body. A family's samples must be added one after another.
#[derive(Default)]
pub(crate) struct Page {
    pub text: String,
    family: &'static str,
    timestamp: String,
}

impl Page {
    /// A page whose samples carry a timestamp.
    pub fn at(time: Timestamp) -> Self {
        Self { timestamp: format!(" {}", time.as_millisecond()), ..Self::default() }
    }

    /// Adds a sample, if it is known. As the name says, it is a counter (`_total`), or
    /// given in nanoseconds and shown in seconds (`_seconds_total`).
    pub fn add(&mut self, family: Family, labels: &[&str], value: impl Into<Option<u64>>) {
        let (Some(value), (name, _)) = (value.into(), family) else { return };
        self.header(family, if name.ends_with("_total") { "counter" } else { "gauge" });
        if name.ends_with("_seconds_total") {
            self.line(name, labels, value as f64 / 1e9);
        } else {
            self.line(name, labels, value);
        }
    }

    pub fn header(&mut self, (name, help): Family, kind: &str) {
        if std::mem::replace(&mut self.family, name) != name {
            self.text.push_str(&format!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
        }
    }

    pub fn line(&mut self, name: &str, labels: &[&str], value: impl std::fmt::Display) {
        self.text.push_str(name);
        let mut close = "";
        for part in labels.iter().filter(|part| !part.is_empty()) {
            self.text.push(if close.is_empty() { '{' } else { ',' });
            self.text.push_str(part);
            close = "}";
        }
        writeln!(self.text, "{close} {value}{}", self.timestamp).expect("a String takes any text");
    }
}

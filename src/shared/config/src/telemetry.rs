//! `log` and `tracing`: log output and request traces.

use serde::{Deserialize, Serialize};

/// Log output.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct LogConfig {
    /// A `tracing` filter, as in `info` or `info,barque_raft=debug`.
    pub level: String,
    /// One JSON object a line instead of text.
    pub json: bool,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { level: "info,openraft=error,h2=warn".to_owned(), json: false }
    }
}

/// Traces of requests, for an OpenTelemetry collector.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct TracingConfig {
    /// Where spans are sent (OTLP over HTTP, JSON), as in
    /// `http://collector:4318/v1/traces`; without it none are recorded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// Share of the requests without a `traceparent` that begin a trace;
    /// others are recorded as their header says.
    pub sample_ratio: f64,
}

impl Default for TracingConfig {
    fn default() -> Self {
        Self { endpoint: None, sample_ratio: 0.01 }
    }
}

//! What the container that failed a revision has printed. The revision keeps it, because a rollback deletes the Pod.

use serde::{Deserialize, Serialize};

const MAX_LOG_BYTES: usize = 4_096;
/// Of every other field.
const MAX_MESSAGE_BYTES: usize = 1_024;

/// Only for those who may read the log of this Pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct FailureOutput {
    /// Of the Pod, which need not be the release's.
    pub namespace: String,
    /// The Pod's name.
    pub pod: String,
    /// The container's name.
    pub container: String,
    /// The end of its log.
    pub log: String,
    /// Why the log is missing or incomplete.
    pub log_error: Option<String>,
    /// The message of its last failed probe.
    pub probe: Option<String>,
}

impl FailureOutput {
    /// How many of a log's last lines to request.
    pub const LOG_LINES: i64 = 30;

    /// Adds a chunk to the end of a log that is being read. `limitBytes` would keep the beginning, and one line can be
    /// of any length.
    pub fn keep_end(end: &mut Vec<u8>, chunk: &[u8]) {
        end.extend_from_slice(chunk);
        let excess = end.len().saturating_sub(MAX_LOG_BYTES);
        end.drain(..excess);
    }

    /// As a revision may store it: [`printable`], and of limited size.
    pub fn bounded(&self) -> Self {
        let start = |text: &str| printable(&text[..text.floor_char_boundary(MAX_MESSAGE_BYTES)]);
        let log = printable(&self.log);
        Self {
            namespace: start(&self.namespace),
            pod: start(&self.pod),
            container: start(&self.container),
            log: log[log.ceil_char_boundary(log.len().saturating_sub(MAX_LOG_BYTES))..].to_owned(),
            log_error: self.log_error.as_deref().map(start),
            probe: self.probe.as_deref().map(start),
        }
    }

    /// For a terminal. Each line of the container's has a prefix, so that it cannot pass for the command's own.
    pub fn lines(&self) -> Vec<String> {
        let subject = format!("Pod {}, container {}", self.pod, self.container);
        let quoted = |text: &str| text.trim_end().lines().map(|line| format!("  | {line}")).collect::<Vec<_>>();
        let mut lines = Vec::new();
        if !self.log.trim().is_empty() {
            lines.push(format!("End of the log of {subject}:"));
            lines.extend(quoted(&self.log));
        } else if self.log_error.is_none() {
            lines.push(format!("The log of {subject} is empty."));
        }
        lines.extend(self.log_error.iter().map(|why| format!("The log of {subject} could not be read: {why}")));
        if let Some(probe) = &self.probe {
            lines.push(format!("Last failed health check of {subject}:"));
            lines.extend(quoted(probe));
        }
        lines.iter().map(|line| printable(line).replace('\n', " ")).collect()
    }
}

/// Text without colours. Other characters that steer a terminal or reorder text become spaces, except for newlines.
pub fn printable(text: &str) -> String {
    let steers = |character: char| {
        (character.is_control() && character != '\n')
            || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    let mut parts = text.split("\u{1b}[");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let after_parameters = part.trim_start_matches(|it: char| it.is_ascii_digit() || it == ';');
        plain.push_str(after_parameters.strip_prefix(|it: char| it.is_ascii_alphabetic()).unwrap_or(part));
    }
    plain.replace("\r\n", "\n").replace(steers, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_stays_text() {
        let output = FailureOutput {
            pod: "web-1".to_owned(),
            container: "web".to_owned(),
            log: "\u{1b}[1;31mError\u{1b}[0m\r\n\u{1b}]0;title\u{7}a\rb\u{9b}c\u{202e}d\n".to_owned(),
            probe: Some("Readiness probe failed: 503".to_owned()),
            ..FailureOutput::default()
        };
        let expected = [
            "End of the log of Pod web-1, container web:",
            "  | Error",
            "  |  ]0;title a b c d",
            "Last failed health check of Pod web-1, container web:",
            "  | Readiness probe failed: 503",
        ];
        assert_eq!(output.lines(), expected);
    }

    #[test]
    fn the_end_of_a_long_log_is_kept_although_invalid_bytes_grow() {
        let mut end = Vec::new();
        FailureOutput::keep_end(&mut end, &vec![0xff_u8; 3 * MAX_LOG_BYTES]);
        FailureOutput::keep_end(&mut end, b"the cause\n");
        assert_eq!(end.len(), MAX_LOG_BYTES);
        let log = String::from_utf8_lossy(&end).into_owned();
        let kept = FailureOutput { pod: log.clone(), log, ..FailureOutput::default() }.bounded();
        assert!(kept.log.len() <= MAX_LOG_BYTES && kept.log.ends_with("the cause\n"), "{}", kept.log);
        assert!(kept.pod.len() <= MAX_MESSAGE_BYTES);
    }

    #[test]
    fn an_unread_log_is_not_empty() {
        let mut output = FailureOutput { pod: "p".to_owned(), container: "c".to_owned(), ..FailureOutput::default() };
        assert_eq!(output.lines(), ["The log of Pod p, container c is empty."]);
        output.log_error = Some("no\nnode".to_owned());
        assert_eq!(output.lines(), ["The log of Pod p, container c could not be read: no node"]);
    }
}

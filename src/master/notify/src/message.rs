//! What one notification says, in any format.

use std::cmp::Reverse;

use barque_admin::findings::Finding;
use barque_api::k8s_openapi::jiff::Timestamp;

/// The state of a group of findings, and what changed since the previous message.
#[derive(Debug, Clone, Default)]
pub struct Message {
    /// The cluster's name.
    pub cluster: String,
    /// Part of a webhook's `groupKey`.
    pub group: String,
    /// Set if the message has one finding, which is a webhook's group by itself: how often it has got worse.
    pub escalation: Option<u32>,
    /// Not sent before.
    pub opened: Vec<Finding>,
    /// Sent before. Texts only count them.
    pub ongoing: Vec<Finding>,
    /// With their ends. They may never have been sent as opened.
    pub resolved: Vec<(Finding, Timestamp)>,
}

impl Message {
    /// The opened findings, then the resolved ones with their ends; each worst first.
    pub(crate) fn changes(&self) -> Vec<(&Finding, Option<Timestamp>)> {
        let mut all: Vec<_> = self.opened.iter().map(|finding| (finding, None)).collect();
        all.extend(self.resolved.iter().map(|(finding, end)| (finding, Some(*end))));
        all.sort_by_key(|(finding, end)| (end.is_some(), Reverse(finding.severity)));
        all
    }
}

/// One line of at most `max_bytes` and an ellipsis, without characters that reorder text.
pub(crate) fn line(text: &str, max_bytes: usize) -> String {
    let is_control = |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let ellipsis = if text.len() > max_bytes { "..." } else { "" };
    text[..text.floor_char_boundary(max_bytes)].replace(is_control, " ") + ellipsis
}

//! Messages for people. Users write parts of a finding, so nothing in one may act as markup or as a header.

use barque_admin::findings::Severity;
use barque_api::world::format_time;

use crate::message::{Message, line};

/// ntfy turns 4,096 bytes into an attachment.
pub const PUSH_BYTES: usize = 3900;
pub const MAIL_BYTES: usize = 64 << 10;
/// Discord takes 2,000 characters, with the title and the counts.
const CHAT_BYTES: usize = 1700;
/// Three of these fit into each limit, so the worst finding is always shown.
const FIELD_BYTES: usize = 500;
const NAME_BYTES: usize = 63;

/// As in `Barque production: CRITICAL MasterDown and 2 more`. It is safe in any header.
pub fn title(message: &Message) -> String {
    let what = match message.changes().first() {
        Some((worst, end)) => {
            let (state, count) = match end {
                None => (worst.severity.to_string().to_uppercase(), message.opened.len()),
                Some(_) => ("RESOLVED".to_owned(), message.resolved.len()),
            };
            let more = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
            format!("{state} {}{more}", line(&worst.code, NAME_BYTES))
        }
        None => format!("{} still open", message.ongoing.len()),
    };
    let title = format!("Barque {}: {what}", line(&message.cluster, NAME_BYTES));
    title.replace(|c: char| !c.is_ascii_alphanumeric() && !" :._".contains(c), "-")
}

/// ntfy's priority. Good news wakes nobody.
pub fn priority(message: &Message) -> &'static str {
    match message.opened.iter().map(|finding| finding.severity).max() {
        Some(Severity::Critical) => "urgent",
        Some(Severity::Info) | None => "low",
        Some(_) => "default",
    }
}

/// The changes that fit into `max_bytes`, and counts of the rest.
pub fn plain(message: &Message, max_bytes: usize) -> String {
    body(message, max_bytes, str::to_owned)
}

/// A code block is literal in Slack, Mattermost and Discord alike. Zero-width spaces break mentions and links.
pub fn chat(message: &Message) -> String {
    const ESCAPES: [(&str, &str); 6] =
        [("&", "&amp;"), ("<", "&lt;"), (">", "&gt;"), ("`", "'"), ("@", "@\u{200b}"), ("://", ":\u{200b}//")];
    let escape = |text: &str| ESCAPES.into_iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to));
    format!("{}\n```\n{}\n```", title(message), body(message, CHAT_BYTES, escape))
}

fn body(message: &Message, max_bytes: usize, escape: fn(&str) -> String) -> String {
    let field = |label: &str, text: &str| {
        if text.is_empty() { String::new() } else { format!("{label}: {}\n", line(&escape(text), FIELD_BYTES)) }
    };
    let (changes, mut body) = (message.changes(), String::new());
    for (index, (finding, end)) in changes.iter().enumerate() {
        let (state, last) = match end {
            None => (finding.severity.to_string().to_uppercase(), field("Remedy", &finding.remedy)),
            Some(end) => (format!("RESOLVED ({})", finding.severity), field("Until", &format_time(*end))),
        };
        let since = field("Since", finding.since.as_deref().unwrap_or_default());
        let impact = field(if end.is_some() { "Impact was" } else { "Impact" }, &finding.impact);
        let entry = format!("{}{impact}{since}{last}\n", field(&state, &finding.problem));
        if body.len() + entry.len() > max_bytes {
            body.push_str(&format!("... and {} more: see barque cluster timeline\n", changes.len() - index));
            break;
        }
        body.push_str(&entry);
    }
    if !message.ongoing.is_empty() {
        body.push_str(&format!("{} still open: see barque cluster status", message.ongoing.len()));
    }
    body.trim_end().to_owned()
}

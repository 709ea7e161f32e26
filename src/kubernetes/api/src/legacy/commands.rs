//! What commands read from a master's message, because its code and reason are ambiguous.

/// Ends the refusal of a membership change that `force` overrides. Released commands print or remove it.
pub const FORCE_HINT: &str = " (it can be forced)";

/// Whether an older master refused settings because it does not know `option`.
pub fn is_unknown_option(message: &str, option: &str) -> bool {
    ["is unknown", "unknown field"].iter().any(|what| message.contains(&format!("{option}: {what}")))
}

/// A refusal to remove a member, for a command whose `--force` means something else.
pub fn without_force_hint(message: &str) -> String {
    message.replace(FORCE_HINT, "")
}

//! Lifetimes, as `--ttl` takes them.

use barque_api::cron::go_duration;

/// The longest that masters accept.
pub const MAX_TTL_MINUTES: u64 = 7 * 24 * 60;
const NANOS_PER_MINUTE: i128 = 60_000_000_000;

/// Parses a Go duration or a number of days.
pub fn minutes(text: &str) -> Option<u64> {
    match text.strip_suffix('d') {
        Some(days) => days.parse::<u32>().ok().map(|days| u64::from(days) * 24 * 60),
        None => go_duration(text)
            .filter(|nanos| nanos % NANOS_PER_MINUTE == 0)
            .and_then(|nanos| u64::try_from(nanos / NANOS_PER_MINUTE).ok()),
    }
}

/// Parses the lifetime of a join token.
pub fn ttl_minutes(text: &str) -> Result<u64, &'static str> {
    minutes(text)
        .filter(|minutes| (1..=MAX_TTL_MINUTES).contains(minutes))
        .ok_or("expected whole minutes from 1m to 7d, such as 30m or 2h")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lifetimes_are_neither_rounded_nor_guessed() {
        for (text, minutes) in [("1m", 1), ("120s", 2), ("1h30m", 90), ("1.5h", 90), ("24h0m0s", 1440), ("7d", 10_080)]
        {
            assert_eq!(ttl_minutes(text), Ok(minutes), "{text}");
        }
        for text in ["", "0", "60", "90s", "-1h", "8d", "169h", "d", "99999999999999999999h"] {
            assert!(ttl_minutes(text).is_err(), "{text}");
        }
    }
}

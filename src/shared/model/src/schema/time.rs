//! Timestamps: RFC 3339, written back in UTC as Kubernetes stores them.

use std::ops::RangeInclusive;

use k8s_openapi::jiff::Timestamp;
use k8s_openapi::jiff::civil::Date;

use crate::world::{format_micro_time, format_time};

/// The numbers of a time: how Go's layout writes each, its name, its values, and
/// what follows it. There are no leap seconds: no client in Go could read one.
const PARTS: [(&str, &str, RangeInclusive<u32>, &str); 6] = [
    ("2006", "year", 0..=9999, "-"),
    ("01", "month", 1..=12, "-"),
    ("02", "day", 1..=31, "T"),
    ("15", "hour", 0..=23, ":"),
    ("04", "minute", 0..=59, ":"),
    ("05", "second", 0..=59, ""),
];

/// Checks a `Time` (or with `micro` a `MicroTime`) and gives its canonical
/// text where that differs.
///
/// # Errors
/// The message of Go's `time.Parse`.
pub(super) fn canonical(text: &str, micro: bool) -> Result<Option<String>, String> {
    if !micro && is_usual(text) {
        return Ok(None);
    }
    // Go reads an hour of one digit.
    if let Some((date, clock)) = text.split_once('T')
        && matches!(clock.as_bytes(), [_, b':', ..])
    {
        let padded = format!("{date}T0{clock}");
        if let Ok(changed) = parse(&padded, micro) {
            return Ok(changed.or(Some(padded)));
        }
    }
    parse(text, micro)
}

/// Whether a `Time` is canonical for sure, as nearly all are.
fn is_usual(text: &str) -> bool {
    let [_, _, _, _, b'-', _, _, b'-', _, _, b'T', _, _, b':', _, _, b':', _, _, b'Z'] = text.as_bytes() else {
        return false;
    };
    match [0..4, 5..7, 8..10, 11..13, 14..16, 17..19].map(|part| text.get(part).and_then(number)) {
        // The last year has an early end.
        [Some(year @ 0..=9998), Some(month), Some(day), Some(0..=23), Some(0..=59), Some(0..=59)] => {
            Date::new(year as i16, month as i8, day as i8).is_ok()
        }
        _ => false,
    }
}

/// [`canonical`] for any text.
fn parse(text: &str, micro: bool) -> Result<Option<String>, String> {
    let layout = if micro { "2006-01-02T15:04:05.000000Z07:00" } else { "2006-01-02T15:04:05Z07:00" };
    let fault =
        |rest: &str, part: &str| format!("parsing time {text:?} as {layout:?}: cannot parse {rest:?} as {part:?}");
    let beyond = |name: &str| format!("parsing time {text:?}: {name} out of range");
    let mut rest = text;
    for (part, name, values, behind) in PARTS {
        let value = rest.get(..part.len()).and_then(number).ok_or_else(|| fault(rest, part))?;
        if !values.contains(&value) {
            return Err(beyond(name));
        }
        let after = &rest[part.len()..];
        rest = after.strip_prefix(behind).ok_or_else(|| fault(after, behind))?;
    }
    let fraction = rest.strip_prefix(['.', ',']).unwrap_or_default();
    let digits = fraction.bytes().take_while(u8::is_ascii_digit).count();
    let zone = match (micro, digits) {
        (true, 0..=5) => return Err(fault(rest, ".000000")),
        (true, _) => &fraction[6..],
        (false, 0) => rest,
        (false, _) => &fraction[digits..],
    };
    let extra = match (zone.as_bytes(), zone.get(1..3).and_then(number), zone.get(4..6).and_then(number)) {
        ([b'Z', ..], _, _) => &zone[1..],
        ([b'+' | b'-', _, _, b':', ..], Some(0..=24), Some(_)) => &zone[6..],
        ([b'+' | b'-', _, _, b':', ..], Some(_), Some(_)) => return Err(beyond("time zone offset hour")),
        _ => return Err(fault(zone, "Z07:00")),
    };
    if !extra.is_empty() {
        return Err(format!("parsing time {text:?}: extra text: {extra:?}"));
    }
    let time: Timestamp = text.parse().map_err(|_| beyond("day"))?;
    if rest == "Z" || micro && zone == "Z" && rest.starts_with('.') {
        return Ok(None);
    }
    let utc = if micro { format_micro_time(time) } else { format_time(time) };
    // An offset can lead to a negative year, which RFC 3339 cannot express.
    if utc.starts_with('-') { Err(beyond("year")) } else { Ok(Some(utc)) }
}

/// Whether a canonical text is the zero of Go, which stands for no time.
pub(super) fn is_zero(text: &str) -> bool {
    matches!(text, "0001-01-01T00:00:00Z" | "0001-01-01T00:00:00.000000Z")
}

/// Digits and nothing else, not even a sign.
fn number(text: &str) -> Option<u32> {
    text.chars().try_fold(0, |sum, digit| Some(sum * 10 + digit.to_digit(10)?))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{canonical, parse};

    proptest! {
        #[test]
        fn usual_times_are_judged_like_all(
            text in "(0000|2024|2026|9999)-(0[0-4]|1[23])-(0[01]|2[89]|3[0-2])T(00|23|24):(00|59|60):(00|59|60|-1)Z",
        ) {
            prop_assert_eq!(canonical(&text, false), parse(&text, false));
        }
    }

    #[test]
    fn canonical_form_and_errors() {
        assert_eq!(canonical("2026-11-24T01:02:03Z", false), Ok(None));
        assert_eq!(canonical("2026-11-24T01:02:03.5+01:00", false), Ok(Some("2026-11-24T00:02:03Z".to_owned())));
        assert_eq!(canonical("2026-11-24T01:02:03.123456Z", true), Ok(None));
        for (text, micro, end) in [
            ("2026-11-24T01:02:03Z", true, r#"cannot parse "Z" as ".000000""#),
            ("2026-11-24T01:02:03.123456789Z", true, r#"cannot parse "789Z" as "Z07:00""#),
            ("2026-11-24T01:02:03.Z", false, r#"cannot parse ".Z" as "Z07:00""#),
            ("2026-11-24T01:02:03Zx", false, r#"extra text: "x""#),
            ("2026-11-24T01:02:03+25:00", false, "time zone offset hour out of range"),
            ("2026-11-24T01:02:60Z", false, "second out of range"),
            ("2026-13-24T01:02:03Z", false, "month out of range"),
        ] {
            assert!(canonical(text, micro).unwrap_err().ends_with(end), "{text}");
        }
        assert_eq!(
            canonical("soon", false).unwrap_err(),
            r#"parsing time "soon" as "2006-01-02T15:04:05Z07:00": cannot parse "soon" as "2006""#
        );
        assert!(canonical("2026-02-30T01:02:03Z", false).unwrap_err().contains("out of range"));
        assert!(canonical("2026-02-03T01:02:03", false).unwrap_err().contains(r#"cannot parse "" as "Z07:00""#));
    }
}

//! Hides the reserved key from `serde_json`'s `RawValue`, which refuses a map that begins with it.
//!
//! The API refuses such keys too, but its first release stored them. Stored JSON is compact, and a quote within
//! a string is escaped, so a brace, a quote and the prefix are always the start of a map and of its first key.

use std::borrow::Cow;

const PLAIN: &str = r#"{"$serde_json::private::"#;
const MASKED: &str = r#"{"$serde_json::private::_"#;

/// Renames the keys that `RawValue` would refuse. [`unmask_reserved`] restores them, also in a part of the result.
pub fn mask_reserved(json: &[u8]) -> Cow<'_, [u8]> {
    replace(json, PLAIN, MASKED)
}

/// The inverse of [`mask_reserved`].
pub fn unmask_reserved(json: &[u8]) -> Cow<'_, [u8]> {
    replace(json, MASKED, PLAIN)
}

fn replace<'a>(json: &'a [u8], from: &str, to: &str) -> Cow<'a, [u8]> {
    match str::from_utf8(json) {
        Ok(text) if text.contains(from) => Cow::Owned(text.replace(from, to).into_bytes()),
        // The parser reports what is not UTF-8.
        _ => Cow::Borrowed(json),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use serde_json::value::RawValue;

    use super::*;

    #[test]
    fn a_masked_object_is_a_raw_value_and_comes_back_whole() {
        let inner = json!({"$serde_json::private::_RawValue": MASKED, "text": PLAIN});
        let stored = json!([{"$serde_json::private::RawValue": inner}]).to_string().into_bytes();
        assert!(serde_json::from_slice::<&RawValue>(&stored).is_err());
        let masked = mask_reserved(&stored);
        let raw: &RawValue = serde_json::from_slice(&masked).unwrap();
        assert_eq!(unmask_reserved(raw.get().as_bytes()), stored);
    }
}

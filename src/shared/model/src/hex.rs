//! Bytes as hexadecimal digits, as digests and ids are shown.

use std::fmt::Write as _;

/// Two digits for each byte, in lower case.
#[must_use]
pub fn encode(bytes: &[u8]) -> String {
    bytes.iter().fold(String::with_capacity(2 * bytes.len()), |mut text, byte| {
        // Writing to a String cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn small_bytes_have_two_digits_as_well() {
        assert_eq!(super::encode(&[0, 0x0a, 0xff]), "000aff");
    }
}

//! Separates the master's response from what else ssh prints: banners, errors, and sudo's prompt, which
//! has no newline and must be shown at once.

const BEGIN: &[u8] = b"BARQUE-RESPONSE-BEGIN";
const END: &str = "BARQUE-RESPONSE-END";
/// A kubeconfig has a few kilobytes.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// The output of ssh, as it arrives.
#[derive(Default)]
pub struct Transcript {
    /// The response so far; before that, what may be the start of the marker.
    held: Vec<u8>,
    has_begun: bool,
}

impl Transcript {
    /// Takes more output, and returns what is for the user. That is nothing after the marker, where the key is.
    pub fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut shown = Vec::new();
        for &byte in bytes {
            if self.held.len() < MAX_RESPONSE_BYTES {
                self.held.push(byte);
            }
            while !self.has_begun && !BEGIN.starts_with(&self.held) {
                shown.push(self.held.remove(0));
            }
            self.has_begun |= self.held == BEGIN;
        }
        shown
    }

    /// The text between the markers, without a terminal's carriage returns; `None` unless it is complete.
    pub fn response(&self) -> Option<String> {
        let text = String::from_utf8_lossy(self.held.strip_prefix(BEGIN)?).replace('\r', "");
        Some(text.split_once(END)?.0.strip_prefix('\n')?.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prompts_are_shown_at_once_and_the_response_never() {
        let output = b"Welcome to BARQUE-1\r\nBBARQUE-RESPONSE-BEGIN\r\nkey: a\r\nBARQUE-RESPONSE-END\r\nbye";
        for size in 1..=output.len() {
            let mut transcript = Transcript::default();
            assert_eq!(transcript.push(b"Password: "), b"Password: ");
            let shown: Vec<u8> = output.chunks(size).flat_map(|chunk| transcript.push(chunk)).collect();
            assert_eq!(shown, b"Welcome to BARQUE-1\r\nB");
            assert_eq!(transcript.response().as_deref(), Some("key: a\n"));
        }
    }

    #[test]
    fn a_response_that_breaks_off_is_none() {
        let mut transcript = Transcript::default();
        assert!(transcript.push(b"BARQUE-RESPONSE-BEGIN\nkey: a").is_empty());
        assert_eq!(transcript.response(), None);
    }
}

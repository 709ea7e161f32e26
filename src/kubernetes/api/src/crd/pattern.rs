//! Regular expressions as authors of custom resources write them: in RE2's
//! syntax, as in CEL, and run in linear time.

use regex::Regex;

/// A compiled pattern, together with its text for messages.
#[derive(Debug, Clone)]
pub struct Pattern {
    /// As it was written.
    pub text: String,
    program: Regex,
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Pattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// A text that says what is wrong with it, or that it is too large.
    pub fn new(text: &str) -> Result<Self, String> {
        Ok(Self { text: text.to_owned(), program: barque_cel::compile_regex(text)? })
    }

    /// Whether the pattern occurs anywhere in a text.
    #[must_use]
    pub fn matches(&self, text: &str) -> bool {
        self.program.is_match(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_re2_means() {
        for (pattern, text, expected) in [
            (r"^\d+$", "123", true),
            (r"^\d+$", "١٢", false),
            (r"^[\w.-]+$", "a_b.c-d", true),
            (r"^[\w.-]+$", "ä", false),
            (r"^[[]$", "[", true),
            (r"^[[:alpha:]_]+$", "ab_", true),
            (r"^a{2}$", "aa", true),
            (r"^a{,2}$", "a{,2}", true),
            (r"^[a&&b]$", "&", true),
            (r"^\p{L}{2}$", "äö", true),
            (r"^(\d+)(s|m|h)$", "10m", true),
            (r"^\Qa.b\E$", "a.b", true),
            (r"^\Qa.b\E$", "axb", false),
            (r"^[^]x]$", "y", true),
            (r"x*", "", true),
        ] {
            let compiled = Pattern::new(pattern).unwrap_or_else(|e| panic!("{pattern}: {e}"));
            assert_eq!(compiled.matches(text), expected, "{pattern} on {text}");
        }
        assert!(Pattern::new("(").is_err());
        assert!(Pattern::new("(?=x)").is_err());
    }
}

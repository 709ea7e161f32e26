//! Variables in files that containers write for those after them: lines like
//! `NAME='value'`, a small part of what shells read.
//!
//! Rules: `pkg/kubelet/util/env`.

const BLANKS: [char; 2] = [' ', '\t'];

/// The value of a variable; `None` if the file does not have it.
///
/// # Errors
/// What is wrong in which line, up to the one with the variable.
pub fn value(text: &str, wanted: &str) -> Result<Option<String>, String> {
    let mut lines = text.lines().enumerate();
    while let Some((index, line)) = lines.next() {
        let invalid = |problem: &str| -> Result<Option<String>, String> {
            Err(format!("invalid environment variable format at line {}: {problem}", index + 1))
        };
        let line = line.trim_start_matches(BLANKS);
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let Some((name, rest)) = line.split_once('=') else { return invalid("missing '='") };
        if name.is_empty() || name.ends_with(BLANKS) {
            return invalid("a name must stand right before '='");
        }
        if rest.starts_with(BLANKS) {
            // As in a shell, the value is empty.
            if name == wanted {
                return Ok(Some(String::new()));
            }
            continue;
        }
        let Some(mut rest) = rest.strip_prefix('\'') else {
            return invalid("value must be enclosed in single quotes");
        };
        let mut value = String::new();
        let after = loop {
            if let Some((end, after)) = rest.split_once('\'') {
                value.push_str(end);
                break after;
            }
            value.push_str(rest);
            value.push('\n');
            let Some((_, next)) = lines.next() else { return invalid("unclosed single quote") };
            rest = next;
        };
        let after = after.trim_start_matches(BLANKS);
        if !after.is_empty() && !after.starts_with('#') {
            return invalid("unexpected content after closing quote");
        }
        if name == wanted {
            return Ok(Some(value));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values() {
        let text = "# first\n\n  A='1' # one\nB= 'x'\nC='two\n#lines'\nD=\n";
        let found = |name: &str| value(text, name);
        let some = |text: &str| Ok(Some(text.to_owned()));
        assert_eq!(found("A"), some("1"));
        assert_eq!(found("B"), some(""));
        assert_eq!(found("C"), some("two\n#lines"));
        let wrong = "invalid environment variable format at line 7: value must be enclosed in single quotes";
        assert_eq!(found("E"), Err(wrong.to_owned()));
        assert_eq!(value("A='1'", "B"), Ok(None));
        for wrong in ["A", "='1'", "A ='1'", "A=1", "A='1", "A='1'2"] {
            assert!(value(wrong, "B").is_err(), "{wrong}");
        }
    }
}

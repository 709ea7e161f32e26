//! The YAML parser, with what libyaml and Kubernetes accept beyond the specification. Its defaults cover lax
//! indentation. It has no option for a comment without a space before it (`"v"# note`) or a lone dash in
//! brackets (`[-f, -]`), so the text is corrected where it reports one of those, and parsed again.

use std::borrow::Cow;

use granit_parser::{ErrorKind, Event, Options, Parser, ScanError};

/// Bytes that may be parsed again after corrections. Beyond that, the parser's error stands.
const MAX_REPARSED_BYTES: usize = 8 << 20;
/// Longest key without `?`. The parser buffers this much input as tokens. YAML
/// allows 1,024 characters, but JSON is read as YAML too.
const MAX_KEY_CHARS: usize = 16 << 10;
/// Namespace of the tags that begin with `!!`.
pub const STANDARD_TAGS: &str = "tag:yaml.org,2002:";

/// Why a text is refused.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct SyntaxError {
    /// From 1.
    pub line: usize,
    /// What the parser or the reader of its events said.
    pub message: String,
}

/// Passes each event of a YAML stream to `take`, with its line. Comments are left out.
pub fn read(
    text: &str,
    mut options: Options,
    mut take: impl FnMut(Event<'_>, usize) -> Result<(), String>,
) -> Result<(), SyntaxError> {
    options.set_emit_comments(false);
    options.simple_key_max_lookahead = MAX_KEY_CHARS;
    let (mut text, mut taken, mut reparsed) = (Cow::Borrowed(text), 0, 0);
    loop {
        let mut failure = None;
        for (index, event) in Parser::new_from_str_with_options(&text, options.clone()).enumerate() {
            match event {
                Ok(_) if index < taken => {}
                Ok((event, span)) => {
                    let line = span.start.line();
                    take(event, line).map_err(|message| SyntaxError { line, message })?;
                    taken += 1;
                }
                Err(error) => {
                    failure = Some(error);
                    break;
                }
            }
        }
        let Some(error) = failure else { return Ok(()) };
        reparsed += text.len();
        match corrected(&text, &error).filter(|_| reparsed <= MAX_REPARSED_BYTES) {
            Some(corrected) => text = Cow::Owned(corrected),
            None => return Err(SyntaxError { line: error.marker().line(), message: error.info() }),
        }
    }
}

/// The text with the standard spelling at the place of an error. Lines and earlier events stay the same.
fn corrected(text: &str, error: &ScanError) -> Option<String> {
    let (found, standard) = match error.kind() {
        ErrorKind::CommentNotSeparated => ('#', " #"),
        ErrorKind::PlainScalarStartsWithDashFlowIndicator => ('-', "'-'"),
        _ => return None,
    };
    let (before, rest) = text.split_at(text.char_indices().nth(error.marker().index())?.0);
    Some([before, standard, rest.strip_prefix(found)?].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scalars(text: &str) -> String {
        let mut all = Vec::new();
        let outcome = read(text, Options::default(), |event, _| {
            all.extend(event.scalar().map(|(text, _)| text.to_owned()));
            Ok(())
        });
        outcome.map_or_else(|error| error.to_string(), |()| all.join("|"))
    }

    #[test]
    fn corrections_are_bounded() {
        let text = format!("# {}\n[é, -, -, -]", "x".repeat(MAX_REPARSED_BYTES / 3));
        assert!(scalars(&text).starts_with("line 2: "));
        assert_eq!(scalars("[é, -, -, -]"), "é|-|-|-");
    }

    #[test]
    fn what_libyaml_accepts_is_accepted() {
        let cases = [
            ("a:\n  b: [\n  x,\n  ]\n  c: {\n  d: e\n}\n", "a|b|x|c|d|e"),
            ("a:\n  b: \"x\n  y\"\n  c: 'x\ny'\n", "a|b|x y|c|x y"),
            ("a:\tb\nc:\t\"d\"\ne:\t-1\nf:\t[g]\nh:\t\n  i: j\t# note\n", "a|b|c|d|e|-1|f|g|h|i|j"),
            (
                "a: \"v\"# note\nb: 'v'#\nc: [x,# note\n y]# note\nd: |# note\n  \"v\"# kept\n",
                "a|v|b|v|c|x|y|d|\"v\"# kept\n",
            ),
            ("a: v#kept\nb: x\"#kept\nc: [x#kept]\n", "a|v#kept|b|x\"#kept|c|x#kept"),
            ("a: [-, -f, x-, '-]', -]\nb: -[x-,\n", "a|-|-f|x-|-]|-|b|-[x-,"),
            ("{\n\t\"a\": [\n\t\t1\n\t]\n}", "a|1"),
        ];
        assert_eq!(cases.map(|(text, _)| scalars(text)), cases.map(|(_, expected)| expected));
    }
}

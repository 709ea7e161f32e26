//! The YAML parser, adapted to accept what libyaml and Kubernetes accept beyond the
//! specification. Its defaults cover lax indentation. This module adds a comment
//! without a space before it (`"v"# note`) and a lone dash in brackets (`[-f, -]`).

use granit_parser::input::{SkipTabs, WhitespaceResult, is_flow};
use granit_parser::{BorrowedInput, Input, Options, Parser, StrInput};

/// Longest key without `?`. The parser buffers this much input as tokens. YAML
/// allows 1,024 characters, but JSON is read as YAML too.
const MAX_KEY_CHARS: usize = 16 << 10;
/// Namespace of the tags that begin with `!!`.
pub const STANDARD_TAGS: &str = "tag:yaml.org,2002:";

/// The events of a YAML stream, without comments.
pub fn events(text: &str, mut options: Options) -> Parser<'_, Lenient<'_>> {
    options.set_emit_comments(false);
    options.simple_key_max_lookahead = MAX_KEY_CHARS;
    Parser::with_options(Lenient(StrInput::new(text)), options)
}

/// Parser input that passes two checks for which the parser has no option.
pub struct Lenient<'a>(StrInput<'a>);

macro_rules! forward {
    (mut $($name:ident($($argument:ident: $kind:ty),*) $(-> $output:ty)?;)*) => {
        $(#[inline] fn $name(&mut self, $($argument: $kind),*) $(-> $output)? { self.0.$name($($argument),*) })*
    };
    (ref $($name:ident($($argument:ident: $kind:ty),*) -> $output:ty;)*) => {
        $(#[inline] fn $name(&self, $($argument: $kind),*) -> $output { self.0.$name($($argument),*) })*
    };
}

impl Input for Lenient<'_> {
    /// Always reports a space: the scanner uses that only to permit a comment after a token.
    #[inline]
    fn skip_ws_to_eol_blanks(&mut self, skip_tabs: SkipTabs) -> (usize, WhitespaceResult) {
        let (count, found) = self.0.skip_ws_to_eol_blanks(skip_tabs);
        (count, WhitespaceResult::new(found.found_tabs(), true))
    }

    /// Hides a bracket or comma behind a dash from lookahead. It is still read in its turn.
    #[inline]
    fn peek_nth(&self, n: usize) -> char {
        let next = self.0.peek_nth(n);
        if n == 1 && is_flow(next) && self.0.peek() == '-' { '_' } else { next }
    }

    forward! { mut
        lookahead(count: usize);
        raw_read_ch() -> char;
        raw_read_non_breakz_ch() -> Option<char>;
        skip();
        skip_n(count: usize);
        skip_while_non_breakz() -> usize;
        skip_while_blank() -> usize;
        fetch_while_is_alpha(out: &mut String) -> usize;
        fetch_while_is_yaml_non_space(out: &mut String) -> usize;
        fetch_block_scalar_line(out: &mut String) -> usize;
        take_quoted_scalar_ascii_chunk(single: bool) -> &str;
        take_quoted_scalar_chunk(single: bool) -> (&str, usize);
        fetch_plain_scalar_chunk(out: &mut String, count: usize, in_flow: bool) -> (bool, usize);
        skip_plain_scalar_chunk(count: usize, in_flow: bool) -> (bool, usize);
    }

    forward! { ref
        buflen() -> usize;
        bufmaxlen() -> usize;
        peek() -> char;
        byte_offset() -> Option<usize>;
        slice_bytes(start: usize, end: usize) -> Option<&str>;
        next_2_are(first: char, second: char) -> bool;
        next_3_are(first: char, second: char, third: char) -> bool;
        next_is_document_indicator() -> bool;
        next_is_document_start() -> bool;
        next_is_document_end() -> bool;
        next_is_blank_or_break() -> bool;
        next_is_blank_or_breakz() -> bool;
        next_is_blank() -> bool;
        next_is_break() -> bool;
        next_is_breakz() -> bool;
        next_is_z() -> bool;
        next_is_flow() -> bool;
        next_is_digit() -> bool;
        next_is_alpha() -> bool;
    }
}

impl<'a> BorrowedInput<'a> for Lenient<'a> {
    #[inline]
    fn slice_borrowed(&self, start: usize, end: usize) -> Option<&'a str> {
        self.0.slice_borrowed(start, end)
    }
}

#[cfg(test)]
mod tests {
    use granit_parser::Event;

    use super::*;

    fn scalars(text: &str) -> String {
        let mut all = Vec::new();
        for event in events(text, Options::default()) {
            match event {
                Ok((Event::Scalar(text, ..), _)) => all.push(text.into_owned()),
                Ok(_) => {}
                Err(error) => return error.info(),
            }
        }
        all.join("|")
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

//! One command as a value.

use std::fmt::{self, Display};

use super::command_line::{self, quoted};

/// A `barque` or `kubectl` command that connects to the cluster. It is displayed with the connection options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remedy {
    /// Quoted for a shell.
    words: Vec<String>,
    /// How many of them precede the connection options.
    options_at: usize,
}

impl Remedy {
    /// Each `{}` in `template` stands for one of the `values`, which is quoted. The options go last, or before `--`.
    pub fn new(template: &'static str, values: &[&str]) -> Self {
        Self::with_options_before(template, values, |word| word == "--")
    }

    /// For a command without backticks, whose end is hard to see. The options go before its first flag or value.
    pub fn inline(template: &'static str, values: &[&str]) -> Self {
        Self::with_options_before(template, values, |word| word.starts_with('-') || word.contains("{}"))
    }

    fn with_options_before(template: &str, values: &[&str], follows_options: fn(&str) -> bool) -> Self {
        assert_eq!(template.matches("{}").count(), values.len(), "the values of {template}");
        let (mut words, mut values) = (Vec::new(), values.iter());
        for pattern in template.split(' ') {
            let mut parts = pattern.split("{}");
            let mut word = parts.next().unwrap_or_default().to_owned();
            for (part, value) in parts.zip(&mut values) {
                word.push_str(&quoted(value));
                word.push_str(part);
            }
            words.push(word);
        }
        Self { options_at: template.split(' ').position(follows_options).unwrap_or(words.len()), words }
    }

    /// Without connection options, as JSON has it.
    pub fn plain(&self) -> String {
        self.words.join(" ")
    }
}

impl Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (before, after) = self.words.split_at(self.options_at);
        write!(f, "{}{}", before.join(" "), command_line::connection())?;
        after.iter().try_for_each(|word| write!(f, " {word}"))
    }
}

#[cfg(test)]
mod tests {
    use barque_admin::remote::RemoteArgs;

    use super::*;
    use crate::cmd::remedy::for_cluster;

    #[test]
    fn values_are_quoted_and_the_options_have_their_place() {
        let cluster = RemoteArgs { context: Some("c d".to_owned()), ..RemoteArgs::default() };
        // `@` marks the place.
        for (remedy, marked) in [
            (Remedy::new("barque ps {} -n {}", &["shop", "a"]), "barque ps shop -n a@"),
            (Remedy::new("barque exec {} -- ls {}", &["web", "a b"]), "barque exec web@ -- ls 'a b'"),
            (Remedy::new("barque ps {} -n {}", &["a -- b", "{}"]), "barque ps 'a -- b' -n '{}'@"),
            (Remedy::new("barque ps {}", &["--context"]), "barque ps --context@"),
            (Remedy::inline("kubectl -n {} delete pod {}", &["a", "b"]), "kubectl@ -n a delete pod b"),
            (Remedy::inline("barque cluster config set {}={}", &["a", "b"]), "barque cluster config set@ a=b"),
        ] {
            assert_eq!(for_cluster(&cluster, || remedy.to_string()), marked.replace('@', " --context 'c d'"));
            assert_eq!(for_cluster(&cluster, || remedy.plain()), marked.replace('@', ""));
            assert_eq!(remedy.to_string(), remedy.plain());
        }
    }
}

//! Fixed text with commands in it, for tables.

use std::fmt::{self, Display};

use super::command::Remedy;
use super::command_line::without_connection;

/// Each `{}` in the text stands for one of the commands, which is displayed as a [`Remedy`].
#[derive(Debug, Clone, Copy)]
pub struct Sentence {
    text: &'static str,
    commands: &'static [&'static str],
}

impl Sentence {
    pub const fn new(text: &'static str, commands: &'static [&'static str]) -> Self {
        Self { text, commands }
    }

    pub const fn text(text: &'static str) -> Self {
        Self::new(text, &[])
    }

    /// Without connection options, as JSON has it.
    pub fn plain(&self) -> String {
        without_connection(|| self.to_string())
    }
}

impl Display for Sentence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = self.text.splitn(self.commands.len() + 1, "{}");
        f.write_str(parts.next().unwrap_or_default())?;
        self.commands.iter().zip(parts).try_for_each(|(command, part)| write!(f, "{}{part}", Remedy::new(command, &[])))
    }
}

impl From<Sentence> for String {
    fn from(sentence: Sentence) -> Self {
        sentence.to_string()
    }
}

#[cfg(test)]
mod tests {
    use barque_admin::remote::RemoteArgs;

    use super::*;
    use crate::cmd::remedy::for_cluster;

    #[test]
    fn only_the_commands_get_the_options() {
        let cluster = RemoteArgs { context: Some("c".to_owned()), ..RemoteArgs::default() };
        let sentence = Sentence::new("`{}` is barque ps, and `{}` prints {}", &["barque status", "kubectl events"]);
        let expected = "`barque status@` is barque ps, and `kubectl events@` prints {}";
        assert_eq!(for_cluster(&cluster, || sentence.to_string()), expected.replace('@', " --context c"));
        assert_eq!(for_cluster(&cluster, || sentence.plain()), expected.replace('@', ""));
    }
}

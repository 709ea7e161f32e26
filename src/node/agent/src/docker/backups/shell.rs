//! Turns an annotation into a command line whose pipelines fail if any part does. Pure.

const SHELLS: [&str; 6] = ["sh", "ash", "bash", "dash", "ksh", "zsh"];
/// Runs the shell `$0` with `pipefail`. The dash of Debian 12 and Ubuntu lacks that, so bash stands in for it.
const WITH_PIPEFAIL: &str = r#"if (set -o pipefail) 2>/dev/null; then exec "$0" -o pipefail "$@"; fi
if command -v bash >/dev/null; then exec bash --posix -O xpg_echo +B -o pipefail "$@"; fi
exec "$0" "$@""#;

/// What the failure of such a command line adds to its message.
pub(super) fn failure_note(words: &[String]) -> &'static str {
    if words.iter().any(|word| word == WITH_PIPEFAIL || word == "pipefail") {
        " (a pipeline fails if any part does; if a part's failure is harmless, write it as `{ PART || true; }`)"
    } else {
        ""
    }
}

/// A JSON list of words, or else a script.
pub(super) fn words(text: &str) -> Vec<String> {
    serde_json::from_str(text).unwrap_or_else(|_| ["/bin/sh", "-c", text].map(str::to_owned).to_vec())
}

/// As [`words`], with `pipefail` if it gives a shell a pipeline.
pub(super) fn with_pipefail(text: &str) -> Vec<String> {
    let mut words = words(text);
    let Some((shell, rest)) = words.split_first() else { return words };
    if !SHELLS.contains(&shell.rsplit('/').next().unwrap_or(shell)) || !rest.iter().any(|word| word.contains('|')) {
        return words;
    }
    // Only bash and its like have long options, which must come first.
    let (at, added) = match rest.iter().take_while(|word| word.starts_with("--") && word.len() > 2).count() {
        0 => (0, vec![shell.clone(), "-c".to_owned(), WITH_PIPEFAIL.to_owned()]),
        long => (long + 1, vec!["-o".to_owned(), "pipefail".to_owned()]),
    };
    words.splice(at..at, added);
    words
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::Duration;

    use barque_process::run::Run;

    use super::*;

    fn output(annotation: &str) -> Option<String> {
        let words = with_pipefail(annotation);
        Run::new(Command::new(&words[0]).args(&words[1..]), Duration::from_mins(1)).output_blocking().ok()
    }

    #[test]
    fn a_failure_anywhere_in_a_pipeline_fails_it() {
        for failing in [
            "false | cat",
            "echo a | false | cat",
            r#"["sh", "-ec", "false | cat"]"#,
            r#"["bash", "--norc", "-c", "false | cat"]"#,
        ] {
            assert_eq!(output(failing), None, "{failing}");
        }
        assert_eq!(output("echo '$0  \"a\"' | cat").unwrap().trim(), "$0  \"a\"");
        assert_eq!(output(r#"["sh", "-c", "echo $0 $1 | cat", "a", "b"]"#).unwrap().trim(), "a b");
        assert_eq!(with_pipefail(r#"["dump", "a|b"]"#), ["dump", "a|b"]);
    }

    #[test]
    fn only_a_pipeline_gets_the_note_and_its_remedy_works() {
        assert_eq!(failure_note(&with_pipefail("false")), "");
        assert!(failure_note(&with_pipefail("yes | head -1")).contains("{ PART || true; }"));
        assert_eq!(output("{ yes || true; } | head -1").unwrap().trim(), "y");
    }
}

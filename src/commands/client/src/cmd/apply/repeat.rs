//! How to repeat an apply. The cluster stores this with each shipped image, and prints it if it loses the image. Pure.

use std::collections::BTreeSet;

/// Masters cut a longer text.
const MAX_CHARS: usize = 400;

#[derive(Default)]
pub struct Repeat {
    /// Without connection options, which may mean another cluster to the reader.
    pub command: String,
    /// The name of the Compose project.
    pub project: Option<String>,
    /// Where the command ran.
    pub directory: Option<String>,
    pub reads_standard_input: bool,
    /// Names only, because the values may be secret.
    pub variables: Vec<String>,
}

/// Those of the process's variables that the Compose files with these `texts` may depend on.
pub fn variables(names: impl Iterator<Item = String>, texts: &[&str]) -> Vec<String> {
    let is_separator = |c: char| !c.is_ascii_alphanumeric() && c != '_';
    let words: BTreeSet<&str> = texts.iter().flat_map(|text| text.split(is_separator)).collect();
    names.filter(|name| !texts.is_empty() && (name.starts_with("COMPOSE_") || words.contains(name.as_str()))).collect()
}

impl Repeat {
    /// It never holds a part of the command, which would deploy something else.
    pub fn text(&self) -> String {
        let mut texts = [self.directory.as_deref(), None].into_iter().map(|directory| self.sentence(directory));
        texts.find(|text| text.chars().count() <= MAX_CHARS && !text.contains(char::is_control)).unwrap_or_else(|| {
            let project = self.project.as_ref().map(|name| format!(", in the project {name}")).unwrap_or_default();
            format!("the same apply, with all its options{project}")
        })
    }

    /// No comma touches the command, so that it can be copied.
    fn sentence(&self, directory: Option<&str>) -> String {
        let conditions = [
            self.project.as_ref().map(|name| format!("in the project {name}")),
            directory.map(|path| format!("in {path}")),
            self.reads_standard_input.then(|| "with the same standard input".to_owned()),
            (!self.variables.is_empty()).then(|| format!("with {} set as then", self.variables.join(", "))),
        ];
        let conditions: Vec<String> = conditions.into_iter().flatten().collect();
        format!("{} {}", self.command, conditions.join(", ")).trim_end().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_loses_its_directory_and_then_its_whole_command() {
        let text = |file: &str, directory: &str| {
            let names = ["COMPOSE_PROFILES", "DATA", "DATABASE"].map(str::to_owned).into_iter();
            let repeat = Repeat {
                command: format!("barque apply --env-file {file}"),
                project: Some("shop".to_owned()),
                directory: Some(directory.to_owned()),
                variables: variables(names, &["url: ${DATABASE}"]),
                ..Repeat::default()
            };
            repeat.text()
        };
        let (start, end) =
            ("barque apply --env-file p in the project shop", "with COMPOSE_PROFILES, DATABASE set as then");
        assert_eq!(text("p", "/shop"), format!("{start}, in /shop, {end}"));
        assert_eq!(text("p", &"d".repeat(MAX_CHARS)), format!("{start}, {end}"));
        for file in ["p".repeat(MAX_CHARS), "a\nb".to_owned()] {
            assert_eq!(text(&file, "/shop"), "the same apply, with all its options, in the project shop");
        }
    }
}

//! Where a Dockerfile puts a directory of its context. Variables, patterns and the JSON form never match.

use std::path::Path;

use crate::paths::join;

struct Stage<'a> {
    name: &'a str,
    workdir: String,
    has_copy: bool,
}

/// Whether a stage, by default the last, has the directory `source` at `target`. In `source`, `/` is the context.
pub fn copies(text: &str, stage: Option<&str>, source: &str, target: &str) -> bool {
    let text = text.replace('\r', "").replace("\\\n", " ");
    let mut stages: Vec<Stage<'_>> = Vec::new();
    for line in text.lines().filter(|line| !line.contains("--from=")) {
        let words: Vec<&str> = line.split_whitespace().filter(|word| !word.starts_with("--")).collect();
        let [instruction, arguments @ .., last] = words.as_slice() else { continue };
        let instruction = instruction.to_ascii_uppercase();
        if instruction == "FROM" {
            let base = stages.iter().find(|it| it.name.eq_ignore_ascii_case(words[1]));
            let (workdir, has_copy) = base.map_or(("/".to_owned(), false), |it| (it.workdir.clone(), it.has_copy));
            stages.push(Stage { name: words.get(3).copied().unwrap_or_default(), workdir, has_copy });
        }
        let Some(current) = stages.last_mut() else { continue };
        let destination = join(&current.workdir, last);
        let arrives = |copied: &&str| {
            let rest = Path::new(source).strip_prefix(join("/", copied));
            rest.is_ok_and(|rest| Path::new(&destination).join(rest) == Path::new(target))
        };
        match instruction.as_str() {
            "COPY" | "ADD" => current.has_copy |= arguments.iter().any(arrives),
            "WORKDIR" => current.workdir = destination,
            _ => {}
        }
    }
    stages.iter().rfind(|it| stage.is_none_or(|name| it.name.eq_ignore_ascii_case(name))).is_some_and(|it| it.has_copy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stage_has_its_own_copies_and_those_of_its_base() {
        let text = "FROM --platform=x node as base\nWORKDIR /code\nCOPY --chown=1 \\\n . .\n\
                    FROM base AS dev\nadd src lib/\nFROM nginx\nCOPY --from=dev . /code";
        for (stage, source, target, expected) in [
            (Some("base"), "/", "/code/", true),
            (Some("dev"), "/src", "/code/src", true),
            (Some("dev"), "/src", "/code/lib", true),
            (Some("dev"), "/", "/code/lib", false),
            (None, "/", "/code", false),
        ] {
            assert_eq!(copies(text, stage, source, target), expected, "{stage:?} {source} {target}");
        }
    }
}

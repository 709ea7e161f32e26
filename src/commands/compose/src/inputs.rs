//! The images and files that a Dockerfile reads. In doubt it takes more: whatever it missed could change unnoticed.

use std::collections::BTreeMap;

use crate::Build;

/// No image has a longer name.
const MAX_NAME_BYTES: usize = 1_024;

/// What a build reads.
#[derive(Debug, Clone, Default)]
pub struct Inputs {
    /// The Dockerfile's text.
    pub dockerfile: String,
    /// The images that no service of the project builds.
    pub images: Vec<String>,
    /// Paths in the context, which may have wildcards. `.` is all of it.
    pub paths: Vec<String>,
    /// It may read more, such as a URL.
    pub is_partial: bool,
}

/// `text` is the Dockerfile, if it could be read.
pub fn of(text: Option<String>, build: &Build) -> Inputs {
    let Some(dockerfile) = text else { return Inputs { is_partial: true, ..Inputs::default() } };
    let is_escape = |line: &str| line.replace([' ', '\t'], "").to_ascii_lowercase().contains("#escape=");
    let is_partial = build.is_remote() || dockerfile.lines().any(is_escape);
    let mut reader = Reader { inputs: Inputs { is_partial, ..Inputs::default() }, ..Reader::default() };
    for line in instructions(&dockerfile) {
        reader.read(&line, build);
    }
    Inputs { dockerfile, ..reader.inputs }
}

/// Without comments, and with continuation lines joined.
fn instructions(text: &str) -> Vec<String> {
    let mut all = vec![String::new()];
    for line in text.trim_start_matches('\u{feff}').lines().map(str::trim_end) {
        if line.is_empty() || line.trim_start().starts_with('#') {
            continue;
        }
        if let Some(last) = all.last_mut() {
            last.push_str(line.strip_suffix('\\').unwrap_or(line));
        }
        if !line.ends_with('\\') {
            all.push(String::new());
        }
    }
    all
}

#[derive(Default)]
struct Reader {
    inputs: Inputs,
    /// The arguments before the first stage.
    variables: BTreeMap<String, String>,
    /// In lower case, and empty for a stage without a name.
    stages: Vec<String>,
    /// The stages from here on come after the target, and are not built.
    is_past_target: bool,
}

impl Reader {
    fn read(&mut self, line: &str, build: &Build) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let Some((instruction, rest)) = words.split_first() else { return };
        let (flags, arguments) = rest.split_at(rest.iter().take_while(|word| word.starts_with("--")).count());
        match (instruction.to_ascii_uppercase().as_str(), arguments) {
            ("FROM", [image]) => self.begin_stage(image, "", build),
            ("FROM", [image, word, name]) if word.eq_ignore_ascii_case("as") => self.begin_stage(image, name, build),
            _ if self.is_past_target => {}
            ("ARG", _) if self.stages.is_empty() => self.declare(arguments, build),
            ("COPY", _) => self.copy(flags, arguments),
            ("ADD", _) => {
                self.inputs.is_partial |= arguments.iter().any(|it| it.contains(['$', ':']));
                self.copy(flags, arguments);
            }
            ("RUN", _) => {
                for options in flags.iter().filter_map(|flag| flag.strip_prefix("--mount=")) {
                    self.mount(options);
                }
            }
            ("ONBUILD", _) => self.inputs.is_partial = true,
            _ => {}
        }
        // The lines of a here-document are taken for instructions.
        if line.contains("<<") {
            self.inputs.paths.push(".".to_owned());
        }
    }

    fn declare(&mut self, arguments: &[&str], build: &Build) {
        for &argument in arguments {
            let (name, default) = argument.split_once('=').map_or((argument, None), |(name, it)| (name, Some(it)));
            if let Some(value) = build.args.get(name).cloned().or_else(|| self.expand(default?)) {
                self.variables.insert(name.to_owned(), value);
            }
        }
    }

    /// Replaces `$A`, `${A}` and `${A:-default}`. `None` for any other form, or an unknown variable.
    fn expand(&self, text: &str) -> Option<String> {
        let (mut expanded, mut rest) = (String::new(), text.trim_matches('"'));
        while let Some((before, tail)) = rest.split_once('$') {
            let end = tail.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(tail.len());
            let (inner, after) = tail.strip_prefix('{').map_or(Some(tail.split_at(end)), |it| it.split_once('}'))?;
            let (name, default) = inner.split_once(":-").map_or((inner, None), |(name, it)| (name, Some(it)));
            let value = self.variables.get(name).map(String::as_str).filter(|it| !it.is_empty() || default.is_none());
            expanded.extend([before, value.or(default)?]);
            if expanded.len() > MAX_NAME_BYTES {
                return None;
            }
            rest = after;
        }
        Some(expanded + rest)
    }

    fn begin_stage(&mut self, image: &str, name: &str, build: &Build) {
        let target = build.target.as_deref();
        self.is_past_target |= self.stages.last().zip(target).is_some_and(|(last, it)| last.eq_ignore_ascii_case(it));
        let name = name.to_ascii_lowercase();
        if self.is_past_target {
            // An earlier stage has mounted this one.
            self.inputs.is_partial |= self.inputs.images.iter().any(|it| it.eq_ignore_ascii_case(&name));
        } else if let Some(image) = self.expand(image) {
            self.use_image(&image);
        } else {
            self.inputs.is_partial = true;
        }
        self.stages.push(name);
    }

    fn use_image(&mut self, name: &str) {
        let is_stage = self.stages.contains(&name.to_ascii_lowercase()) || name.parse::<usize>().is_ok();
        if name.contains(['$', '"', '\'']) {
            self.inputs.is_partial = true;
        } else if !is_stage && name != "scratch" && self.inputs.images.iter().all(|it| it != name) {
            self.inputs.images.push(name.to_owned());
        }
    }

    fn use_path(&mut self, path: &str) {
        self.inputs.paths.push(if path.contains(['$', '"', '\'', '[', '\\']) { "." } else { path }.to_owned());
    }

    fn copy(&mut self, flags: &[&str], arguments: &[&str]) {
        if let Some(image) = flags.iter().find_map(|flag| flag.strip_prefix("--from=")) {
            return self.use_image(image);
        }
        match arguments {
            [sources @ .., _] if !sources.is_empty() => {
                for source in sources {
                    self.use_path(source);
                }
            }
            // The JSON form, without spaces.
            _ => self.use_path("."),
        }
    }

    fn mount(&mut self, options: &str) {
        let options: BTreeMap<&str, &str> = options.split(',').filter_map(|it| it.split_once('=')).collect();
        match (options.get("from"), options.get("type").copied()) {
            (Some(image), _) => self.use_image(image),
            (None, Some("cache" | "secret" | "ssh" | "tmpfs")) => {}
            (None, _) => self.use_path(options.get("source").or(options.get("src")).copied().unwrap_or(".")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_and_paths_are_found_and_a_doubt_takes_more() {
        let args = [("TAG".to_owned(), "2".to_owned())].into();
        let build = Build { args, target: Some("last".to_owned()), ..Build::default() };
        for (text, images, paths, is_partial) in [
            ("FROM a AS B\nCOPY --chown=1 x \\\n# y\n z* /\nfrom b\nCOPY --from=0 q /", "a", "x z*", false),
            ("ARG TAG=1 NAME=\"n\"\nFROM --platform=$P $NAME:${TAG}${NONE:--slim}", "n:2-slim", "", false),
            ("FROM scratch\nCOPY --from=i /a /\nRUN --mount=from=j --mount=type=cache,target=/c x", "i j", "", false),
            ("FROM a\nRUN --mount=target=/s --mount=type=bind,source=go.mod x", "a", ". go.mod", false),
            ("FROM a\nCOPY $A /\nCOPY [\"a\",\"/\"]\nRUN python <<E\nfrom os import path\nE", "a", ". . .", false),
            ("FROM a AS last\nFROM b\nCOPY x /", "a", "", false),
            ("FROM a AS last\nRUN --mount=from=c x\nFROM b AS c", "a c", "", true),
            ("FROM a:$UNKNOWN\nFROM b", "b", "", true),
            ("FROM a\nADD https://files.test/a /", "a", "https://files.test/a", true),
            ("FROM a\nONBUILD COPY . /", "a", "", true),
            ("# escape=`\nFROM a", "a", "", true),
        ] {
            let inputs = of(Some(text.to_owned()), &build);
            let found = (inputs.images.join(" "), inputs.paths.join(" "), inputs.is_partial);
            assert_eq!(found, (images.to_owned(), paths.to_owned(), is_partial), "{text}");
        }
    }
}

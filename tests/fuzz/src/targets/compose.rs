//! Compose projects, with the files around them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};

use barque_compose::{File, Files, Input, Options, convert, project_name};

/// Begins a further file, whose name follows.
const NEXT_FILE: &str = "\n#> ";
const OVERRIDE: &str = "compose.override.yaml";

struct Directory<'a>(BTreeMap<&'a Path, &'a str>);

fn plain(path: &Path) -> PathBuf {
    path.components().filter(|part| *part != Component::CurDir).collect()
}

impl Files for Directory<'_> {
    fn read(&self, path: &Path) -> io::Result<File> {
        match self.0.get(plain(path).as_path()) {
            Some(text) => Ok(File { content: text.as_bytes().to_vec(), executable: false }),
            None if self.list(path)?.is_empty() => Err(ErrorKind::NotFound.into()),
            None => Err(ErrorKind::IsADirectory.into()),
        }
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let path = plain(path);
        let below = self.0.keys().filter_map(|file| file.strip_prefix(&path).ok()?.iter().next()?.to_str());
        let names: BTreeSet<&str> = below.filter(|name| !matches!(*name, "." | ".." | "/")).collect();
        Ok(names.into_iter().map(str::to_owned).collect())
    }
}

/// Whether the project was converted.
fn check(text: &str) -> bool {
    let mut parts = text.split(NEXT_FILE);
    let mut sources = vec![("compose.yaml".to_owned(), parts.next().unwrap_or_default().to_owned())];
    let files =
        Directory(parts.filter_map(|part| part.split_once('\n')).map(|(name, text)| (Path::new(name), text)).collect());
    sources.extend(files.0.get(Path::new(OVERRIDE)).map(|text| (OVERRIDE.to_owned(), (*text).to_owned())));
    let input = Input { sources, directory_name: "shop".to_owned(), ..Input::default() };
    let options = Options { registry: Some("registry.example".to_owned()), ..Options::default() };
    let Ok(first) = convert(&input, &files, &options) else { return false };
    let again = convert(&input, &files, &options).expect("converted before");
    assert_eq!(first.objects, again.objects, "an unchanged project changes nothing");
    assert_eq!(project_name(&input, &files), Ok(Some(first.project)), "`barque ps` finds what was applied");
    let mut names = BTreeSet::new();
    for object in &first.objects {
        let name = (object["kind"].as_str().expect("a kind"), object["metadata"]["name"].as_str().expect("a name"));
        assert!(names.insert(name), "{name:?} would overwrite another object");
    }
    true
}

/// A Compose file, followed by the files that it names.
pub fn project(bytes: &[u8]) {
    check(&String::from_utf8_lossy(bytes));
}

#[cfg(test)]
mod tests {
    /// Keeps out a corpus that gets no further than the parser.
    #[test]
    fn the_seeds_are_converted() {
        for name in ["files", "stack", "web"] {
            let path = format!("{}/corpus/compose/{name}", env!("CARGO_MANIFEST_DIR"));
            assert!(super::check(&std::fs::read_to_string(path).unwrap()), "{name}");
        }
    }
}

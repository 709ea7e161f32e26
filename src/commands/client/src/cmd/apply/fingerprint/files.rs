//! The files that a build reads, without their times and owners.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use barque_compose::Recipe;
use barque_images::shipped::Digest;
use barque_process::run::Run;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::patterns::{Ignored, Pattern};
use crate::cmd::files::ProjectDirectory;

const MAX_FILES: usize = 200_000;
/// The digests of files from this size on are remembered, so that an apply's work grows with what changed.
const LARGE_BYTES: u64 = 1 << 20;
const BUFFER_BYTES: usize = 64 << 10;
/// The kind, and the permissions on which the usual umasks agree.
const MODE_MASK: u32 = 0o174_755;
const GIT_TIMEOUT: Duration = Duration::from_mins(1);

/// Two are equal if no file was written between them.
#[derive(PartialEq)]
pub struct Listing {
    /// The texts of the context's `.dockerignore`, and of the Dockerfile's own.
    rules: [Option<String>; 2],
    /// By the name of the context, which is empty for the main one, and by path.
    contexts: BTreeMap<String, BTreeMap<String, Entry>>,
}

#[derive(PartialEq)]
struct Entry {
    mode: u32,
    content: Content,
}

#[derive(PartialEq)]
enum Content {
    /// The stamp changes with each write.
    File {
        path: PathBuf,
        size: u64,
        stamp: String,
    },
    Link(String),
    /// A `.git` directory, whose files differ in each clone.
    Commit(String),
    Other,
}

pub fn digest(text: &str) -> String {
    Digest::of(Sha256::new_with_prefix(text)).to_string()
}

impl Listing {
    /// `None` if the build may read more, or is meant to give a new image each time.
    pub fn of(recipe: &Recipe, directory: &ProjectDirectory) -> Option<Self> {
        let Recipe { build, inputs, .. } = recipe;
        if inputs.is_partial || build.no_cache {
            return None;
        }
        let root = directory.resolve(Path::new(&build.context));
        let dockerfile = build.dockerfile.as_deref().unwrap_or("Dockerfile");
        let read = |name: &str| fs::read(root.join(name)).ok().map(|it| String::from_utf8_lossy(&it).into_owned());
        if build.inline.is_none() && read(dockerfile)? != inputs.dockerfile {
            return None;
        }
        let rules = [read(".dockerignore"), read(&format!("{dockerfile}.dockerignore"))];
        // Only some builders read the second file.
        let ignored = if let [Some(text), None] = &rules { Ignored::parse(text) } else { Ignored::default() };
        let wanted: Vec<Pattern> = inputs.paths.iter().map(|it| Pattern::parse(it).unwrap_or_default()).collect();
        let (mut main, all) = (walk(&root, &wanted, &ignored)?, [Pattern::default()]);
        // A link may lead anywhere in the context.
        if main.values().any(|it| matches!(it.content, Content::Link(_))) {
            main = walk(&root, &all, &ignored)?;
        }
        let mut contexts = BTreeMap::from([(String::new(), main)]);
        for (name, path) in &recipe.directories {
            contexts.insert(name.clone(), walk(&directory.resolve(Path::new(path)), &all, &Ignored::default())?);
        }
        Some(Self { rules, contexts })
    }

    /// Reads the files. The digests of large ones are remembered under `key`, until its next use.
    pub fn contents(&self, key: &str) -> Option<Value> {
        let cache = cache_directory().map(|it| it.join(digest(key)));
        let stored = cache.as_ref().and_then(|it| serde_json::from_slice(&fs::read(it).ok()?).ok());
        let known: BTreeMap<String, String> = stored.unwrap_or_default();
        let (mut large, mut rows) = (BTreeMap::new(), Vec::new());
        for (context, entries) in &self.contexts {
            for (name, Entry { mode, content }) in entries {
                let text = match content {
                    Content::File { path, size, stamp } => {
                        let found = known.get(stamp).cloned().or_else(|| digest_of_file(path).ok())?;
                        large.extend((*size >= LARGE_BYTES).then(|| (stamp.clone(), found.clone())));
                        found
                    }
                    Content::Link(text) | Content::Commit(text) => text.clone(),
                    Content::Other => String::new(),
                };
                rows.push(json!([context, name, mode, text]));
            }
        }
        if let Some(cache) = cache.filter(|_| large != known) {
            // Without it, or with a part of it, the next apply only reads more.
            drop(fs::create_dir_all(cache.parent()?).and_then(|()| fs::write(&cache, json!(large).to_string())));
        }
        Some(json!([self.rules, rows]))
    }
}

fn cache_directory() -> Option<PathBuf> {
    let given = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|it| it.is_absolute());
    Some(given.or_else(|| Some(std::env::home_dir()?.join(".cache")))?.join("barque/sources"))
}

fn digest_of_file(path: &Path) -> io::Result<String> {
    let (mut reader, mut hash) = (BufReader::with_capacity(BUFFER_BYTES, File::open(path)?), Sha256::new());
    loop {
        let bytes = reader.fill_buf()?;
        let length = bytes.len();
        if length == 0 {
            return Ok(Digest::of(hash).to_string());
        }
        hash.update(bytes);
        reader.consume(length);
    }
}

fn walk(root: &Path, wanted: &[Pattern], ignored: &Ignored) -> Option<BTreeMap<String, Entry>> {
    let (mut found, mut pending) = (BTreeMap::new(), vec![String::new()]);
    while let Some(parent) = pending.pop() {
        for item in fs::read_dir(root.join(&parent)).ok()? {
            let item = item.ok()?;
            let name = format!("{parent}{}", item.file_name().into_string().ok()?);
            let parts: Vec<&str> = name.split('/').collect();
            let is_ignored = ignored.has(&parts);
            if !wanted.iter().any(|it| it.concerns(&parts)) || (is_ignored && !ignored.has_exception_below(&parts)) {
                continue;
            }
            let metadata = item.metadata().ok()?;
            let content = if is_ignored { Content::Other } else { content(item.path(), &metadata)? };
            if metadata.is_dir() && content == Content::Other {
                pending.push(format!("{name}/"));
            }
            if !is_ignored {
                found.insert(name, Entry { mode: metadata.mode() & MODE_MASK, content });
            }
            if found.len() > MAX_FILES {
                return None;
            }
        }
    }
    Some(found)
}

fn content(path: PathBuf, metadata: &Metadata) -> Option<Content> {
    if metadata.is_file() {
        let times = [metadata.mtime(), metadata.mtime_nsec(), metadata.ctime(), metadata.ctime_nsec()];
        let stamp = json!([metadata.dev(), metadata.ino(), metadata.len(), times]).to_string();
        Some(Content::File { path, size: metadata.len(), stamp })
    } else if metadata.is_symlink() {
        Some(Content::Link(fs::read_link(path).ok()?.to_str()?.to_owned()))
    } else if metadata.is_dir() && path.ends_with(".git") {
        // With its tags, from which builds take a version.
        let mut git = Command::new("git");
        git.arg("--git-dir").arg(path);
        git.args(["log", "-1", "--no-show-signature", "--decorate-refs=refs/tags", "--format=%H %D"]);
        Run::new(&mut git, GIT_TIMEOUT).output_blocking().ok().map(Content::Commit)
    } else {
        Some(Content::Other)
    }
}

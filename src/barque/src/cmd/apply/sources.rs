//! Reads the files of `barque apply`: manifests as they are, Compose files converted.

use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use barque_api::manifest;
use barque_api::schema::Limits;
use barque_api::yaml::decode_yaml_documents;
use barque_compose::{File, Files, Input, is_compose};
use serde_json::Value;

use super::{ApplyArgs, ApplyError};

/// More than any request can hold, even in UTF-16.
const MAX_FILE_BYTES: usize = 16 << 20;
const STDIN: &str = "-";

/// The objects to apply.
#[derive(Default)]
pub struct Sources {
    pub objects: Vec<Value>,
    /// The file of each object.
    pub origins: Vec<String>,
    /// That of the Compose project, if there is one.
    pub namespace: Option<String>,
}

fn unreadable(path: &Path, problem: impl ToString) -> ApplyError {
    ApplyError::File { path: label(path), problem: problem.to_string() }
}

fn label(path: &Path) -> String {
    if path == Path::new(STDIN) { "standard input".to_owned() } else { path.display().to_string() }
}

fn read_bounded(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if source.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes)? > MAX_FILE_BYTES {
        return Err(io::Error::other(format!("larger than {} MiB", MAX_FILE_BYTES >> 20)));
    }
    Ok(bytes)
}

/// The YAML and JSON files of a directory, by name. Hidden entries and links to
/// directories are left out.
fn files_in(directory: &Path, recursive: bool) -> io::Result<Vec<PathBuf>> {
    let mut entries = std::fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()?;
    entries.sort_by_key(std::fs::DirEntry::file_name);
    let mut files = Vec::new();
    for entry in entries.iter().filter(|entry| !entry.file_name().to_string_lossy().starts_with('.')) {
        let path = entry.path();
        let extension = path.extension().unwrap_or_default();
        if recursive && entry.file_type()?.is_dir() {
            files.extend(files_in(&path, true)?);
        } else if !path.is_dir() && ["yaml", "yml", "json"].iter().any(|known| extension.eq_ignore_ascii_case(known)) {
            files.push(path);
        }
    }
    Ok(files)
}

pub fn read(args: &ApplyArgs) -> Result<Sources, ApplyError> {
    let (mut sources, mut compose) = (Sources::default(), Vec::new());
    for given in &args.filename {
        let paths = if given.is_dir() { files_in(given, args.recursive) } else { Ok(vec![given.clone()]) };
        let before = compose.len();
        for path in paths.map_err(|error| unreadable(given, error))? {
            let bytes = if path == Path::new(STDIN) {
                read_bounded(io::stdin())
            } else {
                std::fs::File::open(&path).and_then(read_bounded)
            };
            let bytes = bytes.map_err(|error| unreadable(&path, error))?;
            let text = barque_input::text::decode(&bytes).map_err(|error| unreadable(&path, error))?;
            let limits = Limits { max_bytes: MAX_FILE_BYTES, ..Limits::default() };
            let documents = decode_yaml_documents(text.as_bytes(), limits).map_err(|error| {
                // It comes with text copied from a web page, and no editor shows it.
                match text.lines().position(|line| line.contains('\u{a0}')) {
                    Some(index) => unreadable(&path, format!("{error} (line {} has a no-break space)", index + 1)),
                    None => unreadable(&path, error),
                }
            })?;
            if documents.is_empty() {
                eprintln!("Warning: {} holds no objects", label(&path));
            } else if documents.iter().all(|document| is_compose(&document.value)) {
                compose.push((path, text));
                continue;
            }
            for (document, number) in documents.into_iter().zip(1_usize..) {
                if let Some(duplicate) = document.duplicates.first() {
                    return Err(unreadable(&path, duplicate));
                }
                if !document.value["kind"].is_string() {
                    let why =
                        format!("document {number} has no `kind`, and this is not a Compose file with `services`");
                    return Err(unreadable(&path, why));
                }
                sources.add(&path, manifest::objects(document.value));
            }
        }
        if compose.len() > before + 1 {
            return Err(unreadable(given, "it has several Compose files; name them with -f, the base file first"));
        }
    }
    if let Some((first, _)) = compose.first() {
        let converted = convert(args, first, &compose)?;
        for warning in &converted.warnings {
            eprintln!("Warning: {warning}");
        }
        sources.add(first, converted.objects);
        sources.namespace = Some(converted.namespace);
    } else if !args.env_file.is_empty() || !args.profile.is_empty() {
        return Err(ApplyError::NoComposeFile);
    }
    Ok(sources)
}

impl Sources {
    fn add(&mut self, path: &Path, objects: Vec<Value>) {
        self.objects.extend(objects);
        self.origins.resize(self.objects.len(), label(path));
    }
}

fn convert(
    args: &ApplyArgs,
    first: &Path,
    files: &[(PathBuf, String)],
) -> Result<barque_compose::Converted, ApplyError> {
    let absolute = |path: &Path| std::path::absolute(path).map_err(|error| unreadable(path, error));
    let mut directory = absolute(first)?;
    directory.pop();
    // Links are not followed otherwise: `current -> releases/7` must keep its name.
    if directory.file_name().is_none() {
        directory = directory.canonicalize().map_err(|error| unreadable(first, error))?;
    }
    let variables =
        std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    let input = Input {
        sources: files.iter().map(|(path, text)| (label(path), text.clone())).collect(),
        directory_name: directory.file_name().unwrap_or_default().to_string_lossy().into_owned(),
        namespace: args.namespace.clone(),
        environment: variables.collect(),
        env_files: args.env_file.iter().map(|path| absolute(path)).collect::<Result<_, _>>()?,
        profiles: args.profile.clone(),
    };
    Ok(barque_compose::convert(&input, &ProjectDirectory(directory))?)
}

struct ProjectDirectory(PathBuf);

impl ProjectDirectory {
    fn resolve(&self, path: &Path) -> PathBuf {
        match (path.strip_prefix("~"), std::env::home_dir()) {
            (Ok(rest), Some(home)) => home.join(rest),
            _ => self.0.join(path),
        }
    }
}

impl Files for ProjectDirectory {
    fn read(&self, path: &Path) -> io::Result<File> {
        let path = self.resolve(path);
        let metadata = path.metadata()?;
        // A database's directory may not even be readable.
        if metadata.is_dir() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        let content = read_bounded(std::fs::File::open(path)?)?;
        Ok(File { content, executable: metadata.permissions().mode() & 0o111 != 0 })
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let entries = std::fs::read_dir(self.resolve(path))?;
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }
}

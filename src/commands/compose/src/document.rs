//! One YAML document of a Compose file, from its text to the form that can be merged.

use std::cell::Cell;
use std::path::Path;

use barque_api::schema::Limits;
use barque_api::yaml::decode_yaml_verbatim;
use serde_json::Value;

use crate::interpolate::Interpolator;
use crate::node::{Log, weight};
use crate::tags::Tags;
use crate::{Error, Files, Variables, merge, paths};

/// How often a project may read a file for `include` or `extends`.
const MAX_READS: usize = 1_000;

pub struct Document {
    /// A mapping.
    pub value: Value,
    pub tags: Tags,
}

impl Document {
    pub fn parse(name: &str, text: &str) -> Result<Vec<Self>, Error> {
        let decoded =
            decode_yaml_verbatim(text.as_bytes(), Limits::default()).map_err(|error| Error::new(name, error))?;
        if let Some(duplicate) = decoded.iter().find_map(|document| document.duplicates.first()) {
            return Err(Error::new(name, duplicate));
        }
        if decoded.iter().any(|document| !document.value.is_object()) {
            return Err(Error::new(name, "expected a mapping with keys such as `services`"));
        }
        let mut documents = Vec::new();
        for (document, tags) in decoded.into_iter().zip(Tags::find(name, text)?) {
            let mut value = document.value;
            tags.apply(&mut value);
            documents.push(Self { value, tags });
        }
        Ok(documents)
    }

    /// Interpolates and normalizes it. Its relative paths start at `directory`.
    pub fn prepare(&mut self, directory: &str, variables: &Variables, log: &Log) -> Result<(), Error> {
        Interpolator { scopes: &[variables], log }.document(&mut self.value, "", &[])?;
        for (name, service) in paths::entries(&mut self.value, "services") {
            merge::normalize(name, service)?;
        }
        paths::rebase(&mut self.value, directory)
    }
}

/// Reads the Compose files that others name.
pub struct Reader<'a> {
    pub files: &'a dyn Files,
    pub log: &'a Log,
    reads: Cell<usize>,
}

impl<'a> Reader<'a> {
    pub fn new(files: &'a dyn Files, log: &'a Log) -> Self {
        Self { files, log, reads: Cell::new(0) }
    }

    /// The documents of the file that the key at `location` names.
    pub fn read(&self, location: &str, path: &str) -> Result<Vec<Document>, Error> {
        if paths::is_remote(path) {
            // The URL is not shown: it may hold a password.
            return Err(Error::new(location, "only local files can be read; download it first"));
        }
        if self.reads.replace(self.reads.get() + 1) >= MAX_READS {
            return Err(Error::new(location, format!("`include` and `extends` read more than {MAX_READS} files")));
        }
        let file =
            self.files.read(Path::new(path)).map_err(|error| Error::new(location, format!("{path}: {error}")))?;
        let text = barque_input::text::decode(&file.content).map_err(|error| Error::new(path, error))?;
        let documents = Document::parse(path, &text)?;
        self.log.charge(location, documents.iter().map(|document| weight(&document.value)).sum())?;
        Ok(documents)
    }
}

//! `.env` and `env_file` in Compose's dialect. Errors name the line but never
//! show it: it may hold a password.

use std::io::ErrorKind;
use std::path::Path;

use crate::interpolate::Interpolator;
use crate::node::{BYTES_PER_VALUE, Log};
use crate::{Error, Files, Variables};

pub struct EnvFile<'a> {
    pub path: &'a Path,
    pub required: bool,
    /// Values are taken as written, with their quotes and dollar signs.
    pub raw: bool,
}

impl EnvFile<'_> {
    /// Adds the file's variables to `found`. Values may refer to `outer` and to earlier lines.
    pub fn read(&self, files: &dyn Files, outer: &Variables, found: &mut Variables, log: &Log) -> Result<(), Error> {
        let file = match files.read(self.path) {
            Ok(file) => file,
            // `.env` may be a Python virtual environment.
            Err(error) if !self.required && matches!(error.kind(), ErrorKind::NotFound | ErrorKind::IsADirectory) => {
                return Ok(());
            }
            Err(error) => return Err(Error::new(self.path.display(), error)),
        };
        let text = barque_input::text::decode(&file.content).map_err(|error| Error::new(self.path.display(), error))?;
        log.charge(self.path.display(), text.len() + text.lines().count() * BYTES_PER_VALUE)?;
        let mut lines = text.lines().zip(1_usize..);
        while let Some((line, number)) = lines.next() {
            let location = format!("{}:{number}", self.path.display());
            let line = line.trim_start();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let line = line.strip_prefix("export ").unwrap_or(line);
            let (name, value) = line.split_once(['=', ':']).map_or((line, None), |(name, value)| (name, Some(value)));
            let name = name.trim();
            if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c)) {
                return Err(Error::new(location, "expected NAME=value"));
            }
            let value = match value {
                None => log.variable(outer, name)?.cloned(),
                Some(value) if self.raw => Some(value.to_owned()),
                Some(value) => {
                    let template = unquote(value, lines.by_ref().map(|(line, _)| line));
                    let template = template.map_err(|why| Error::new(&location, why))?;
                    Some(Interpolator { scopes: &[outer, &*found], log }.text(&template, &location)?)
                }
            };
            found.extend(value.map(|value| (name.to_owned(), value)));
        }
        Ok(())
    }
}

/// A value without quotes and comment, ready for interpolation. A quoted one may
/// continue on the following lines.
fn unquote<'a>(value: &'a str, mut following: impl Iterator<Item = &'a str>) -> Result<String, &'static str> {
    let mut chars = value.trim_start().chars();
    let Some(quote @ ('"' | '\'')) = chars.next() else {
        return Ok(value.split_once(" #").map_or(value, |(value, _)| value).trim().to_owned());
    };
    let mut result = String::new();
    loop {
        match chars.next() {
            None => {
                chars = following.next().ok_or("the quote is not closed")?.chars();
                result.push('\n');
            }
            Some(c) if c == quote => break,
            Some('$') if quote == '\'' => result.push_str("$$"),
            Some('\\') => {
                let escaped = match (quote, chars.clone().next()) {
                    ('\'', Some('\'')) => "'",
                    ('\'', Some('\\')) => r"\\",
                    ('"', Some('"')) => "\"",
                    ('"', Some('\\')) => "\\",
                    ('"', Some('n')) => "\n",
                    ('"', Some('r')) => "\r",
                    ('"', Some('t')) => "\t",
                    ('"', Some('$')) => "$$",
                    _ => {
                        result.push('\\');
                        continue;
                    }
                };
                result.push_str(escaped);
                chars.next();
            }
            Some(c) => result.push(c),
        }
    }
    let rest = chars.as_str().trim();
    if rest.is_empty() || rest.starts_with('#') { Ok(result) } else { Err("unexpected text after the closing quote") }
}

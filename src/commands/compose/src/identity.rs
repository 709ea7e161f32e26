//! What commands need to find a project without converting it, which takes all of its variables and files.

use std::path::Path;

use crate::document::Reader;
use crate::load::{PROJECT_NAME, open, read_variables};
use crate::node::Log;
use crate::project::object_name;
use crate::{Error, Files, Input, Variables};

/// The environment, completed from the `env_files` or `.env`.
pub fn environment(input: &Input, files: &dyn Files) -> Result<Variables, Error> {
    read_variables(&input.env_files, Path::new(".env"), &input.environment, &Reader::new(files, &Log::new(&[])))
}

/// The name that a conversion gives the project, unless nothing names it.
pub fn project_name(input: &Input, files: &dyn Files) -> Result<Option<String>, Error> {
    let (_, variables) = open(input, &Reader::new(files, &Log::new(&[])))?;
    Ok(variables.get(PROJECT_NAME).map(|name| object_name(name)).filter(|name| !name.is_empty()))
}

//! Finds the Compose project of the current directory, by the rules of compose-go's `cli/options.go`.

use std::io;
use std::path::{Path, PathBuf};

use barque_compose::{Error, Input, Variables};
use barque_process::errln;

use super::files::{ProjectDirectory, label, read_text};

/// In the order of preference.
const BASES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDES: [&str; 4] =
    ["compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"];

/// The input of a conversion.
pub struct ComposeFiles {
    /// Each with its text, the base file first. Empty if there is no project.
    pub files: Vec<(PathBuf, String)>,
    /// It overrides the `.env` beside the first file.
    pub environment: Variables,
}

/// The variables of this process.
pub fn environment() -> Variables {
    std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok())).collect()
}

fn unreadable(path: &Path, error: io::Error) -> Error {
    Error { location: label(path), message: error.to_string() }
}

/// A file that may exist counts, so that no other project is taken in its place.
fn first_of(directory: &Path, names: [&str; 4]) -> Option<PathBuf> {
    let mut found = names.iter().map(|name| directory.join(name)).filter(|path| path.try_exists().unwrap_or(true));
    let first = found.next()?;
    for other in found {
        errln!("Warning: {} is ignored, because there is {}", other.display(), first.display());
    }
    Some(first)
}

fn paths(current: &Path, variables: &Variables) -> Vec<PathBuf> {
    let variable = |name: &str| variables.get(name).map(String::as_str).filter(|value| !value.is_empty());
    if let Some(list) = variable("COMPOSE_FILE") {
        return list.split(variable("COMPOSE_PATH_SEPARATOR").unwrap_or(":")).map(|path| current.join(path)).collect();
    }
    let found = current.ancestors().find_map(|it| Some([Some(first_of(it, BASES)?), first_of(it, OVERRIDES)]));
    found.into_iter().flatten().flatten().collect()
}

impl ComposeFiles {
    /// `env_files` replace `.env`.
    pub fn find(env_files: &[PathBuf]) -> Result<Self, Error> {
        let current = std::env::current_dir().map_err(|error| unreadable(Path::new("."), error))?;
        Self::find_in(&current, Input { environment: environment(), env_files: env_files.to_vec(), ..Input::default() })
    }

    fn find_in(current: &Path, input: Input) -> Result<Self, Error> {
        let variables = barque_compose::environment(&input, &ProjectDirectory(current.to_owned()))?;
        let mut files = Vec::new();
        for path in paths(current, &variables) {
            let text = read_text(&path).map_err(|error| unreadable(&path, error))?;
            files.push((path, text));
        }
        // The conversion reads the project's own `.env`.
        let is_here = files.first().is_some_and(|(path, _)| path.parent() == Some(current));
        Ok(Self { files, environment: if is_here { input.environment } else { variables } })
    }

    /// The name of the project's release. `COMPOSE_PROJECT_NAME` needs no file.
    pub fn name(self) -> Result<Option<String>, Error> {
        let directory = match self.files.first() {
            Some((first, _)) => ProjectDirectory::of(first).map_err(|error| unreadable(first, error))?,
            None => ProjectDirectory(PathBuf::new()),
        };
        let input = Input {
            sources: self.files.into_iter().map(|(path, text)| (label(&path), text)).collect(),
            directory_name: directory.name(),
            environment: self.environment,
            ..Input::default()
        };
        barque_compose::project_name(&input, &directory)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_and_names_are_found_in_the_order_of_compose() {
        let root = tempfile::tempdir().unwrap();
        let project = root.path().join("My_Shop");
        std::fs::create_dir_all(project.join("src")).unwrap();
        // Each file is added to the earlier ones.
        for (file, text, expected) in [
            ("docker-compose.yaml", "services: {a: {image: '${UNSET:?}'}}", "my-shop: docker-compose.yaml"),
            ("docker-compose.yml", "name: a", "a: docker-compose.yml"),
            ("compose.yaml", "name: b", "b: compose.yaml"),
            ("docker-compose.override.yml", "# empty", "b: compose.yaml docker-compose.override.yml"),
            ("compose.override.yaml", "name: ${N:-c}", "c: compose.yaml compose.override.yaml"),
            (".env", "N=d", "d: compose.yaml compose.override.yaml"),
            ("src/.env", "N=e", "e: compose.yaml compose.override.yaml"),
            ("src/.env", "COMPOSE_FILE=../compose.yaml:../docker-compose.yml", "a: compose.yaml docker-compose.yml"),
            (".env", "COMPOSE_PROJECT_NAME=f", "f: compose.yaml docker-compose.yml"),
        ] {
            std::fs::write(project.join(file), text).unwrap();
            let found = ComposeFiles::find_in(&project.join("src"), Input::default()).unwrap();
            let names = found.files.iter().map(|(path, _)| path.file_name().unwrap().to_str().unwrap());
            let names = names.collect::<Vec<_>>().join(" ");
            assert_eq!(format!("{}: {names}", found.name().unwrap().unwrap()), expected);
        }
    }
}

//! `include`: projects with their own directory and variables, whose definitions
//! are copied into the file that names them.

use std::path::PathBuf;

use serde_json::{Map, Value, json};

use crate::node::{Log, Node};
use crate::private::mark;
use crate::{Error, Variables, keys, paths};

/// The top-level keys that are copied.
const SECTIONS: [&str; 5] = ["services", "volumes", "networks", "secrets", "configs"];

/// One entry of `include`. Its paths start at the main project's directory.
pub struct Include {
    /// A Compose file and its overrides.
    pub files: Vec<String>,
    pub directory: String,
    /// Read instead of the directory's `.env`.
    pub env_files: Vec<PathBuf>,
}

impl Include {
    /// Takes the key `include` out of a document whose paths start at `directory`.
    pub fn take_all(document: &mut Value, directory: &str, log: &Log) -> Result<Vec<Self>, Error> {
        let list = document.as_object_mut().and_then(|document| document.remove("include"));
        let document = json!({"include": list});
        keys::find_unknown(&document, log);
        let list = Node::root(&document, log).get("include");
        let mut includes = Vec::new();
        for item in list.items() {
            let rebased = |path: &str| paths::join(directory, path);
            let files: Vec<String> = item.short_for("path").texts()?.into_iter().map(rebased).collect();
            let first = files.first().ok_or_else(|| item.error("expected a path"))?;
            let directory = item.option("project_directory").text()?.map_or_else(|| paths::parent(first), rebased);
            let env_files = item.option("env_file").texts()?.into_iter().map(rebased).map(PathBuf::from).collect();
            includes.push(Self { files, directory, env_files });
        }
        list.report_unused();
        Ok(includes)
    }

    /// Adds the definitions of the loaded project to those of the earlier entries.
    pub fn import(
        &self,
        mut project: Value,
        variables: &Variables,
        imported: &mut Value,
        log: &Log,
    ) -> Result<(), Error> {
        self.bind(&mut project, variables, log)?;
        let Value::Object(project) = project else { return Ok(()) };
        let file = self.files.first().map_or("", String::as_str);
        for (section, definitions) in project {
            if definitions.is_null() || section == "name" || section == "version" || section.starts_with("x-") {
                continue;
            }
            if !SECTIONS.contains(&section.as_str()) {
                log.warn(&section, format!("not carried over from {file}"));
                keys::find_unknown(&json!({section: null}), log);
                continue;
            }
            let Value::Object(definitions) = definitions else {
                return Err(Error::new(file, format!("{section}: expected a mapping")));
            };
            for (name, definition) in definitions {
                let definition = if definition.is_null() { Value::Object(Map::new()) } else { definition };
                let known = &mut imported[section.as_str()][name.as_str()];
                if !known.is_null() && *known != definition {
                    let why = format!("{file} and another included file define it differently; rename one of them");
                    return Err(Error::new(format!("{section}.{name}"), why));
                }
                *known = definition;
            }
        }
        Ok(())
    }

    /// Fills in what the conversion would take from the main project's directory and variables.
    fn bind(&self, project: &mut Value, variables: &Variables, log: &Log) -> Result<(), Error> {
        let fill = |mapping: &mut Value, key: &str| {
            for (name, value) in paths::entries(mapping, key) {
                if value.is_null() {
                    let marked = |text: &String| if key == "environment" { mark(name, text) } else { text.clone() };
                    *value = json!(log.variable(variables, name)?.map(marked));
                }
            }
            Ok::<(), Error>(())
        };
        for (_, service) in paths::entries(project, "services") {
            fill(service, "environment")?;
            if let Some(build) = service.get_mut("build").filter(|build| build.is_object()) {
                fill(build, "args")?;
                if build["context"].is_null() {
                    build["context"] = json!(self.directory);
                }
            }
        }
        for section in ["secrets", "configs"] {
            for (_, definition) in paths::entries(project, section) {
                if let Some(name) = definition["environment"].as_str()
                    && let Some(text) = log.variable(variables, name)?.map(|text| mark(name, text))
                    && let Some(definition) = definition.as_object_mut()
                {
                    definition.remove("environment");
                    definition.insert("content".to_owned(), json!(text));
                }
            }
        }
        Ok(())
    }
}

//! Released items that Barque itself no longer uses. They read further options of a file into a second struct,
//! each field of which is renamed to its place in the file, such as `failover.rebalance` or a whole section.
//!
//! That struct must serialize every field, because its default value gives the list of names.

use barque_input::{Problem, from_value};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::agent_error::{AgentError, check_provider_id};

/// An agent's options that `barque_node_client::Options` lacks.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AgentExtensions {
    /// Whether new Pods do without a sandbox container where the engine allows it (RFD 0028).
    #[serde(rename = "mountNamespaces")]
    pub mount_namespaces: bool,
    /// The Node's `spec.providerID`, by which a cloud's CSI driver finds the machine.
    #[serde(rename = "providerID")]
    pub provider_id: Option<String>,
}

impl AgentExtensions {
    /// The generation of defaults from which a joining node sets [`Self::mount_namespaces`].
    pub const MOUNTS_NAMESPACES_SINCE: u8 = 5;

    /// Checks what the types do not.
    pub fn check(&self) -> Result<(), AgentError> {
        check_provider_id(self.provider_id.as_deref())
    }
}

fn options(extensions: &impl Serialize) -> Map<String, Value> {
    match serde_json::to_value(extensions) {
        Ok(Value::Object(options)) => options,
        other => unreachable!("extensions are a struct of plain data: {other:?}"),
    }
}

/// The names of all options of `X`.
pub fn names<X: Serialize + Default>() -> impl Iterator<Item = String> {
    options(&X::default()).into_iter().map(|(name, _)| name)
}

/// The section that an option is in, and its key there.
fn place(option: &str) -> (&str, &str) {
    option.rsplit_once('.').unwrap_or(("", option))
}

/// Takes the options of `X` out of a document, and gives the rest to `parse_rest`.
pub fn parse<T, X: Serialize + DeserializeOwned + Default>(
    mut document: Value,
    parse_rest: impl FnOnce(Value) -> Result<T, Problem>,
) -> Result<(T, X), Problem> {
    let mut take = |option: String| {
        let (section, key) = place(&option);
        let section = section.split_terminator('.').try_fold(&mut document, |value, step| value.get_mut(step))?;
        let value = section.as_object_mut()?.remove(key)?;
        Some((option, value))
    };
    let extensions = from_value(Value::Object(names::<X>().filter_map(&mut take).collect()))?;
    Ok((parse_rest(document).map_err(with_known_names::<X>)?, extensions))
}

/// Adds the options of `X` to those that serde lists for an unknown one.
fn with_known_names<X: Serialize + Default>(mut problem: Problem) -> Problem {
    if problem.message.starts_with("unknown field") {
        for name in names::<X>().filter(|name| place(name).0 == place(&problem.option).0) {
            problem.message.push_str(&format!(", `{}`", place(&name).1));
        }
    }
    problem
}

/// The document of a file with both. Extensions at their default are left out, so that earlier versions can read it.
pub fn document<X: Serialize + Default>(rest: &impl Serialize, extensions: &X) -> Value {
    let defaults = options(&X::default());
    // Only a path that is not text cannot be encoded, and a configuration file is text.
    let mut document = serde_json::to_value(rest).unwrap_or_default();
    for (option, value) in options(extensions).into_iter().filter(|(option, value)| defaults[option] != *value) {
        *option.split('.').fold(&mut document, |section, step| &mut section[step]) = value;
    }
    document
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{Source, UpgradesConfig};

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct Released {
        upgrades: UpgradesConfig,
    }

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(default)]
    struct Later {
        #[serde(rename = "upgrades.pauseSeconds")]
        pause_seconds: u32,
        mirror: Option<UpgradesConfig>,
    }

    fn read(text: &str, sets: &[String]) -> Result<(Released, Later), String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        let source = Source::read(file.path(), sets).unwrap();
        source.parse_with(|document| parse(document, from_value)).map_err(|error| error.detail())
    }

    #[test]
    fn later_options_stand_among_the_released_ones() {
        let (released, later) =
            read("upgrades: {enabled: true, pauseSeconds: '5'}\nmirror: {enabled: yes}", &[]).unwrap();
        assert!(released.upgrades.enabled);
        assert_eq!(later, Later { pause_seconds: 5, mirror: Some(UpgradesConfig { enabled: true }) });
        let expected = json!({"upgrades": {"enabled": true, "pauseSeconds": 5}, "mirror": {"enabled": true}});
        assert_eq!(document(&released, &later), expected);
        assert_eq!(read("", &["upgrades.pauseSeconds=7".to_owned()]).unwrap().1.pause_seconds, 7);
    }

    #[test]
    fn defaults_are_not_written() {
        assert_eq!(document(&Released::default(), &Later::default()), json!(Released::default()));
    }

    #[test]
    fn mistakes_in_later_options_are_explained_like_any_other() {
        for (text, expected) in [
            (
                "upgrades:\n  pauseSeconds: soon",
                "line 2: option upgrades.pauseSeconds: expected a whole number of seconds",
            ),
            ("upgrades:\n  pauseSecond: 1", "did you mean `pauseSeconds`?"),
            ("\nmirror:\n  enabled: 3", "line 3: option mirror.enabled: expected true or false"),
            ("miror: {}", "did you mean `mirror`?"),
            ("upgrades.pauseSeconds: 1", "unknown field `upgrades.pauseSeconds`"),
        ] {
            let error = read(text, &[]).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}

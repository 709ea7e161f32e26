//! The user's kubeconfig files, and the context in them. Its cluster and user have the context's name.
//!
//! Of several files, the first that has a name or a current context wins. So an entry is changed where
//! it is, and a new one goes to the first file that exists.

use std::ffi::OsString;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use barque_api::validation::Fields as _;
use barque_process::files::{self, FileError};
use serde_json::{Value, json};

use super::credential::{Credential, Endpoint, Grant};
use super::error::ConnectError;

const KINDS: [&str; 3] = ["cluster", "user", "context"];
const CURRENT: &str = "current-context";
/// Strings to YAML 1.2, which we write, but booleans to YAML 1.1, which kubectl reads.
const OLD_BOOLEANS: [(&str, bool); 6] =
    [("y", true), ("n", false), ("yes", true), ("no", false), ("on", true), ("off", false)];
/// The booleans of a kubeconfig.
const FLAGS: [&str; 4] = ["colors", "disable-compression", "insecure-skip-tls-verify", "provideClusterInfo"];

fn old_boolean(word: &str) -> Option<bool> {
    OLD_BOOLEANS.iter().find(|(name, _)| word.eq_ignore_ascii_case(name)).map(|(_, value)| *value)
}

/// Reads the booleans as kubectl does.
fn settle_flags(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(settle_flags),
        Value::Object(fields) => {
            for (name, field) in fields {
                match field.as_str().and_then(old_boolean).filter(|_| FLAGS.contains(&name.as_str())) {
                    Some(flag) => *field = Value::Bool(flag),
                    None => settle_flags(field),
                }
            }
        }
        _ => {}
    }
}

/// Whether a word that we write for a string could be something else to kubectl, as `no` and `1_000` are.
fn is_ambiguous(word: &str) -> bool {
    let may_be_number = word.trim_start_matches(['+', '-', '.']).starts_with(|first: char| first.is_ascii_digit())
        && word.chars().all(|character| character.is_ascii_alphanumeric() || "+-._:".contains(character));
    (may_be_number || old_boolean(word).is_some())
        && serde_yaml::from_str::<Value>(word).is_ok_and(|read| read.is_string())
}

/// The file of `--kubeconfig`, else those of `KUBECONFIG`, else the one in the home directory. Never empty.
pub fn paths(named: Option<&Path>, variable: Option<OsString>) -> Result<Vec<PathBuf>, ConnectError> {
    if let Some(path) = named {
        return Ok(vec![path.to_owned()]);
    }
    let variable = variable.unwrap_or_default();
    let listed: Vec<PathBuf> = std::env::split_paths(&variable).filter(|path| !path.as_os_str().is_empty()).collect();
    if !listed.is_empty() {
        return Ok(listed);
    }
    Ok(vec![std::env::home_dir().ok_or(ConnectError::NoHome)?.join(".kube").join("config")])
}

/// A kubeconfig with nothing but this credential.
pub fn standalone(credential: &Credential, endpoint: &Endpoint) -> String {
    let mut only = Kubeconfigs { files: vec![File::empty(Path::new(""))] };
    only.put("barque", credential, endpoint);
    only.set_current("barque");
    only.files[0].content.to_string()
}

struct File {
    path: PathBuf,
    /// An object, whose `clusters`, `users` and `contexts` are lists, null or absent.
    content: Value,
    is_changed: bool,
}

impl File {
    fn empty(path: &Path) -> Self {
        Self { path: path.to_owned(), content: json!({"apiVersion": "v1", "kind": "Config"}), is_changed: false }
    }

    fn read(path: &Path) -> Result<Self, ConnectError> {
        let invalid = |problem: String| ConnectError::NotKubeconfig { path: path.to_owned(), problem };
        if !path.is_file() {
            return Err(invalid("it is not a regular file".to_owned()));
        }
        let text = files::read_text(path)?;
        if text.lines().map(str::trim).all(|line| line.is_empty() || line.starts_with('#')) {
            return Ok(Self::empty(path));
        }
        let mut content: Value = serde_yaml::from_str(&text).map_err(|error| invalid(error.to_string()))?;
        settle_flags(&mut content);
        let is_list = |kind: &&str| content.given(&format!("{kind}s")).is_none_or(Value::is_array);
        if !content.is_object() || !matches!(content.text("kind"), "" | "Config") || !KINDS.iter().all(is_list) {
            return Err(invalid("expected the kind Config, with lists of clusters, users and contexts".to_owned()));
        }
        Ok(Self { content, ..Self::empty(path) })
    }

    fn position(&self, kind: &str, name: &str) -> Option<usize> {
        self.content.list(&format!("{kind}s")).iter().position(|entry| entry.text("name") == name)
    }

    /// Where to write, so that a symbolic link stays one.
    fn target(&self) -> PathBuf {
        self.path.canonicalize().unwrap_or_else(|_| self.path.clone())
    }

    fn has_current(&self) -> bool {
        !self.content.text(CURRENT).is_empty()
    }
}

/// The files in order of precedence; at least one.
pub struct Kubeconfigs {
    files: Vec<File>,
}

impl Kubeconfigs {
    /// Reads those of [`paths`] that exist. If none does, the first will be created.
    pub fn read(paths: &[PathBuf]) -> Result<Self, ConnectError> {
        let existing = paths.iter().filter(|path| path.exists());
        let mut files = existing.map(|path| File::read(path)).collect::<Result<Vec<_>, _>>()?;
        if files.is_empty() {
            files.push(File::empty(&paths[0]));
        }
        Ok(Self { files })
    }

    /// The `cluster`, `user` or `context` of this name.
    fn entry(&self, kind: &str, name: &str) -> Option<&Value> {
        self.files.iter().find_map(|file| {
            let index = file.position(kind, name)?;
            Some(file.content.list(&format!("{kind}s"))[index].at(kind))
        })
    }

    /// Whether no entry has this name.
    pub fn is_free(&self, name: &str) -> bool {
        KINDS.iter().all(|kind| self.entry(kind, name).is_none())
    }

    /// The `cluster` and the grant of this name, if the entries are those of an earlier run.
    pub fn earlier(&self, name: &str) -> Option<(&Value, Grant)> {
        let is_ours = |context: &Value| context.text("cluster") == name && context.text("user") == name;
        let found = (self.entry("cluster", name)?, Grant::of(self.entry("user", name)?)?);
        self.entry("context", name).is_none_or(is_ours).then_some(found)
    }

    /// Whether the credential can have this name without displacing another cluster's or a handwritten entry.
    pub fn admits(&self, name: &str, credential: &Credential) -> bool {
        self.is_free(name) || self.earlier(name).is_some_and(|(cluster, _)| credential.is_for(cluster))
    }

    /// The first of `host`, `host-2` and so on that the credential can have.
    pub fn name_for(&self, host: &str, credential: &Credential) -> String {
        let (mut name, mut number) = (host.to_owned(), 1);
        while !self.admits(&name, credential) {
            number += 1;
            name = format!("{host}-{number}");
        }
        name
    }

    /// The current context's name.
    pub fn current(&self) -> Option<&str> {
        self.files.iter().find(|file| file.has_current()).map(|file| file.content.text(CURRENT))
    }

    pub fn set_current(&mut self, name: &str) {
        if self.current() != Some(name) {
            let index = self.files.iter().position(File::has_current).unwrap_or(0);
            self.files[index].content[CURRENT] = json!(name);
            self.files[index].is_changed = true;
        }
    }

    /// Adds or renews a context that [`Self::admits`] the credential. Returns the file with its key.
    pub fn put(&mut self, name: &str, credential: &Credential, endpoint: &Endpoint) -> PathBuf {
        self.edit("cluster", name, |cluster| credential.update_cluster(cluster, endpoint));
        if self.entry("context", name).is_none() {
            self.edit("context", name, |context| *context = json!({"cluster": name, "user": name}));
        }
        self.edit("user", name, |user| credential.update_user(user))
    }

    fn edit(&mut self, kind: &str, name: &str, change: impl FnOnce(&mut Value)) -> PathBuf {
        let index = self.files.iter().position(|file| file.position(kind, name).is_some()).unwrap_or(0);
        let (file, list) = (&mut self.files[index], format!("{kind}s"));
        let mut entries = file.content.list(&list).to_vec();
        let at = file.position(kind, name).unwrap_or_else(|| {
            entries.push(json!({"name": name}));
            entries.len() - 1
        });
        change(&mut entries[at][kind]);
        file.content[list.as_str()] = Value::Array(entries);
        file.is_changed = true;
        file.path.clone()
    }

    /// Creates the directory of the file that would get this name's key, and checks that it is writable.
    pub fn prepare(&self, name: &str) -> Result<(), FileError> {
        let file = self.files.iter().find(|file| file.position("user", name).is_some()).unwrap_or(&self.files[0]);
        let attempt = || -> io::Result<()> {
            let target = std::path::absolute(file.target())?;
            let directory = target.parent().unwrap_or(&target);
            DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
            tempfile::tempfile_in(directory).map(drop)
        };
        attempt().map_err(|source| FileError { action: "write", path: file.path.clone(), source })
    }

    /// Replaces each changed file atomically, readable only by its owner.
    pub fn save(&self) -> Result<(), FileError> {
        let mut changed = self.files.iter().filter(|file| file.is_changed);
        changed.try_for_each(|file| files::write_secret(&file.target(), render(&file.content).as_bytes()))
    }
}

/// YAML that means the same to kubectl. JSON always does, and is the last resort.
fn render(content: &Value) -> String {
    let quote = |line: &str| match line.rsplit_once(' ') {
        Some((head, word)) if head.ends_with([':', '-']) && is_ambiguous(word) => {
            format!("{head} '{word}'\n")
        }
        _ => format!("{line}\n"),
    };
    let yaml = serde_yaml::to_string(content).expect("a JSON value is representable in YAML");
    let yaml: String = yaml.lines().map(quote).collect();
    let is_same = serde_yaml::from_str::<Value>(&yaml).is_ok_and(|read| read == *content);
    if is_same { yaml } else { format!("{content:#}\n") }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use tempfile::tempdir;

    use super::*;
    use crate::cmd::connect::credential::issue;

    const WORK: &str = "
current-context: work
future: {field: 1}
clusters: [{name: work, cluster: {server: 'https://work', future: true}}]
contexts: [{name: work, context: {cluster: work, user: work, namespace: 'no'}}]
users: [{name: work, user: {token: secret}}]
";

    fn endpoint(tls_server_name: Option<&str>) -> Endpoint {
        Endpoint { server: "https://m1:6443".to_owned(), tls_server_name: tls_server_name.map(str::to_owned) }
    }

    #[test]
    fn a_context_is_added_through_a_link_and_the_rest_stays() {
        let (home, ca) = (tempdir().unwrap(), tempdir().unwrap());
        let (real, paths) = (home.path().join("real"), [home.path().join("missing"), home.path().join("link")]);
        std::fs::write(&real, WORK).unwrap();
        std::os::unix::fs::symlink(&real, &paths[1]).unwrap();
        let mut configs = Kubeconfigs::read(&paths).unwrap();
        assert_eq!(configs.put("m1", &issue(ca.path(), "a"), &endpoint(None)), paths[1]);
        configs.save().unwrap();

        assert!(paths[1].is_symlink() && !paths[0].exists());
        assert_eq!(real.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let text = std::fs::read_to_string(&real).unwrap();
        assert!(text.contains("namespace: 'no'\n") && !text.contains("exec:"), "{text}");
        let mut after: Value = serde_yaml::from_str(&text).unwrap();
        for list in ["clusters", "users", "contexts"] {
            assert_eq!(after[list].as_array_mut().unwrap().pop().unwrap()["name"], "m1");
        }
        assert_eq!(after, serde_yaml::from_str::<Value>(WORK).unwrap());
    }

    #[test]
    fn only_an_earlier_connection_to_the_same_cluster_is_replaced() {
        let (ca, other_ca) = (tempdir().unwrap(), tempdir().unwrap());
        let work = File { content: serde_yaml::from_str(WORK).unwrap(), ..File::empty(Path::new("work")) };
        let mut configs = Kubeconfigs { files: vec![work] };
        let (first, second) = (issue(ca.path(), "a"), issue(ca.path(), "b"));
        assert_eq!(configs.name_for("work", &first), "work-2");
        configs.put("m1", &first, &endpoint(Some("barque-master")));
        assert_eq!(configs.name_for("m1", &issue(other_ca.path(), "c")), "m1-2");
        assert_eq!(configs.name_for("m1", &second), "m1");

        // Now a file of higher precedence is listed too, and the user has chosen a namespace.
        configs.edit("context", "m1", |context| context["namespace"] = json!("shop"));
        configs.files.insert(0, File::empty(Path::new("first")));
        assert_eq!(configs.put("m1", &second, &endpoint(None)), Path::new("work"));
        configs.set_current("m1");
        let (cluster, grant) = configs.earlier("m1").unwrap();
        assert_eq!((cluster.given("tls-server-name"), &grant), (None, &second.grant));
        assert_eq!(configs.entry("context", "m1").unwrap()["namespace"], "shop");
        assert_eq!((configs.current(), configs.files[0].is_changed), (Some("m1"), false));
        assert_eq!(configs.files[1].content.list("users").len(), 2);
    }

    #[test]
    fn values_keep_the_type_that_they_have_for_kubectl() {
        let home = tempdir().unwrap();
        let path = home.path().join("config");
        let text =
            "clusters: [{cluster: {insecure-skip-tls-verify: yes}}]\nusers: [{args: ['1_000', '12:30', 'on'], n: 5}]";
        std::fs::write(&path, text).unwrap();
        let written = render(&File::read(&path).unwrap().content);
        for line in ["insecure-skip-tls-verify: true\n", "- '1_000'\n", "- '12:30'\n", "- 'on'\n", ": 5\n"] {
            assert!(written.contains(line), "{line}{written}");
        }
    }

    #[test]
    fn what_is_no_kubeconfig_is_refused() {
        let home = tempdir().unwrap();
        let paths = [home.path().join("config")];
        for (text, is_valid) in [
            ("", true),
            ("# none\n", true),
            ("users:\n", true),
            ("a: [", false),
            ("kind: Pod", false),
            ("users: 1", false),
        ] {
            std::fs::write(&paths[0], text).unwrap();
            assert_eq!(Kubeconfigs::read(&paths).is_ok(), is_valid, "{text}");
        }
        assert!(Kubeconfigs::read(&[home.path().to_owned()]).is_err());
    }
}

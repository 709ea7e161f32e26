//! One cluster of a command, and how the command names it.

use std::error::Error;
use std::fmt::Display;

use barque_admin::remote::{Remote, RemoteArgs, RemoteError};
use barque_process::errln;

use crate::cmd::remedy::{Remedy, for_cluster, relayed, relayed_error};

pub struct Cluster {
    pub remote: Remote,
    /// `CONTEXT: ` if the command has several clusters, and otherwise empty.
    pub prefix: String,
    /// Among several.
    pub position: Option<usize>,
    args: RemoteArgs,
}

/// Why `--context` names no usable list of clusters.
#[derive(Debug, thiserror::Error)]
pub enum ContextsError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error("--context names {0:?} twice")]
    Duplicate(String),
    #[error("--server cannot be combined with several contexts")]
    Server,
}

impl Cluster {
    pub fn open(args: &RemoteArgs) -> Result<Self, RemoteError> {
        Ok(Self { remote: Remote::open(args)?, prefix: String::new(), position: None, args: args.clone() })
    }

    /// The clusters of `--context a,b,c`; at least one. If a context has that whole name, it is the only one.
    pub fn open_all(args: &RemoteArgs) -> Result<Vec<Self>, ContextsError> {
        let list = match (Self::open(args), args.context.as_deref()) {
            (Err(_), Some(list)) if list.contains(',') && args.lacks_context(list) => list,
            (single, _) => return Ok(vec![single?]),
        };
        if args.server.is_some() {
            return Err(ContextsError::Server);
        }
        let mut clusters: Vec<Self> = Vec::new();
        for name in list.split(',') {
            if clusters.iter().any(|cluster| cluster.args.context.as_deref() == Some(name)) {
                return Err(ContextsError::Duplicate(name.to_owned()));
            }
            let cluster = Self::open(&RemoteArgs { context: Some(name.to_owned()), ..args.clone() })?;
            clusters.push(Self { prefix: format!("{name}: "), position: Some(clusters.len()), ..cluster });
        }
        Ok(clusters)
    }

    pub fn context(&self) -> &str {
        self.args.context.as_deref().unwrap_or_default()
    }

    /// Prints progress on standard error.
    pub fn note(&self, text: impl Display) {
        errln!("{}{text}", self.prefix);
    }

    /// A note with a master's text. The commands in it are for this cluster.
    pub fn relay(&self, text: impl Display) {
        self.note(for_cluster(&self.args, || relayed(text)));
    }

    /// An error with its causes. The commands in it are for this cluster.
    pub fn explain(&self, error: &dyn Error) -> String {
        for_cluster(&self.args, || relayed_error(error))
    }

    /// A command for this cluster that can be pasted into a shell.
    pub fn command(&self, remedy: &Remedy) -> String {
        let args = if remedy.plain().starts_with("kubectl ") { self.args.for_kubectl() } else { self.args.clone() };
        for_cluster(&args, || remedy.to_string())
    }
}

#[cfg(test)]
mod tests {
    use barque_admin::routes::releases::RevisionId;
    use serde_json::json;

    use super::*;
    use crate::cmd::release::error::ReleaseError;

    fn open(context: &str, server: Option<&str>) -> Result<Vec<Cluster>, ContextsError> {
        barque_pki::tls::install_provider();
        let contexts =
            ["a", "b", "c d", "a,b"].map(|name| json!({"name": name, "context": {"cluster": "k", "user": "u"}}));
        let kubeconfig = json!({
            "contexts": contexts,
            "clusters": [{"name": "k", "cluster": {"server": "https://127.0.0.1:1"}}],
            "users": [{"name": "u", "user": {"token": "abc"}}],
        });
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), kubeconfig.to_string()).unwrap();
        Cluster::open_all(&RemoteArgs {
            kubeconfig: Some(file.path().to_owned()),
            context: Some(context.to_owned()),
            server: server.map(str::to_owned),
        })
    }

    #[tokio::test]
    async fn a_name_with_a_comma_is_one_context() {
        for (context, expected) in [("a", vec!["a"]), ("a,b", vec!["a,b"]), ("b,a", vec!["b", "a"])] {
            let clusters = open(context, None).unwrap();
            assert_eq!(clusters.iter().map(Cluster::context).collect::<Vec<_>>(), expected);
        }
        assert_eq!(open("a,b", Some("https://127.0.0.1:2")).unwrap().len(), 1);
    }

    #[tokio::test]
    async fn wrong_lists_are_refused() {
        let problem = |context, server| open(context, server).err().unwrap().to_string();
        assert_eq!(problem("b,a,b", None), "--context names \"b\" twice");
        assert!(problem("a,x", None).ends_with("it has no context \"x\""));
        assert!(problem("a,", None).ends_with("it has no context \"\""));
        assert!(problem("b,a", Some("https://127.0.0.1:2")).starts_with("--server"));
    }

    #[tokio::test]
    async fn suggested_commands_are_quoted() {
        let command = open("c d", None).unwrap()[0].command(&Remedy::new("barque history {}", &["shop"]));
        assert!(command.starts_with("barque history shop --kubeconfig ") && command.ends_with(" --context 'c d'"));
    }

    #[tokio::test]
    async fn the_remedy_of_an_error_names_its_own_cluster() {
        let error = ReleaseError::GaveUp { id: RevisionId::default() };
        let clusters = open("b,a", None).unwrap();
        for (cluster, end) in clusters.iter().zip([" --context b`", " --context a`"]) {
            let text = cluster.explain(&error);
            assert!(text.ends_with(end), "{text}");
        }
    }
}

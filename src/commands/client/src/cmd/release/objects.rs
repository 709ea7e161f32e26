//! The live objects of a release, for the everyday commands.

use std::collections::BTreeSet;

use barque_admin::remote::{Remote, RemoteArgs, RemoteError};
use barque_admin::routes::releases::status::{WORKLOADS, reported, selects, title};
use barque_admin::routes::releases::{GetRevision, Member, Revision, Workload};
use clap::Args;
use reqwest::Method;
use serde_json::Value;

use super::api::{self, dns_label};
use super::error::ReleaseError;
use crate::cmd::current_project::ComposeFiles;

/// Which release.
#[derive(Debug, Args)]
pub struct ReleaseArgs {
    /// The release or Compose project.
    #[arg(value_parser = dns_label)]
    name: String,
    #[command(flatten)]
    scope: Scope,
}

/// Where a release is.
#[derive(Debug, Args)]
pub struct Scope {
    /// Namespace of the release [default: the context's namespace, or NAME].
    #[arg(long, short, value_parser = dns_label)]
    namespace: Option<String>,
    #[command(flatten)]
    remote: RemoteArgs,
}

/// The newest revision of a release.
pub struct Release {
    pub remote: Remote,
    pub head: Revision,
}

/// A text in an object; empty if there is none.
pub fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// A list in an object.
pub fn list<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    object.pointer(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

pub fn pod_path(pod: &Value) -> String {
    format!("/api/v1/namespaces/{}/pods/{}", text(pod, "/metadata/namespace"), text(pod, "/metadata/name"))
}

impl Release {
    pub async fn open(args: &ReleaseArgs) -> Result<Self, ReleaseError> {
        Self::find(&args.scope, Some(&args.name)).await
    }

    /// Without a name, the Compose project of the current directory.
    pub async fn find(scope: &Scope, name: Option<&str>) -> Result<Self, ReleaseError> {
        let namespace = scope.namespace.as_deref();
        if let Some(name) = name {
            return Self::read(scope, namespace, name).await;
        }
        let name = ComposeFiles::find(&[])?.name()?.ok_or(ReleaseError::NoProject)?;
        // First where `barque apply` with the same flags puts it.
        match Self::read(scope, namespace.or(Some(&name)), &name).await {
            Err(ReleaseError::NoRelease { .. }) if namespace.is_none() => Self::read(scope, None, &name).await,
            found => found,
        }
    }

    /// The same release as it is now.
    pub async fn reopen(&self, scope: &Scope) -> Result<Self, ReleaseError> {
        Self::read(scope, Some(&self.head.id.namespace), &self.head.id.name).await
    }

    async fn read(scope: &Scope, namespace: Option<&str>, name: &str) -> Result<Self, ReleaseError> {
        let remote = Remote::open(&scope.remote)?;
        if dns_label(name).is_err() {
            let namespace = namespace.unwrap_or(remote.namespace()).to_owned();
            return Err(ReleaseError::NoRelease { namespace, name: name.to_owned() });
        }
        let history = api::history(&remote, namespace, Some(name)).await?.body.items;
        let id = history.last().ok_or(ReleaseError::NothingToUndo)?.id.clone();
        let head =
            remote.call(GetRevision { namespace: id.namespace, name: id.name, revision: id.revision }).await?.body;
        Ok(Self { remote, head })
    }

    /// What the masters say of a workload; nothing if it is no longer in the files.
    pub fn health(&self, workload: &Value) -> Option<&Workload> {
        reported(&self.head.workloads, workload)
    }

    /// Those that have been deleted are left out.
    async fn all_workloads(&self) -> Result<Vec<Value>, ReleaseError> {
        let mut found = Vec::new();
        for member in self.head.objects.iter().filter(|it| WORKLOADS.contains(&&*it.storage)) {
            let Member { storage, namespace, name } = member;
            let path = match storage.split_once('.') {
                Some((plural, group)) => format!("/apis/{group}/v1/namespaces/{namespace}/{plural}/{name}"),
                None => format!("/api/v1/namespaces/{namespace}/{storage}/{name}"),
            };
            match self.remote.json(Method::GET, &path, None).await {
                Err(RemoteError::Refused { code: 404, .. }) => {}
                object => found.push(object?),
            }
        }
        Ok(found)
    }

    /// All, or those with these names: `web`, `deployment/web`, or that of a Compose service.
    pub async fn workloads(&self, names: &[String]) -> Result<Vec<Value>, ReleaseError> {
        let mut all = self.all_workloads().await?;
        let is_called = |workload: &Value, name: &str| {
            let name = name.to_lowercase().replace('_', "-");
            let service = text(workload, "/spec/template/metadata/labels/app.kubernetes.io~1name");
            title(workload) == name
                || text(workload, "/metadata/name") == name
                || (workload["kind"] == "Job" && service == name)
        };
        if let Some(name) = names.iter().find(|name| !all.iter().any(|it| is_called(it, name))) {
            let known = all.iter().map(title).collect::<Vec<_>>().join(", ");
            return Err(ReleaseError::NoWorkload { name: name.clone(), known });
        }
        all.retain(|it| names.is_empty() || names.iter().any(|name| is_called(it, name)));
        Ok(all)
    }

    /// The Pods of some workloads.
    pub async fn pods(&self, workloads: &[Value]) -> Result<Vec<Value>, RemoteError> {
        let mut pods = Vec::new();
        for namespace in workloads.iter().map(|it| text(it, "/metadata/namespace")).collect::<BTreeSet<_>>() {
            let all = self.remote.json(Method::GET, &format!("/api/v1/namespaces/{namespace}/pods"), None).await?;
            pods.extend(list(&all, "/items").iter().filter(|pod| workloads.iter().any(|it| selects(it, pod))).cloned());
        }
        Ok(pods)
    }
}

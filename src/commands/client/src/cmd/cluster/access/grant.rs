//! `barque cluster access grant`. The private key stays in memory until the last
//! step, so whatever a failed or interrupted grant leaves behind is of no use to anyone.

use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_admin::pace::Pace;
use barque_admin::remote::{Remote, RemoteArgs, RemoteError};
use barque_admin::routes::escape;
use barque_admin::user_kubeconfig::Template;
use barque_api::k8s_openapi::ByteString;
use barque_api::validation::Fields as _;
use barque_api::world::{World, format_time};
use barque_process::errln;
use barque_process::files::{self, FileError};
use clap::Args;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::api::{self, AccessError, LABEL, RBAC, RECORDS};
use super::input::{self, RoleName};
use super::inventory::{Grant, ID_PREFIX};
use crate::cmd::output::Output;
use crate::cmd::remedy::Remedy;

const CSRS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const RBAC_GROUP: &str = "rbac.authorization.k8s.io";
/// Random characters in a grant's id.
const ID_LENGTH: usize = 10;
const SIGNING_TIMEOUT: Duration = Duration::from_mins(1);

/// Options of `barque cluster access grant`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("scope").required(true))]
pub struct GrantArgs {
    /// The user's name, as audit logs show it.
    #[arg(value_parser = input::user)]
    name: String,
    /// A ClusterRole such as view, edit or admin, or a Role of the namespace.
    #[arg(long, value_parser = input::role)]
    role: RoleName,
    /// Grant the role in this namespace.
    #[arg(long, short = 'n', group = "scope", value_parser = input::namespace)]
    namespace: Option<String>,
    /// Grant the role in all namespaces and on cluster-scoped objects.
    #[arg(long, group = "scope")]
    cluster_wide: bool,
    /// How long the kubeconfig is valid, from 10m to 365d.
    #[arg(long, default_value = "30d", value_name = "DURATION", value_parser = input::ttl_seconds)]
    ttl: u64,
    /// The kubeconfig to create; without it, NAME.kubeconfig.
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Grant even if other bindings name this user. The kubeconfig gets their roles too.
    #[arg(long)]
    force: bool,
}

impl GrantArgs {
    /// For a user who is named like the namespace.
    pub fn in_own_namespace(name: &str, role: RoleName, ttl: u64, to: Option<PathBuf>) -> Self {
        Self {
            name: name.to_owned(),
            role,
            namespace: Some(name.to_owned()),
            cluster_wide: false,
            ttl,
            to,
            force: false,
        }
    }

    /// See [`free_path`].
    pub fn check_file(&self) -> Result<PathBuf, AccessError> {
        free_path(&self.name, self.to.clone())
    }
}

/// Runs the command.
pub async fn run(remote: &Remote, connection: &RemoteArgs, args: GrantArgs, output: Output) -> Result<(), AccessError> {
    let file = args.check_file()?;
    let GrantArgs { name, role, namespace, cluster_wide, ttl, force, .. } = args;
    debug_assert_eq!(cluster_wide, namespace.is_none(), "clap requires exactly one");
    let namespace = namespace.as_deref();
    let template = Template::of(connection).map_err(RemoteError::from)?;

    let inventory = api::inventory(remote).await?;
    if !inventory.revocations.enforced {
        return Err(AccessError::NoRevocation);
    }
    let others = inventory.bindings_of_user(&name);
    if !others.is_empty() && !force {
        return Err(AccessError::AlreadyBound(others.join(", ")));
    }
    if let Some(namespace) = namespace
        && api::find(remote, &format!("/api/v1/namespaces/{namespace}")).await?.is_none()
    {
        return Err(AccessError::NoNamespace(namespace.to_owned()));
    }
    let kind = role_kind(remote, &role, namespace).await?;
    let id = format!("{ID_PREFIX}{}", World::system().random_suffix(ID_LENGTH));
    let metadata = json!({"name": id, "labels": {LABEL: "true"}});
    let binding = json!({
        "metadata": metadata,
        "roleRef": {"apiGroup": RBAC_GROUP, "kind": kind, "name": role.name},
        "subjects": [{"apiGroup": RBAC_GROUP, "kind": "Group", "name": id}],
    });
    let bindings = api::bindings(namespace);
    // RBAC refuses here what the caller does not hold, before a certificate exists.
    api::send(remote, Method::POST, &format!("{bindings}?dryRun=All"), Some(&binding)).await?;

    let (key, request) = barque_pki::request_for_user(&name, &id)?;
    let grant = issue(remote, &id, request, ttl).await?;
    let record = json!({"metadata": metadata, "immutable": true, "data": {"certificate": grant.certificate}});
    let store = async {
        api::create(remote, RECORDS, &record).await?;
        api::create(remote, &bindings, &binding).await?;
        write(remote, &file, |server, others| {
            template.render(server, others, &name, namespace, &grant.certificate, &key)
        })
    };
    if let Err(error) = store.await {
        if api::delete(remote, &bindings, &id).await.is_err() || api::delete(remote, RECORDS, &id).await.is_err() {
            let command = Remedy::new("barque cluster access revoke {} --id {}", &[&name, &id]);
            errln!("barque: warning: an unusable grant may remain: {command}");
        }
        return Err(error);
    }

    let (expires, file, server) = (format_time(grant.expires), file.display().to_string(), remote.responder());
    let scope = namespace.map_or_else(|| "cluster-wide".to_owned(), |namespace| format!("in namespace {namespace}"));
    let result = json!({
        "id": id, "name": name, "role": role.name, "roleKind": kind, "namespace": namespace,
        "expires": expires, "file": file, "server": server,
    });
    output.print(
        &result,
        format!("{name} has the role {} {scope} until {expires}\nwrote {file} for {server}", role.name),
    );
    Ok(())
}

/// Finds a bad path before anything changes, and leaves no file that would block another run.
pub fn free_path(user: &str, to: Option<PathBuf>) -> Result<PathBuf, AccessError> {
    let file = to.unwrap_or_else(|| PathBuf::from(format!("{user}.kubeconfig")));
    create_empty(&file)?;
    files::remove(&file)?;
    Ok(file)
}

/// Creates a kubeconfig. `render` gets its server and the other masters.
pub fn write(remote: &Remote, file: &Path, render: impl FnOnce(&str, &[String]) -> String) -> Result<(), AccessError> {
    create_empty(file)?;
    // kubectl does not fall back, so it gets a server that responds.
    let server = remote.responder();
    let known = std::iter::once(remote.server()).chain(remote.fallbacks().iter().map(String::as_str));
    let others: Vec<String> = known.filter(|url| *url != server).map(str::to_owned).collect();
    files::write_secret(file, render(server, &others).as_bytes()).inspect_err(|_| drop(files::remove(file)))?;
    Ok(())
}

/// Takes a path that nothing has, not even a dangling link.
fn create_empty(path: &Path) -> Result<(), AccessError> {
    File::create_new(path).map(drop).map_err(|source| match source.kind() {
        ErrorKind::AlreadyExists => AccessError::FileExists(path.to_owned()),
        _ => AccessError::File(FileError { action: "create", path: path.to_owned(), source }),
    })
}

/// Whether the role is a `ClusterRole` or a `Role`. Neither shadows the other.
async fn role_kind(remote: &Remote, role: &RoleName, namespace: Option<&str>) -> Result<&'static str, AccessError> {
    let mut candidates = vec![("ClusterRole", format!("{RBAC}/clusterroles"))];
    candidates.extend(namespace.map(|namespace| ("Role", format!("{RBAC}/namespaces/{namespace}/roles"))));
    let mut found = Vec::new();
    for (kind, collection) in candidates {
        if role.kind.is_none_or(|wanted| wanted == kind)
            && api::find(remote, &format!("{collection}/{}", escape(&role.name))).await?.is_some()
        {
            found.push(kind);
        }
    }
    match found[..] {
        [] => Err(AccessError::NoRole(role.name.clone())),
        [kind] => Ok(kind),
        _ => Err(AccessError::AmbiguousRole(role.name.clone())),
    }
}

/// Submits a CertificateSigningRequest, approves it and waits for the signer. A controller deletes it later.
async fn issue(remote: &Remote, id: &str, request: String, seconds: u64) -> Result<Grant, AccessError> {
    let spec = json!({
        "request": ByteString(request.into_bytes()),
        "signerName": "kubernetes.io/kube-apiserver-client",
        "usages": ["digital signature", "client auth"],
        "expirationSeconds": seconds,
    });
    api::create(remote, CSRS, &json!({"metadata": {"name": id}, "spec": spec})).await?;
    let (path, deadline) = (format!("{CSRS}/{id}"), Instant::now() + SIGNING_TIMEOUT);
    let mut pace = Pace::quick();
    while Instant::now() < deadline {
        let mut csr = api::send(remote, Method::GET, &path, None).await?;
        // `create` takes a conflict for its own retry, and approving another request would sign any name.
        if csr.at("spec").at("request") != spec.at("request") {
            return Err(AccessError::NotIssued(format!("another request is named {id}")));
        }
        let status = csr.at("status");
        if let Some(certificate) = status.given("certificate") {
            return decode(certificate)
                .and_then(|pem| Grant::new(id, &pem, api::ca(remote)))
                .filter(|grant| grant.is_trusted)
                .ok_or_else(|| AccessError::NotIssued("no CA of your kubeconfig signed the result".to_owned()));
        }
        let conditions = status.list("conditions");
        if let Some(refusal) = conditions.iter().find(|found| matches!(found.text("type"), "Denied" | "Failed")) {
            return Err(AccessError::NotIssued(format!("{}: {}", refusal.text("type"), refusal.text("message"))));
        }
        if !conditions.iter().any(|found| found.text("type") == "Approved") {
            csr["status"]["conditions"] = json!([{"type": "Approved", "status": "True", "reason": "AccessGranted"}]);
            // After a conflict, the next round sees what changed.
            api::tolerate(409, api::send(remote, Method::PUT, &format!("{path}/approval"), Some(&csr)).await)?;
        }
        pace.pause().await;
    }
    Err(AccessError::NotIssued("timed out; only a leader that has the CA key signs".to_owned()))
}

fn decode(base64: &Value) -> Option<String> {
    let bytes: ByteString = serde_json::from_value(base64.clone()).ok()?;
    String::from_utf8(bytes.0).ok()
}

//! `barque cluster team account`: kubeconfigs for programs, which need only the role `admin` in the namespace.
//!
//! An account is a ServiceAccount and a RoleBinding of the same name. Its tokens end with the ServiceAccount.

use std::path::PathBuf;

use barque_admin::call::{CallError, Options};
use barque_admin::remote::{Remote, RemoteArgs, RemoteError};
use barque_admin::user_kubeconfig::Template;
use barque_api::validation::Fields as _;
use barque_process::errln;
use clap::{Args, Subcommand};
use reqwest::Method;
use serde_json::{Value, json};

use crate::cmd::cluster::access::api::{self, AccessError};
use crate::cmd::cluster::access::{grant, input};
use crate::cmd::output::{Output, table};
use crate::cmd::remedy::Remedy;

/// Keeps accounts apart from the ServiceAccounts and bindings of applications.
const PREFIX: &str = "barque-account-";
/// Of the RoleBinding: when the kubeconfig's token expires. It is only shown.
const EXPIRES: &str = "barque.dev/account-expires";

/// Options of `barque cluster team account`.
#[derive(Debug, Args)]
pub struct AccountArgs {
    /// The team's namespace; without it, the context's.
    #[arg(long, short = 'n', global = true, value_parser = input::namespace)]
    namespace: Option<String>,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Write a kubeconfig that works in this namespace only.
    Create(NewAccount),
    /// List the namespace's accounts.
    List,
    /// Delete an account, which invalidates its kubeconfig.
    Revoke {
        /// The account's name.
        #[arg(value_parser = input::namespace)]
        name: String,
    },
}

#[derive(Debug, Args)]
struct NewAccount {
    /// The account's name, such as ci.
    #[arg(value_parser = input::namespace)]
    name: String,
    /// Its role. Applying Roles and RoleBindings needs admin.
    #[arg(long, default_value = "edit", value_parser = ["view", "edit", "admin"])]
    role: String,
    /// How long the kubeconfig is valid, from 10m to 365d.
    #[arg(long, default_value = "90d", value_name = "DURATION", value_parser = input::ttl_seconds)]
    ttl: u64,
    /// The kubeconfig to create; without it, NAME.kubeconfig.
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
}

/// Runs a command.
pub async fn run(
    remote: &Remote,
    connection: &RemoteArgs,
    args: AccountArgs,
    output: Output,
) -> Result<(), AccessError> {
    let namespace = args.namespace.as_deref().unwrap_or_else(|| remote.namespace());
    match args.action {
        Action::Create(account) => create(remote, connection, namespace, account, output).await?,
        Action::List => list(remote, namespace, output).await?,
        Action::Revoke { name } => {
            let id = format!("{PREFIX}{name}");
            if !exists(remote, namespace, &id).await? {
                return Err(AccessError::NoAccount(name));
            }
            delete(remote, namespace, &id).await?;
            let text = format!("revoked the account {name} in namespace {namespace}");
            output.print(&json!({"name": name, "namespace": namespace}), text);
        }
    }
    Ok(())
}

fn service_accounts(namespace: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/serviceaccounts")
}

/// Whether a part of the account exists. A caller without the role `admin` fails here, before anything changes.
async fn exists(remote: &Remote, namespace: &str, id: &str) -> Result<bool, CallError> {
    Ok(api::find(remote, &format!("{}/{id}", api::bindings(Some(namespace)))).await?.is_some()
        || api::find(remote, &format!("{}/{id}", service_accounts(namespace))).await?.is_some())
}

/// The binding goes last, so that the account is still listed after an interruption.
async fn delete(remote: &Remote, namespace: &str, id: &str) -> Result<(), CallError> {
    api::delete(remote, &service_accounts(namespace), id).await?;
    api::delete(remote, &api::bindings(Some(namespace)), id).await
}

async fn create(
    remote: &Remote,
    connection: &RemoteArgs,
    namespace: &str,
    account: NewAccount,
    output: Output,
) -> Result<(), AccessError> {
    let NewAccount { name, role, ttl, to } = account;
    let file = grant::free_path(&name, to)?;
    let template = Template::of(connection).map_err(RemoteError::from)?;
    let (id, accounts) = (format!("{PREFIX}{name}"), service_accounts(namespace));
    if exists(remote, namespace, &id).await? {
        return Err(AccessError::AccountExists(name));
    }
    // Not repeated: a conflict is someone else's account.
    remote.json_with(Method::POST, &accounts, Some(&json!({"metadata": {"name": id}})), Options::DEFAULT).await?;
    let finish = async {
        let request = json!({"spec": {"expirationSeconds": ttl}});
        let issued = api::send(remote, Method::POST, &format!("{accounts}/{id}/token"), Some(&request)).await?;
        let status = issued.at("status");
        let (Some(token), Some(expires)) = (status["token"].as_str(), status["expirationTimestamp"].as_str()) else {
            let (server, problem) = (remote.responder().to_owned(), "it has no token".to_owned());
            return Err(AccessError::Call(CallError::Malformed { server, problem }));
        };
        let binding = json!({
            "metadata": {"name": id, "annotations": {EXPIRES: expires}},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
            "subjects": [{"kind": "ServiceAccount", "name": id, "namespace": namespace}],
        });
        api::create(remote, &api::bindings(Some(namespace)), &binding).await?;
        grant::write(remote, &file, |server, others| template.render_token(server, others, &name, namespace, token))?;
        Ok(expires.to_owned())
    };
    let outcome = finish.await;
    if outcome.is_err() && delete(remote, namespace, &id).await.is_err() {
        let command = Remedy::new("barque cluster team account revoke {} -n {}", &[&name, namespace]);
        errln!("barque: warning: an account may remain: {command}");
    }
    let (expires, file, server) = (outcome?, file.display().to_string(), remote.responder());
    output.print(
        &json!({"name": name, "role": role, "namespace": namespace, "expires": expires, "file": file, "server": server}),
        format!("{name} has the role {role} in namespace {namespace} until {expires}\nwrote {file} for {server}"),
    );
    Ok(())
}

async fn list(remote: &Remote, namespace: &str, output: Output) -> Result<(), CallError> {
    let bindings = api::send(remote, Method::GET, &api::bindings(Some(namespace)), None).await?;
    let mut rows = vec![["NAME", "ROLE", "EXPIRES"].map(str::to_owned).to_vec()];
    let mut items: Vec<Value> = Vec::new();
    for binding in bindings.list("items") {
        let (metadata, role) = (binding.at("metadata"), binding.at("roleRef").text("name"));
        let Some(name) = metadata.text("name").strip_prefix(PREFIX) else { continue };
        let expires = metadata["annotations"][EXPIRES].as_str();
        rows.push([name, role, expires.unwrap_or("unknown")].map(|cell| cell.escape_debug().to_string()).to_vec());
        items.push(json!({"name": name, "role": role, "namespace": namespace, "expires": expires}));
    }
    output.print(&json!({"items": items}), table(&rows).trim_end());
    Ok(())
}

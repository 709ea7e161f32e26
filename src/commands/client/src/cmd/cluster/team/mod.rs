//! `barque cluster team`: namespaces for people who do not administer the cluster. The commands write ordinary
//! objects with the caller's own rights.

mod account;
mod manifests;
mod settings;

use std::path::PathBuf;

use barque_admin::call::CallError;
use barque_admin::remote::{Remote, RemoteArgs, RemoteError};
use barque_admin::routes::GetSurvival;
use barque_admin::routes::releases::Apply;
use barque_teams::PLUGIN;
use barque_teams::advice::PRIORITY_QUOTA;
use barque_teams::review::NAME;
use barque_teams::rights::Right;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use self::account::AccountArgs;
use self::manifests::{Present, Team};
use self::settings::Settings;
use super::access::api::{self, AccessError, RBAC};
use super::access::grant::{self, GrantArgs};
use super::access::input::{self, RoleName};
use crate::cmd::output::Output;
use crate::cmd::remedy::{Remedy, relayed};

const FIELD_MANAGER: &str = "barque-team";

/// What `barque cluster team` does.
#[derive(Debug, Subcommand)]
pub enum TeamAction {
    /// Create a namespace with a quota, default limits, Pod Security, a NetworkPolicy, host names and a kubeconfig.
    Create(Box<CreateArgs>),
    /// Let all who can write to a namespace use what reaches beyond it.
    Allow(RightsArgs),
    /// Take such rights back. What already uses them stays.
    Deny(RightsArgs),
    /// Give CI or another program a kubeconfig for one namespace. Needs only the role admin there.
    Account(AccountArgs),
}

/// Options of `barque cluster team create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// The name of the namespace, and of the kubeconfig's user.
    #[arg(value_parser = name)]
    name: String,
    #[command(flatten)]
    settings: Settings,
    /// The role of the kubeconfig. Only admin can create accounts, Roles and RoleBindings.
    #[arg(long, default_value = "edit", value_parser = ["edit", "admin"])]
    role: String,
    /// How long the kubeconfig is valid, from 10m to 365d.
    #[arg(long, default_value = "30d", value_name = "DURATION", value_parser = input::ttl_seconds)]
    ttl: u64,
    /// The kubeconfig to create; without it, NAME.kubeconfig.
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Make an existing namespace a team's, or change the named settings of a team. Running applications get the NetworkPolicy at once.
    #[arg(long)]
    existing: bool,
    /// Print the objects, and change nothing.
    #[arg(long)]
    dry_run: bool,
}

/// Options of `barque cluster team allow` and `deny`.
#[derive(Debug, Args)]
pub struct RightsArgs {
    /// The namespace.
    #[arg(value_parser = input::namespace)]
    namespace: String,
    /// The rights.
    #[arg(required = true, value_parser = right())]
    rights: Vec<Right>,
}

#[derive(Debug, thiserror::Error)]
pub enum TeamError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error("the namespace {0} exists; pass --existing to apply these settings to it")]
    Exists(String),
    #[error("the masters would not keep teams apart; add {PLUGIN} to admission.enable (see docs/operate/teams.md)")]
    NoIsolation,
    #[error(
        "the Role {role} also has such a right; remove it with `{remedy}`",
        remedy = Remedy::new("kubectl edit role {} -n {}", &[.role, .namespace])
    )]
    StillGranted { namespace: String, role: String },
    #[error(
        "the namespace is ready, but has no kubeconfig; run `{}`",
        Remedy::new("barque cluster access grant {} --role {} -n {}", &[.name, .role, .name])
    )]
    NoKubeconfig {
        name: String,
        role: String,
        #[source]
        source: AccessError,
    },
}

fn name(text: &str) -> Result<String, String> {
    if text.starts_with("kube-") {
        return Err("names that begin with kube- are the cluster's own".to_owned());
    }
    input::user(text)?;
    input::namespace(text)
}

fn right() -> impl TypedValueParser<Value = Right> {
    let find = |name: String| Right::OF_NAMESPACE.into_iter().find(|right| right.resource() == name).ok_or("unknown");
    PossibleValuesParser::new(Right::OF_NAMESPACE.map(Right::resource)).try_map(find)
}

/// Runs a command.
pub async fn run(connection: RemoteArgs, action: TeamAction, output: Output) -> Result<(), TeamError> {
    let remote = Remote::open(&connection)?;
    match action {
        TeamAction::Create(args) => create(&remote, &connection, *args, output).await,
        TeamAction::Allow(args) => change_rights(&remote, &args, true, output).await,
        TeamAction::Deny(args) => change_rights(&remote, &args, false, output).await,
        TeamAction::Account(args) => Ok(account::run(&remote, &connection, args, output).await?),
    }
}

/// All or nothing.
async fn apply(remote: &Remote, objects: Vec<Value>) -> Result<(), CallError> {
    let options = [("fieldManager", FIELD_MANAGER), ("force", "true")].map(|(name, value)| (name.into(), value.into()));
    let body = json!({"apiVersion": "v1", "kind": "List", "items": objects});
    for warning in
        remote.call(Apply { options: options.into(), body }).await?.body.items.iter().flat_map(|it| &it.warnings)
    {
        barque_process::errln!("Warning: {}", relayed(warning));
    }
    Ok(())
}

async fn create(remote: &Remote, connection: &RemoteArgs, args: CreateArgs, output: Output) -> Result<(), TeamError> {
    let CreateArgs { name, settings, role, ttl, to, existing, dry_run } = args;
    let present = if dry_run && !existing { Present::default() } else { read(remote, &name).await? };
    if !dry_run && !remote.call(GetSurvival {}).await?.body.teams.isolation {
        return Err(TeamError::NoIsolation);
    }
    if !present.namespace.is_null() && !existing {
        return Err(TeamError::Exists(name));
    }
    let team = Team { name: &name, settings: &settings, present: &present };
    let (summary, objects) = (team.summary(), team.objects());
    if dry_run {
        let documents: Vec<String> = objects.iter().map(barque_api::yaml::encode_yaml).collect();
        output
            .print(&json!({"apiVersion": "v1", "kind": "List", "items": objects}), documents.join("---\n").trim_end());
        return Ok(());
    }
    if team.pod_security() == "privileged" {
        barque_process::errln!("Warning: the team can be root on the nodes; --pod-security baseline forbids that");
    }
    // A team that only gets other settings has its kubeconfigs.
    if to.is_none() && present.is_team() {
        if role == "admin" {
            barque_process::errln!("Warning: existing kubeconfigs keep their role; pass --to FILE for a new one");
        }
        apply(remote, objects).await?;
        output.print(&json!({"name": name, "namespace": name}), summary);
        return Ok(());
    }
    let role_name = RoleName { kind: Some("ClusterRole"), name: role.clone() };
    let grant = GrantArgs::in_own_namespace(&name, role_name, ttl, to);
    grant.check_file()?;
    apply(remote, objects).await?;
    output.note(summary);
    grant::run(remote, connection, grant, output).await.map_err(|source| TeamError::NoKubeconfig { name, role, source })
}

async fn read(remote: &Remote, name: &str) -> Result<Present, CallError> {
    let find = |path: String| async move { api::find(remote, &path).await.map(Option::unwrap_or_default) };
    let path = format!("/api/v1/namespaces/{name}");
    Ok(Present {
        namespace: find(path.clone()).await?,
        quota: find(format!("{path}/resourcequotas/{NAME}")).await?,
        priority_quota: find(format!("{path}/resourcequotas/{PRIORITY_QUOTA}")).await?,
        limit_range: find(format!("{path}/limitranges/{NAME}")).await?,
        policy: find(format!("/apis/networking.k8s.io/v1/namespaces/{name}/networkpolicies/{NAME}")).await?,
    })
}

async fn change_rights(remote: &Remote, args: &RightsArgs, is_allowed: bool, output: Output) -> Result<(), TeamError> {
    let RightsArgs { namespace, rights } = args;
    if api::find(remote, &format!("/api/v1/namespaces/{namespace}")).await?.is_none() {
        return Err(AccessError::NoNamespace(namespace.clone()).into());
    }
    if is_allowed {
        apply(remote, rights.iter().flat_map(|right| manifests::grant(namespace, *right)).collect()).await?;
        if rights.contains(&Right::Nfs) {
            barque_process::errln!("Warning: the right nfs also allows rbd, cephfs and glusterfs volumes");
        }
    } else {
        for right in rights {
            for resource in ["rolebindings", "roles"] {
                api::delete(
                    remote,
                    &format!("{RBAC}/namespaces/{namespace}/{resource}"),
                    &manifests::grant_name(*right),
                )
                .await?;
            }
        }
        // A team with the role `admin` can copy what it was granted.
        let roles = api::find(remote, &format!("{RBAC}/namespaces/{namespace}/roles")).await?.unwrap_or_default();
        if let Some(role) = roles["items"].as_array().into_iter().flatten().find(|it| manifests::has_any(it, rights)) {
            let role = role["metadata"]["name"].as_str().unwrap_or_default().to_owned();
            return Err(TeamError::StillGranted { namespace: namespace.clone(), role });
        }
    }
    let names: Vec<&str> = rights.iter().map(|right| right.resource()).collect();
    let text = format!("namespace {namespace} may {}use {}", if is_allowed { "" } else { "not " }, names.join(", "));
    output.print(&json!({"namespace": namespace, "rights": names, "allowed": is_allowed}), text);
    Ok(())
}

//! Whether this master could start with other settings.

use std::error::Error;
use std::net::{Ipv6Addr, SocketAddr};

use barque_api::world::World;
use barque_config::cluster_settings::{ClusterSettings, SECTIONS, write_files};
use barque_config::{ConfigError, ServerConfig};
use barque_input::Problem;
use barque_master_core::{options, policy_files};
use barque_pipeline::auth::remote::kubeconfig_server;
use barque_pipeline::auth::token::jwt::Algorithm;
use barque_publish::dns_update::DnsClient;
use serde_json::Value;

/// A master's effective configuration.
pub struct Loaded {
    /// Its file and flags over the cluster's settings.
    pub config: ServerConfig,
    /// The cluster's options to which its file or flags give another value.
    pub overridden: Vec<String>,
}

/// Reads this master's file and flags again, over the given settings.
pub type Reload = Box<dyn Fn(&ClusterSettings) -> Result<Loaded, ConfigError> + Send + Sync>;

/// Checks settings by themselves, as a master that joins would get them, and under this
/// master's file. It leaves their files in the data directory.
pub fn validate(running: &ServerConfig, loader: &Reload, settings: &ClusterSettings) -> Result<Loaded, Box<dyn Error>> {
    settings.check()?;
    write_files(&running.data_dir, settings)?;
    let mut alone = running.clone();
    alone.api.listen = SocketAddr::from((Ipv6Addr::UNSPECIFIED, running.api.listen.port()));
    let mut document = serde_json::to_value(alone)?;
    if let Some(sections) = document.as_object_mut() {
        sections.retain(|section, _| !SECTIONS.contains(&section.as_str()));
    }
    settings.underlay(&mut document, &running.data_dir);
    let alone = ServerConfig::parse(document)?;
    // First, because the other checks would read the files that a kubeconfig names.
    check_kubeconfigs(&alone)?;
    options::check(&alone)?;
    check_files(&alone, true)?;

    let loaded = loader(settings)?;
    check_files(&loaded.config, false)?;
    Ok(loaded)
}

fn check_kubeconfigs(config: &ServerConfig) -> Result<(), Problem> {
    let (auth, images) = (&config.auth, &config.admission.image_policy);
    for (option, path) in [
        ("auth.tokenWebhook.kubeconfig", auth.token_webhook.as_ref().map(|it| &it.kubeconfig)),
        ("auth.authorization.webhook.kubeconfig", auth.authorization.webhook.as_ref().map(|it| &it.kubeconfig)),
        ("admission.imagePolicy.kubeconfig", images.as_ref().map(|it| &it.kubeconfig)),
    ] {
        let Some(path) = path else { continue };
        let document = barque_config::document(path).map_err(|error| Problem::new(option, error.detail()))?;
        check_self_contained(&document).map_err(|message| Problem::new(option, message))?;
    }
    Ok(())
}

/// A kubeconfig from the cluster must not make a master read a file or name a program.
fn check_self_contained(kubeconfig: &Value) -> Result<(), String> {
    let users = kubeconfig["users"].as_array().map(Vec::as_slice).unwrap_or_default();
    if users.iter().any(|entry| !entry["user"]["exec"].is_null() || !entry["user"]["auth-provider"].is_null()) {
        return Err("a program is named only in a machine's own file; use a certificate or a token".to_owned());
    }
    let refuse = |_: &str| -> Result<String, String> {
        Err("the cluster's settings cannot name a file; embed it (kubectl config view --flatten)".to_owned())
    };
    kubeconfig_server(kubeconfig, refuse).map(drop).map_err(|error| error.to_string())
}

/// What a start would find beyond [`options::check`].
fn check_files(config: &ServerConfig, strict: bool) -> Result<(), Box<dyn Error>> {
    policy_files::check(config, strict)?;
    barque_pki::tls::front_proxy(config)?;
    if let Some(s3) = config.backup.as_ref().and_then(|it| it.s3.as_ref()).filter(|it| it.credentials_file.is_some()) {
        barque_backup::Bucket::open(s3)?;
    }
    if let Some(dns) = &config.publish.dns {
        DnsClient::new(dns, World::system())?;
    }
    let mut algorithms = config.auth.oidc.iter().flat_map(|oidc| &oidc.signing_algs);
    if let Some(name) = algorithms.find(|name| Algorithm::parse(name).is_none()) {
        return Err(Problem::new("auth.oidc.signingAlgs", format!("there is no algorithm {name:?}")).into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_webhooks_kubeconfig_names_no_file_and_no_program() {
        let with_user = |user: Value| {
            check_self_contained(&json!({
                "current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "k", "user": "u"}}],
                "clusters": [{"name": "k", "cluster": {"server": "https://webhook.invalid"}}],
                "users": [{"name": "u", "user": user}],
            }))
        };
        with_user(json!({"token": "abc"})).unwrap();
        assert!(with_user(json!({"tokenFile": "token"})).unwrap_err().contains("cannot name a file"));
        assert!(with_user(json!({"exec": {"command": "plugin"}})).unwrap_err().contains("a program"));
    }
}

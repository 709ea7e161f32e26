//! The files that a master's configuration refers to. Start-up, reloading and
//! `--check` read them through the same functions.

use std::error::Error;
use std::path::{Path, PathBuf};

use barque_config::source::warn;
use barque_config::{CephConfig, ConfigError, NotificationsConfig, ServerConfig, Source};
use barque_input::Problem;
use barque_notify::{Receivers, ReceiversError};
use barque_pipeline::audit::{Policy, PolicyError};
use barque_pipeline::auth::structured::{AuthenticationConfiguration, AuthorizationConfiguration};
use barque_pipeline::auth::{TokenFile, TokenFileError};
use barque_process::{errors, files};
use barque_raft_model::vault::KeyRing;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::ceph::Ceph;
use crate::webhook;

/// Rejects a TLS file without the right PEM block. Later stages would not know its name.
/// A file that cannot be opened is left to them.
pub fn check_pem(config: &ServerConfig) -> Result<(), ConfigError> {
    fn holds<T: PemObject>(option: &'static str, path: &Path, what: &str) -> Result<(), ConfigError> {
        match files::read_text(path) {
            Ok(text) if T::from_pem_slice(text.as_bytes()).is_ok() => Ok(()),
            Err(error) if error.source.kind() != std::io::ErrorKind::InvalidData => Ok(()),
            _ => {
                let form = "Unicode text, with unindented -----BEGIN and -----END lines";
                Err(ConfigError::Option {
                    option,
                    problem: format!("{} holds no {what} in PEM ({form})", path.display()),
                })
            }
        }
    }
    holds::<CertificateDer<'static>>("tls.ca", &config.tls.ca, "certificate")?;
    holds::<CertificateDer<'static>>("tls.certificate", &config.tls.certificate, "certificate")?;
    holds::<PrivateKeyDer<'static>>("tls.key", &config.tls.key, "unencrypted private key")
}

/// Reads `auth.oidc.caFile`.
pub fn oidc_ca(path: &Path) -> Result<String, ConfigError> {
    barque_outbound::read_ca_file(path)
        .map_err(|error| ConfigError::Option { option: "auth.oidc.caFile", problem: error.to_string() })
}

/// Reads `auth.tokenFile`.
pub fn tokens(path: &Path) -> Result<TokenFile, ConfigError> {
    let describe = |TokenFileError::Line { line, problem }: &TokenFileError| format!("line {line}: {problem}");
    let tokens = TokenFile::parse(&files::read_text(path)?).map_err(|error| ConfigError::Option {
        option: "auth.tokenFile",
        problem: format!("{}: {}", path.display(), describe(&error)),
    })?;
    for warning in tokens.warnings() {
        warn(path, describe(warning));
    }
    Ok(tokens)
}

/// Parses an `AuthenticationConfiguration`.
pub fn authentication(config: &ServerConfig, source: &Source) -> Result<AuthenticationConfiguration, ConfigError> {
    let accounts = &config.auth.service_accounts;
    let own = [std::slice::from_ref(&accounts.issuer), &accounts.accepted_issuers[..]].concat();
    source.parse_with(|document| AuthenticationConfiguration::parse(&document, &own).map_err(Problem::parse))
}

/// Parses an `AuthorizationConfiguration`.
pub fn authorization(source: &Source) -> Result<AuthorizationConfiguration, ConfigError> {
    source.parse_with(|document| AuthorizationConfiguration::parse(&document).map_err(Problem::parse))
}

/// Parses an audit policy.
pub fn audit(source: &Source) -> Result<Policy, ConfigError> {
    source.parse_with(|document| {
        Policy::from_document(document)
            .map_err(|(PolicyError::Syntax(text) | PolicyError::Invalid(text))| Problem::parse(text))
    })
}

/// Reads the receivers of notifications. Without the option there are none.
pub fn read_receivers(options: &NotificationsConfig) -> Result<Receivers, ConfigError> {
    let Some(file) = &options.receivers_file else { return Ok(Receivers::default()) };
    Receivers::read(file, options.ca_file.as_deref()).map_err(|error| {
        let is_ca = matches!(error, ReceiversError::Ca(_));
        let option = if is_ca { "notifications.caFile" } else { "notifications.receiversFile" };
        ConfigError::Option { option, problem: error.to_string() }
    })
}

fn check_ceph(config: Option<&CephConfig>, dry_run: bool) -> Result<(), Problem> {
    if dry_run
        && let Some(ceph) = config
        && let Err(error) = std::fs::File::open(&ceph.key_file)
    {
        warn(&ceph.key_file, format!("volumes.ceph was not checked: {error}"));
    } else {
        Ceph::open(config)?;
    }
    Ok(())
}

fn check_receivers(options: &NotificationsConfig, dry_run: bool) -> Result<(), Problem> {
    for path in options.receivers_file.iter().chain(&options.ca_file) {
        if dry_run && let Err(error) = std::fs::File::open(path) {
            warn(path, format!("notifications was not checked: {error}"));
            return Ok(());
        }
    }
    Ok(read_receivers(options).map(drop)?)
}

/// Reads the policy, token and key files that a configuration names. With `dry_run`,
/// conflicting values are errors, and a file that cannot be opened is only a warning: the
/// check may run as another user or on another machine.
pub fn check(config: &ServerConfig, dry_run: bool) -> Result<(), Problem> {
    type Read<'a> = &'a dyn Fn(&Path) -> Result<(), Box<dyn Error>>;
    let file = |option: &str, path: Option<&PathBuf>, read: Read<'_>| {
        let Some(path) = path else { return Ok(()) };
        if dry_run && let Err(error) = std::fs::File::open(path) {
            warn(path, format!("{option} was not checked: {error}"));
            return Ok(());
        }
        read(path).map_err(|error| {
            let message = errors::chain(&*error);
            Problem::new(option, message.trim_start_matches(format!("option {option}: ").as_str()))
        })
    };
    let source = |path: &Path| Source::read(path, &[]).map(|source| source.strict(dry_run));
    let kubeconfig: Read<'_> = &|path| Ok(webhook::kubeconfig(path).map(drop)?);
    let text: Read<'_> = &|path| Ok(files::read_text(path).map(drop)?);
    check_pem(config)?;
    let (auth, authorizers) = (&config.auth, &config.auth.authorization);
    file("auth.tokenFile", auth.token_file.as_ref(), &|path| Ok(tokens(path).map(drop)?))?;
    file("auth.authenticationConfig", auth.authentication_config.as_ref(), &|path| {
        Ok(authentication(config, &source(path)?).map(drop)?)
    })?;
    file("auth.authorization.configFile", authorizers.config_file.as_ref(), &|path| {
        Ok(authorization(&source(path)?).map(drop)?)
    })?;
    file("auth.tokenWebhook.kubeconfig", auth.token_webhook.as_ref().map(|it| &it.kubeconfig), kubeconfig)?;
    file("auth.authorization.webhook.kubeconfig", authorizers.webhook.as_ref().map(|it| &it.kubeconfig), kubeconfig)?;
    file("auth.oidc.caFile", auth.oidc.as_ref().and_then(|it| it.ca_file.as_ref()), &|path| {
        Ok(oidc_ca(path).map(drop)?)
    })?;
    file("auth.requestHeader.ca", auth.request_header.as_ref().map(|it| &it.ca), text)?;
    file("auth.serviceAccounts.signingKey", auth.service_accounts.signing_key.as_ref(), text)?;
    for key in &auth.service_accounts.verification_keys {
        file("auth.serviceAccounts.verificationKeys", Some(key), text)?;
    }
    file("audit.policyFile", config.audit.as_ref().map(|it| &it.policy_file), &|path| {
        Ok(audit(&source(path)?).map(drop)?)
    })?;
    file("scheduler.configFile", config.scheduler.config_file.as_ref(), &|path| {
        Ok(barque_scheduler::config_file::parse(&source(path)?).map(drop)?)
    })?;
    file("storage.encryptionKeys", config.storage.encryption_keys.as_ref(), &|path| {
        Ok(KeyRing::parse(&files::read_text(path)?)
            .map(drop)
            .map_err(|error| format!("{}: {error}", path.display()))?)
    })?;
    check_ceph(config.volumes.ceph.as_ref(), dry_run)?;
    check_receivers(&config.notifications, dry_run)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_missing_file_fails_all_but_a_dry_run() {
        let ceph: CephConfig = from_value(json!({"monitors": "a", "pool": "p", "keyFile": "missing"})).unwrap();
        let notifications: NotificationsConfig = from_value(json!({"receiversFile": "missing"})).unwrap();
        for dry_run in [true, false] {
            assert_eq!(check_ceph(Some(&ceph), dry_run).is_ok(), dry_run);
            assert_eq!(check_receivers(&notifications, dry_run).is_ok(), dry_run);
        }
    }
}

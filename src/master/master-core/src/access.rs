//! Who may come in: the authenticators and the keys of a master, put together
//! from its configuration.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use barque_config::{AuthorizationConfig, OidcConfig, ReviewVersion, ServerConfig, ServiceAccountsConfig, Source};
use barque_model::member::MemberRole;
use barque_pipeline::auth::node::NodeAuthorizer;
use barque_pipeline::auth::remote::Server;
use barque_pipeline::auth::structured::{Anonymous, AuthenticationConfiguration, AuthorizerConfiguration, Issuer};
use barque_pipeline::auth::token::bootstrap::BootstrapTokens;
use barque_pipeline::auth::token::jwt::{Algorithm, KeyError, PublicKey, SigningKey};
use barque_pipeline::auth::token::oidc::{OidcAuthenticator, OidcOptions};
use barque_pipeline::auth::token::service_account::{
    ServiceAccountAuthenticator, ServiceAccountOptions, ServiceAccountTokens,
};
use barque_pipeline::auth::token::{Issuers, TokenAuthenticator};
use barque_pipeline::auth::webhook::{WebhookAuthorizer, WebhookOptions, WebhookTokens};
use barque_pipeline::auth::{
    AlwaysAllow, Attributes, Authenticator, Authorizer, Decision, Privileged, TokenFile, User,
};
use barque_pipeline::pipeline::Pipeline;
use barque_pki::SERVICE_ACCOUNT_KEY;
use barque_process::files::{self, FileError};
use barque_raft::RaftStore;
use barque_store::tables::is_removed;
use barque_store::{MasterId, Snapshot};
use tracing::warn;

use crate::policy_files;
use crate::webhook::{WebhookError, kubeconfig};

/// Why the configuration of access cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// A file cannot be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// A file holds no key that can be used.
    #[error("{} cannot be used as a key of service accounts", path.display())]
    Key {
        /// Which file.
        path: PathBuf,
        /// Why.
        #[source]
        source: KeyError,
    },
    /// A kubeconfig file names no server that can be asked.
    #[error(transparent)]
    Kubeconfig(#[from] WebhookError),
    /// A token, authentication or authorization file is invalid.
    #[error(transparent)]
    Document(#[from] barque_config::ConfigError),
    /// No such algorithm.
    #[error("auth.oidc.signingAlgs: there is no algorithm {name:?}")]
    Algorithm {
        /// Its name.
        name: String,
    },
}

/// What the API server needs to know who asks and what they may.
pub struct Access {
    /// Decide what may be done, in order.
    pub authorizers: Vec<Arc<dyn Authorizer>>,
    /// Finds out who asks.
    pub identity: Arc<Authenticator>,
    /// Issues tokens of service accounts.
    pub tokens: Arc<ServiceAccountTokens>,
    /// The issuers that a file describes; it may change.
    pub issuers: Arc<Issuers>,
}

/// Reads keys and token files.
///
/// # Errors
/// When one of them cannot be used.
pub fn build(config: &ServerConfig, pipeline: &Arc<Pipeline>, group: &RaftStore) -> Result<Access, AccessError> {
    let (store, world) = (pipeline.store(), pipeline.world());
    let tokens = Arc::new(service_accounts(&config.auth.service_accounts, &config.tls.ca)?);
    let audiences = tokens.audiences().to_vec();
    let accounts = ServiceAccountAuthenticator::new(Arc::clone(&tokens), Arc::clone(store), world.clone())
        .noting_uses(Arc::clone(pipeline));
    let mut identity =
        Authenticator::new(token_file(config)?).with_audiences(audiences.clone()).with_tokens(Arc::new(accounts));
    identity.set_anonymous(Anonymous { enabled: config.auth.anonymous, paths: Vec::new() });
    if config.auth.bootstrap_tokens {
        let bootstrap = BootstrapTokens::new(Arc::clone(store), world.clone(), audiences.clone());
        identity = identity.with_tokens(Arc::new(bootstrap));
    }
    if let Some(oidc) = &config.auth.oidc {
        identity = identity.with_tokens(Arc::new(provider(oidc, pipeline, audiences.clone())?));
    }
    let issuers = Arc::new(Issuers::default());
    if let Some(path) = &config.auth.authentication_config {
        let structured = authentication(config, path)?;
        if let Some(anonymous) = structured.anonymous.clone() {
            identity.set_anonymous(anonymous);
        }
        issuers.set(authenticators(&structured, pipeline, &audiences));
        identity = identity.with_tokens(Arc::clone(&issuers) as _);
    }
    if let Some(webhook) = &config.auth.token_webhook {
        let remote = Arc::new(server_of(&webhook.kubeconfig, pipeline)?);
        let lifetime = Duration::from_secs(webhook.cache_seconds);
        let older = webhook.version == ReviewVersion::V1beta1;
        let tokens = WebhookTokens::new(remote, audiences, lifetime).asking_older(older);
        identity = identity.with_tokens(Arc::new(tokens));
    }
    let authorizers = authorizers(&config.auth.authorization, pipeline, group)?;
    Ok(Access { authorizers, identity: Arc::new(identity), tokens, issuers })
}

/// Reads the file that describes authentication.
///
/// # Errors
/// When it cannot be read, or something is wrong with it.
pub fn authentication(config: &ServerConfig, path: &Path) -> Result<AuthenticationConfiguration, AccessError> {
    Ok(policy_files::authentication(config, &Source::read(path, &[])?)?)
}

/// Knows the tokens of all issuers that a file describes.
pub fn authenticators(
    config: &AuthenticationConfiguration,
    pipeline: &Pipeline,
    audiences: &[String],
) -> Vec<Arc<dyn TokenAuthenticator>> {
    let authenticator = |issuer: &Issuer| {
        let outbound = Arc::clone(pipeline.outbound());
        let remote = Server::at(outbound, &issuer.provider.discovery_url, issuer.authority.as_deref());
        let (claims, world) = (Arc::clone(&issuer.claims) as _, pipeline.world().clone());
        let known =
            OidcAuthenticator::new(issuer.provider.clone(), claims, Arc::new(remote), world, audiences.to_vec());
        Arc::new(known) as Arc<dyn TokenAuthenticator>
    };
    config.issuers.iter().map(authenticator).collect()
}

/// Denies witnesses and former members. Their certificates look like a master's,
/// so only the membership tells them apart.
struct Membership(RaftStore);

impl Authorizer for Membership {
    fn authorize(&self, user: &User, _: &Attributes, snapshot: &Snapshot) -> Decision {
        let id = user.name.strip_prefix(barque_raft_model::tls::MASTER_PREFIX).and_then(|id| id.parse().ok());
        let Some(id) = id.map(MasterId) else { return Decision::NoOpinion(String::new()) };
        if is_removed(snapshot, id) {
            return Decision::Deny(format!("master {id} was removed from the cluster"));
        }
        match self.0.members().iter().find(|member| member.id == id).map(|member| member.role) {
            Some(MemberRole::Voter | MemberRole::Learner) => Decision::NoOpinion(String::new()),
            Some(MemberRole::Witness) => Decision::Deny("a witness has no access to the API".to_owned()),
            None => Decision::Deny(format!("master {id} is not a member of the cluster")),
        }
    }
}

/// Who decides what may be done, in order.
///
/// # Errors
/// When a file that is named cannot be used.
pub fn authorizers(
    config: &AuthorizationConfig,
    pipeline: &Pipeline,
    group: &RaftStore,
) -> Result<Vec<Arc<dyn Authorizer>>, AccessError> {
    // Membership first: the certificates of all members name `system:masters`.
    let mut list: Vec<Arc<dyn Authorizer>> = vec![Arc::new(Membership(group.clone())), Arc::new(Privileged)];
    if let Some(path) = &config.config_file {
        let structured = policy_files::authorization(&Source::read(path, &[])?)?;
        for authorizer in &structured.authorizers {
            list.push(match authorizer {
                AuthorizerConfiguration::AlwaysAllow => Arc::new(AlwaysAllow),
                // Who has no opinion refuses what nobody else allows.
                AuthorizerConfiguration::AlwaysDeny => continue,
                AuthorizerConfiguration::Node => Arc::new(NodeAuthorizer),
                AuthorizerConfiguration::Rbac => Arc::clone(pipeline.rbac()) as _,
                AuthorizerConfiguration::Webhook(webhook) => {
                    let remote = server_of(&webhook.kubeconfig, pipeline)?.with_timeout(webhook.timeout);
                    let options = WebhookOptions {
                        name: webhook.name.clone(),
                        older: webhook.older,
                        deny_on_failure: webhook.deny_on_failure,
                        conditions: Arc::clone(&webhook.conditions),
                        ..WebhookOptions::remembered(webhook.authorized_ttl, webhook.unauthorized_ttl)
                    };
                    Arc::new(WebhookAuthorizer::new(Arc::new(remote), options))
                }
            });
        }
        return Ok(list);
    }
    for mode in &config.modes {
        match (mode.as_str(), &config.webhook) {
            ("Node", _) => list.push(Arc::new(NodeAuthorizer)),
            ("RBAC", _) => list.push(Arc::clone(pipeline.rbac()) as _),
            ("Webhook", Some(webhook)) => {
                let remote = Arc::new(server_of(&webhook.kubeconfig, pipeline)?);
                let seconds = Duration::from_secs;
                let (allowed, refused) = (seconds(webhook.authorized_seconds), seconds(webhook.unauthorized_seconds));
                let older = webhook.version == ReviewVersion::V1beta1;
                let options = WebhookOptions { older, ..WebhookOptions::remembered(allowed, refused) };
                list.push(Arc::new(WebhookAuthorizer::new(remote, options)));
            }
            // The check of the configuration lets no other through.
            _ => {}
        }
    }
    Ok(list)
}

fn server_of(path: &Path, pipeline: &Pipeline) -> Result<Server, AccessError> {
    let (client, url) = kubeconfig(path)?;
    Ok(Server::of_client(Arc::clone(pipeline.outbound()), client, url))
}

fn provider(
    config: &OidcConfig,
    pipeline: &Pipeline,
    audiences: Vec<String>,
) -> Result<OidcAuthenticator, AccessError> {
    let algorithm = |name: &String| Algorithm::parse(name).ok_or_else(|| AccessError::Algorithm { name: name.clone() });
    let options = OidcOptions {
        issuer: config.issuer_url.clone(),
        client_id: config.client_id.clone(),
        username_claim: config.username_claim.clone(),
        username_prefix: config.username_prefix.clone(),
        groups_claim: config.groups_claim.clone(),
        groups_prefix: config.groups_prefix.clone(),
        required_claims: config.required_claims.clone(),
        algorithms: config.signing_algs.iter().map(algorithm).collect::<Result<_, _>>()?,
    };
    let authority = config.ca_file.as_deref().map(policy_files::oidc_ca).transpose()?;
    let remote = Server::at(Arc::clone(pipeline.outbound()), &config.issuer_url, authority.as_deref());
    let (provider, world) = (options.provider(), pipeline.world().clone());
    Ok(OidcAuthenticator::new(provider, Arc::new(options), Arc::new(remote), world, audiences))
}

/// The tokens of the file that the configuration names.
///
/// # Errors
/// When it cannot be read, or a line is broken.
pub fn token_file(config: &ServerConfig) -> Result<TokenFile, AccessError> {
    match &config.auth.token_file {
        Some(path) => Ok(policy_files::tokens(path)?),
        None => Ok(TokenFile::default()),
    }
}

/// The file with the key that signs tokens of service accounts, if there is
/// one.
pub fn signing_key(config: &ServerConfig) -> Option<PathBuf> {
    key_file(&config.auth.service_accounts, &config.tls.ca)
}

fn key_file(config: &ServiceAccountsConfig, authority: &Path) -> Option<PathBuf> {
    // `barque certs` puts the key next to the authority's certificate.
    let found = authority.with_file_name(SERVICE_ACCOUNT_KEY);
    config.signing_key.clone().or_else(|| found.exists().then_some(found))
}

fn service_accounts(config: &ServiceAccountsConfig, authority: &Path) -> Result<ServiceAccountTokens, AccessError> {
    let wrong = |path: &Path| {
        let path = path.to_owned();
        move |source| AccessError::Key { path, source }
    };
    let signing = match key_file(config, authority) {
        Some(path) => Some(SigningKey::from_pem(&files::read_text(&path)?).map_err(wrong(&path))?),
        None => {
            warn!(
                "no signing key for service account tokens: set auth.serviceAccounts.signingKey, or run \
                 `barque certs init --dir DIR`"
            );
            None
        }
    };
    let mut others = Vec::new();
    for path in &config.verification_keys {
        others.extend(PublicKey::from_pem(&files::read_text(path)?).map_err(wrong(path))?);
    }
    let options = ServiceAccountOptions {
        issuer: config.issuer.clone(),
        accepted_issuers: config.accepted_issuers.clone(),
        audiences: config.audiences.clone(),
        jwks_uri: config.jwks_uri.clone(),
        max_expiration_seconds: config.max_expiration_seconds,
        extend_expiration: config.extend_expiration,
    };
    Ok(ServiceAccountTokens::new(options, signing, others))
}

#[cfg(test)]
mod tests {
    use barque_api::world::World;
    use barque_pki::Authority;

    use super::*;

    #[test]
    fn the_key_next_to_the_authority_signs_unless_another_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let authority = directory.path().join("ca.crt");
        let config = ServiceAccountsConfig::default();
        let keys = |config: &ServiceAccountsConfig| {
            service_accounts(config, &authority).map(|tokens| tokens.key_set()["keys"].as_array().unwrap().len())
        };
        assert_eq!(keys(&config).unwrap(), 0);
        Authority::open_or_create(directory.path(), World::system().now()).unwrap();
        assert_eq!(keys(&config).unwrap(), 1);
        let other = directory.path().join("old.key");
        std::fs::write(&other, rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem())
            .unwrap();
        let rotated = ServiceAccountsConfig { verification_keys: vec![other.clone()], ..config.clone() };
        assert_eq!(keys(&rotated).unwrap(), 2);
        std::fs::write(&other, "no key").unwrap();
        assert!(matches!(keys(&rotated), Err(AccessError::Key { .. })));
    }
}

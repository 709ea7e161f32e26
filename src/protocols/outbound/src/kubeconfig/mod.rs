//! The kubeconfig reader of commands and webhooks. `kube` has the types and merges
//! files; this crate selects a context and loads its credentials as text, which
//! `kube` does not expose.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
pub use kube::config::Kubeconfig;
use kube::config::{AuthInfo, Cluster, Context};
use secrecy::ExposeSecret;

/// Why a context cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SelectError {
    /// No context has this name.
    #[error("it has no context {0:?}")]
    Context(String),
    /// No cluster has this name.
    #[error("it has no cluster {0:?}")]
    Cluster(String),
    /// Embedded data is malformed.
    #[error("{field}-data is not base64")]
    Data {
        /// The field, without its `-data` suffix.
        field: &'static str,
        /// What is wrong.
        #[source]
        source: base64::DecodeError,
    },
    /// A referenced file cannot be read; the message of the caller's reader.
    #[error("{0}")]
    File(String),
}

/// One context with everything that it refers to. Not `Debug`: it holds secrets.
pub struct Selected {
    /// The context's entry.
    pub context: Context,
    /// Its cluster's entry.
    pub cluster: Cluster,
    /// Its user's entry, if there is one.
    pub user: Option<AuthInfo>,
    /// The name to expect on the server's certificate, if not the URL's host.
    pub server_name: Option<String>,
    /// Whether the server's certificate goes unchecked.
    pub insecure: bool,
    /// The CA bundle, PEM; never loaded when `insecure` is set.
    pub ca: Option<String>,
    /// The client certificate, PEM.
    pub certificate: Option<String>,
    /// Its key, PEM.
    pub key: Option<String>,
    /// A static bearer token.
    pub token: Option<String>,
}

/// The cluster entry with this name.
pub fn cluster<'a>(config: &'a Kubeconfig, name: &str) -> Option<&'a Cluster> {
    config.clusters.iter().find(|entry| entry.name == name)?.cluster.as_ref()
}

/// Makes the paths in a kubeconfig relative to its directory. A plugin's bare name is
/// left to the search of `PATH`.
pub fn resolve_paths(config: &mut Kubeconfig, directory: &Path) {
    let clusters = config.clusters.iter_mut().filter_map(|entry| entry.cluster.as_mut());
    let mut paths: Vec<_> = clusters.map(|cluster| cluster.certificate_authority.as_mut()).collect();
    for user in config.auth_infos.iter_mut().filter_map(|entry| entry.auth_info.as_mut()) {
        let plugin = user.exec.as_mut().and_then(|exec| exec.command.as_mut()).filter(|command| command.contains('/'));
        paths.extend([user.client_certificate.as_mut(), user.client_key.as_mut(), user.token_file.as_mut(), plugin]);
    }
    for path in paths.into_iter().flatten().filter(|path| !path.is_empty()) {
        *path = directory.join(path.as_str()).to_string_lossy().into_owned();
    }
}

/// As for kubectl, an empty field is an absent one.
fn given(field: Option<&str>) -> Option<&str> {
    field.filter(|text| !text.is_empty())
}

/// Selects the named context, or else the current one. `read` returns the content
/// of a file that it refers to.
///
/// # Errors
/// When the context or its cluster is missing, or a credential cannot be loaded.
pub fn select(
    config: &Kubeconfig,
    name: Option<&str>,
    read: impl Fn(&str) -> Result<String, String>,
) -> Result<Selected, SelectError> {
    let name = name.or(config.current_context.as_deref()).unwrap_or_default();
    let context = config.contexts.iter().find(|entry| entry.name == name).and_then(|entry| entry.context.clone());
    let context = context.ok_or_else(|| SelectError::Context(name.to_owned()))?;
    let cluster =
        cluster(config, &context.cluster).cloned().ok_or_else(|| SelectError::Cluster(context.cluster.clone()))?;
    let user = config.auth_infos.iter().find(|entry| entry.name == context.user.as_deref().unwrap_or_default());
    let user = user.map(|entry| entry.auth_info.clone().unwrap_or_default());

    let file = |path: Option<&str>| given(path).map(&read).transpose().map_err(SelectError::File);
    let pem = |field, data: Option<&str>, path: Option<&str>| -> Result<Option<String>, SelectError> {
        let Some(data) = given(data) else { return file(path) };
        let bytes = STANDARD
            .decode(data.split_whitespace().collect::<String>())
            .map_err(|source| SelectError::Data { field, source })?;
        Ok(Some(barque_input::text::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned())))
    };
    let insecure = cluster.insecure_skip_tls_verify == Some(true);
    let (ca_data, ca_file) = (cluster.certificate_authority_data.as_deref(), cluster.certificate_authority.as_deref());
    let ca = if insecure { None } else { pem("certificate-authority", ca_data, ca_file)? };
    let auth = user.clone().unwrap_or_default();
    let certificate =
        pem("client-certificate", auth.client_certificate_data.as_deref(), auth.client_certificate.as_deref())?;
    let key_data = auth.client_key_data.as_ref().map(|key| key.expose_secret());
    let key = pem("client-key", key_data, auth.client_key.as_deref())?;
    let token = match given(auth.token.as_ref().map(|token| token.expose_secret())) {
        Some(token) => Some(token.to_owned()),
        None => file(auth.token_file.as_deref())?.map(|token| token.trim().to_owned()),
    };
    let server_name = given(cluster.tls_server_name.as_deref()).map(str::to_owned);
    Ok(Selected { context, cluster, user, server_name, insecure, ca, certificate, key, token })
}

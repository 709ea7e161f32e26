//! Kubeconfig files for administrators.

use std::path::{Path, PathBuf};

use barque_pki::CertificatePaths;
use barque_pki::certificates::have_one_in_common;
use barque_process::files::{self, FileError};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::document::{CA_DATA, Document, decoded, items, masters_of};

/// In a CA's directory: the paths that `barque certs kubeconfig` wrote, as a JSON list.
const REGISTER: &str = "kubeconfigs.json";
/// Of those, the latest are kept.
const MAX_REGISTERED: usize = 256;

/// One way to reach the cluster.
pub struct Endpoint {
    /// Name of the context and cluster.
    pub context: String,
    /// `https://host:port`.
    pub url: String,
}

/// Writes a kubeconfig with a context for each endpoint; the first one is
/// current. Certificates are embedded, so the file can be copied elsewhere.
///
/// # Errors
/// When a file cannot be read or written.
pub fn write(
    path: &Path,
    endpoints: &[Endpoint],
    authority_pem: &str,
    user: &CertificatePaths,
) -> Result<(), FileError> {
    let encode = |pem: &str| STANDARD.encode(pem);
    let certificate = encode(&files::read_text(&user.certificate)?);
    let key = encode(&barque_pki::kubeconfig_key(&files::read_text(&user.key)?));
    let authority = encode(authority_pem);
    let clusters: Vec<_> = endpoints
        .iter()
        .map(|e| json!({"name": e.context, "cluster": {"server": e.url, "certificate-authority-data": authority}}))
        .collect();
    let contexts: Vec<_> = endpoints
        .iter()
        .map(|e| json!({"name": e.context, "context": {"cluster": e.context, "user": "barque-admin"}}))
        .collect();
    let config = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": endpoints.first().map_or("", |e| &e.context),
        "clusters": clusters,
        "contexts": contexts,
        "users": [{
            "name": "barque-admin",
            "user": {"client-certificate-data": certificate, "client-key-data": key},
        }],
    });
    let text = serde_yaml::to_string(&config).expect("a JSON value is representable in YAML");
    files::write_secret(path, text.as_bytes())
}

/// Lists masters in a kubeconfig that has just been written, for commands to fall back on.
///
/// # Errors
/// When it cannot be read or written.
pub fn set_masters(path: &Path, masters: &[String]) -> Result<(), FileError> {
    let Some(mut document) = Document::parse(&files::read_text(path)?) else { return Ok(()) };
    for index in 0..items(&document.value["clusters"]).len() {
        document.set_masters(index, masters);
    }
    files::write_secret(path, document.text.as_bytes())
}

/// The masters that a kubeconfig lists for the cluster with this CA bundle; none if it cannot be read.
pub fn masters(path: &Path, authority_pem: &str) -> Vec<String> {
    let Some(document) = files::read_text(path).ok().and_then(|text| Document::parse(&text)) else { return Vec::new() };
    let mut clusters = items(&document.value["clusters"]).iter().map(|entry| &entry["cluster"]);
    let own = clusters.find(|it| decoded(&it[CA_DATA]).is_some_and(|ca| have_one_in_common(&ca, authority_pem)));
    own.map(masters_of).unwrap_or_default()
}

/// Without symbolic links, if it exists.
fn absolute(path: &Path) -> PathBuf {
    Path::new(".").join(path).canonicalize().unwrap_or_else(|_| path.to_owned())
}

/// Where `init`, `join`, `install` and `dev` write the kubeconfig: beside the CA's directory.
pub fn beside(ca_directory: &Path) -> PathBuf {
    absolute(ca_directory).with_file_name("kubeconfig")
}

fn registered(ca_directory: &Path) -> Vec<PathBuf> {
    let text = files::read_text(&ca_directory.join(REGISTER)).unwrap_or_default();
    serde_json::from_str(&text).unwrap_or_default()
}

/// The kubeconfigs that a master with this CA directory keeps up to date.
pub fn managed(ca_directory: &Path) -> Vec<PathBuf> {
    let (own, mut all) = (beside(ca_directory), registered(ca_directory));
    all.retain(|path| *path != own);
    all.insert(0, own);
    all
}

/// Adds a file to those that are [`managed`], and drops those that are gone.
///
/// # Errors
/// When the list cannot be written.
pub fn register(ca_directory: &Path, path: &Path) -> Result<(), FileError> {
    let (path, mut all) = (absolute(path), registered(ca_directory));
    all.retain(|other| *other != path && !matches!(other.try_exists(), Ok(false)));
    all.insert(0, path);
    let names: Vec<_> = all.iter().take(MAX_REGISTERED).map(|path| path.to_string_lossy()).collect();
    files::write(&ca_directory.join(REGISTER), format!("{:#}\n", json!(names)).as_bytes())
}

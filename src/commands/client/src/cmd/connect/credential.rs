//! The credential that a master has granted, and those that earlier runs left in a kubeconfig.

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::validation::Fields as _;
use barque_pki::certificates::have_one_in_common;
use barque_pki::{cluster_id, inspect};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use url::Url;

use crate::cmd::cluster::access::ID_PREFIX;

const CA_DATA: &str = "certificate-authority-data";

/// What a grant's certificate says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    pub user: String,
    pub id: String,
    pub expires: Timestamp,
}

impl Grant {
    /// Of a kubeconfig's `user`; `None` for any other kind of credential.
    pub fn of(user: &Value) -> Option<Self> {
        let certificate = inspect::first(&decoded(user, "client-certificate-data")?)?;
        let grant = Self { user: certificate.name, id: certificate.organization, expires: certificate.not_after };
        grant.id.starts_with(ID_PREFIX).then_some(grant)
    }
}

/// How this computer reaches the API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    pub server: String,
    /// The name to verify, if not the host of `server`.
    pub tls_server_name: Option<String>,
}

/// The kubeconfig that `barque cluster access grant` wrote. It has a private key, so it is not `Debug`.
pub struct Credential {
    pub grant: Grant,
    /// Where the master itself reached the API. It may be a private address.
    pub internal_server: Url,
    ca: String,
    cluster: Value,
    user: Value,
}

impl Credential {
    /// Takes only what a grant has. Other fields could make clients run a program or read a file.
    pub fn parse(yaml: &str) -> Option<Self> {
        let config: Value = serde_yaml::from_str(yaml).ok()?;
        let (cluster, user) =
            (config.list("clusters").first()?.at("cluster"), config.list("users").first()?.at("user"));
        let (certificate, key) = (user.given("client-certificate-data")?, user.given("client-key-data")?);
        Some(Self {
            grant: Grant::of(user)?,
            internal_server: Url::parse(cluster.text("server")).ok().filter(|url| url.scheme() == "https")?,
            ca: decoded(cluster, CA_DATA)?,
            cluster: json!({CA_DATA: cluster.at(CA_DATA), "extensions": cluster.list("extensions")}),
            user: json!({"client-certificate-data": certificate, "client-key-data": key}),
        })
    }

    /// The port of [`Self::internal_server`].
    pub fn port(&self) -> u16 {
        self.internal_server.port_or_known_default().expect("HTTPS has a default port")
    }

    /// Whether a kubeconfig's `cluster` is this cluster, even from before a CA rotation.
    pub fn is_for(&self, cluster: &Value) -> bool {
        let is_same = |ca: String| have_one_in_common(&ca, &self.ca) || cluster_id(&ca) == cluster_id(&self.ca);
        decoded(cluster, CA_DATA).is_some_and(is_same)
    }

    /// Writes the address, the CA and the other masters into a kubeconfig's `cluster`, which keeps its other fields.
    pub fn update_cluster(&self, cluster: &mut Value, endpoint: &Endpoint) {
        let granted = self.cluster.list("extensions");
        let is_kept = |old: &&Value| granted.iter().all(|new| new.at("name") != old.at("name"));
        let extensions: Vec<Value> =
            cluster.list("extensions").iter().filter(is_kept).chain(granted).cloned().collect();
        set(cluster, "server", Some(json!(endpoint.server)));
        set(cluster, "tls-server-name", endpoint.tls_server_name.as_ref().map(|name| json!(name)));
        set(cluster, CA_DATA, Some(self.cluster.at(CA_DATA).clone()));
        set(cluster, "extensions", (!extensions.is_empty()).then_some(Value::Array(extensions)));
    }

    /// Writes the certificate and key into a kubeconfig's `user`, which keeps its other fields.
    pub fn update_user(&self, user: &mut Value) {
        for (field, value) in self.user.as_object().into_iter().flatten() {
            set(user, field, Some(value.clone()));
        }
    }
}

fn set(object: &mut Value, field: &str, value: Option<Value>) {
    let mut fields = object.as_object().cloned().unwrap_or_default();
    fields.remove(field);
    fields.extend(value.map(|value| (field.to_owned(), value)));
    *object = Value::Object(fields);
}

fn decoded(object: &Value, field: &str) -> Option<String> {
    String::from_utf8(STANDARD.decode(object.at(field).as_str()?).ok()?).ok()
}

/// A grant for alice from the CA in this directory, which is created if there is none.
#[cfg(test)]
pub fn issue(ca_directory: &std::path::Path, id: &str) -> Credential {
    use barque_pki::{Authority, Purpose, Wish, request_for_user};

    let now = Timestamp::from_second(1_800_000_000).unwrap();
    let ca = Authority::open_or_create(ca_directory, now).unwrap();
    let (key, request) = request_for_user("alice", &format!("{ID_PREFIX}{id}")).unwrap();
    let wish = Wish { purpose: Purpose::Client, encipherment: false, seconds: 600 };
    let certificate = STANDARD.encode(ca.sign_as_asked(&request, &wish, now).unwrap());
    let cluster = json!({"server": "https://10.0.0.1:6443", CA_DATA: STANDARD.encode(&ca.certificate_pem)});
    let user = json!({"client-certificate-data": certificate, "client-key-data": STANDARD.encode(key), "exec": {}});
    Credential::parse(&json!({"clusters": [{"cluster": cluster}], "users": [{"user": user}]}).to_string()).unwrap()
}

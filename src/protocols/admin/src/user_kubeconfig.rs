//! Kubeconfigs for other users of the cluster that a command talks to.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::context::ContextError;
use crate::document::masters_extension;
use crate::remote::RemoteArgs;

/// How the caller's kubeconfig verifies the cluster. It holds none of the caller's credentials.
pub struct Template {
    ca: String,
    server_name: Option<String>,
}

impl Template {
    /// Reads the caller's kubeconfig.
    ///
    /// # Errors
    /// When it is unusable, or has no CA to pass on.
    pub fn of(args: &RemoteArgs) -> Result<Self, ContextError> {
        let context = args.load()?;
        let ca = context.selected.ca.clone();
        let ca = ca.ok_or_else(|| context.invalid("its cluster has no certificate-authority to pass on"))?;
        Ok(Self { ca, server_name: context.selected.server_name })
    }

    /// A self-contained kubeconfig in YAML. `certificate` and `key` are PEM. Commands fall back on
    /// `masters` when `server` is down.
    pub fn render(
        &self,
        server: &str,
        masters: &[String],
        user: &str,
        namespace: Option<&str>,
        certificate: &str,
        key: &str,
    ) -> String {
        let key = barque_pki::kubeconfig_key(key);
        let credentials =
            json!({"client-certificate-data": STANDARD.encode(certificate), "client-key-data": STANDARD.encode(key)});
        self.document(server, masters, user, namespace, &credentials)
    }

    /// As [`Template::render`], with a bearer token.
    pub fn render_token(&self, server: &str, masters: &[String], user: &str, namespace: &str, token: &str) -> String {
        self.document(server, masters, user, Some(namespace), &json!({"token": token}))
    }

    fn document(
        &self,
        server: &str,
        masters: &[String],
        user: &str,
        namespace: Option<&str>,
        credentials: &Value,
    ) -> String {
        let mut cluster = json!({"server": server, "certificate-authority-data": STANDARD.encode(&self.ca)});
        if let Some(name) = &self.server_name {
            cluster["tls-server-name"] = json!(name);
        }
        if !masters.is_empty() {
            cluster["extensions"] = json!([masters_extension(masters)]);
        }
        let name = format!("{user}@barque");
        let context = json!({"cluster": "barque", "user": name, "namespace": namespace.unwrap_or("default")});
        let config = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": name,
            "clusters": [{"name": "barque", "cluster": cluster}],
            "contexts": [{"name": name, "context": context}],
            "users": [{"name": name, "user": credentials}],
        });
        serde_yaml::to_string(&config).expect("a JSON value is representable in YAML")
    }
}

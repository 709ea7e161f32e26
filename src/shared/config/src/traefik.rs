//! A master's section `traefik`.

use serde::{Deserialize, Serialize};

/// How the ingress add-on treats Traefik's own resources and annotations.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct TraefikConfig {
    /// Whether it serves those resources, and refuses requests on a route whose restrictions it cannot enforce.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strict: Option<bool>,
    /// Whether the routes that refuse those requests are a file of Traefik's, instead of Ingresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub internal_guards: Option<bool>,
}

impl TraefikConfig {
    /// Whether `traefik.strict` is on.
    pub fn is_strict(&self) -> bool {
        self.strict == Some(true)
    }

    /// Whether `traefik.internalGuards` is on.
    pub fn has_internal_guards(&self) -> bool {
        self.internal_guards == Some(true)
    }
}

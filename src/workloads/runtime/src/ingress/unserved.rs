//! What Gateways, routes and flags ask of the add-on in vain. Pure.

use std::collections::BTreeSet;

use barque_api::Object;
use barque_api::traefik::{self, INGRESS_ROUTES, NAMESPACE};
use barque_api::validation::Fields as _;

use super::addon::{Addon, NAME};
use super::flags::{Flags, Port, flag_problems};

const GATEWAYS: &str = "gateways.gateway.networking.k8s.io";
const GATEWAY_CLASSES: &str = "gatewayclasses.gateway.networking.k8s.io";
const INGRESSES: &str = "ingresses.networking.k8s.io";

impl<'a> Addon<'a> {
    /// The storage names of what [`Self::unserved`] judges.
    pub const RESOURCES: [&'static str; 3] = [GATEWAYS, INGRESSES, INGRESS_ROUTES];

    fn arguments(&self) -> Vec<&'a str> {
        let snapshot = self.snapshot;
        let Some(deployment) = snapshot.find("deployments.apps", NAMESPACE, NAME) else { return Vec::new() };
        let containers = deployment.object().at("spec").at("template").at("spec").list("containers");
        containers.iter().take(1).flat_map(|container| container.texts("args")).collect()
    }

    /// As [`flag_problems`], for the flags that it has.
    pub fn flag_problems(&self) -> BTreeSet<String> {
        flag_problems(self.snapshot, self.arguments())
    }

    /// A sentence for each part of a Gateway or a route that has no effect.
    pub fn unserved(&self, storage: &str, object: &Object) -> Vec<String> {
        let resolver = match storage {
            GATEWAYS => return self.unserved_listeners(object),
            INGRESSES => traefik::values(object, "router.tls.certresolver").first().copied().unwrap_or_default(),
            INGRESS_ROUTES => object.text(&["spec", "tls", "certResolver"]),
            _ => "",
        };
        // A resolver that exists is among the flags' problems.
        if resolver.is_empty()
            || !self.is_ours(object)
            || self.provider.has_flag(&format!("--certificatesresolvers.{resolver}."))
        {
            return Vec::new();
        }
        vec![format!(
            "Traefik has no certificate resolver {resolver:?}; \
             see docs/applications/ingress.md#certificates-for-ingresses"
        )]
    }

    fn unserved_listeners(&self, gateway: &Object) -> Vec<String> {
        let (spec, is_on) = (gateway.at("spec"), self.provider.has_flag("--providers.kubernetesgateway"));
        let class = spec.text("gatewayClassName");
        let is_ours = match self.snapshot.find(GATEWAY_CLASSES, "", class) {
            Some(record) => is_on && record.text(&["spec", "controllerName"]) == "traefik.io/gateway-controller",
            None => class == NAME,
        };
        if !is_ours {
            return Vec::new();
        }
        if !is_on {
            return vec!["Traefik serves Gateways only with the setting ingress.gatewayApi".to_owned()];
        }
        let flags = Flags::parse(self.arguments());
        let unserved = spec.list("listeners").iter().filter_map(|listener| {
            let (name, number) = (listener.text("name"), listener.int("port")?);
            let port = Port { number, is_udp: listener.text("protocol") == "UDP" };
            (!flags.serves(self.snapshot, port))
                .then(|| format!("nothing serves port {number} of the listener {name:?}; use TCP port 80 or 443"))
        });
        unserved.collect()
    }
}

#[cfg(test)]
mod tests {
    use barque_store::{Draft, Key, Op, Snapshot};
    use serde_json::json;

    use super::*;

    #[test]
    fn listeners_and_resolvers_without_effect_are_named() {
        let gateway = |class: &str, port: u16| {
            let listener = json!({"name": "l", "protocol": "HTTP", "port": port});
            json!({"spec": {"gatewayClassName": class, "listeners": [listener]}})
        };
        let annotations = json!({"traefik.ingress.kubernetes.io/router.tls.certresolver": "le"});
        let ingress =
            |class: &str| json!({"metadata": {"annotations": annotations}, "spec": {"ingressClassName": class}});
        let on = "--providers.kubernetesgateway";
        for (flag, storage, object, expected) in [
            (on, GATEWAYS, gateway("traefik", 80), None),
            (on, GATEWAYS, gateway("traefik", 8000), Some("port 8000")),
            (on, GATEWAYS, gateway("traefik", 8080), Some("port 8080")),
            (on, GATEWAYS, gateway("envoy", 8000), None),
            ("--ping", GATEWAYS, gateway("traefik", 80), Some("ingress.gatewayApi")),
            (on, INGRESSES, ingress("traefik"), Some("resolver")),
            (on, INGRESSES, ingress("other"), None),
            (on, INGRESS_ROUTES, json!({"spec": {"tls": {"certResolver": "le"}}}), Some("resolver")),
        ] {
            let args = [flag, "--entrypoints.web.address=:80", "--entrypoints.traefik.address=:8080"];
            let deployment = json!({"metadata": {"name": NAME, "labels": {"app.kubernetes.io/managed-by": "barque"}},
                "spec": {"template": {"spec": {"containers": [{"args": args}]}}}});
            let (mut snapshot, key) = (Snapshot::default(), Key::new("deployments.apps", NAMESPACE, NAME));
            snapshot.stage(&Op::Put(key, Draft::encode(&Object::from_value(deployment).unwrap())));
            let found = Addon::of(&snapshot).unwrap().unserved(storage, &Object::from_value(object.clone()).unwrap());
            assert_eq!(found.len(), usize::from(expected.is_some()), "{object}");
            assert!(found.iter().zip(expected).all(|(text, part)| text.contains(part)), "{found:?}");
        }
    }
}

//! The flags that choose a new cluster's add-ons, shared by `barque init` and `barque dev`.

use barque_config::{ConfigError, IngressConfig, LoadBalancersConfig};
use clap::{Args, ValueEnum};

/// Which add-ons a cluster gets.
#[derive(Debug, Clone, Default, Args)]
pub struct AddonArgs {
    /// Add-ons to leave out.
    #[arg(long, env = "BARQUE_DISABLE", value_enum, value_delimiter = ',', value_name = "ADDON")]
    disable: Vec<Addon>,
    /// Traefik's image, instead of the pinned one on Docker Hub.
    #[arg(long, env = "BARQUE_INGRESS_IMAGE", value_name = "IMAGE", value_parser = image)]
    ingress_image: Option<String>,
    /// Let Traefik serve the Gateway API too, once its CRDs are installed.
    #[arg(long)]
    gateway_api: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Addon {
    /// Traefik, the default ingress controller.
    Ingress,
    /// Addresses for Services of type LoadBalancer.
    LoadBalancer,
}

fn image(text: &str) -> Result<String, ConfigError> {
    IngressConfig { image: Some(text.to_owned()), ..IngressConfig::default() }.check().map(|()| text.to_owned())
}

impl AddonArgs {
    /// Sets the options for which flags were given.
    pub fn apply(&self, ingress: &mut IngressConfig, load_balancers: &mut LoadBalancersConfig) {
        for addon in &self.disable {
            match addon {
                Addon::Ingress => ingress.enabled = Some(false),
                Addon::LoadBalancer => load_balancers.enabled = Some(false),
            }
        }
        if self.ingress_image.is_some() {
            ingress.image.clone_from(&self.ingress_image);
        }
        ingress.gateway_api |= self.gateway_api;
    }
}

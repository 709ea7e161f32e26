//! Released constructors and their loaders, as adapters to [`Active::open`].

use barque_config::cluster_settings::ClusterSettings;
use barque_config::{ConfigError, Extensions, ServerConfig};

use crate::active::Active;
use crate::validation::Loaded;

/// Reads this master's file and flags again, over the given settings.
pub type Loader = Box<dyn Fn(&ClusterSettings) -> Result<Loaded, ConfigError> + Send + Sync>;

/// A [`Loader`] that also reads the options of 0.4.0.
pub type ExtendedLoader = Box<dyn Fn(&ClusterSettings) -> Result<(Loaded, Extensions), ConfigError> + Send + Sync>;

impl Active {
    /// As [`Active::open`], with only the options of 0.3.0.
    pub fn begin(config: ServerConfig, loader: Loader) -> Self {
        let extended = move |settings: &ClusterSettings| Ok((loader(settings)?, Extensions::default()));
        Self::begin_extended(config, Extensions::default(), Box::new(extended))
    }

    /// As [`Active::open`], with the configuration in two parts.
    pub fn begin_extended(config: ServerConfig, extensions: Extensions, loader: ExtendedLoader) -> Self {
        let reload = move |settings: &ClusterSettings| {
            loader(settings).map(|(loaded, later)| (later.with(loaded.config), loaded.overridden))
        };
        Self::open(extensions.with(config), Box::new(reload))
    }
}

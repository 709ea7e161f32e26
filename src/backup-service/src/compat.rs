//! Released constructors, as adapters to [`Backups::for_master`].

use std::sync::Arc;

use barque_api::world::World;
use barque_config::{Extensions, ServerConfig};
use barque_raft::RaftStore;

use crate::service::Backups;

impl Backups {
    /// As [`Backups::for_master`], with only the options of 0.3.0.
    pub fn new(store: RaftStore, config: &ServerConfig, world: World) -> Arc<Self> {
        Self::extended(store, config, Extensions::default(), world)
    }

    /// As [`Backups::for_master`], with the configuration in two parts.
    pub fn extended(store: RaftStore, config: &ServerConfig, extensions: Extensions, world: World) -> Arc<Self> {
        Self::for_master(store, &extensions.with(config.clone()), world)
    }
}

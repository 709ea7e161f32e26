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

#[cfg(test)]
mod tests {
    use std::io;

    use barque_config::MasterConfig;
    use barque_raft::{Connected, Options, Wires, Wiring};
    use barque_store::MasterId;
    use futures::future::{self, BoxFuture};
    use serde_json::json;

    use super::*;

    struct NoPeers;

    impl Wires for NoPeers {
        fn connect(&self, _: MasterId, _: &str) -> BoxFuture<'static, io::Result<Connected>> {
            Box::pin(future::pending())
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn released_constructors_keep_the_options_that_they_get() {
        let dir = tempfile::tempdir().unwrap();
        let document = json!({
            "id": 1, "name": "m1", "dataDir": dir.path(), "api": {"listen": "127.0.0.1:1"},
            "cluster": {"listen": "127.0.0.1:2"}, "tls": {"ca": "a", "certificate": "b", "key": "c"},
            "backup": {"keep": 3}, "failover": {"rebalance": true},
        });
        let config = MasterConfig::parse(document).unwrap();
        let options = Options::new(MasterId(1), "m1", "cluster", dir.path(), Wiring::Other(Arc::new(NoPeers)));
        let store = RaftStore::open(options).await.unwrap();
        let plain = Backups::new(store.clone(), &config.base, World::system());
        assert_eq!(plain.source.config.base, config.base);
        assert_eq!(Extensions::of(&plain.source.config), Extensions::default());
        let extended = Backups::extended(store.clone(), &config.base, Extensions::of(&config), World::system());
        assert_eq!(*extended.source.config, config);
        store.shutdown().await;
    }
}

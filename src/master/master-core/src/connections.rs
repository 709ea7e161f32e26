//! Connections to agents for uploads, whose chunks arrive as separate requests.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tonic::transport::Channel;

/// Addresses and certificates change.
const MAX_CONNECTION_AGE: Duration = Duration::from_mins(1);

/// One connection for each node. One that breaks reconnects by itself.
#[derive(Default)]
pub struct Pool(Arc<Mutex<HashMap<String, Channel>>>);

impl Pool {
    /// The node's connection. `connect` is awaited only if there is none.
    pub async fn get<E>(&self, node: &str, connect: impl Future<Output = Result<Channel, E>>) -> Result<Channel, E> {
        let known = self.0.lock().get(node).cloned();
        if let Some(channel) = known {
            return Ok(channel);
        }
        let channel = connect.await?;
        let (channels, node) = (Arc::clone(&self.0), node.to_owned());
        if self.0.lock().insert(node.clone(), channel.clone()).is_none() {
            tokio::spawn(async move {
                tokio::time::sleep(MAX_CONNECTION_AGE).await;
                channels.lock().remove(&node);
            });
        }
        Ok(channel)
    }
}

//! The webhook that gets the cluster's notifications.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::http::StatusCode;
use bytes::Bytes;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::failure::Harness;
use crate::game_day::fleet::{BUCKET_HOST, Fleet};

pub const PORT: u16 = 9093;

#[derive(Deserialize)]
struct Payload {
    alerts: Vec<Alert>,
}

#[derive(Deserialize)]
struct Alert {
    status: String,
    fingerprint: String,
    labels: Labels,
    annotations: Annotations,
}

#[derive(Deserialize)]
struct Labels {
    alertname: String,
}

#[derive(Deserialize)]
struct Annotations {
    summary: String,
}

#[derive(Default)]
pub struct Pager {
    /// The code and text of what has begun to fire during the current event.
    pub messages: Vec<(String, String)>,
    /// By fingerprint.
    pub firing: BTreeMap<String, String>,
}

impl Pager {
    pub fn start(fleet: &Arc<Fleet>, tasks: &mut JoinSet<()>) -> Harness<Arc<Mutex<Self>>> {
        let listener =
            fleet.site.hosts.network(BUCKET_HOST).run(|| std::net::TcpListener::bind(("0.0.0.0", PORT)))??;
        listener.set_nonblocking(true)?;
        let pager = Arc::<Mutex<Self>>::default();
        // A connection's task outlives `tasks`, and must not keep the hosts.
        let (shared, fleet) = (Arc::clone(&pager), Arc::downgrade(fleet));
        let receive = async move |body: Bytes| {
            if let Some(fleet) = fleet.upgrade() {
                fleet.site.note(&format!("message: {}", String::from_utf8_lossy(&body)));
            }
            shared.lock().receive(&body).map_or(StatusCode::BAD_REQUEST, |()| StatusCode::OK)
        };
        let server = axum::serve(TcpListener::from_std(listener)?, axum::Router::new().fallback(receive));
        tasks.spawn(async { server.await.expect("axum serves for ever") });
        Ok(pager)
    }

    fn receive(&mut self, body: &[u8]) -> serde_json::Result<()> {
        for Alert { status, fingerprint, labels, annotations } in serde_json::from_slice::<Payload>(body)?.alerts {
            if status == "resolved" {
                self.firing.remove(&fingerprint);
            } else if self.firing.insert(fingerprint, annotations.summary.clone()).is_none() {
                self.messages.push((labels.alertname, annotations.summary));
            }
        }
        Ok(())
    }

    /// Whether a message of the current event names a machine.
    pub fn names(&self, machine: &str) -> bool {
        self.messages
            .iter()
            .flat_map(|(_, text)| text.split(|it: char| !it.is_alphanumeric()))
            .any(|word| word == machine)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_alert_counts_once_and_only_for_its_machine() {
        let mut pager = Pager::default();
        for (status, firing) in [("firing", 1), ("firing", 1), ("resolved", 0)] {
            let alert = json!({"status": status, "fingerprint": "a", "labels": {"alertname": "MasterDown"},
                "annotations": {"summary": "m12 does not respond"}});
            pager.receive(json!({"alerts": [alert]}).to_string().as_bytes()).unwrap();
            assert_eq!((pager.firing.len(), pager.messages.len()), (firing, 1));
        }
        assert!(pager.names("m12") && !pager.names("m1"));
    }
}

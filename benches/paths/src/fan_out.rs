//! Every write to every watcher, inside one process: what the API server can
//! deliver when neither TLS nor sockets are in the way.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use barque_api::world::World;
use barque_apiserver::Api;
use barque_apiserver::http::PeerUser;
use barque_pipeline::auth::User;
use barque_pipeline::options::PipelineOptions;
use barque_pipeline::pipeline::{Pipeline, RequestContext};
use barque_store::{Limits, MemoryStore, Store};
use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt, Full};
use serde_json::json;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::paths::creation;

/// Between two writes, so that watchers keep up with the history.
const WRITES_AT_ONCE: u64 = 100;

/// Prints deliveries a second as a line of JSON.
pub fn measure(options: &[&str]) {
    let number = |at: usize| options.get(at).map_or(1_000, |text| text.parse().expect("a number"));
    let (watchers, writes) = (number(0), number(1));
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    println!("{}", runtime.block_on(run(watchers, writes)));
}

/// An API server on a store in memory, and a user who may everything.
pub async fn server() -> (Arc<MemoryStore>, Arc<Api>, Arc<User>) {
    let store = Arc::new(MemoryStore::new(Limits::default()));
    let shared: Arc<dyn Store> = Arc::clone(&store) as _;
    let registry = Arc::new(barque_api::kinds::builtin());
    let pipeline = Arc::new(Pipeline::new(shared, registry, World::system(), PipelineOptions::default()));
    pipeline.bootstrap(&RequestContext::internal("paths", None), None).await.expect("bootstrap");
    let api = Api::builder(pipeline).build();
    let user = Arc::new(User {
        name: "admin".to_owned(),
        groups: ["system:masters", "system:authenticated"].map(ToOwned::to_owned).to_vec(),
        ..User::default()
    });
    (store, api, user)
}

async fn run(watchers: u64, writes: u64) -> serde_json::Value {
    let (store, api, user) = server().await;
    let (delivered, news) = (Arc::new(AtomicU64::new(0)), Arc::new(Notify::new()));
    for _ in 0..watchers {
        let uri = "/api/v1/namespaces/default/configmaps?watch=1&resourceVersion=1";
        let mut request = Request::get(uri).body(Full::new(Bytes::new())).expect("a request");
        request.extensions_mut().insert(PeerUser(Arc::clone(&user)));
        let answer = api.respond(request).await;
        assert_eq!(answer.status(), 200);
        let (mut body, delivered, news) = (answer.into_body(), Arc::clone(&delivered), Arc::clone(&news));
        tokio::spawn(async move {
            while let Some(Ok(frame)) = body.frame().await {
                if frame.is_data() && (delivered.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(watchers) {
                    news.notify_one();
                }
            }
        });
    }
    let reached = async |count: u64| {
        while delivered.load(Ordering::Relaxed) < count {
            news.notified().await;
        }
    };
    let began = Instant::now();
    for number in 0..writes {
        let txn = creation("default", &format!("w{number}"), u128::from(number));
        store.propose(txn, Duration::from_secs(1)).await.expect("written");
        if (number + 1) % WRITES_AT_ONCE == 0 {
            reached((number + 1) * watchers).await;
        }
    }
    reached(writes * watchers).await;
    let seconds = began.elapsed().as_secs_f64();
    json!({"watchers": watchers, "writes": writes, "deliveries_per_second": (writes * watchers) as f64 / seconds})
}

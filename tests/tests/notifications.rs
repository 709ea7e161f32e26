//! What a receiver hears while masters die and return.

use std::sync::{Arc, Mutex};

use barque_tests::{Cluster, Options, eventually};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::time::Instant;

use crate::timeline::{await_entry, barque};

/// A line for each request that it took: `heartbeat`, or the alerts as `status name subject;`.
#[derive(Clone, Default)]
struct Receiver(Arc<Mutex<Vec<String>>>);

impl Receiver {
    async fn serve(self, listener: TcpListener) {
        loop {
            let (stream, receiver) = (listener.accept().await.unwrap().0, self.clone());
            let service = service_fn(move |request| receiver.clone().take(request));
            tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    }

    /// The first message about a master is refused.
    async fn take(self, request: http::Request<Incoming>) -> hyper::Result<http::Response<String>> {
        let body = request.collect().await?.to_bytes();
        let line = serde_json::from_slice::<Value>(&body).map_or("heartbeat".to_owned(), |body| {
            let alerts = body["alerts"].as_array().unwrap().iter();
            let fields = alerts.map(|it| [&it["status"], &it["labels"]["alertname"], &it["labels"]["subject"]]);
            fields.map(|fields| fields.map(|it| it.as_str().unwrap_or_default()).join(" ") + ";").collect()
        });
        let is_refused = line.contains("MasterDown") && self.count("refused") == 0;
        self.0.lock().unwrap().push(if is_refused { "refused".to_owned() } else { line });
        Ok(http::Response::builder().status(if is_refused { 503 } else { 200 }).body(String::new()).unwrap())
    }

    fn count(&self, text: &str) -> usize {
        self.0.lock().unwrap().iter().filter(|line| line.contains(text)).count()
    }

    async fn hears(&self, text: &str) {
        eventually(text, || async {
            if self.count(text) > 0 { Ok(()) } else { Err(self.0.lock().unwrap().join("\n")) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_master_and_a_lost_quorum_are_sent_once_and_the_outage_has_its_length() {
    let (receiver, listener) = (Receiver::default(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let url = format!("http://{}/s3cret", listener.local_addr().unwrap());
    tokio::spawn(receiver.clone().serve(listener));
    let mut options = Options::default().config("notifications: {receiversFile: receivers.yaml}");
    let pager = format!("{{name: pager, minSeverity: critical, webhook: {{url: '{url}'}}}}");
    options.files.push(("receivers.yaml".to_owned(), format!("heartbeat: {url}\nreceivers: [{pager}]")));
    let cluster = Cluster::start(options).await;
    receiver.hears("heartbeat").await;

    barque(&cluster, "cluster notifications mute 1h --reason disks").await.unwrap();
    await_entry(&cluster, "(disks)").await;
    barque(&cluster, "cluster notifications test").await.unwrap();
    assert_eq!([receiver.count("firing Test"), receiver.count("resolved Test")], [3, 1]);
    barque(&cluster, "cluster notifications unmute").await.unwrap();

    let first = cluster.follower().await;
    cluster.kill(&first).await;
    let down = format!("MasterDown {};", first.name);
    receiver.hears(&format!("firing {down}")).await;
    let silent = format!("{} does not respond", first.name);
    let shown = await_entry(&cluster, &silent).await;
    assert!(shown.lines().any(|line| line.contains(&silent) && line.contains(" open ")), "{shown}");
    barque(&cluster, "cluster status --check").await.unwrap_err();

    let second = cluster.leader().await;
    let survivor = cluster.masters().into_iter().find(|it| ![&first.name, &second.name].contains(&&it.name)).unwrap();
    cluster.kill(&second).await;
    let lost = Instant::now();
    receiver.hears(&format!("firing QuorumLost {};", survivor.name)).await;
    let marker = cluster.dir().join(&survivor.name).join("no-quorum.json");
    eventually("the survivor has noted whom it told", || async {
        std::fs::read_to_string(&marker).ok().filter(|text| text.contains("pager")).ok_or("not yet")
    })
    .await;
    // No process sees the whole outage.
    cluster.kill(&survivor).await;
    let shortest = lost.elapsed().as_secs();
    tokio::join!(cluster.restart(&survivor.name), cluster.restart(&second.name));
    receiver.hears(&format!("resolved QuorumLost {};", survivor.name)).await;
    let longest = lost.elapsed().as_secs() + 5;
    await_entry(&cluster, "the cluster had no quorum for").await;
    let timeline = barque(&cluster, "cluster timeline --kind outage -o json").await.unwrap().0;
    let entries = serde_json::from_str::<Value>(&timeline).unwrap()["entries"].as_array().unwrap().clone();
    let lengths = entries.iter().map(|entry| entry["seconds"].as_u64().unwrap());
    assert_eq!(
        lengths.filter(|it| (shortest..=longest).contains(it)).count(),
        1,
        "{shortest} to {longest}: {timeline}"
    );

    cluster.restart(&first.name).await;
    receiver.hears(&format!("resolved {down}")).await;
    assert_eq!([&*down, "QuorumLost"].map(|text| receiver.count(text)), [2, 2], "{:?}", receiver.0);
    let history = barque(&cluster, "cluster config history -o json").await.unwrap().0;
    let logs =
        cluster.masters().into_iter().map(|it| std::fs::read_to_string(cluster.dir().join(it.name).join("output.log")));
    let logs: String = logs.map(Result::unwrap).collect();
    assert!(logs.contains("this master reaches no quorum") && !(logs + &history).contains("s3cret"));
}

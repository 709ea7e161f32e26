//! What runs with an [`Observer`] do alike: its connections, its figures, and what counts as evidence.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use barque_chaos::history::Violation;
use barque_chaos::observer::{Attempt, Endpoint, History, Observer};
use barque_tests::Client;
use barque_tests::hosts::Hosts;
use bytes::Bytes;
use futures::future::join_all;
use futures::stream::BoxStream;
use http::Method;
use serde::Serialize;
use serde_json::Value;

/// Where nodes serve the application.
pub const NODE_PORT: u16 = 30080;
/// How long a partial fault holds if nothing comes of it.
pub const HOLD: Duration = Duration::from_secs(45);
/// For the observer to become well, or to prove a violation.
pub const VERDICT_TIMEOUT: Duration = Duration::from_secs(75);
/// A status waits for members that hang.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(12);

/// Tells the observer when a master closes its connection, which a [`Client`] would silently open again.
struct KeepAlive(Client);

#[async_trait::async_trait]
impl Endpoint for KeepAlive {
    fn name(&self) -> String {
        self.0.address()
    }

    async fn attempt(&self, method: Method, path: &str, body: Option<&Value>, timeout: Duration) -> Attempt {
        let request = body.into_iter().fold(self.0.request(method, path), |request, body| request.json(body));
        match request.timeout(timeout).send().await {
            Ok(it) if !it.status.is_success() && it.headers.get("connection").is_some_and(|value| value == "close") => {
                Attempt::Unanswered(it.text())
            }
            Ok(it) => Attempt::Answered(it.status.as_u16(), serde_json::from_slice(&it.body).unwrap_or_default()),
            Err(error) => Attempt::Unanswered(error.reason),
        }
    }

    async fn stream(&self, path: &str) -> Option<BoxStream<'static, Bytes>> {
        self.0.stream(path).await
    }
}

/// Starts an observer of these hosts, whose application serves `path`.
pub fn start(
    hosts: &Hosts,
    masters: &[&str],
    nodes: &[&str],
    path: &'static str,
    client: impl Fn(&str) -> Option<Client> + Send + Sync + 'static,
) -> Observer {
    let addresses = nodes.iter().map(|node| SocketAddr::from((hosts.ipv4(node), NODE_PORT))).collect();
    let connect = move |host: &str| Some(Arc::new(KeepAlive(client(host)?)) as Arc<dyn Endpoint>);
    Observer::start(masters, connect, addresses, path)
}

pub async fn get(client: &Client, path: &str, limit: Duration) -> Option<Value> {
    let response = client.request(Method::GET, path).timeout(limit).send().await.ok()?;
    response.status.is_success().then(|| response.json())
}

pub fn list<'a>(object: &'a Value, field: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    object[field].as_array().into_iter().flatten()
}

/// Of these masters' statuses, the one that promises most: an administrator may read any.
pub async fn most_optimistic_status(clients: &[Client]) -> Option<Value> {
    let all = join_all(clients.iter().map(|client| get(client, "/barque/v1/cluster?full=true", STATUS_TIMEOUT))).await;
    all.into_iter().flatten().max_by_key(|status| (status["tolerates"].as_u64(), status["leader"].is_string()))
}

/// The voters that a status says can fail. The worst to lose are those that no fault has hit, the leader first.
pub fn worst_voters<'a>(status: &'a Value, victims: &[&str]) -> Vec<&'a str> {
    let voters = list(status, "members").filter(|it| it["voter"] == true);
    let mut names: Vec<&str> = voters.filter_map(|it| it["name"].as_str()).collect();
    names.sort_by_key(|name| (victims.contains(name), status["leader"] != *name));
    names.truncate(status["tolerates"].as_u64().unwrap_or(0) as usize);
    names
}

pub fn seconds(time: Option<Duration>) -> String {
    time.map_or_else(|| "never".to_owned(), |time| format!("{:.1} s", time.as_secs_f64()))
}

/// The worst that the observer has met since a moment, for a report.
pub fn impact(observer: &Observer, since: Duration) -> String {
    let worst = observer.history().impact(since);
    let [gap, delay, outage] = [worst.write_gap, worst.watch_delay, worst.outage].map(Some).map(seconds);
    format!("write gap {gap}, watch delay {delay}, application outage {outage}")
}

/// Tests a claim whose loss has just happened, and returns a line for the report.
pub async fn test_prediction(observer: &Observer, claim: &str, outage_limit: Option<Duration>) -> String {
    let since = observer.history().now();
    let is_decided = observer.test_prediction(claim, outage_limit, VERDICT_TIMEOUT).await;
    format!("{} {claim}: {}", if is_decided { "tested" } else { "could not decide" }, impact(observer, since))
}

/// Without both, the absence of violations says nothing.
#[derive(Debug, Default, Serialize)]
pub struct Evidence {
    was_clean: bool,
    predictions: usize,
}

impl Evidence {
    /// Counts a finished history, and returns its violations.
    pub fn add(&mut self, history: &History) -> Vec<Violation> {
        self.was_clean |= history.was_clean();
        self.predictions += history.predictions();
        history.check()
    }

    /// Prints what there is, and returns whether that is enough.
    pub fn report(&self) -> bool {
        if !self.was_clean {
            println!("void: the status was never clean");
        }
        match self.predictions {
            0 => println!("void: no prediction was tested"),
            count => println!("predictions tested: {count}"),
        }
        self.was_clean && self.predictions > 0
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn healthy_voters_are_lost_first_and_the_leader_before_them() {
        let members = ["a", "b", "c", "d"].map(|name| json!({"name": name, "voter": name != "b"}));
        for (tolerates, victim, expected) in [(0, "a", ""), (1, "a", "d"), (2, "a", "dc"), (1, "d", "a")] {
            let status = json!({"members": members, "leader": "d", "tolerates": tolerates});
            assert_eq!(worst_voters(&status, &[victim]).concat(), expected);
        }
    }
}

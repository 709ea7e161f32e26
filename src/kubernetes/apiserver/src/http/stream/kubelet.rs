//! What a kubelet serves to those who reach it through `nodes/proxy`. Statistics come
//! from the agent. The master serves the rest, and stands in with what it knows for
//! agents that are old, simulated or unreachable.

use std::sync::Arc;

use axum::body::Body;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::validation::Fields as _;
use barque_api::{Reason, StatusError};
use barque_pipeline::pipeline::{Consistency, Target};
use barque_store::Record;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode};
use serde_json::Value;
use tracing::debug;

use crate::http::Api;
use crate::http::list::Page;
use crate::http::logs::LogRequest;
use crate::http::negotiate::{Accepted, Offer, accepted};
use crate::http::present::{Include, Presenter, encode};
use crate::http::query::{ListOptions, Query};
use crate::http::respond::{json_response, text_response};
use crate::http::select::Selector;

/// For those who ask for something else.
const SERVED: &str = "/healthz, /pods, /stats/summary, /metrics, /metrics/resource, \
     /metrics/{cadvisor,probes,slis} (current Docker agents only), /logs and /containerLogs/NAMESPACE/POD/CONTAINER";

impl Api {
    /// Answers a path of a node's kubelet. As upstream, whoever may use the
    /// proxy may see all of it.
    pub(super) async fn kubelet_page(
        &self,
        node: &Target,
        asked: &Parts,
        path: &str,
    ) -> Result<Response<Body>, StatusError> {
        let query = Query::of(&asked.uri)?;
        let accepted = accepted(&asked.headers, &query, Offer::Any)?;
        let reads = matches!(asked.method, Method::GET | Method::HEAD);
        let segments: Vec<&str> = path.trim_matches('/').split('/').collect();
        if reads && let Some(text) = self.agent_page(&node.name, &segments, asked).await? {
            if segments[0] == "stats" {
                return json_response(StatusCode::OK, &accepted, self.options.gzip_threshold_bytes, text.into());
            }
            return Ok(text_response(StatusCode::OK, text));
        }
        match segments.as_slice() {
            ["healthz"] | ["healthz", "ping"] if reads => Ok(self.node_health(node)),
            ["pods"] if reads => self.pods_of_node(&node.name, &accepted).await,
            ["stats", "summary"] if reads => {
                let summary = self.pipeline.node_summary(&node.name).await?;
                json_response(StatusCode::OK, &accepted, self.options.gzip_threshold_bytes, encode(&summary))
            }
            ["metrics"] if reads => Ok(text_response(StatusCode::OK, self.node_metrics(&node.name).await?)),
            ["metrics", "resource"] if reads => {
                let summary = self.pipeline.node_summary(&node.name).await;
                let summary = summary.inspect_err(|error| debug!(node = %node.name, %error, "no statistics to scrape"));
                Ok(text_response(StatusCode::OK, resource_metrics(summary.as_ref().ok())))
            }
            ["containerLogs", namespace, pod, container] if reads => {
                let pod = self.pipeline.target("pods", namespace, pod)?;
                self.log_on_node(&node.name, &pod, container, &query).await
            }
            ["logs"] if reads => Ok(folder(["containers/"].into_iter())),
            ["logs", "containers"] if reads => {
                let files = self.log_files(&node.name).await?;
                Ok(folder(files.iter().map(|(name, ..)| name.as_str())))
            }
            ["logs", "containers", name] if reads => {
                let files = self.log_files(&node.name).await?;
                let found = files.into_iter().find(|(file, ..)| file == name).ok_or_else(|| {
                    StatusError::new(Reason::NotFound, format!("node {:?} has no log {name:?}", node.name))
                });
                let (_, pod, container) = found?;
                let pod = self.pipeline.target("pods", pod.object().namespace(), pod.object().name())?;
                self.log_on_node(&node.name, &pod, &container, &query).await
            }
            _ => Err(StatusError::new(
                Reason::NotFound,
                format!("node {:?} does not serve {} {path:?}, only GET of {SERVED}", node.name, asked.method),
            )),
        }
    }

    /// A page from the agent; `None` if the master is to respond.
    async fn agent_page(&self, node: &str, segments: &[&str], request: &Parts) -> Result<Option<String>, StatusError> {
        let has_fallback = match segments {
            ["stats", "summary"] | ["metrics"] | ["metrics", "resource"] => true,
            ["metrics", "cadvisor" | "probes" | "slis"] => false,
            _ => return Ok(None),
        };
        let path = format!("/{}?{}", segments.join("/"), request.uri.query().unwrap_or_default());
        match self.proxy.page(node, &path).await {
            Err(error) if has_fallback => {
                debug!(node, %error, "serving the master's statistics instead of the agent's");
                Ok(None)
            }
            result => result,
        }
    }

    fn node_health(&self, node: &Target) -> Response<Body> {
        let snapshot = self.pipeline.store().view().snapshot();
        let ready = snapshot.get(&node.key()).is_some_and(|record| record.object().has_condition("Ready", "True"));
        let (code, text) = if ready { (StatusCode::OK, "ok") } else { (StatusCode::SERVICE_UNAVAILABLE, "not ready") };
        text_response(code, text.to_owned())
    }

    /// The Pods that are bound to a node.
    async fn page_of_node(&self, target: &Target, node: &str) -> Result<Page, StatusError> {
        let options = ListOptions { field_selector: format!("spec.nodeName={node}"), ..ListOptions::default() };
        let selector = Selector::parse(&target.resource, &options)?;
        self.page(target, &options, &selector).await
    }

    /// What a kubelet counts and a master knows, under the kubelet's names.
    async fn node_metrics(&self, node: &str) -> Result<String, StatusError> {
        let target = self.pipeline.target("pods", "", "")?;
        let page = self.page_of_node(&target, node).await?;
        let (mut pods, mut containers) =
            (0, [("created", "waiting", 0), ("exited", "terminated", 0), ("running", "running", 0)]);
        for record in &page.records {
            let status = record.object().at("status");
            pods += usize::from(status.text("phase") == "Running");
            for container in status.list("containerStatuses") {
                for (_, state, count) in &mut containers {
                    *count += usize::from(container.at("state").given(state).is_some());
                }
            }
        }
        let mut text = format!(
            "# HELP kubelet_node_name The node's name\n# TYPE kubelet_node_name gauge\n\
             kubelet_node_name{{node={node:?}}} 1\n\
             # HELP kubelet_running_pods Pods that run\n# TYPE kubelet_running_pods gauge\n\
             kubelet_running_pods {pods}\n\
             # HELP kubelet_running_containers Containers by state\n# TYPE kubelet_running_containers gauge\n"
        );
        for (label, _, count) in containers {
            text.push_str(&format!("kubelet_running_containers{{container_state=\"{label}\"}} {count}\n"));
        }
        Ok(text)
    }

    async fn pods_of_node(&self, node: &str, accepted: &Accepted) -> Result<Response<Body>, StatusError> {
        let target = self.pipeline.target("pods", "", "")?;
        let page = self.page_of_node(&target, node).await?;
        let now = self.pipeline.world().now();
        let presenter = Presenter::new(target.resource, accepted, Include::Metadata, now, &self.protobuf);
        self.list_response(page, presenter, accepted).await
    }

    /// The logs on a node, named as in a kubelet's `/var/log/containers`, with
    /// their Pods and containers.
    async fn log_files(&self, node: &str) -> Result<Vec<(String, Arc<Record>, String)>, StatusError> {
        let target = self.pipeline.target("pods", "", "")?;
        let mut files = Vec::new();
        for pod in self.page_of_node(&target, node).await?.records {
            let object = pod.object();
            for status in object.at("status").list("containerStatuses") {
                let container = status.text("name");
                if let Some((_, id)) = status.text("containerID").split_once("://") {
                    let name = format!("{}_{}_{container}-{id}.log", object.name(), object.namespace());
                    files.push((name, Arc::clone(&pod), container.to_owned()));
                }
            }
        }
        Ok(files)
    }

    async fn log_on_node(
        &self,
        node: &str,
        pod: &Target,
        container: &str,
        query: &Query,
    ) -> Result<Response<Body>, StatusError> {
        let record = self.pipeline.fetch(pod, Consistency::Linearizable).await?;
        if record.object().text(&["spec", "nodeName"]) != node {
            return Err(pod.not_found());
        }
        let request = LogRequest { container: container.to_owned(), ..LogRequest::parse(query, pod)? };
        self.open_log(record.object(), request).await
    }
}

/// A page that lists a directory, as Go's file servers show it.
fn folder<'a>(entries: impl Iterator<Item = &'a str>) -> Response<Body> {
    let lines = entries.map(|entry| format!("<a href=\"{entry}\">{entry}</a>\n")).collect::<Vec<_>>().concat();
    let mut response = text_response(StatusCode::OK, format!("<pre>\n{lines}</pre>\n"));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    response
}

/// A metric of `/metrics/resource` about things of some sort.
struct Metric {
    /// What follows the sort.
    name: &'static str,
    help: &'static str,
    /// Value and time; `None` if it is not known.
    sample: fn(&Value) -> Option<String>,
}

const CPU: Metric = Metric { name: "cpu_usage_seconds_total", help: "Cumulative CPU time", sample: processor_time };
const MEMORY: Metric =
    Metric { name: "memory_working_set_bytes", help: "Memory that cannot be reclaimed", sample: working_set };
const START: Metric = Metric { name: "start_time_seconds", help: "Start, in Unix time", sample: start };
/// All of them, by sort.
const METRICS: [(&str, &[Metric]); 3] =
    [("container", &[CPU, MEMORY, START]), ("node", &[CPU, MEMORY]), ("pod", &[CPU, MEMORY])];

/// A summary as `/metrics/resource` tells it; `None` if it is not known.
fn resource_metrics(summary: Option<&Value>) -> String {
    let mut text = String::new();
    for (sort, metrics) in METRICS {
        let things = summary.map(|summary| things(summary, sort)).unwrap_or_default();
        for metric in metrics {
            let name = format!("{sort}_{}", metric.name);
            let sample = |(labels, of): &(String, &Value)| Some(format!("{name}{labels} {}\n", (metric.sample)(of)?));
            let samples: Vec<String> = things.iter().filter_map(sample).collect();
            if !samples.is_empty() {
                let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
                text.push_str(&format!("# HELP {name} {}\n# TYPE {name} {kind}\n", metric.help));
                text.push_str(&samples.concat());
            }
        }
    }
    for name in ["resource_scrape_error", "scrape_error"] {
        let error = u8::from(summary.is_none());
        text.push_str(&format!(
            "# HELP {name} 1 if nothing is known of the node\n# TYPE {name} gauge\n{name} {error}\n"
        ));
    }
    text
}

/// The things of a sort in a summary, with their labels.
fn things<'a>(summary: &'a Value, sort: &str) -> Vec<(String, &'a Value)> {
    if sort == "node" {
        return vec![(String::new(), &summary["node"])];
    }
    let mut all = Vec::new();
    for pod in summary["pods"].as_array().into_iter().flatten() {
        let of = &pod["podRef"];
        let labels = format!("namespace={},pod={}", of["namespace"], of["name"]);
        if sort == "pod" {
            all.push((format!("{{{labels}}}"), pod));
            continue;
        }
        for container in pod["containers"].as_array().into_iter().flatten() {
            all.push((format!("{{container={},{labels}}}", container["name"]), container));
        }
    }
    all
}

fn processor_time(of: &Value) -> Option<String> {
    let nanos = of["cpu"]["usageCoreNanoSeconds"].as_u64()?;
    Some(format!("{}{}", nanos as f64 / 1e9, measured_at(&of["cpu"])))
}

fn working_set(of: &Value) -> Option<String> {
    let bytes = of["memory"]["workingSetBytes"].as_u64()?;
    Some(format!("{bytes}{}", measured_at(&of["memory"])))
}

fn start(of: &Value) -> Option<String> {
    Some(of["startTime"].as_str()?.parse::<Timestamp>().ok()?.as_second().to_string())
}

/// The time of a figure, as it follows the value.
fn measured_at(figure: &Value) -> String {
    let time = figure["time"].as_str().and_then(|time| time.parse::<Timestamp>().ok());
    time.map(|time| format!(" {}", time.as_millisecond())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_pipeline::pipeline::Measurements;
    use futures::future::BoxFuture;
    use serde_json::json;

    use super::*;
    use crate::testing::Cluster;

    const BASE: &str = "/api/v1/nodes/n1/proxy";

    async fn cluster() -> Cluster {
        let cluster = Cluster::start().await;
        let node = json!({
            "apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"},
            "status": {
                "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}],
                "conditions": [{"type": "Ready", "status": "True"}],
                "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
            },
        });
        cluster.put("nodes", "", node).await;
        for (name, node) in [("a", "n1"), ("b", "n2")] {
            let pod = json!({
                "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "default", "uid": name},
                "spec": {"nodeName": node, "containers": [{"name": "c", "image": "i"}]},
                "status": {"containerStatuses": [{"name": "c", "containerID": "docker://1", "state": {"running": {}}}]},
            });
            cluster.put("pods", "default", pod).await;
        }
        cluster
    }

    #[tokio::test]
    async fn a_node_shows_its_pods_and_their_logs() {
        let cluster = cluster().await;
        assert_eq!(cluster.get(&format!("{BASE}/healthz")).await.bytes, "ok");
        for path in [format!("{BASE}/pods"), "/api/v1/nodes/n1:10250/proxy/pods/".to_owned()] {
            let list = cluster.get(&path).await.expect(200);
            assert_eq!((&list["kind"], list["items"].as_array().map(Vec::len)), (&json!("PodList"), Some(1)));
            assert_eq!(list["items"][0]["metadata"]["name"], "a");
        }
        let metrics = cluster.get(&format!("{BASE}/metrics")).await;
        let text = std::str::from_utf8(&metrics.bytes).expect("text");
        for line in
            ["kubelet_node_name{node=\"n1\"} 1\n", "kubelet_running_containers{container_state=\"running\"} 1\n"]
        {
            assert!(text.contains(line), "{text}");
        }
        for (log, code, message) in [
            // As far as it goes without agents.
            ("default/a/c", 503, "no connection to node \"n1\""),
            ("default/a/x", 400, "container x is not valid for pod a"),
            ("default/b/c", 404, "pods \"b\" not found"),
        ] {
            let answer = cluster.get(&format!("{BASE}/containerLogs/{log}")).await;
            assert_eq!((answer.code.as_u16(), answer.message().as_str()), (code, message));
        }
    }

    #[tokio::test]
    async fn logs_are_files_too() {
        let cluster = cluster().await;
        let folders = cluster.get(&format!("{BASE}/logs/")).await;
        assert_eq!(folders.bytes, "<pre>\n<a href=\"containers/\">containers/</a>\n</pre>\n");
        let files = cluster.get(&format!("{BASE}/logs/containers/")).await;
        let file = "a_default_c-1.log";
        assert_eq!(files.bytes, format!("<pre>\n<a href=\"{file}\">{file}</a>\n</pre>\n"));
        for (file, code) in [(file, 503), ("b_default_c-1.log", 404)] {
            assert_eq!(cluster.get(&format!("{BASE}/logs/containers/{file}")).await.code, code, "{file}");
        }
    }

    #[tokio::test]
    async fn other_paths_say_what_is_served() {
        let cluster = cluster().await;
        for path in ["/", "/configz", "/metrics/cadvisor", "/runningpods/"] {
            let answer = cluster.get(&format!("{BASE}{path}")).await;
            assert_eq!(answer.code, 404, "{path}");
            assert!(answer.message().ends_with(SERVED), "{path}");
        }
        assert_eq!(cluster.post(&format!("{BASE}/pods"), json!({})).await.code, 404);
    }

    struct Meter;

    impl Measurements for Meter {
        fn objects<'a>(&'a self, _: &'a str, _: &'a str) -> BoxFuture<'a, Result<Vec<Object>, StatusError>> {
            Box::pin(std::future::ready(Ok(Vec::new())))
        }

        fn node_summary<'a>(&'a self, node: &'a str) -> BoxFuture<'a, Result<Value, StatusError>> {
            let memory = |bytes: u64| json!({"time": "1970-01-01T00:00:05Z", "workingSetBytes": bytes});
            let cpu = |nanos: u64| json!({"time": "1970-01-01T00:00:05Z", "usageCoreNanoSeconds": nanos});
            let pod = |name: &str| {
                json!({
                    "podRef": {"name": name, "namespace": "default"}, "memory": memory(7),
                    "containers": [{"name": "c", "memory": memory(7)}],
                })
            };
            let mut known = pod("a");
            known["cpu"] = cpu(1_500_000_000);
            known["containers"][0]["cpu"] = cpu(1_500_000_000);
            known["containers"][0]["startTime"] = json!("1970-01-01T00:00:03Z");
            let node = json!({"nodeName": node, "cpu": cpu(3_000_000_000), "memory": memory(20)});
            Box::pin(std::future::ready(Ok(json!({"node": node, "pods": [known, pod("b")]}))))
        }
    }

    #[tokio::test]
    async fn figures_come_as_a_summary_and_as_metrics() {
        let cluster = cluster().await;
        let [summary, metrics] = ["stats/summary", "metrics/resource"].map(|path| format!("{BASE}/{path}"));
        let samples = async || {
            let text = String::from_utf8(cluster.get(&metrics).await.bytes.to_vec()).expect("text");
            text.lines().filter(|line| !line.starts_with('#')).map(ToOwned::to_owned).collect::<Vec<_>>()
        };
        assert_eq!(cluster.get(&summary).await.code, 503);
        assert_eq!(samples().await, ["resource_scrape_error 1", "scrape_error 1"]);
        cluster.pipeline.take_measurements_from(Arc::new(Meter));
        assert_eq!(cluster.get(&summary).await.expect(200)["node"]["nodeName"], "n1");
        assert_eq!(
            samples().await,
            [
                "container_cpu_usage_seconds_total{container=\"c\",namespace=\"default\",pod=\"a\"} 1.5 5000",
                "container_memory_working_set_bytes{container=\"c\",namespace=\"default\",pod=\"a\"} 7 5000",
                "container_memory_working_set_bytes{container=\"c\",namespace=\"default\",pod=\"b\"} 7 5000",
                "container_start_time_seconds{container=\"c\",namespace=\"default\",pod=\"a\"} 3",
                "node_cpu_usage_seconds_total 3 5000",
                "node_memory_working_set_bytes 20 5000",
                "pod_cpu_usage_seconds_total{namespace=\"default\",pod=\"a\"} 1.5 5000",
                "pod_memory_working_set_bytes{namespace=\"default\",pod=\"a\"} 7 5000",
                "pod_memory_working_set_bytes{namespace=\"default\",pod=\"b\"} 7 5000",
                "resource_scrape_error 0",
                "scrape_error 0",
            ]
        );
    }
}

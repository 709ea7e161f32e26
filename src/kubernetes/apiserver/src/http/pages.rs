//! `/statusz` and `/flagz`: what a master is and how it was started, for people
//! who look for a fault. Programs that name the kind get an object.
//!
//! Fields and kinds: `k8s.io/apiserver/pkg/server/{statusz,flagz}`.

use axum::body::Body;
use barque_api::StatusError;
use barque_api::world::format_time;
use http::{Response, StatusCode};
use serde_json::{Value, json};

use super::Api;
use super::discovery::OTHER_PATHS;
use super::handle::Call;
use super::negotiate::{Accepted, Offer, PAGE_GROUP, PAGE_VERSIONS, accepted, page_form};
use super::present::encode;
use super::respond::{add_warnings, json_response, text_response};

/// What clients of Kubernetes call a master.
const COMPONENT: &str = "kube-apiserver";

/// One of the pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Page {
    /// `/statusz`
    Status,
    /// `/flagz`
    Flags,
}

impl Page {
    fn kind(self) -> &'static str {
        match self {
            Self::Status => "Statusz",
            Self::Flags => "Flagz",
        }
    }
}

impl Api {
    pub(super) fn debug_page(&self, call: &Call, page: Page) -> Result<Response<Body>, StatusError> {
        let kind = page.kind();
        let Some((format, version)) = page_form(&call.headers, kind)? else {
            let lines = match page {
                Page::Status => self.status_lines(),
                Page::Flags => self.flag_lines(),
            };
            let name = kind.to_lowercase();
            let warning = "Warning: this page is not meant for parsing; its format may change.";
            return Ok(text_response(StatusCode::OK, format!("\n{COMPONENT} {name}\n{warning}\n\n{lines}")));
        };
        let mut document = match page {
            Page::Status => self.status(),
            Page::Flags => json!({"flags": self.options.flags}),
        };
        document["kind"] = json!(kind);
        document["apiVersion"] = json!(format!("{PAGE_GROUP}/{version}"));
        document["metadata"] = json!({"name": COMPONENT});
        let accepted = Accepted { format, ..accepted(&call.headers, &call.query, Offer::Any)? };
        let threshold = self.options.gzip_threshold_bytes;
        let mut response = json_response(StatusCode::OK, &accepted, threshold, encode(&document))?;
        let [newest, ..] = PAGE_VERSIONS;
        if version != newest {
            let text = format!("{PAGE_GROUP}/{version} {kind} is deprecated; use {PAGE_GROUP}/{newest} {kind}");
            add_warnings(&mut response, &[text]);
        }
        Ok(response)
    }

    fn status(&self) -> Value {
        let version = self.version();
        let text = |field: &str| version[field].as_str().unwrap_or_default();
        let uptime = self.pipeline.world().now().as_second() - self.started.as_second();
        let is_for_debugging = |path: &&&str| path.matches('/').count() == 1 && !path.starts_with("/api");
        json!({
            "startTime": format_time(self.started),
            "uptimeSeconds": uptime.max(0),
            "goVersion": text("goVersion"),
            "binaryVersion": text("gitVersion").trim_start_matches('v'),
            "emulationVersion": format!("{}.{}", text("emulationMajor"), text("emulationMinor")),
            "paths": OTHER_PATHS.iter().filter(is_for_debugging).collect::<Vec<_>>(),
        })
    }

    fn flag_lines(&self) -> String {
        let lines = self.options.flags.iter().map(|(name, value)| format!("{name}={value}\n"));
        lines.collect::<Vec<_>>().concat()
    }

    fn status_lines(&self) -> String {
        let status = self.status();
        let text = |field: &str| status[field].as_str().unwrap_or_default();
        let uptime = status["uptimeSeconds"].as_i64().unwrap_or_default();
        let (hours, minutes, seconds) = (uptime / 3_600, uptime / 60 % 60, uptime % 60);
        let paths = status["paths"].as_array().into_iter().flatten().filter_map(Value::as_str);
        format!(
            "Started: {}\nUp: {hours} hr {minutes:02} min {seconds:02} sec\nGo version: {}\nBinary version: {}\n\
             Emulation version: {}\nPaths: {}\n",
            text("startTime"),
            text("goVersion"),
            text("binaryVersion"),
            text("emulationVersion"),
            paths.collect::<Vec<_>>().join(" "),
        )
    }
}

#[cfg(test)]
mod tests {
    use barque_pipeline::options::PipelineOptions;
    use barque_store::Limits;
    use http::Method;

    use super::*;
    use crate::options::ServerOptions;
    use crate::testing::{Answer, Cluster, request};

    async fn ask(cluster: &Cluster, path: &str, accept: &str) -> Answer {
        cluster.send(request(Method::GET, path, &[("accept", accept)], Body::empty())).await
    }

    #[tokio::test]
    async fn pages_are_text_for_people_and_objects_for_programs() {
        let flags = [("api.listen".to_owned(), "127.0.0.1:6443".to_owned())].into();
        let options = ServerOptions { flags, ..ServerOptions::default() };
        let cluster = Cluster::with(PipelineOptions::default(), options, Limits::default()).await;
        for (path, line) in [
            ("/statusz", "\nPaths: /flagz /healthz /livez /metrics /readyz /statusz /version\n"),
            ("/flagz", "\napi.listen=127.0.0.1:6443\n"),
        ] {
            for accept in ["", "*/*", "text/plain", "application/json;as=Nothing;g=config.k8s.io;v=v1beta1, */*"] {
                let answer = ask(&cluster, path, accept).await;
                assert_eq!(answer.headers["content-type"], "text/plain; charset=utf-8", "{path} {accept}");
                let text = std::str::from_utf8(&answer.bytes).expect("UTF-8");
                assert!(text.starts_with(&format!("\nkube-apiserver {}\n", &path[1..])), "{text}");
                assert!(text.contains(line), "{text}");
            }
            for accept in ["application/json", "application/json;g=config.k8s.io;v=v1beta1", "application/xml"] {
                assert_eq!(ask(&cluster, path, accept).await.code, 406, "{path} {accept}");
            }
        }
        let status = ask(&cluster, "/statusz", "application/json;as=Statusz;g=config.k8s.io;v=v1beta1").await;
        assert!(!status.headers.contains_key("warning"));
        let status = status.expect(200);
        assert_eq!((&status["kind"], &status["apiVersion"]), (&json!("Statusz"), &json!("config.k8s.io/v1beta1")));
        assert_eq!((&status["metadata"]["name"], &status["emulationVersion"]), (&json!(COMPONENT), &json!("1.36")));
        let flags = ask(&cluster, "/flagz", "application/json;as=Flagz;g=config.k8s.io;v=v1alpha1").await;
        assert!(flags.headers.contains_key("warning"), "that version is an old one");
        assert_eq!(flags.expect(200)["flags"], json!({"api.listen": "127.0.0.1:6443"}));
    }

    #[tokio::test]
    async fn tables_of_fairness_are_for_who_may_see_their_path() {
        let cluster = Cluster::start().await.with_roles().await;
        for table in ["dump_priority_levels", "dump_queues", "dump_requests?includeRequestDetails=1"] {
            let path = format!("/debug/api_priority_and_fairness/{table}");
            let answer = cluster.get(&path).await;
            assert_eq!(answer.code, 200, "{path}");
            assert_eq!(answer.headers["content-type"], "text/plain; charset=utf-8");
            assert!(answer.bytes.starts_with(b"PriorityLevelName, "), "{path}");
            let guest = [("authorization", "Bearer guest-token")];
            assert_eq!(cluster.send(request(Method::GET, &path, &guest, Body::empty())).await.code, 403, "{path}");
        }
    }

    #[tokio::test]
    async fn pages_are_for_who_watches_over_the_cluster() {
        let cluster = Cluster::start().await.with_roles().await;
        let guest = [("authorization", "Bearer guest-token")];
        let look = || request(Method::GET, "/statusz", &guest, Body::empty());
        assert_eq!(cluster.send(look()).await.code, 403);
        let binding = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": "guest"},
            "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "guest"}],
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "system:monitoring"},
        });
        cluster.post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", binding).await.expect(201);
        assert_eq!(cluster.send(look()).await.code, 200);
    }
}

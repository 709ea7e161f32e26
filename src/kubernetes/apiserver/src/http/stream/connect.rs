//! Requests for `exec`, `attach` and `portforward`: permission, options,
//! admission, and then the change of protocol.
//!
//! Rules and messages: `k8s.io/kubernetes/pkg/registry/core/pod`,
//! `k8s.io/apimachinery/pkg/util/{httpstream,proxy}`.

use std::sync::Arc;

use axum::body::Body;
use barque_api::{Object, Reason, StatusError, exec_user};
use barque_pipeline::auth::{Attributes, User};
use barque_pipeline::pipeline::{Consistency, Heard, RequestContext};
use http::header::{CONNECTION, HeaderMap, HeaderName, HeaderValue, UPGRADE};
use http::request::Parts;
use http::{Method, Response, StatusCode};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use serde_json::json;
use tracing::{Instrument as _, debug};

use super::container::{ExecRequest, PortRequest, choose};
use super::forward::Upgradable;
use super::wire::{Channels, tunnel};
use super::{exec, portforward, websocket};
use crate::http::Api;
use crate::http::handle::method_not_allowed;
use crate::http::metrics::Streaming;
use crate::http::path::ResourcePath;
use crate::http::query::Query;
use crate::http::resource::note;

const SPDY: &str = "SPDY/3.1";
/// Where SPDY clients name the protocols within.
const STREAM_PROTOCOL: &str = "x-stream-protocol-version";
/// Where they are told what would have been accepted.
const ACCEPTED_PROTOCOLS: &str = "x-accepted-stream-protocol-versions";
/// Protocol of port-forward over SPDY.
const PORT_FORWARD: &str = "portforward.k8s.io";
/// The same within a WebSocket.
const TUNNELLED: &str = "SPDY/3.1+portforward.k8s.io";
/// Protocols of exec and attach over SPDY, and their versions.
const EXEC_VERSIONS: &[(&str, u8)] =
    &[("v4.channel.k8s.io", 4), ("v3.channel.k8s.io", 3), ("v2.channel.k8s.io", 2), ("channel.k8s.io", 1)];

/// What the connection becomes.
enum Becomes {
    ExecWebSocket(Channels),
    ExecSpdy(u8),
    PortWebSocket(Channels, Vec<u16>),
    PortTunnel,
    PortSpdy,
}

/// Who has to do what for the client.
enum Job {
    Exec(exec::Job),
    Port(portforward::Job),
}

impl Api {
    pub(super) async fn container_stream(
        self: &Arc<Self>,
        user: &Arc<User>,
        asked: &Attributes,
        path: &ResourcePath,
        parts: Parts,
    ) -> Result<Response<Body>, StatusError> {
        if !matches!(parts.method, Method::GET | Method::POST) {
            return Err(method_not_allowed());
        }
        let context = RequestContext::for_user(Arc::clone(user));
        self.pipeline.authorize(&context, asked)?;
        let upgrade = parts.wants_upgrade();
        let offered = upgrade.as_ref().and_then(|upgrade| websocket::offered(&parts.headers, upgrade));
        if offered.is_some() && parts.method == Method::GET {
            // A browser's GET must not do what a POST may not.
            self.require(user, &Attributes { verb: "create".to_owned(), ..asked.clone() }).await?;
        }
        let target = self.pipeline.target("pods", &path.namespace, &path.name)?;
        let record = self.pipeline.fetch(&target, Consistency::Linearizable).await?;
        let pod = record.object();
        let query = Query::of(&parts.uri)?;
        let what = path.subresource.as_str();
        let options = options(what, &query)?;
        let run_as = options.text(&[exec_user::USER]).to_owned();
        if !run_as.is_empty() {
            // Whoever creates Pods chooses their users anyway. The right to `exec` alone never included that.
            let (verb, subresource, name) = ("create".to_owned(), String::new(), String::new());
            self.require(user, &Attributes { verb, subresource, name, ..asked.clone() }).await?;
        }
        let Heard { object: options, warnings, annotations } =
            self.pipeline.admit_connection(&context, &target, what, &options).await?;
        if options.text(&[exec_user::USER]) != run_as {
            return Err(StatusError::new(Reason::Forbidden, "an admission webhook has changed the command's user"));
        }
        let answer = self.begin_stream(what, parts, upgrade, offered, pod, &options).await;
        let mut response = answer.map_err(|error| error.after_warnings(&warnings))?;
        note(&mut response, &warnings, &annotations);
        Ok(response)
    }

    /// Changes the protocol of a connection that was admitted with these options.
    async fn begin_stream(
        &self,
        what: &str,
        mut parts: Parts,
        upgrade: Option<HeaderValue>,
        offered: Option<Vec<String>>,
        pod: &Object,
        options: &Object,
    ) -> Result<Response<Body>, StatusError> {
        let job = self.job(what, pod, options)?;
        let Some(upgrade) = upgrade else { return Err(StatusError::bad_request("Upgrade request required")) };
        let Some(client) = parts.take_upgrade() else {
            return Err(StatusError::bad_request("unable to upgrade: this connection cannot change its protocol"));
        };
        let (response, becomes) = match offered {
            Some(offered) => over_websocket(what, &parts.headers, &offered, options)?,
            None if upgrade.to_str().is_ok_and(|value| value.eq_ignore_ascii_case(SPDY)) => {
                match over_spdy(what, &parts.headers) {
                    Ok(agreed) => agreed,
                    Err(refused) => return Ok(refused),
                }
            }
            None => {
                let text = format!("unable to upgrade: unsupported protocol {upgrade:?}");
                return Err(StatusError::bad_request(text));
            }
        };
        let streaming = Streaming { verb: "CONNECT", group: "", resource: "pods", subresource: what };
        let permit = self.stream_permit(&streaming).await?;
        let stopping = self.stopping.clone();
        let streaming = async move {
            let _permit = permit;
            tokio::select! {
                () = run(client, becomes, job) => {}
                () = stopping.cancelled() => {}
            }
        };
        tokio::spawn(streaming.in_current_span());
        Ok(response)
    }

    /// What has to be done, once admission has had its say about the options.
    fn job(&self, what: &str, pod: &Object, options: &Object) -> Result<Job, StatusError> {
        let node = pod.text(&["spec", "nodeName"]).to_owned();
        if node.is_empty() {
            return Err(StatusError::bad_request(format!("pod {} does not have a host assigned", pod.name())));
        }
        let proxy = Arc::clone(&self.proxy);
        let (namespace, name, uid) = (pod.namespace().to_owned(), pod.name().to_owned(), pod.uid().to_owned());
        if what == "portforward" {
            let request = PortRequest { namespace, pod: name, uid, port: 0 };
            return Ok(Job::Port(portforward::Job { proxy, node, request }));
        }
        let flag = |name: &str| options.get(&[name]) == Some(&json!(true));
        let command = options.get(&["command"]).and_then(|command| command.as_array());
        let command = command.into_iter().flatten().filter_map(|word| word.as_str().map(ToOwned::to_owned)).collect();
        let tty = flag("tty");
        let request = ExecRequest {
            namespace,
            pod: name,
            uid,
            container: choose(pod, options.text(&["container"]))?,
            command: (what == "exec").then_some(command),
            stdin: flag("stdin"),
            stdout: flag("stdout"),
            // A terminal has one output.
            stderr: flag("stderr") && !tty,
            tty,
        };
        if !(request.stdin || request.stdout || request.stderr) {
            return Err(StatusError::bad_request("you must specify at least 1 of stdin, stdout, stderr"));
        }
        if request.command.as_ref().is_some_and(Vec::is_empty) {
            return Err(StatusError::bad_request("you must specify a command to execute"));
        }
        let user = Some(options.text(&[exec_user::USER])).filter(|user| !user.is_empty());
        if user.is_some_and(|user| !exec_user::is_non_root(user)) && forbids_root(pod, &request.container) {
            let why = "the container has runAsNonRoot, so the user must be a numeric id other than 0";
            return Err(StatusError::new(Reason::Forbidden, why));
        }
        Ok(Job::Exec(exec::Job { proxy, node, request, user: user.map(str::to_owned) }))
    }
}

fn forbids_root(pod: &Object, container: &str) -> bool {
    let lists = ["containers", "initContainers", "ephemeralContainers"];
    let mut all = lists.into_iter().filter_map(|list| pod.get(&["spec", list])?.as_array()).flatten();
    let own = all.find(|it| it["name"] == container).and_then(|it| it["securityContext"]["runAsNonRoot"].as_bool());
    own.or_else(|| pod.get(&["spec", "securityContext", "runAsNonRoot"])?.as_bool()) == Some(true)
}

/// The options of the connection as an object, which admission sees.
fn options(what: &str, query: &Query) -> Result<Object, StatusError> {
    let mut object = json!({"apiVersion": "v1"});
    if what == "portforward" {
        object["kind"] = json!("PodPortForwardOptions");
        let mut ports = Vec::new();
        for text in query.all("ports").flat_map(|list| list.split(',')).filter(|text| !text.is_empty()) {
            let port = text.parse::<u16>().ok().filter(|port| *port > 0);
            ports.push(port.ok_or_else(|| StatusError::bad_request(format!("invalid port {text:?}")))?);
        }
        if !ports.is_empty() {
            object["ports"] = json!(ports);
        }
        return Ok(Object::from_value(object).unwrap_or_default());
    }
    let is_exec = what == "exec";
    object["kind"] = json!(if is_exec { "PodExecOptions" } else { "PodAttachOptions" });
    for name in ["stdin", "stdout", "stderr", "tty"] {
        if query.flag(name)?.unwrap_or(false) {
            object[name] = json!(true);
        }
    }
    if !query.text("container").is_empty() {
        object["container"] = json!(query.text("container"));
    }
    if is_exec {
        object["command"] = json!(query.all("command").collect::<Vec<_>>());
    }
    // Kubernetes ignores a `user` beside `command`.
    if is_exec && query.all(exec_user::COMMAND).next().is_some() {
        let user = query.text(exec_user::USER);
        if !exec_user::is_valid(user) {
            return Err(StatusError::bad_request(format!("invalid user {user:?}: expected USER or USER:GROUP")));
        }
        object[exec_user::USER] = json!(user);
        object["command"] = json!(query.all(exec_user::COMMAND).collect::<Vec<_>>());
    }
    Ok(Object::from_value(object).unwrap_or_default())
}

fn over_websocket(
    what: &str,
    headers: &HeaderMap,
    offered: &[String],
    options: &Object,
) -> Result<(Response<Body>, Becomes), StatusError> {
    let refused =
        || StatusError::new(Reason::Forbidden, format!("none of the WebSocket protocols {offered:?} is supported"));
    if what != "portforward" {
        let (name, channels) = Channels::choose(offered).ok_or_else(refused)?;
        return Ok((websocket::accept(headers, &name)?, Becomes::ExecWebSocket(channels)));
    }
    if offered.iter().any(|name| name == TUNNELLED) {
        return Ok((websocket::accept(headers, TUNNELLED)?, Becomes::PortTunnel));
    }
    let (name, channels) = Channels::choose(offered).ok_or_else(refused)?;
    let ports = options.get(&["ports"]).and_then(|ports| ports.as_array());
    let ports: Vec<u16> = ports.into_iter().flatten().filter_map(|port| u16::try_from(port.as_u64()?).ok()).collect();
    if ports.is_empty() || ports.len() > portforward::MAX_PORTS {
        let most = portforward::MAX_PORTS;
        return Err(StatusError::bad_request(format!("between 1 and {most} ports must be specified in the query")));
    }
    Ok((websocket::accept(headers, &name)?, Becomes::PortWebSocket(channels, ports)))
}

/// The answer, or the refusal if no protocol is known to both sides.
fn over_spdy(what: &str, headers: &HeaderMap) -> Result<(Response<Body>, Becomes), Response<Body>> {
    let values = headers.get_all(STREAM_PROTOCOL).iter().filter_map(|value| value.to_str().ok());
    let offered: Vec<&str> = values.flat_map(|value| value.split(',')).map(str::trim).collect();
    let accepted: Vec<&str> =
        if what == "portforward" { vec![PORT_FORWARD] } else { EXEC_VERSIONS.iter().map(|(name, _)| *name).collect() };
    let chosen = match offered.as_slice() {
        [] => None,
        names => match names.iter().find(|name| accepted.contains(name)) {
            Some(name) => Some(*name),
            None => {
                let text = format!(
                    "unable to upgrade: unable to negotiate protocol: client supports {offered:?}, server accepts {accepted:?}"
                );
                let mut response = crate::http::respond::text_response(StatusCode::FORBIDDEN, text);
                for value in accepted.iter().filter_map(|name| HeaderValue::from_str(name).ok()) {
                    response.headers_mut().append(ACCEPTED_PROTOCOLS, value);
                }
                return Err(response);
            }
        },
    };
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let out = response.headers_mut();
    out.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    out.insert(UPGRADE, HeaderValue::from_static(SPDY));
    if let Some(value) = chosen.and_then(|name| HeaderValue::from_str(name).ok()) {
        out.insert(HeaderName::from_static(STREAM_PROTOCOL), value);
    }
    let version = EXEC_VERSIONS.iter().find(|(name, _)| Some(*name) == chosen).map_or(1, |(_, version)| *version);
    Ok((response, if what == "portforward" { Becomes::PortSpdy } else { Becomes::ExecSpdy(version) }))
}

async fn run(client: OnUpgrade, becomes: Becomes, job: Job) {
    let socket = match client.await {
        Ok(socket) => TokioIo::new(socket),
        Err(error) => {
            debug!(%error, "a connection could not be upgraded");
            return;
        }
    };
    match (becomes, job) {
        (Becomes::ExecWebSocket(channels), Job::Exec(job)) => exec::over_websocket(socket, channels, job).await,
        (Becomes::ExecSpdy(version), Job::Exec(job)) => exec::over_spdy(socket, version, job).await,
        (Becomes::PortWebSocket(channels, ports), Job::Port(job)) => {
            portforward::over_websocket(socket, channels, ports, job).await;
        }
        (Becomes::PortTunnel, Job::Port(job)) => portforward::over_spdy(tunnel(socket), job).await,
        (Becomes::PortSpdy, Job::Port(job)) => portforward::over_spdy(socket, job).await,
        _ => debug!("unexpected protocol upgrade"),
    }
}

//! Carries out probes and hooks, except commands, which are up to the runtime.

use std::sync::OnceLock;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::{Container, HTTPGetAction, LifecycleHandler, Probe};
use barque_api::k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use barque_proto::health::HealthCheckRequest;
use barque_proto::health::health_check_response::ServingStatus;
use barque_proto::health::health_client::HealthClient;
use reqwest::header::{AUTHORIZATION, CONNECTION, HOST, HeaderMap, HeaderName, HeaderValue, USER_AGENT};
use reqwest::redirect::Policy;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::transport::Endpoint;

use self::ProbeError::{Failed, Unknown};
use crate::pods::probes;

/// Bytes of an HTTP answer that are read.
const MAX_ANSWER: usize = 10 * 1024;
/// Redirects that a probe follows.
const MAX_REDIRECTS: usize = 10;

/// How a probe went: well, perhaps with a warning for an event, or not.
pub type Outcome = Result<Option<String>, ProbeError>;

/// Why a probe did not succeed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProbeError {
    /// The container failed it.
    #[error("failed: {0}")]
    Failed(String),
    /// It could not be run, and counts towards no threshold.
    #[error("errored and resulted in unknown state: {0}")]
    Unknown(String),
}

/// Runs a probe that is no command.
pub async fn probe(container: &Container, probe: &Probe, ip: &str) -> Outcome {
    let limit = probes::timeout(probe);
    if let Some(get) = &probe.http_get {
        return http(get, container, ip, limit).await;
    }
    if let Some(socket) = &probe.tcp_socket {
        let (host, port) = target(socket.host.as_deref(), &socket.port, container, ip).map_err(Unknown)?;
        return connect(host, port, limit).await.map(|_| None).map_err(Failed);
    }
    if let Some(grpc) = &probe.grpc {
        let (host, port) = target(None, &IntOrString::Int(grpc.port), container, ip).map_err(Unknown)?;
        return health(host, port, grpc.service.clone().unwrap_or_default(), limit)
            .await
            .map(|()| None)
            .map_err(Failed);
    }
    Err(Unknown("this kind of probe is not supported on this node".to_owned()))
}

/// Asks a gRPC server whether it is well.
async fn health(ip: &str, port: u16, service: String, limit: Duration) -> Result<(), String> {
    let address = host_port(ip, port);
    let ask = async {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|error| error.to_string())?;
        let channel =
            endpoint.connect().await.map_err(|error| format!("failed to connect service {address:?}: {error}"))?;
        let answer = HealthClient::new(channel).check(HealthCheckRequest { service }).await;
        let status =
            answer.map_err(|status| format!("health rpc probe failed: {}", status.message()))?.get_ref().status();
        if status == ServingStatus::Serving {
            Ok(())
        } else {
            Err(format!("service unhealthy (responded with {:?})", status.as_str_name()))
        }
    };
    let late = format!("timeout: health rpc did not complete within {}s", limit.as_secs());
    timeout(limit, ask).await.unwrap_or(Err(late))
}

/// Runs a lifecycle hook that is no command, for as long as it takes.
pub async fn hook(container: &Container, handler: &LifecycleHandler, ip: &str) -> Result<(), String> {
    if let Some(get) = &handler.http_get {
        http_hook(get, container, ip).await
    } else if let Some(sleep) = &handler.sleep {
        tokio::time::sleep(Duration::from_secs(u64::try_from(sleep.seconds).unwrap_or(0))).await;
        Ok(())
    } else {
        Err("this kind of hook is not supported on this node".to_owned())
    }
}

/// As with the kubelet, any response will do, and a server without TLS is asked again in plain HTTP.
async fn http_hook(get: &HTTPGetAction, container: &Container, ip: &str) -> Result<(), String> {
    let mut request = Request::new(get, container, ip)?;
    request.headers.entry(USER_AGENT).or_insert(HeaderValue::from_static("kube-lifecycle/1.36"));
    let mut response = request.builder()?.send().await;
    if response.as_ref().is_err_and(|error| is_not_tls(error)) {
        request.scheme = "http";
        request.headers.remove(AUTHORIZATION);
        response = request.builder()?.send().await;
    }
    // The handler may still be at work until its body ends; how it ends does not matter.
    let _ = body(response.map_err(|error| request.failure(&error))?).await;
    Ok(())
}

fn is_not_tls(error: &(dyn std::error::Error + 'static)) -> bool {
    // The `source` of an I/O error skips the error that it wraps.
    if let Some(inner) = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref) {
        return is_not_tls(inner);
    }
    matches!(error.downcast_ref(), Some(rustls::Error::InvalidMessage(_))) || error.source().is_some_and(is_not_tls)
}

/// Where to connect: without a host of its own, to the Pod's address.
fn target<'a>(
    host: Option<&'a str>,
    named: &IntOrString,
    container: &Container,
    ip: &'a str,
) -> Result<(&'a str, u16), String> {
    let host = host.into_iter().chain([ip]).find(|host| !host.is_empty()).ok_or("the pod has no IP address")?;
    Ok((host, port(named, container)?))
}

fn port(port: &IntOrString, container: &Container) -> Result<u16, String> {
    let number = match port {
        IntOrString::Int(number) => Some(*number),
        IntOrString::String(name) => name.parse().ok().or_else(|| {
            let ports = container.ports.iter().flatten();
            ports.into_iter().find(|p| p.name.as_deref() == Some(name)).map(|p| p.container_port)
        }),
    };
    number.and_then(|number| u16::try_from(number).ok()).ok_or_else(|| match port {
        IntOrString::Int(number) => format!("invalid port number: {number}"),
        IntOrString::String(name) => format!("couldn't find port: {name}"),
    })
}

fn host_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

async fn connect(host: &str, port: u16, limit: Duration) -> Result<TcpStream, String> {
    let address = host_port(host, port);
    match timeout(limit, TcpStream::connect(&address)).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) => Err(format!("dial tcp {address}: connect: {}", reason(&error))),
        Err(_) => Err(format!("dial tcp {address}: i/o timeout")),
    }
}

fn reason(error: &std::io::Error) -> String {
    match error.kind() {
        std::io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        std::io::ErrorKind::HostUnreachable => "no route to host".to_owned(),
        _ => error.to_string(),
    }
}

/// The HTTP request of a probe or hook.
struct Request<'a> {
    scheme: &'static str,
    host: &'a str,
    port: u16,
    path: &'a str,
    headers: HeaderMap,
}

impl<'a> Request<'a> {
    fn new(get: &'a HTTPGetAction, container: &Container, ip: &'a str) -> Result<Self, String> {
        let (host, port) = target(get.host.as_deref(), &get.port, container, ip)?;
        let scheme = if get.scheme.as_deref() == Some("HTTPS") { "https" } else { "http" };
        let mut headers = HeaderMap::new();
        for header in get.http_headers.iter().flatten() {
            let name = HeaderName::try_from(&header.name);
            let (Ok(name), Ok(value)) = (name, HeaderValue::from_bytes(header.value.as_bytes())) else {
                return Err(format!("invalid header {:?}", header.name));
            };
            if name != HOST || !value.is_empty() {
                headers.append(name, value);
            }
        }
        headers.entry(CONNECTION).or_insert(HeaderValue::from_static("close"));
        Ok(Self { scheme, host, port, path: get.path.as_deref().unwrap_or_default(), headers })
    }

    fn url(&self) -> String {
        let path = self.path.strip_prefix('/').unwrap_or(self.path);
        format!("{}://{}/{path}", self.scheme, host_port(self.host, self.port))
    }

    fn builder(&self) -> Result<reqwest::RequestBuilder, String> {
        Ok(client()?.get(self.url()).headers(self.headers.clone()))
    }

    fn failure(&self, error: &reqwest::Error) -> String {
        format!("Get \"{}\": {}", self.url(), told(error, self.host, self.port))
    }
}

async fn http(get: &HTTPGetAction, container: &Container, ip: &str, limit: Duration) -> Outcome {
    let request = Request::new(get, container, ip).map_err(Unknown)?;
    let response = request.builder().map_err(Unknown)?.timeout(limit).send().await;
    let response = response.map_err(|error| Failed(request.failure(&error)))?;
    let status = response.status();
    // Read, so that the server sees no broken pipe. Only the status decides.
    let body = body(response).await.unwrap_or_default();
    match status.as_u16() {
        200..300 => Ok(None),
        300..400 => Ok(Some(format!("Probe terminated redirects, Response body: {body}"))),
        code => Err(Failed(format!("HTTP probe failed with statuscode: {code}"))),
    }
}

/// The start of a response's body.
async fn body(mut response: reqwest::Response) -> reqwest::Result<String> {
    let mut body = Vec::new();
    while body.len() < MAX_ANSWER
        && let Some(chunk) = response.chunk().await?
    {
        body.extend_from_slice(&chunk);
    }
    body.truncate(MAX_ANSWER);
    Ok(String::from_utf8_lossy(&body).into_owned())
}

/// A client that believes every certificate, as upstream's probes do, and
/// follows redirects only as long as they stay with their server.
#[expect(clippy::disallowed_methods, reason = "probes Pods")]
fn client() -> Result<&'static reqwest::Client, String> {
    static CLIENT: OnceLock<Result<reqwest::Client, String>> = OnceLock::new();
    let client = CLIENT.get_or_init(|| {
        // The client takes the process' own; one that is there already stays.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let local = Policy::custom(|attempt| {
            let first = attempt.previous().first().and_then(|url| url.host_str());
            if attempt.previous().len() > MAX_REDIRECTS {
                attempt.error("stopped after 10 redirects")
            } else if attempt.url().host_str() == first {
                attempt.follow()
            } else {
                attempt.stop()
            }
        });
        reqwest::Client::builder()
            .redirect(local)
            .danger_accept_invalid_certs(true)
            .pool_max_idle_per_host(0)
            .no_proxy()
            .http1_title_case_headers()
            .user_agent("kube-probe/1.36")
            .build()
            .map_err(|error| error.to_string())
    });
    client.as_ref().map_err(Clone::clone)
}

/// A failure in the words that people know from Kubernetes.
fn told(error: &reqwest::Error, host: &str, port: u16) -> String {
    if error.is_timeout() {
        return "context deadline exceeded (Client.Timeout exceeded while awaiting headers)".to_owned();
    }
    let mut cause: &dyn std::error::Error = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    match cause.downcast_ref::<std::io::Error>() {
        Some(io) if error.is_connect() => format!("dial tcp {}: connect: {}", host_port(host, port), reason(io)),
        _ => cause.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use barque_api::typed;
    use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

    /// Serves these answers, one for each connection, encrypted or not.
    async fn server(answers: Vec<String>, encrypted: bool) -> u16 {
        let all = crate::test_certificates::certificates();
        let config = crate::incoming::config(&all.tls()).expect("good certificates");
        let provider = std::sync::Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth()
            .with_cert_resolver(std::sync::Arc::clone(&config.cert_resolver));
        let acceptor = tokio_rustls::TlsAcceptor::from(std::sync::Arc::new(config));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("bound").port();
        tokio::spawn(async move {
            for answer in answers {
                let (stream, _) = listener.accept().await.expect("somebody comes");
                let mut stream: Box<dyn Stream> = if encrypted {
                    Box::new(acceptor.accept(stream).await.expect("a handshake"))
                } else {
                    Box::new(stream)
                };
                let mut request = [0; 4096];
                let _ = stream.read(&mut request).await.expect("a request");
                stream.write_all(answer.as_bytes()).await.expect("answered");
            }
        });
        port
    }

    trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
    impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

    async fn ask(port: u16, scheme: &str) -> Outcome {
        let get = serde_json::from_value(serde_json::json!({"port": port, "scheme": scheme})).expect("a probe");
        let container = Container { name: "a".into(), ..Container::default() };
        http(&get, &container, "127.0.0.1", Duration::from_mins(1)).await
    }

    fn answer(status: &str, headers: &str) -> String {
        format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n{headers}\r\n")
    }

    #[test]
    fn a_header_need_not_be_ascii() {
        let get = serde_json::json!({"port": 80, "httpHeaders": [{"name": "city", "value": "Zürich"}]});
        let get = serde_json::from_value(get).unwrap();
        let request = Request::new(&get, &Container::default(), "127.0.0.1").unwrap();
        assert_eq!(request.headers["city"].as_bytes(), "Zürich".as_bytes());
    }

    #[tokio::test]
    async fn encrypted_answers_count_whoever_gives_them() {
        let port = server(vec![answer("200 OK", ""), answer("500 X", "")], true).await;
        assert_eq!(ask(port, "HTTPS").await, Ok(None));
        assert_eq!(ask(port, "HTTPS").await, Err(Failed("HTTP probe failed with statuscode: 500".to_owned())));
    }

    #[tokio::test]
    async fn redirects_are_followed_on_the_same_server_only() {
        let away = answer("302 Found", "Location: http://example.invalid/\r\n");
        let local = answer("302 Found", "Location: /elsewhere\r\n");
        let port = server(vec![local, answer("503 No", ""), away], false).await;
        assert_eq!(ask(port, "HTTP").await, Err(Failed("HTTP probe failed with statuscode: 503".to_owned())));
        assert_eq!(ask(port, "HTTP").await, Ok(Some("Probe terminated redirects, Response body: ".to_owned())));
    }

    #[tokio::test]
    async fn ports_by_name_and_refused_connections() {
        let container: Container =
            typed::from_value(serde_json::json!({"name": "a", "ports": [{"name": "web", "containerPort": 8080}]}))
                .expect("a container");
        assert_eq!(port(&IntOrString::String("web".into()), &container), Ok(8080));
        assert_eq!(port(&IntOrString::String("x".into()), &container), Err("couldn't find port: x".into()));
        // Taken, so that nobody else comes to listen there.
        let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
        let free = socket.local_addr().expect("bound").port();
        let refused = connect("127.0.0.1", free, Duration::from_mins(1)).await.expect_err("nobody listens");
        let text = format!("dial tcp 127.0.0.1:{free}: connect: connection refused");
        assert_eq!(refused, text);
        assert_eq!(ask(free, "HTTP").await, Err(Failed(format!("Get \"http://127.0.0.1:{free}/\": {text}"))));
    }

    #[tokio::test]
    async fn a_hook_takes_any_response_and_falls_back_to_plain_http() {
        let port = server(vec![answer("400 Bad Request", ""), answer("500 X", "")], false).await;
        let get = HTTPGetAction {
            port: IntOrString::Int(port.into()),
            scheme: Some("HTTPS".into()),
            ..HTTPGetAction::default()
        };
        assert_eq!(http_hook(&get, &Container::default(), "127.0.0.1").await, Ok(()));
    }
}

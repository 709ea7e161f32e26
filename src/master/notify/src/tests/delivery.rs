//! HTTP on loopback, and mail to aiosmtpd.

use std::process::Stdio;
use std::time::Duration;

use barque_process::run::SpawnUnbounded as _;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::time::timeout;

use super::*;
use crate::text;

const DEADLINE: Duration = Duration::from_mins(1);

/// The outcome of sending to the first receiver, or else of a heartbeat.
async fn send(yaml: &str, ca_file: Option<&Path>) -> String {
    let receivers = read(yaml, ca_file).unwrap();
    let result = match receivers.all().first() {
        Some(receiver) => receiver.send(&message_of(HOSTILE, 1)).await,
        None => receivers.heartbeat().await,
    };
    assert!(!format!("{result:?}").contains("SECRET"), "{result:?}");
    result.map_or_else(|error| error.to_string(), |()| "sent".to_owned())
}

/// The outcome and the request, with a server at `HOST` that responds once.
async fn exchange(yaml: &str, status: &str) -> (String, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let yaml = yaml.replace("HOST", &listener.local_addr().unwrap().to_string());
    let serve = async {
        let (mut stream, mut request) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
        while stream.read_line(&mut request).await.unwrap() > 2 {}
        let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse::<u64>().ok());
        (&mut stream).take(length.unwrap_or(0)).read_to_string(&mut request).await.unwrap();
        let response = format!("HTTP/1.1 {status}\r\nlocation: /SECRET\r\ncontent-length: 6\r\n\r\nSECRET");
        stream.write_all(response.as_bytes()).await.unwrap();
        request
    };
    let (outcome, request) = tokio::join!(send(&yaml, None), timeout(DEADLINE, serve));
    (outcome, request.unwrap())
}

#[tokio::test]
async fn each_format_arrives_with_its_credentials() {
    for (channel, expected) in [
        ("webhook: {url: 'http://u:p%40@HOST/a?b'}", ["POST /a?b ", "Basic dTpwQA==", "\"version\":\"4\""]),
        ("slack: {url: 'http://HOST'}", ["application/json", "{\"text\":\"Barque ", "&lt;!channel"]),
        ("text: {url: 'http://HOST', bearerToken: t}", ["Bearer t\r", "priority: urgent", "\r\n\r\nCRITICAL: größe"]),
    ] {
        let (outcome, request) = exchange(&format!("receivers: [{{name: a, {channel}}}]"), "200 OK").await;
        assert_eq!(outcome, "sent");
        assert!(expected.into_iter().all(|part| request.contains(part)) && !request.contains("\nBcc"), "{request}");
    }
}

#[tokio::test]
async fn only_2xx_is_a_success() {
    for (status, expected) in
        [("202 OK", "sent"), ("302 Found", "HTTP 302"), ("500 SECRET", "HTTP 500"), ("SECRET", "error sending")]
    {
        let (outcome, request) = exchange("heartbeat: http://u:SECRET@HOST/SECRET?SECRET", status).await;
        assert!(outcome.contains(expected) && request.starts_with("GET /SECRET"), "{outcome}: {request}");
    }
}

fn mail_to(port: &str, options: &str) -> String {
    let addresses = "from: Barque <b@a.test>, to: [c@a.test, d@a.test]";
    format!("receivers: [{{name: a, email: {{server: '127.0.0.1:{port}', {addresses}, {options}}}}}]")
}

#[tokio::test]
async fn a_silent_server_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port().to_string();
    assert_eq!(send(&mail_to(&port, "tls: none"), None).await, "no response within 10 s");
}

#[tokio::test]
async fn mail_reaches_a_real_server_only_with_trust_and_the_password() {
    let is_installed = Path::new("/usr/lib/python3/dist-packages/aiosmtpd").exists();
    if !barque_prerequisites::check(is_installed, "python3-aiosmtpd (make test installs it)") {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let [certificate, key] = ["crt", "key"].map(|name| directory.path().join(name));
    let pair = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(&certificate, pair.cert.pem()).unwrap();
    std::fs::write(&key, pair.signing_key.serialize_pem()).unwrap();
    let (trusted, message) = (Some(certificate.as_path()), message_of(HOSTILE, 1));

    for tls in ["starttls", "implicit", "none"] {
        let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/tools/smtp_server.py"));
        command.args(["--tls", tls, "--login", "u:SECRET", "--cert"]).arg(&certificate).arg("--key").arg(&key);
        let mut server = command.stdout(Stdio::piped()).kill_on_drop(true).spawn_unbounded().unwrap();
        let mut lines = BufReader::new(server.stdout.take().unwrap()).lines();
        let port = timeout(DEADLINE, lines.next_line()).await.unwrap().unwrap().unwrap();

        let right = format!("tls: {tls}, username: u, password: SECRET");
        let insecure = match tls {
            "none" => ("username: u, password: SECRET".to_owned(), trusted, "STARTTLS is not supported"),
            _ => (right.clone(), None, "invalid peer certificate"),
        };
        for (options, ca_file, expected) in [
            insecure,
            (format!("tls: {tls}"), trusted, "SMTP 530"),
            (format!("{right}2"), trusted, "SMTP 535"),
            (right, trusted, "sent"),
        ] {
            let outcome = send(&mail_to(&port, &options), ca_file).await;
            assert!(outcome.contains(expected), "{tls}, {options}: {outcome}");
        }
        let mail = timeout(DEADLINE, lines.next_line()).await.unwrap().unwrap().unwrap();
        let mail: Value = serde_json::from_str(&mail).unwrap();
        assert_eq!(mail["to"], json!(["c@a.test", "d@a.test"]));
        assert!(mail["subject"].as_str().unwrap().contains("CRITICAL"), "{mail}");
        assert_eq!(mail["body"], text::plain(&message, text::MAIL_BYTES));
    }
}

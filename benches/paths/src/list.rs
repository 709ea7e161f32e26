//! Lists from one thread to a loopback socket: what the API server can send
//! when TLS is not in the way. Masters have no port without it, so the pieces
//! of each answer are written to the socket here, without HTTP's framing.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use barque_apiserver::Api;
use barque_apiserver::http::PeerUser;
use barque_pipeline::auth::User;
use bytes::Bytes;
use http::{Method, Request};
use http_body_util::{BodyExt, Full};
use serde_json::json;
use tokio::time::Instant;

use crate::fan_out::server;

/// Bytes of a ConfigMap's value.
const VALUE_BYTES: usize = 1024;
/// A list's own metadata lie within so many bytes of its beginning.
const HEAD_BYTES: usize = 512;
/// Most bytes that the reader takes at once.
const READ_BYTES: usize = 256 << 10;

/// Ways to ask, with their queries. The selectors look at every object, and
/// choose it.
const FORMS: [(&str, &str); 4] = [
    ("whole", ""),
    ("pages of 500", "limit=500"),
    ("label selector", "labelSelector=app%3Dlisted"),
    ("field selector", "fieldSelector=metadata.name%21%3Dnobody"),
];

/// Prints bytes a second for each way to ask, as a line of JSON.
pub fn measure(options: &[&str]) {
    let objects: usize = options.first().map_or(5_000, |text| text.parse().expect("a number"));
    let seconds: f64 = options.get(1).map_or(2.0, |text| text.parse().expect("a number"));
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let mut socket = TcpStream::connect(listener.local_addr().expect("bound")).expect("a connection");
    let (mut other_end, _) = listener.accept().expect("it is connected");
    let reader = std::thread::spawn(move || {
        let mut buffer = vec![0; READ_BYTES];
        while other_end.read(&mut buffer).expect("read") > 0 {}
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(run(objects, Duration::from_secs_f64(seconds), &mut socket));
    drop(socket);
    reader.join().expect("the reader does not panic");
}

async fn run(objects: usize, time: Duration, socket: &mut TcpStream) {
    let (_store, api, user) = server().await;
    for number in 0..objects {
        let object = json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": format!("c-{number}"), "labels": {"app": "listed"}},
            "data": {"value": "x".repeat(VALUE_BYTES)},
        });
        let answer = api.respond(request(&user, Method::POST, "", object.to_string())).await;
        assert_eq!(answer.status(), 201);
    }
    for (form, query) in FORMS {
        let (began, mut bytes) = (Instant::now(), 0_usize);
        while began.elapsed() < time {
            let sent = send(&api, &user, query, socket).await;
            assert!(sent >= objects * VALUE_BYTES, "{form}: objects are missing");
            bytes += sent;
        }
        let rate = bytes as f64 / began.elapsed().as_secs_f64();
        println!("{}", json!({"form": form, "objects": objects, "bytes_per_second": rate as u64}));
    }
}

fn request(user: &Arc<User>, method: Method, query: &str, body: String) -> Request<Full<Bytes>> {
    Request::builder()
        .method(method)
        .uri(format!("/api/v1/namespaces/default/configmaps?{query}"))
        .header("content-type", "application/json")
        .extension(PeerUser(Arc::clone(user)))
        .body(Full::new(Bytes::from(body)))
        .expect("a request")
}

/// Sends all pages of one list; their bytes.
async fn send(api: &Arc<Api>, user: &Arc<User>, query: &str, socket: &mut TcpStream) -> usize {
    let (mut sent, mut next) = (0, Some(query.to_owned()));
    while let Some(page) = next.take() {
        let answer = api.respond(request(user, Method::GET, &page, String::new())).await;
        assert_eq!(answer.status(), 200);
        let (mut body, before) = (answer.into_body(), sent);
        while let Some(frame) = body.frame().await {
            let data = frame.expect("a whole body").into_data().expect("a list has no trailers");
            if sent == before {
                next = continuation(&data).map(|token| format!("{query}&continue={token}"));
            }
            socket.write_all(&data).expect("the reader reads");
            sent += data.len();
        }
    }
    sent
}

/// The token in the first piece of a page, unless the page is the last.
fn continuation(piece: &[u8]) -> Option<String> {
    let head = String::from_utf8_lossy(&piece[..piece.len().min(HEAD_BYTES)]);
    let (_, rest) = head.split_once("\"continue\":\"")?;
    rest.split_once('"').map(|(token, _)| token.to_owned())
}

//! `barque exec`. The command runs in a container of the workload: a Pod of its own would be a second writer.

use std::error::Error;
use std::io::{Read as _, Write as _};
use std::time::Duration;

use barque_process::errln;
use clap::Args;
use futures::{SinkExt as _, StreamExt as _};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_tungstenite::tungstenite::{Message, http};

use super::objects::{Release, ReleaseArgs, list, pod_path, text};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The first byte of a message in `v5.channel.k8s.io`.
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
const CLOSE: u8 = 255;

/// Arguments of `barque exec`.
#[derive(Debug, Args)]
pub struct ExecArgs {
    #[command(flatten)]
    release: ReleaseArgs,
    /// The workload or Compose service.
    workload: String,
    /// The container [default: the first].
    #[arg(long, short)]
    container: Option<String>,
    /// Pass standard input on.
    #[arg(long, short = 'i')]
    stdin: bool,
    /// The command and its arguments.
    #[arg(last = true, required = true)]
    command: Vec<String>,
}

/// The command's exit code, which becomes ours.
#[derive(Debug, thiserror::Error)]
#[error("the command exited with {0}")]
pub struct Exited(pub u8);

/// A thread of its own, because a read cannot be cancelled and would keep the runtime from ending.
fn read_stdin() -> mpsc::Receiver<std::io::Result<Vec<u8>>> {
    let (sender, receiver) = mpsc::channel(4);
    std::thread::spawn(move || {
        let mut buffer = vec![0; 32 << 10];
        loop {
            let read = std::io::stdin().read(&mut buffer);
            let is_last = !matches!(read, Ok(1..));
            let message =
                read.map(|count| if is_last { vec![CLOSE, STDIN] } else { [&[STDIN], &buffer[..count]].concat() });
            if sender.blocking_send(message).is_err() || is_last {
                return;
            }
        }
    });
    receiver
}

fn outcome(status: &Value) -> Result<(), Box<dyn Error>> {
    let code = list(status, "/details/causes").iter().find(|cause| cause["reason"] == "ExitCode");
    match code.and_then(|cause| text(cause, "/message").parse().ok()) {
        _ if status["status"] == "Success" => Ok(()),
        Some(code) => Err(Exited(code).into()),
        None => Err(text(status, "/message").into()),
    }
}

/// Runs the command.
pub async fn run(args: ExecArgs) -> Result<(), Box<dyn Error>> {
    let release = Release::open(&args.release).await?;
    let mut pods = release.pods(&release.workloads(std::slice::from_ref(&args.workload)).await?).await?;
    pods.retain(|pod| pod["status"]["phase"] == "Running" && pod["metadata"]["deletionTimestamp"].is_null());
    let is_ready =
        |pod: &&Value| list(pod, "/status/conditions").iter().any(|it| it["type"] == "Ready" && it["status"] == "True");
    let pod = pods.iter().find(is_ready).or(pods.first());
    let pod = pod.ok_or_else(|| format!("{} has no running Pod; see `barque ps`", args.workload))?;
    if pods.len() > 1 {
        errln!("Running in the Pod {}.", text(pod, "/metadata/name"));
    }
    let mut query = url::form_urlencoded::Serializer::new(String::new());
    query.append_pair("container", args.container.as_deref().unwrap_or(text(pod, "/spec/containers/0/name")));
    query.extend_pairs([("stdout", "true"), ("stderr", "true"), ("stdin", if args.stdin { "true" } else { "false" })]);
    query.extend_pairs(args.command.iter().map(|word| ("command", word)));
    let server = release.remote.responder().trim_end_matches('/');
    let request = http::Request::get(format!("{server}{}/exec?{}", pod_path(pod), query.finish()))
        .header("connection", "Upgrade")
        .header("upgrade", "websocket")
        .header("sec-websocket-version", "13")
        .header("sec-websocket-key", generate_key())
        .header("sec-websocket-protocol", "v5.channel.k8s.io");
    let response = release.remote.forward(request.body(Vec::new())?, CONNECT_TIMEOUT).await?;
    if response.status() != http::StatusCode::SWITCHING_PROTOCOLS {
        let code = response.status();
        let status: Value = serde_json::from_slice(&response.bytes().await?).unwrap_or_default();
        return Err(status["message"].as_str().map_or(code.to_string(), str::to_owned).into());
    }
    let (mut outgoing, mut incoming) =
        WebSocketStream::from_raw_socket(response.upgrade().await?, Role::Client, None).await.split();
    let send = async {
        let mut input = args.stdin.then(read_stdin);
        while let Some(input) = &mut input
            && let Some(message) = input.recv().await
        {
            // A command may end without reading all of it.
            if outgoing.send(Message::binary(message?)).await.is_err() {
                break;
            }
        }
        std::future::pending::<Result<(), Box<dyn Error>>>().await
    };
    let receive = async {
        while let Some(message) = incoming.next().await {
            let Message::Binary(bytes) = message? else { continue };
            match bytes.split_first() {
                Some((&STDOUT, data)) => std::io::stdout().write_all(data).and_then(|()| std::io::stdout().flush())?,
                Some((&STDERR, data)) => std::io::stderr().write_all(data)?,
                Some((&STATUS, data @ [_, ..])) => return outcome(&serde_json::from_slice(data)?),
                _ => {}
            }
        }
        Err("the connection was lost; the command may still be running".into())
    };
    tokio::select! {
        result = receive => result,
        result = send => result,
    }
}

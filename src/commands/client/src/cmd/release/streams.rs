//! Connects the standard streams to a process in a container.

use std::io::{self, IsTerminal as _, Read as _};
use std::time::Duration;

use barque_admin::remote::Remote;
use barque_admin::transport::TransportError;
use barque_api::exec_user;
use barque_process::errln;
use clap::Args;
use futures::{SinkExt as _, StreamExt as _};
use serde_json::Value;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_tungstenite::tungstenite::{Message, http};

use super::objects::{list, pod_path, text};
use super::terminal::{self, RawMode};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Load balancers close a connection on which nobody types.
const PING_INTERVAL: Duration = Duration::from_secs(15);
/// The first byte of a message in `v5.channel.k8s.io`.
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
const RESIZE: u8 = 4;
const CLOSE: u8 = 255;

/// What the command is connected to.
#[derive(Debug, Args)]
pub struct StreamArgs {
    /// Pass standard input on. Implied, except by `exec NAME WORKLOAD`.
    #[arg(long, short = 'i', alias = "interactive")]
    stdin: bool,
    /// Use a terminal, with its input. Implied in a terminal, except by `exec NAME WORKLOAD`.
    #[arg(long, short)]
    tty: bool,
    /// Give the command no terminal.
    #[arg(long, short = 'T', conflicts_with = "tty")]
    no_tty: bool,
}

#[derive(Clone, Copy)]
pub struct Streams {
    pub stdin: bool,
    pub tty: bool,
}

/// The command's exit code, which becomes ours.
#[derive(Debug, thiserror::Error)]
#[error("the command exited with {0}")]
pub struct Exited(pub u8);

impl Exited {
    pub fn check(code: u8) -> Result<(), Self> {
        if code == 0 { Ok(()) } else { Err(Self(code)) }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    /// Of this process's own streams.
    #[error(transparent)]
    Local(#[from] io::Error),
    #[error(transparent)]
    Request(#[from] http::Error),
    #[error(transparent)]
    Transport(#[from] TransportError),
    #[error(transparent)]
    Response(#[from] reqwest::Error),
    #[error(transparent)]
    Status(#[from] serde_json::Error),
    #[error("{0}")]
    Refused(String),
    #[error("the connection was lost; the command may still be running")]
    Lost,
}

impl StreamArgs {
    /// Compose connects the input and a terminal unasked.
    pub fn resolve(&self, like_compose: bool) -> Streams {
        let has_terminal = io::stdin().is_terminal();
        if self.tty && !has_terminal {
            errln!("Warning: standard input is not a terminal, so the command gets none");
        }
        let is_wanted = self.tty || (like_compose && !self.no_tty && io::stdout().is_terminal());
        Streams { stdin: self.stdin || self.tty || like_compose, tty: is_wanted && has_terminal }
    }
}

/// A thread of its own, because a read cannot be cancelled and would keep the runtime from ending.
fn read_stdin(sender: mpsc::Sender<io::Result<Vec<u8>>>) {
    std::thread::spawn(move || {
        let mut buffer = vec![0; 32 << 10];
        loop {
            let read = io::stdin().read(&mut buffer);
            let is_last = !matches!(read, Ok(1..));
            let message =
                read.map(|count| if is_last { vec![CLOSE, STDIN] } else { [&[STDIN], &buffer[..count]].concat() });
            if sender.blocking_send(message).is_err() || is_last {
                return;
            }
        }
    });
}

async fn write(mut output: impl AsyncWrite + Unpin, data: &[u8]) -> io::Result<()> {
    output.write_all(data).await?;
    output.flush().await
}

fn exit_code(status: &Value) -> Result<u8, StreamError> {
    let code = list(status, "/details/causes").iter().find(|cause| cause["reason"] == "ExitCode");
    match code.and_then(|cause| text(cause, "/message").parse().ok()) {
        _ if status["status"] == "Success" => Ok(0),
        Some(code) => Ok(code),
        None => Err(StreamError::Refused(text(status, "/message").to_owned())),
    }
}

impl Streams {
    /// Runs a command, and returns its exit code. Without a command it attaches, and the code says nothing.
    pub async fn connect(
        self,
        remote: &Remote,
        pod: &Value,
        container: &str,
        user: Option<&str>,
        command: &[String],
    ) -> Result<u8, StreamError> {
        let Self { stdin, tty } = self;
        let mut query =
            url::form_urlencoded::Serializer::new(format!("stdout=true&stderr={}&stdin={stdin}&tty={tty}", !tty));
        let parameter = if user.is_some() { exec_user::COMMAND } else { "command" };
        query.append_pair("container", container).extend_pairs(command.iter().map(|word| (parameter, word)));
        query.extend_pairs(user.map(|user| (exec_user::USER, user)));
        let server = remote.responder().trim_end_matches('/');
        let action = if command.is_empty() { "attach" } else { "exec" };
        let request = http::Request::get(format!("{server}{}/{action}?{}", pod_path(pod), query.finish()))
            .header("connection", "Upgrade")
            .header("upgrade", "websocket")
            .header("sec-websocket-version", "13")
            .header("sec-websocket-key", generate_key())
            .header("sec-websocket-protocol", "v5.channel.k8s.io");
        let response = remote.forward(request.body(Vec::new())?, CONNECT_TIMEOUT).await?;
        if response.status() != http::StatusCode::SWITCHING_PROTOCOLS {
            let code = response.status();
            let status: Value = serde_json::from_slice(&response.bytes().await?).unwrap_or_default();
            let message = status["message"].as_str().map_or(code.to_string(), str::to_owned);
            return Err(StreamError::Refused(message));
        }
        self.copy(WebSocketStream::from_raw_socket(response.upgrade().await?, Role::Client, None).await).await
    }

    async fn copy(self, socket: WebSocketStream<reqwest::Upgraded>) -> Result<u8, StreamError> {
        let (mut outgoing, mut incoming) = socket.split();
        let _raw = self.tty.then(RawMode::enter).transpose()?;
        let mut resizes = signal(SignalKind::window_change())?;
        let (sender, mut input) = mpsc::channel(4);
        if self.stdin {
            read_stdin(sender);
        }
        let size = || Some(Message::binary([&[RESIZE], terminal::size()?.to_string().as_bytes()].concat()));
        let send = async {
            let mut next = if self.tty { size() } else { None };
            loop {
                // A command may end without reading all of it.
                if let Some(message) = next.take()
                    && outgoing.send(message).await.is_err()
                {
                    return std::future::pending::<Result<u8, StreamError>>().await;
                }
                next = tokio::select! {
                    Some(read) = input.recv() => Some(Message::binary(read?)),
                    Some(()) = resizes.recv(), if self.tty => size(),
                    () = tokio::time::sleep(PING_INTERVAL) => Some(Message::Ping(bytes::Bytes::new())),
                };
            }
        };
        let receive = async {
            while let Some(Ok(message)) = incoming.next().await {
                let Message::Binary(bytes) = message else { continue };
                match bytes.split_first() {
                    Some((&STDOUT, data)) => write(tokio::io::stdout(), data).await?,
                    Some((&STDERR, data)) => write(tokio::io::stderr(), data).await?,
                    Some((&STATUS, data @ [_, ..])) => return exit_code(&serde_json::from_slice(data)?),
                    _ => {}
                }
            }
            Err(StreamError::Lost)
        };
        tokio::select! {
            result = receive => result,
            result = send => result,
        }
    }
}

//! `exec` and `attach`: the client's protocol ends here; input and output pass
//! through the node's agent. Whatever happens after the upgrade is told on the
//! error channel.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use barque_api::StatusError;
use bytes::Bytes;
use futures::StreamExt;
use futures::future::maybe_done;
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::closing::Out;
use super::container::{ExecRequest, FromContainer, ToContainer, final_status, final_text};
use super::spdy::{self, Event};
use super::websocket;
use super::wire::{Channels, Io, Lane, next_data, resize};
use crate::http::NodeProxy;

/// Input that waits for the agent, in messages.
const MAX_INPUT: usize = 16;
/// How long a client may take to open its SPDY streams.
const STREAMS_TIMEOUT: Duration = Duration::from_secs(30);
/// Output between unsolicited pongs. kubectl gives up after a minute without a pong, and
/// the replies to a slow reader's pings wait behind all buffered output.
const PONG_BYTES: usize = 64 << 10;
/// Time between them while there may be input: pings wait behind what a slow process has not read.
const PONG_PERIOD: Duration = Duration::from_secs(30);

/// A process to be run, and where.
pub(super) struct Job {
    pub proxy: Arc<dyn NodeProxy>,
    pub node: String,
    pub request: ExecRequest,
    /// In place of the container's.
    pub user: Option<String>,
}

/// The client's end of a process's input. Dropping it ends the input.
struct Input {
    sender: Option<mpsc::Sender<ToContainer>>,
    /// Detaches from the process when dropped, unless there is data to deliver.
    detach: Option<DropGuard>,
}

impl Input {
    async fn send(&mut self, message: Option<ToContainer>) {
        let (Some(message), Some(sender)) = (message, &self.sender) else { return };
        if matches!(&message, ToContainer::Stdin(bytes) if !bytes.is_empty())
            && let Some(detach) = self.detach.take()
        {
            detach.disarm();
        }
        let ends = message == ToContainer::EndOfInput;
        // A process that is gone says so by itself.
        let _ = sender.send(message).await;
        if ends {
            self.sender = None;
        }
    }
}

/// A job with the other end of its [`Input`].
struct Process {
    job: Job,
    input: mpsc::Receiver<ToContainer>,
    detached: CancellationToken,
}

impl Process {
    fn with_input(job: Job) -> (Self, Input) {
        let (sender, input) = mpsc::channel(MAX_INPUT);
        let detached = CancellationToken::new();
        let detach = Some(detached.clone().drop_guard());
        (Self { job, input, detached }, Input { sender: Some(sender), detach })
    }

    /// Starts it and passes its output on. Returns how it ended, or `None` after a detach.
    async fn run<F, Fut>(self, send: F) -> Option<Result<i32, StatusError>>
    where
        F: Fn(Lane, Bytes) -> Fut,
        Fut: Future<Output = ()>,
    {
        let Self { job, input, detached } = self;
        let started = match job.user {
            Some(user) => job.proxy.exec_as(&job.node, user, job.request, input),
            None => job.proxy.exec(&job.node, job.request, input),
        };
        let mut stream = match started.await {
            Ok(stream) => stream,
            Err(error) => return Some(Err(error)),
        };
        loop {
            let next = tokio::select! {
                next = stream.next() => next,
                () = detached.cancelled() => return None,
            };
            match next {
                Some(Ok(FromContainer::Stdout(bytes))) => send(Lane::Stdout, bytes).await,
                Some(Ok(FromContainer::Stderr(bytes))) => send(Lane::Stderr, bytes).await,
                Some(Ok(FromContainer::Exited(code))) => return Some(Ok(code)),
                Some(Err(error)) => return Some(Err(error)),
                None => return Some(Err(StatusError::internal("the agent disconnected before the command finished"))),
            }
        }
    }
}

/// Serves a client that speaks WebSocket.
pub(super) async fn over_websocket<S: Io>(socket: S, channels: Channels, job: Job) {
    let (reader, writer) = tokio::io::split(socket);
    let (out, closer) = Out::start(writer);
    let mut reader = websocket::Reader::with_channels(reader);
    // Tells the client that the connection stands.
    let first = if job.request.stdout {
        Lane::Stdout
    } else if job.request.stderr {
        Lane::Stderr
    } else {
        Lane::Error
    };
    out.send(channels.frame(first as u8, &[])).await;
    // Older clients end their input by closing, and a pong would make their kernel drop what it has not sent.
    let needs_pongs = job.request.stdin && channels.version >= 5;
    let pongs = async {
        loop {
            tokio::time::sleep(PONG_PERIOD).await;
            out.send(websocket::pong(&[])).await;
        }
    };
    let (process, mut input) = Process::with_input(job);
    let sent = AtomicUsize::new(0);
    let send = |lane: Lane, bytes: Bytes| {
        let frame = channels.frame(lane as u8, &bytes);
        let out = &out;
        let before = sent.fetch_add(frame.len(), Ordering::Relaxed);
        async move {
            if before % PONG_BYTES + frame.len() >= PONG_BYTES {
                out.send(websocket::pong(&[])).await;
            }
            out.send(frame).await;
        }
    };
    let mut work = pin!(maybe_done(async {
        let Some(end) = process.run(send).await else { return };
        let last = if channels.version >= 4 { final_status(&end).to_string() } else { final_text(&end) };
        if !last.is_empty() {
            out.send(channels.frame(Lane::Error as u8, last.as_bytes())).await;
        }
    }));
    let reading = async {
        while let Some(bytes) = next_data(&mut reader, &out).await {
            input.send(channels.input(&bytes)).await;
        }
    };
    tokio::select! {
        () = out.exchange(work.as_mut(), reading) => {}
        () = pongs, if needs_pongs => {}
    }
    drop(input);
    closer.close_after(work, reader.close_frame(), reader.into_inner()).await;
}

/// Which streams the client has to open.
fn expected(request: &ExecRequest, version: u8) -> Vec<Lane> {
    let mut lanes = vec![Lane::Error];
    let wanted = [
        (request.stdin, Lane::Stdin),
        (request.stdout, Lane::Stdout),
        (request.stderr, Lane::Stderr),
        (request.tty && version >= 3, Lane::Resize),
    ];
    lanes.extend(wanted.into_iter().filter(|(wanted, _)| *wanted).map(|(_, lane)| lane));
    lanes
}

fn lane_of(headers: &spdy::Headers) -> Option<Lane> {
    let (_, kind) = headers.iter().find(|(name, _)| name == "streamtype")?;
    match kind.as_str() {
        "stdin" => Some(Lane::Stdin),
        "stdout" => Some(Lane::Stdout),
        "stderr" => Some(Lane::Stderr),
        "error" => Some(Lane::Error),
        "resize" => Some(Lane::Resize),
        _ => None,
    }
}

/// Serves a client that speaks SPDY, in a version of the stream protocol.
pub(super) async fn over_spdy<S: Io>(socket: S, version: u8, job: Job) {
    let (reader, writer) = tokio::io::split(socket);
    let (out, closer) = Out::start(writer);
    let mut reader = spdy::Reader::new(reader);
    let mut frames = spdy::Writer::default();
    let mut missing = expected(&job.request, version);
    let mut lanes: HashMap<Lane, u32> = HashMap::new();
    let mut early = Vec::new();
    let opening = async {
        while !missing.is_empty() {
            match reader.next().await {
                Ok(Event::Opened { stream, headers }) => {
                    let lane = lane_of(&headers).filter(|lane| !lanes.contains_key(lane));
                    let Some(lane) = lane else {
                        out.send(spdy::reset(stream)).await;
                        continue;
                    };
                    out.send(frames.accept(stream)).await;
                    lanes.insert(lane, stream);
                    missing.retain(|other| *other != lane);
                }
                Ok(Event::Ping(frame)) => out.send(frame).await,
                Ok(Event::Gone) | Err(_) => return false,
                // Input may come before the last stream is open.
                Ok(event) if early.len() < MAX_INPUT => early.push(event),
                Ok(_) => return false,
            }
        }
        true
    };
    let is_open = matches!(tokio::time::timeout(STREAMS_TIMEOUT, opening).await, Ok(true));
    let go_away = spdy::go_away(lanes.values().copied().max().unwrap_or_default());
    if !is_open {
        closer.close(go_away, reader.into_inner()).await;
        return;
    }
    let (process, mut input) = Process::with_input(job);
    let send = |lane: Lane, bytes: Bytes| {
        let stream = lanes.get(&lane).copied();
        let out = &out;
        async move {
            if let Some(stream) = stream {
                out.send(spdy::data(stream, &bytes)).await;
            }
        }
    };
    let mut work = pin!(maybe_done(async {
        let Some(end) = process.run(send).await else { return };
        let last = if version >= 4 { final_status(&end).to_string() } else { final_text(&end) };
        let error = lanes.get(&Lane::Error).copied().unwrap_or_default();
        out.send(spdy::data(error, last.as_bytes())).await;
        for lane in [Lane::Error, Lane::Stdout, Lane::Stderr] {
            if let Some(stream) = lanes.get(&lane) {
                out.send(spdy::finish(*stream)).await;
            }
        }
    }));
    let reading = async {
        let mut early = early.into_iter();
        loop {
            let event = match early.next() {
                Some(event) => Ok(event),
                None => reader.next().await,
            };
            let is = |stream: u32, lane: Lane| lanes.get(&lane) == Some(&stream);
            match event {
                Ok(Event::Data { stream, bytes }) if is(stream, Lane::Stdin) => {
                    input.send(Some(ToContainer::Stdin(bytes))).await;
                }
                Ok(Event::Data { stream, bytes }) if is(stream, Lane::Resize) => input.send(resize(&bytes)).await,
                Ok(Event::Finished { stream } | Event::Reset { stream }) if is(stream, Lane::Stdin) => {
                    input.send(Some(ToContainer::EndOfInput)).await;
                }
                Ok(Event::Ping(frame)) => out.send(frame).await,
                Ok(Event::Opened { stream, .. }) => out.send(spdy::reset(stream)).await,
                Ok(Event::Gone) | Err(_) => break,
                Ok(_) => {}
            }
        }
    };
    out.exchange(work.as_mut(), reading).await;
    drop(input);
    closer.close_after(work, go_away, reader.into_inner()).await;
}

//! Processes in containers, attaching to containers, and connections to ports
//! of Pods.

use std::net::{IpAddr, SocketAddr};
use std::sync::OnceLock;
use std::time::Duration;

use barque_proto::v1::{ExecInput, ExecOutput, ExecStart, PortStart, exec_input, exec_output, port_input};
use bollard::container::{AttachContainerResults, LogOutput};
use bollard::exec::{CreateExecOptions, ResizeExecOptions, StartExecOptions, StartExecResults};
use bollard::query_parameters::{
    AttachContainerOptionsBuilder, InspectContainerOptions, ResizeContainerTTYOptionsBuilder,
};
use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use tokio::io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::Status;

use super::read_ahead;
use crate::dial;
use crate::engine::exec::exit_code;
use crate::engine::{Engine, message};
use crate::pods::model::{Observed, RunState};
use crate::runtime::{ExecInputs, ExecOutputs, LogStream, PortInputs};

/// Messages that wait to be sent.
const MAX_WAITING: usize = 16;
/// Bytes read from a port at once.
const CHUNK: usize = 32 << 10;
/// How long the engine may take to report an exit after the last output.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

type Reply = Result<ExecOutput, Status>;

fn failed(error: bollard::errors::Error) -> Status {
    Status::unavailable(message(&error))
}

/// A task that ends with the stream that it feeds.
struct Held(JoinHandle<()>);

impl Drop for Held {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The messages of a task, which is cut off when nobody listens.
fn fed<T: Send + 'static>(receiver: mpsc::Receiver<T>, task: JoinHandle<()>) -> impl Stream<Item = T> + Send {
    futures::stream::unfold((receiver, Held(task)), |(mut receiver, held)| async move {
        let item = receiver.recv().await?;
        Some((item, (receiver, held)))
    })
}

fn reply(kind: exec_output::Kind) -> Reply {
    Ok(ExecOutput { kind: Some(kind) })
}

fn output(chunk: LogOutput) -> Reply {
    match chunk {
        LogOutput::StdErr { message } => reply(exec_output::Kind::Stderr(message)),
        LogOutput::StdOut { message } | LogOutput::Console { message } | LogOutput::StdIn { message } => {
            reply(exec_output::Kind::Stdout(message))
        }
    }
}

/// Whose terminal is resized.
enum Terminal {
    Exec(String),
    Container(String),
}

impl Terminal {
    async fn pid(&self, engine: &Engine) -> Option<i64> {
        match self {
            Self::Exec(id) => engine.docker.inspect_exec(id).await.ok()?.pid,
            Self::Container(id) => {
                engine.docker.inspect_container(id, None::<InspectContainerOptions>).await.ok()?.state?.pid
            }
        }
    }

    /// Asks the kernel, because the engine holds a lock while it waits for the last output.
    async fn is_running(&self, engine: &Engine, pid: &OnceLock<i64>) -> bool {
        if pid.get().is_none()
            && let Ok(Some(found @ 1..)) = tokio::time::timeout(read_ahead::POLL_INTERVAL * 3, self.pid(engine)).await
        {
            pid.get_or_init(|| found);
        }
        pid.get().is_some_and(|pid| std::path::Path::new(&format!("/proc/{pid}")).exists())
    }

    async fn resize(&self, engine: &Engine, width: u32, height: u32) {
        let [width, height] = [width, height].map(|size| u16::try_from(size).unwrap_or(u16::MAX));
        // A process that is about to end has no terminal any more.
        let _ = match self {
            Self::Exec(id) => engine.docker.resize_exec(id, ResizeExecOptions { height, width }).await,
            Self::Container(id) => {
                let options = ResizeContainerTTYOptionsBuilder::new().h(i32::from(height)).w(i32::from(width)).build();
                engine.docker.resize_container_tty(id, options).await
            }
        };
    }
}

/// Starts a process, or attaches; see [`crate::runtime::PodRuntime::exec`].
pub async fn exec(
    engine: &Engine,
    user: Option<String>,
    start: ExecStart,
    input: ExecInputs,
) -> Result<ExecOutputs, Status> {
    let seen = engine.observe(&start.uid, &Observed::default()).await.map_err(failed)?;
    let running = seen.of(&start.container).into_iter().find(|record| matches!(record.state, RunState::Running { .. }));
    let Some(record) = running else {
        return Err(Status::failed_precondition(format!("container not found (\"{}\")", start.container)));
    };
    let id = record.id.clone();
    let engine = engine.clone();
    if start.attach {
        let options = AttachContainerOptionsBuilder::new()
            .stream(true)
            .stdin(start.stdin)
            .stdout(start.stdout)
            .stderr(start.stderr)
            .build();
        let attached = engine.docker.attach_container(&id, Some(options)).await.map_err(failed)?;
        Ok(attach(engine, id, attached, input))
    } else {
        // Without any output, the engine ends the stream with the input instead of with the process.
        let discards_output = !start.stdout && !start.stderr;
        let options = CreateExecOptions {
            attach_stdin: Some(start.stdin),
            attach_stdout: Some(start.stdout || discards_output),
            attach_stderr: Some(start.stderr),
            tty: Some(start.tty),
            cmd: Some(start.command),
            user,
            ..CreateExecOptions::default()
        };
        let exec = match engine.docker.create_exec(&id, options).await {
            // Docker looks the user up here.
            Err(bollard::errors::Error::DockerResponseServerError { status_code: 400, message }) => {
                return Err(Status::invalid_argument(message));
            }
            created => created.map_err(failed)?.id,
        };
        // The process keeps its terminal, but its output is framed.
        // bollard misreads raw output that starts with byte 0, 1 or 2.
        let options = StartExecOptions { tty: false, ..StartExecOptions::default() };
        let StartExecResults::Attached { output, input: stdin } =
            engine.docker.start_exec(&exec, Some(options)).await.map_err(failed)?
        else {
            return Err(Status::internal("the process runs detached"));
        };
        let output = output.filter(move |chunk| std::future::ready(!discards_output || chunk.is_err()));
        let input = if start.tty { without_end(input) } else { input };
        let (sender, receiver) = mpsc::channel::<Reply>(MAX_WAITING);
        let task = tokio::spawn(async move {
            let terminal = Terminal::Exec(exec.clone());
            let ended = copy(&engine, &terminal, output, stdin, input, &sender).await;
            let _ = sender.send(exit_of_process(&engine, &exec, ended).await).await;
        });
        Ok(Box::pin(fed(receiver, task)))
    }
}

/// A terminal has no end of input. The engine would detach instead, and drop the output and the exit code.
fn without_end(input: ExecInputs) -> ExecInputs {
    let data = input.filter(|message| {
        std::future::ready(!matches!(message, Ok(ExecInput { kind: Some(exec_input::Kind::EndOfInput(_)) })))
    });
    Box::pin(data.chain(futures::stream::pending()))
}

/// Connects a client to a container's streams.
pub fn attach(engine: Engine, id: String, attached: AttachContainerResults, input: ExecInputs) -> ExecOutputs {
    let (sender, receiver) = mpsc::channel::<Reply>(MAX_WAITING);
    let task = tokio::spawn(async move {
        let terminal = Terminal::Container(id.clone());
        let ended = copy(&engine, &terminal, attached.output, attached.input, input, &sender).await;
        let _ = sender.send(end_of_attachment(&engine, &id, ended).await).await;
    });
    Box::pin(fed(receiver, task))
}

/// Copies both ways until the process has said all. It may speak before it
/// listens, so neither direction waits for the other.
async fn copy(
    engine: &Engine,
    terminal: &Terminal,
    said: impl Stream<Item = Result<LogOutput, bollard::errors::Error>> + Unpin,
    stdin: impl AsyncWrite + Unpin,
    mut input: ExecInputs,
    sender: &mpsc::Sender<Reply>,
) -> Result<(), Status> {
    let sending = async {
        let mut stdin = Some(stdin);
        while let Some(message) = input.next().await {
            match message?.kind {
                Some(exec_input::Kind::Stdin(bytes)) => {
                    if let Some(open) = &mut stdin
                        && (open.write_all(&bytes).await.is_err() || open.flush().await.is_err())
                    {
                        // The process reads no more.
                        stdin = None;
                    }
                }
                Some(exec_input::Kind::Resize(size)) => terminal.resize(engine, size.width, size.height).await,
                Some(exec_input::Kind::EndOfInput(_)) => close(&mut stdin).await,
                Some(exec_input::Kind::Start(_)) => {
                    return Err(Status::invalid_argument("the process has already started"));
                }
                None => break,
            }
        }
        close(&mut stdin).await;
        Ok(())
    };
    let chunks = said.map(|chunk| {
        let chunk = chunk.map_err(failed)?;
        let size = chunk.as_ref().len();
        Ok((output(chunk), size))
    });
    let pid = OnceLock::new();
    let receiving = read_ahead::forward(chunks, sender, || terminal.is_running(engine, &pid));
    tokio::pin!(sending, receiving);
    tokio::select! {
        ended = &mut receiving => ended,
        sent = &mut sending => {
            sent?;
            receiving.await
        }
    }
}

async fn close(stdin: &mut Option<impl AsyncWrite + Unpin>) {
    if let Some(mut open) = stdin.take() {
        // If it is closed already, all the better.
        let _ = open.shutdown().await;
    }
}

/// How a process ended. Engines reset the connection of one that left input
/// unread, which is no failure.
async fn exit_of_process(engine: &Engine, id: &str, copied: Result<(), Status>) -> Reply {
    let seen = engine.docker.inspect_exec(id).await.map_err(failed)?;
    if seen.running == Some(true) {
        copied?;
    }
    let code = match seen.exit_code {
        Some(code) => code,
        None => tokio::time::timeout(EXIT_TIMEOUT, exit_code(engine, id))
            .await
            .map_err(|_| Status::aborted("Docker ended the stream, but the process still runs"))?
            .map_err(failed)?,
    };
    reply(exec_output::Kind::ExitCode(code as i32))
}

/// As with kubelets, being attached ends well however the container does: its
/// status says how. Clients take anything else for a failure to attach.
async fn end_of_attachment(engine: &Engine, id: &str, copied: Result<(), Status>) -> Reply {
    if let Err(status) = copied
        && let Ok(seen) = engine.docker.inspect_container(id, None::<InspectContainerOptions>).await
        && seen.state.is_some_and(|state| state.running == Some(true))
    {
        return Err(status);
    }
    reply(exec_output::Kind::ExitCode(0))
}

/// Connects to a port of a Pod; see [`crate::runtime::PodRuntime::port_forward`].
pub async fn port_forward(engine: &Engine, start: PortStart, mut input: PortInputs) -> Result<LogStream, Status> {
    let pod_address = (!start.pod_address.is_empty()).then(|| start.pod_address.parse::<SocketAddr>()).transpose();
    let pod_address =
        pod_address.map_err(|error| Status::invalid_argument(format!("{:?}: {error}", start.pod_address)))?;
    let port = pod_address.map(|address| address.port()).or(u16::try_from(start.port).ok()).filter(|port| *port > 0);
    let port = port.ok_or_else(|| Status::invalid_argument(format!("{} is not a port", start.port)))?;
    let seen = engine.observe(&start.uid, &Observed::default()).await.map_err(failed)?;
    let sandbox = seen.sandbox.filter(|sandbox| sandbox.running);
    let sandbox = sandbox.ok_or_else(|| Status::failed_precondition("the pod is not running"))?;
    let namespace = engine.netns(&sandbox.id).await.map_err(failed)?.unwrap_or_default();
    let addresses: Vec<IpAddr> = sandbox.ips.iter().filter_map(|ip| ip.parse().ok()).collect();
    let connected = match pod_address {
        None => dial::connect(namespace, addresses.first().copied(), port).await,
        Some(address) if addresses.contains(&address.ip()) => dial::connect_to(namespace, address).await,
        Some(address) => Err(format!("{} is not an address of this pod", address.ip())),
    };
    let stream = connected.map_err(|problem| {
        Status::failed_precondition(format!("failed to connect to port {port} inside the pod's network: {problem}"))
    })?;
    stream.set_nodelay(true)?;
    let (mut reader, mut writer) = stream.into_split();
    let (sender, receiver) = mpsc::channel(MAX_WAITING);
    let task = tokio::spawn(async move {
        let sending = async {
            while let Some(Ok(message)) = input.next().await {
                let Some(port_input::Kind::Data(bytes)) = message.kind else { break };
                if writer.write_all(&bytes).await.is_err() {
                    break;
                }
            }
            // The other side may still have something to say.
            let _ = writer.shutdown().await;
        };
        let receiving = async {
            loop {
                let mut chunk = vec![0; CHUNK];
                match reader.read(&mut chunk).await {
                    Ok(0) => break,
                    Ok(read) => {
                        chunk.truncate(read);
                        if sender.send(Ok(Bytes::from(chunk))).await.is_err() {
                            break;
                        }
                    }
                    Err(error) => {
                        let _ = sender.send(Err(Status::unavailable(error.to_string()))).await;
                        break;
                    }
                }
            }
        };
        tokio::pin!(sending);
        tokio::pin!(receiving);
        tokio::select! {
            () = &mut receiving => {}
            () = &mut sending => receiving.await,
        }
    });
    Ok(Box::pin(fed(receiver, task)))
}

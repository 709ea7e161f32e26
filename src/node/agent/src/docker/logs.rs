//! Logs of containers, cut and stamped as the kubelet's log endpoint does.

use barque_api::k8s_openapi::jiff::{SignedDuration, Timestamp};
use barque_proto::v1::LogsRequest;
use bollard::container::LogOutput;
use bollard::query_parameters::{InspectContainerOptions, LogsOptionsBuilder};
use bytes::Bytes;
use futures::stream;
use futures::{Stream, StreamExt as _};
use tonic::Status;

use super::log_tail;
use crate::engine::{Engine, labels, message};
use crate::pods::logged::logged;
use crate::pods::model::{Desired, Observed};
use crate::runtime::LogStream;

/// Docker stamps stdout and stderr separately, so a log is only roughly in order.
const MAX_DISORDER: SignedDuration = SignedDuration::from_secs(1);

/// Opens the log that a request with the Pod's uid asks for; the Pod is `None` if
/// nobody wants it any more.
pub async fn open(engine: &Engine, desired: Option<&Desired>, request: LogsRequest) -> Result<LogStream, Status> {
    let unavailable = |error: bollard::errors::Error| Status::unavailable(message(&error));
    let seen = engine.observe(&request.uid, &Observed::default()).await.map_err(unavailable)?;
    let record = logged(&seen, desired, &request)?;
    let since = since(&request, engine.world.now())?;
    let tail = match request.tail_lines {
        Some(lines) if lines < 0 => return Err(Status::invalid_argument("tailLines must not be negative")),
        Some(lines) => lines.to_string(),
        None => "all".to_owned(),
    };
    let tty = engine
        .docker
        .inspect_container(&record.id, None::<InspectContainerOptions>)
        .await
        .map_err(unavailable)?
        .config
        .and_then(|config| config.tty)
        .unwrap_or(false);
    // A terminal's log has no frames, and bollard takes a line that starts with byte 0, 1 or 2 for one.
    let stamped = request.timestamps || since.is_some() || tty;
    let (docker, id, follow) = (engine.docker.clone(), record.id.clone(), request.follow);
    let open = move |tail: &str| {
        // Times are needed to compare with; they are cut off again.
        let options = LogsOptionsBuilder::new().stdout(true).stderr(true).follow(follow).timestamps(stamped);
        docker.logs(&id, Some(options.tail(tail).build())).map(move |chunk| chunk.map_err(unavailable)).boxed()
    };
    let chunks = match since.filter(|_| request.tail_lines.is_none()) {
        Some(since) => {
            let old_enough = move |chunk: &Result<LogOutput, Status>| match chunk {
                Ok(chunk) => time_of(chunk.as_ref()).is_some_and(|time| since.duration_since(time) > MAX_DISORDER),
                Err(_) => true,
            };
            log_tail::reaching_back(open, old_enough).boxed()
        }
        None => open(&tail),
    };
    let filter = || Filter { since, keep_times: request.timestamps, tty, within_line: false };
    // A line of one may come between the parts of a line of the other.
    let (mut stdout, mut stderr) = (filter(), filter());
    let lines: LogStream = if stamped {
        Box::pin(chunks.filter_map(move |chunk| {
            let kept = chunk.map(|chunk| {
                let filter = if matches!(chunk, LogOutput::StdErr { .. }) { &mut stderr } else { &mut stdout };
                filter.apply(&chunk.into_bytes())
            });
            std::future::ready(kept.transpose())
        }))
    } else {
        Box::pin(chunks.map(|chunk| chunk.map(LogOutput::into_bytes)))
    };
    Ok(match request.limit_bytes {
        Some(limit) if limit <= 0 => return Err(Status::invalid_argument("limitBytes must be positive")),
        Some(limit) => Box::pin(limited(lines, usize::try_from(limit).unwrap_or(usize::MAX))),
        None => lines,
    })
}

/// The uid of the Pod that a request names.
pub async fn find_uid(engine: &Engine, request: &LogsRequest) -> Result<String, Status> {
    let wanted = [(labels::NAMESPACE, request.namespace.as_str()), (labels::POD, request.pod.as_str())];
    let found = engine.find(&wanted).await.map_err(|error| Status::unavailable(message(&error)))?;
    let uid = found.into_iter().find_map(|container| container.labels.get(labels::UID).cloned());
    uid.ok_or_else(|| Status::not_found(format!("pod \"{}\" not found on this node", request.pod)))
}

fn since(request: &LogsRequest, now: Timestamp) -> Result<Option<Timestamp>, Status> {
    if !request.since_time.is_empty() {
        let time = request.since_time.parse::<Timestamp>();
        return time.map(Some).map_err(|error| Status::invalid_argument(format!("sinceTime: {error}")));
    }
    match request.since_seconds {
        Some(seconds) if seconds <= 0 => Err(Status::invalid_argument("sinceSeconds must be positive")),
        Some(seconds) => {
            let ago = std::time::Duration::from_secs(seconds.unsigned_abs());
            Ok(Some(now.checked_sub(ago).unwrap_or(Timestamp::UNIX_EPOCH)))
        }
        None => Ok(None),
    }
}

fn time_of(line: &[u8]) -> Option<Timestamp> {
    std::str::from_utf8(line.split(|byte| *byte == b' ').next()?).ok()?.parse().ok()
}

struct Filter {
    since: Option<Timestamp>,
    keep_times: bool,
    tty: bool,
    /// The line that was seen last goes on.
    within_line: bool,
}

impl Filter {
    /// A chunk is one line, or many from a terminal; each begins with its time. Of
    /// a long line it is a part, and only the first may keep the time.
    fn apply(&mut self, chunk: &Bytes) -> Option<Bytes> {
        let lines = if self.tty { chunk.split_inclusive(|byte| *byte == b'\n').collect() } else { vec![&chunk[..]] };
        let mut out = Vec::new();
        for line in lines {
            let goes_on = std::mem::replace(&mut self.within_line, !line.ends_with(b"\n"));
            let space = line.iter().position(|byte| *byte == b' ');
            let time = time_of(line);
            if time.is_some() && time < self.since {
                continue;
            }
            let (stamp, mut text) = line.split_at(time.and(space).map_or(0, |at| at + 1));
            if self.keep_times && !goes_on {
                out.extend_from_slice(stamp);
            }
            // From a terminal the parts of a long line come together, each with the time of the first.
            while self.tty
                && !stamp.is_empty()
                && let Some(at) = text.windows(stamp.len()).position(|window| window == stamp)
            {
                out.extend_from_slice(&text[..at]);
                text = &text[at + stamp.len()..];
            }
            out.extend_from_slice(text);
        }
        (!out.is_empty()).then(|| out.into())
    }
}

fn limited(lines: LogStream, limit: usize) -> impl Stream<Item = Result<Bytes, Status>> + Send {
    stream::unfold((lines, limit), |(mut lines, room)| async move {
        if room == 0 {
            return None;
        }
        match lines.next().await? {
            Ok(mut chunk) => {
                chunk.truncate(room);
                let room = room - chunk.len();
                Some((Ok(chunk), (lines, room)))
            }
            Err(status) => Some((Err(status), (lines, 0))),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn cuts() {
        let since = Some("2024-01-01T00:00:05Z".parse().expect("a time"));
        let mut filter = Filter { since, keep_times: false, tty: false, within_line: false };
        let mut line = |text: &'static str| filter.apply(&Bytes::from_static(text.as_bytes()));
        assert_eq!(line("2024-01-01T00:00:04.9Z old\n"), None);
        assert_eq!(line("2024-01-01T00:00:05.1Z new one\n"), Some(Bytes::from_static(b"new one\n")));
        let mut filter = Filter { since: None, keep_times: true, tty: false, within_line: false };
        let mut line = |text: &'static str| filter.apply(&Bytes::from_static(text.as_bytes())).expect("is kept");
        assert_eq!(line("2024-01-01T00:00:05Z a long "), "2024-01-01T00:00:05Z a long ");
        assert_eq!(line("2024-01-01T00:00:05Z line\n"), "line\n");
        assert_eq!(line("2024-01-01T00:00:06Z b\n"), "2024-01-01T00:00:06Z b\n");
        let lines: LogStream = Box::pin(stream::iter([Ok(Bytes::from_static(b"abc")), Ok(Bytes::from_static(b"def"))]));
        let kept: Vec<_> = limited(lines, 4).map(|chunk| chunk.expect("data")).collect().await;
        assert_eq!(kept, [Bytes::from_static(b"abc"), Bytes::from_static(b"d")]);
    }

    #[test]
    fn no_time_is_left_inside_a_long_line_from_a_terminal() {
        let stamp = "2024-01-01T00:00:05.123456789Z ";
        let chunk = Bytes::from(format!("{stamp}a {stamp}long {stamp}line\r\n"));
        for (keep_times, start) in [(false, ""), (true, stamp)] {
            let mut filter = Filter { since: None, keep_times, tty: true, within_line: false };
            assert_eq!(filter.apply(&chunk), Some(Bytes::from(format!("{start}a long line\r\n"))));
        }
    }
}

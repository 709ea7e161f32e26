//! Reads the end of a failed container's log from its node, while the Pod still exists.

use std::io;
use std::time::Duration;

use barque_api::failure_output::{FailureOutput, printable};
use barque_apiserver::pipeline::releases::health::Suspect;
use barque_apiserver::{LogRequest, NodeProxy};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::time::timeout;

const MAX_LOG_LINES: i64 = 30;
const MAX_LOG_BYTES: usize = 4_096;
/// Of a probe's message, or an error's.
const MAX_MESSAGE_BYTES: usize = 1_024;
/// The rollback waits for the log, and the node may be what has failed.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// A log that cannot be read is reported in the output.
pub async fn read(nodes: &dyn NodeProxy, suspect: Suspect) -> FailureOutput {
    let (name, node) = (&suspect.pod.key().object, suspect.pod.text(&["spec", "nodeName"]));
    let mut output = FailureOutput::default();
    (output.namespace, output.pod) = (name.namespace.to_string(), name.name.to_string());
    output.container.clone_from(&suspect.container);
    let request = LogRequest {
        namespace: output.namespace.clone(),
        pod: output.pod.clone(),
        uid: suspect.pod.uid().to_owned(),
        container: output.container.clone(),
        previous: suspect.previous,
        tail_lines: Some(MAX_LOG_LINES),
        ..LogRequest::default()
    };
    let mut end = Vec::new();
    let reading = async {
        match nodes.logs(&node, request).await {
            Ok(chunks) => keep_end(chunks, &mut end).await.err().map(|error| error.to_string()),
            Err(error) => Some(error.message),
        }
    };
    let error = timeout(READ_TIMEOUT, reading).await.unwrap_or_else(|_| Some(format!("node {node} timed out")));
    output.log = log_text(&end);
    output.log_error = error.as_deref().map(message_text);
    output.probe = suspect.probe.as_deref().map(message_text);
    output
}

/// `limitBytes` would keep the beginning, and one line can be of any length.
async fn keep_end<B: AsRef<[u8]>>(mut chunks: BoxStream<'static, io::Result<B>>, end: &mut Vec<u8>) -> io::Result<()> {
    while let Some(chunk) = chunks.next().await {
        end.extend_from_slice(chunk?.as_ref());
        let excess = end.len().saturating_sub(MAX_LOG_BYTES);
        end.drain(..excess);
    }
    Ok(())
}

/// It is cut again, because invalid bytes grow when they are replaced.
fn log_text(bytes: &[u8]) -> String {
    let text = printable(&String::from_utf8_lossy(bytes));
    text[text.ceil_char_boundary(text.len().saturating_sub(MAX_LOG_BYTES))..].to_owned()
}

fn message_text(message: &str) -> String {
    printable(&message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_end_of_a_long_or_broken_log_is_kept() {
        let chunks =
            [Ok(vec![0xff_u8; 3 * MAX_LOG_BYTES]), Ok(b"the cause\n".to_vec()), Err(io::Error::other("reset"))];
        let mut end = Vec::new();
        assert!(keep_end(futures::stream::iter(chunks).boxed(), &mut end).await.is_err());
        assert_eq!(end.len(), MAX_LOG_BYTES);
        let text = log_text(&end);
        assert!(text.len() <= MAX_LOG_BYTES && text.ends_with("the cause\n"), "{text}");
    }
}

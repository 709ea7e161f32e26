//! Reads the end of a failed container's log from its node, while the Pod still exists.

use std::io;
use std::time::Duration;

use barque_api::failure_output::FailureOutput;
use barque_apiserver::{LogRequest, NodeProxy};
use barque_pipeline::pipeline::releases::health::Suspect;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::time::timeout;

/// The rollback waits for the log, and the node may be what has failed.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// A log that cannot be read is reported in the output.
pub async fn read(nodes: &dyn NodeProxy, suspect: Suspect) -> FailureOutput {
    let (name, node) = (&suspect.pod.key().object, suspect.pod.text(&["spec", "nodeName"]));
    let mut output = FailureOutput {
        namespace: name.namespace.to_string(),
        pod: name.name.to_string(),
        container: suspect.container.clone(),
        ..FailureOutput::default()
    };
    let request = LogRequest {
        namespace: output.namespace.clone(),
        pod: output.pod.clone(),
        uid: suspect.pod.uid().to_owned(),
        container: output.container.clone(),
        previous: suspect.previous,
        tail_lines: Some(FailureOutput::LOG_LINES),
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
    output.log = String::from_utf8_lossy(&end).into_owned();
    (output.log_error, output.probe) = (error, suspect.probe);
    output.bounded()
}

async fn keep_end<B: AsRef<[u8]>>(mut chunks: BoxStream<'static, io::Result<B>>, end: &mut Vec<u8>) -> io::Result<()> {
    while let Some(chunk) = chunks.next().await {
        FailureOutput::keep_end(end, chunk?.as_ref());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_end_of_a_broken_log_is_kept() {
        let (chunks, mut end) = ([Ok(b"the cause\n".to_vec()), Err(io::Error::other("reset"))], Vec::new());
        assert!(keep_end(futures::stream::iter(chunks).boxed(), &mut end).await.is_err());
        assert_eq!(end, b"the cause\n");
    }
}

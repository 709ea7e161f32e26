//! Sends the stream of an import in chunks. Each is a request that any master can pass on, and that may be repeated.

use std::io::{self, BufWriter, ErrorKind, Write};
use std::time::Duration;

use barque_admin::call::Options;
use barque_admin::remote::Remote;
use barque_admin::routes::{Raw, WriteVolumeImport};
use barque_admin::volumes::ImportProgress;
use barque_api::volume_import::CHUNK_BYTES;
use barque_operations::Reporter;
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::Source;
use super::claim::Held;
use super::encoder::Encoded;
use super::error::ImportError;

/// Chunks that are read ahead.
const QUEUED_CHUNKS: usize = 4;
/// While the source yields nothing, the node hears this often that the command is still there.
const KEEPALIVE: Duration = Duration::from_secs(30);
/// Outlasts an election and a hung master, and ends before the node gives the import up.
const OPTIONS: Options<'static> = Options::new(Duration::from_secs(45), Duration::from_mins(1));

struct Chunks(mpsc::Sender<Bytes>);

impl Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len().min(CHUNK_BYTES);
        self.0.blocking_send(Bytes::copy_from_slice(&bytes[..length])).map_err(|_| ErrorKind::BrokenPipe)?;
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

async fn write(remote: &Remote, held: &Held, offset: u64, chunk: Bytes) -> Result<ImportProgress, ImportError> {
    let [namespace, claim, uid] = [held.claim.namespace(), held.claim.name(), held.claim.uid()].map(str::to_owned);
    let request = WriteVolumeImport { namespace, claim, uid, attempt: held.import.attempt, offset, body: Raw(chunk) };
    Ok(remote.call_with(request, OPTIONS).await?.body)
}

/// Returns the length of the stream. The node holds each request for a while if it is behind, so no loop here spins.
async fn write_all(
    remote: &Remote,
    held: &Held,
    mut queue: mpsc::Receiver<Bytes>,
    output: &dyn Reporter,
) -> Result<u64, ImportError> {
    let mut offset = 0;
    while let Some(chunk) = timeout(KEEPALIVE, queue.recv()).await.unwrap_or_else(|_| Some(Bytes::new())) {
        let end = offset + chunk.len() as u64;
        while write(remote, held, offset, chunk.clone()).await?.offset < end {}
        offset = end;
        output.copied(Some(offset));
    }
    Ok(offset)
}

/// Returns once the node has verified the files and put them in place.
pub(super) async fn send(
    remote: &Remote,
    held: &Held,
    source: &Source,
    output: &dyn Reporter,
) -> Result<Encoded, ImportError> {
    let ((chunks, queue), owned) = (mpsc::channel(QUEUED_CHUNKS), source.clone());
    let reader =
        tokio::task::spawn_blocking(move || owned.encode(BufWriter::with_capacity(CHUNK_BYTES, Chunks(chunks))));
    let length = match write_all(remote, held, queue, output).await {
        Ok(length) => length,
        Err(error) => {
            // The reader stops at its next chunk, and cleans up. Standard input may never yield one.
            if *source != Source::Stdin {
                let _ = reader.await;
            }
            return Err(error);
        }
    };
    let encoded = reader.await??;
    while !write(remote, held, length, Bytes::new()).await?.is_done {}
    Ok(encoded)
}

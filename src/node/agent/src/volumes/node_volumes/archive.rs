//! Turns a directory into a stream and back with the host's GNU tar, and computes
//! the digest by which the two are compared independently of it.

use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use barque_process::run::{Run, SpawnUnbounded as _};
use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

const CHUNK_BYTES: usize = 256 << 10;
/// Of tar's messages, the last so many bytes are kept.
const MESSAGE_BYTES: usize = 1024;
const VERSION_TIMEOUT: Duration = Duration::from_mins(1);

fn tar() -> Command {
    let mut command = Command::new("tar");
    command.env_remove("TAR_OPTIONS").env("LC_ALL", "C").stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// ACLs and file capabilities travel as extended attributes.
fn tar_in(directory: &Path) -> Command {
    let mut command = tar();
    command.current_dir(directory).stdout(Stdio::null()).stderr(Stdio::piped());
    command.args(["--file=-", "--numeric-owner", "--xattrs", "--xattrs-include=*"]);
    command.args(barque_mounts::NODE_XATTRS.map(|name| format!("--xattrs-exclude={name}")));
    command
}

/// Fails unless the host's `tar` is GNU's.
pub(super) async fn check_tar() -> io::Result<()> {
    let version = Run::new(tar().arg("--version").as_std_mut(), VERSION_TIMEOUT).output().await.unwrap_or_default();
    if version.starts_with("tar (GNU tar)") { Ok(()) } else { Err(io::Error::other("GNU tar is not installed")) }
}

/// Waits for tar, whose messages explain a failure.
async fn finish(mut child: Child) -> io::Result<()> {
    let mut stderr = child.stderr.take().expect("it is piped");
    let mut messages = Vec::with_capacity(2 * MESSAGE_BYTES);
    while stderr.read_buf(&mut messages).await? > 0 {
        messages.drain(..messages.len().saturating_sub(MESSAGE_BYTES));
    }
    let status = child.wait().await?;
    if status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("tar failed ({status}): {}", String::from_utf8_lossy(&messages).trim())))
}

/// Sends a directory's archive to `output`, each chunk as `wrap` makes it.
pub(super) async fn pack<T>(directory: &Path, output: &mpsc::Sender<T>, wrap: fn(Bytes) -> T) -> io::Result<()> {
    let mut command = tar_in(directory);
    command.args(["--create", "--format=posix", "--sparse", "--warning=no-file-ignored", "."]);
    let mut child = command.stdout(Stdio::piped()).spawn_unbounded()?;
    let mut stdout = child.stdout.take().expect("it is piped");
    let send = async move {
        let mut buffer = BytesMut::with_capacity(CHUNK_BYTES);
        while stdout.read_buf(&mut buffer).await? > 0 {
            let chunk = wrap(buffer.split().freeze());
            output.send(chunk).await.map_err(|_| io::Error::other("the master cancelled the copy"))?;
            buffer.reserve(CHUNK_BYTES);
        }
        Ok::<(), io::Error>(())
    };
    tokio::try_join!(send, finish(child)).map(drop)
}

/// Extracts an archive into an empty directory. Tar has ended when this returns.
pub(super) async fn unpack(directory: &Path, mut input: BoxStream<'_, io::Result<Bytes>>) -> io::Result<()> {
    let mut command = tar_in(directory);
    command.args(["--extract", "--same-owner", "--same-permissions", "--delay-directory-restore"]);
    command.args(["--warning=no-timestamp", "--ignore-zeros"]);
    let mut child = command.stdin(Stdio::piped()).spawn_unbounded()?;
    let mut stdin = child.stdin.take().expect("it is piped");
    let feed = async move {
        while let Some(chunk) = input.next().await {
            if stdin.write_all(&chunk?).await.is_err() {
                // Tar has ended, and says why.
                break;
            }
        }
        Ok::<(), io::Error>(())
    };
    let (fed, finished) = tokio::join!(feed, finish(child));
    fed.and(finished)
}

/// Copies a directory into an empty one.
pub(crate) async fn copy(from: &Path, to: &Path) -> io::Result<()> {
    check_tar().await?;
    let (output, mut chunks) = mpsc::channel(1);
    let input = futures::stream::poll_fn(move |context| chunks.poll_recv(context)).boxed();
    let (packed, unpacked) = tokio::join!(async move { pack(from, &output, Ok).await }, unpack(to, input));
    unpacked.and(packed)
}

/// The digest of a directory that nothing writes to. Blocks until it is known or `stop` is cancelled.
pub(super) fn digest(directory: &Path, stop: &CancellationToken) -> io::Result<Bytes> {
    let mut hash = Context::new(&SHA256);
    barque_mounts::describe_tree(directory, |bytes| {
        hash.update(bytes);
        if stop.is_cancelled() { Err(io::Error::other("the copy was interrupted")) } else { Ok(()) }
    })?;
    Ok(Bytes::copy_from_slice(hash.finish().as_ref()))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::unix::fs::{FileExt as _, MetadataExt as _, symlink};

    use super::*;

    #[tokio::test]
    async fn a_copy_has_the_digest_of_its_source_and_a_truncated_one_fails() {
        if !barque_prerequisites::check(check_tar().await.is_ok(), "GNU tar") {
            return;
        }
        let [source, copy, truncated] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let rows = source.path().join("-rows\n");
        fs::write(&rows, "orders".repeat(10_000)).unwrap();
        fs::hard_link(&rows, source.path().join("hard")).unwrap();
        symlink("/nowhere", source.path().join("soft")).unwrap();
        File::create(source.path().join("sparse")).unwrap().write_all_at(b"x", 1 << 28).unwrap();

        let (output, mut chunks) = mpsc::channel(10_000);
        pack(source.path(), &output, std::convert::identity).await.unwrap();
        let mut archive = Vec::new();
        while let Ok(chunk) = chunks.try_recv() {
            archive.extend_from_slice(&chunk);
        }
        let input =
            |length: usize| futures::stream::iter([io::Result::Ok(Bytes::copy_from_slice(&archive[..length]))]).boxed();
        unpack(copy.path(), input(archive.len())).await.unwrap();
        let digest_of = |path: &Path| digest(path, &CancellationToken::new()).unwrap();
        assert_eq!(digest_of(copy.path()), digest_of(source.path()));
        assert!(fs::metadata(copy.path().join("sparse")).unwrap().blocks() < 10_000);
        assert!(unpack(truncated.path(), input(40_001)).await.is_err());
    }
}

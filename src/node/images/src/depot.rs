//! A node's files of shipped images (RFDs 0027 and 0031).
//!
//! The disk is the only record, so nothing is recovered after a restart. One lock orders all changes of index
//! files and the deletion of unused files. Each upload has a lock of its own, and readers take none.

mod blob;
mod directory;
mod error;

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use barque_process::errors::chain;
use flate2::read::MultiGzDecoder;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use self::blob::{BlobFile, Hashed, Verified};
use self::directory::{Directory, Index, Stage};
use self::error::if_found;
pub use self::error::{DepotError, Space};
use crate::saved::format::{self, Reader};
use crate::shipped::{Blob, CHUNK_BYTES, Contents, Digest, Invalid, Name};

/// How long after its last request an upload keeps its claim on disk space.
const ACTIVE: Duration = Duration::from_mins(2);
const LOCK_TIMEOUT: Duration = Duration::from_mins(1);
/// Requests to a disk that hangs must not take all of the agent's threads.
const MAX_THREADS: usize = 32;
/// After each chunk, so that a scrub reads at most 20 MiB a second.
const SCRUB_PAUSE: Duration = Duration::from_millis(50);

/// The running hashes of partial files. They are cloned only under the lock around this map.
type Uploads = BTreeMap<BlobFile, Arc<Mutex<Hashed>>>;

/// An image in [`Depot::list`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Held {
    /// Its name.
    pub name: Name,
    /// It was committed, and all its files are there now.
    pub is_whole: bool,
    /// Since it was last sent or received, or since the depot was opened.
    pub idle: Duration,
}

/// See the module.
pub struct Depot(Arc<State>);

struct State {
    root: PathBuf,
    opened: Instant,
    threads: Arc<Semaphore>,
    uploads: Mutex<Uploads>,
    /// Never locked during I/O.
    used: Mutex<BTreeMap<Name, Instant>>,
}

impl Depot {
    /// The depot in a node's data directory. This does no I/O.
    pub fn new(data_dir: &Path) -> Self {
        let root = data_dir.join("shipped-images");
        Self(Arc::new(State {
            root,
            opened: Instant::now(),
            threads: Arc::new(Semaphore::new(MAX_THREADS)),
            uploads: Mutex::default(),
            used: Mutex::default(),
        }))
    }

    /// All images. Fails if one cannot be examined.
    pub async fn list(&self) -> Result<Vec<Held>, DepotError> {
        self.run(|state| {
            let mut all = Vec::new();
            for directory in Directory::all(&state.root)? {
                for name in directory.images()? {
                    let is_whole = directory.complete(&name, Stage::Committed)?.is_some();
                    let idle = state.used.lock().get(&name).unwrap_or(&state.opened).elapsed();
                    all.push(Held { name, is_whole, idle });
                }
            }
            Ok(all)
        })
        .await
    }

    /// Begins or resumes an upload. Returns the missing files, each with the offset to send it from.
    pub async fn prepare(&self, contents: Contents, space: Space) -> Result<Vec<(Digest, u64)>, DepotError> {
        contents.check()?;
        let name = contents.name.clone();
        self.with(&name, move |state, directory, name| {
            let mut uploads = lock(&state.uploads)?;
            let known = directory.index(name)?;
            if known.as_ref().is_some_and(|index| index.stage > Stage::Prepared && index.contents != contents) {
                return Err(Invalid::Contents("its name belongs to an image with other contents").into());
            }
            directory.check_sizes(&contents)?;
            let missing = directory.missing(&contents)?;
            if !missing.is_empty() {
                space.check(state.promised(name, &missing)?)?;
            }
            if known.as_ref().is_none_or(|index| index.contents != contents) {
                directory.save(&Index::new(contents))?;
                if known.is_some() {
                    sweep(directory, &mut uploads)?;
                }
            }
            state.touch(name);
            let mut wanted = Vec::new();
            for (file, offset) in missing {
                if file.size == 0 {
                    // It has no chunk that anybody would send.
                    file.append(&mut Hashed::default(), 0, &[], space)?;
                } else {
                    wanted.push((file.digest, offset));
                }
            }
            Ok(wanted)
        })
        .await
    }

    /// Appends to a file of a prepared image, and returns how much of it is here.
    /// Known bytes are skipped, and after a gap nothing is written.
    pub async fn write(
        &self,
        name: &Name,
        file: Digest,
        offset: u64,
        data: Vec<u8>,
        is_gzip: bool,
        space: Space,
    ) -> Result<u64, DepotError> {
        self.with(name, move |state, directory, name| {
            let data = decode(data, is_gzip)?;
            let mut uploads = lock(&state.uploads)?;
            let file = directory.file(name, &file)?;
            let upload = Arc::clone(uploads.entry(file.clone()).or_default());
            state.touch(name);
            drop(uploads);
            let mut hashed = lock::<Hashed>(&upload)?;
            file.append(&mut hashed, offset, &data, space)
        })
        .await
    }

    /// Checks an uploaded image against its configuration. It can then be loaded, but is not listed as whole.
    pub async fn check(&self, name: &Name) -> Result<Contents, DepotError> {
        self.advance(name, Stage::Checked).await
    }

    /// As [`Self::check`], and makes the image whole and durable.
    pub async fn commit(&self, name: &Name) -> Result<(), DepotError> {
        self.advance(name, Stage::Committed).await.map(drop)
    }

    /// What an image consists of, if it was checked and all its files are there.
    pub async fn whole(&self, name: &Name) -> Result<Option<Contents>, DepotError> {
        self.with(name, |_, directory, name| Ok(directory.complete(name, Stage::Checked)?.map(|it| it.contents))).await
    }

    /// An archive for `docker load`, if the image is [whole](Self::whole). The reader blocks.
    /// It fails at a corrupt file, and deletes it.
    pub async fn archive(&self, name: &Name) -> Result<Option<Box<dyn Read + Send>>, DepotError> {
        self.archive_above(name, 0).await
    }

    /// As [`Self::archive`], without the files of the lowest layers, which Docker must have.
    pub(crate) async fn archive_above(&self, name: &Name, skip: usize) -> Result<Option<Reader>, DepotError> {
        self.with(name, move |_, directory, name| {
            let Some(index) = directory.complete(name, Stage::Checked)? else { return Ok(None) };
            let mut upper = index.contents.clone();
            upper.layers.drain(..skip.min(index.contents.layers.len()));
            let files = directory.files(&upper);
            let mut opened = Vec::new();
            for file in &files {
                let Some(reader) = file.open()? else { return Ok(None) };
                opened.push((&file.digest, file.size, Box::new(reader) as Reader));
            }
            Ok(Some(format::layout(&index.contents, index.unpacked(), opened)?))
        })
        .await
    }

    /// The namespace's other images that begin with the same layers, each with their number, the largest first.
    pub(crate) async fn bases(&self, name: &Name) -> Result<Vec<(Name, usize)>, DepotError> {
        self.with(name, |_, directory, name| match directory.index(name)? {
            Some(index) => Ok(directory.bases(&index.contents)?),
            None => Ok(Vec::new()),
        })
        .await
    }

    /// The layers of a checked image as they are without compression.
    pub async fn unpacked(&self, name: &Name) -> Result<Vec<Blob>, DepotError> {
        self.with(name, |_, directory, name| {
            let index = directory.index(name)?.ok_or_else(|| DepotError::Missing(name.clone()))?;
            Ok(index.unpacked().to_vec())
        })
        .await
    }

    /// The chunks of a file from an offset. The stream fails before the end of a corrupt file, and deletes it.
    pub async fn read(
        &self,
        name: &Name,
        file: Digest,
        offset: u64,
    ) -> Result<BoxStream<'static, Result<Vec<u8>, DepotError>>, DepotError> {
        let reader = self.with(name, move |state, directory, name| {
            let mut reader = directory.file(name, &file)?.open()?.ok_or_else(|| DepotError::Missing(name.clone()))?;
            state.touch(name);
            io::copy(&mut reader.by_ref().take(offset), &mut io::sink())?;
            Ok(reader)
        });
        let (state, name) = (Arc::clone(&self.0), name.clone());
        Ok(chunks(reader.await?).inspect(move |_| state.touch(&name)).boxed())
    }

    /// Reads all of an image. Fails if it is not [whole](Self::whole), or at the first corrupt file, which it deletes.
    pub async fn verify(&self, name: &Name) -> Result<(), DepotError> {
        let mut archive = self.archive(name).await?.ok_or_else(|| DepotError::Missing(name.clone()))?;
        blocking(move || Ok(io::copy(&mut archive, &mut io::sink())?)).await.map(drop)
    }

    /// Deletes the files that no other image has. The image stays listed until [`Self::forget`].
    pub async fn discard(&self, name: &Name) -> Result<(), DepotError> {
        self.discard_up_to(name, Stage::Committed).await.map(drop)
    }

    /// As [`Self::discard`], unless the image was committed. Returns whether it is discarded.
    pub async fn abandon(&self, name: &Name) -> Result<bool, DepotError> {
        self.discard_up_to(name, Stage::Checked).await
    }

    /// Stops listing a discarded image, unless it was prepared again.
    pub async fn forget(&self, name: &Name) -> Result<(), DepotError> {
        self.with(name, |state, directory, name| {
            let mut uploads = lock(&state.uploads)?;
            if directory.index(name)?.is_none() {
                if_found(std::fs::remove_file(directory.index_path(name)))?;
                state.used.lock().remove(name);
            }
            sweep(directory, &mut uploads)
        })
        .await
    }

    /// Deletes what crashes have left behind. Then reads all files slowly, and deletes the corrupt ones.
    pub async fn scrub(&self) -> Result<(), DepotError> {
        let files = self.run(|state| {
            let mut files = Vec::new();
            for directory in Directory::all(&state.root)? {
                let mut uploads = lock(&state.uploads)?;
                sweep(&directory, &mut uploads)?;
                files.extend(directory.blobs()?);
            }
            Ok(files)
        });
        for file in files.await? {
            let path = file.path.clone();
            match read_slowly(file).await {
                Ok(()) | Err(DepotError::Corrupt(_)) => {}
                Err(error) => tracing::error!(file = %path.display(), error = chain(&error), "cannot verify a file"),
            }
        }
        Ok(())
    }

    async fn advance(&self, name: &Name, stage: Stage) -> Result<Contents, DepotError> {
        self.with(name, move |state, directory, name| {
            let missing = || DepotError::Missing(name.clone());
            let contents = directory.complete(name, Stage::Prepared)?.ok_or_else(missing)?.contents;
            state.touch(name);
            // This may take long, so other uploads go on meanwhile.
            let unpacked = directory.check_layers(&contents)?;
            let _uploads = lock(&state.uploads)?;
            let index = directory.complete(name, Stage::Prepared)?.filter(|index| index.contents == contents);
            let mut index = index.ok_or_else(missing)?;
            if stage == Stage::Committed {
                directory.sync()?;
            }
            if index.stage < stage {
                index.advance(stage, unpacked);
                directory.save(&index)?;
            }
            Ok(index.contents)
        })
        .await
    }

    async fn discard_up_to(&self, name: &Name, stage: Stage) -> Result<bool, DepotError> {
        self.with(name, move |state, directory, name| {
            let mut uploads = lock(&state.uploads)?;
            if directory.index(name)?.is_some_and(|index| index.stage > stage) {
                return Ok(false);
            }
            directory.clear(name)?;
            sweep(directory, &mut uploads)?;
            Ok(true)
        })
        .await
    }

    /// Does blocking work in the directory of an image's namespace.
    async fn with<T: Send + 'static>(
        &self,
        name: &Name,
        work: impl FnOnce(&State, &Directory, &Name) -> Result<T, DepotError> + Send + 'static,
    ) -> Result<T, DepotError> {
        let name = name.clone();
        self.run(move |state| work(state, &Directory::new(&state.root, name.namespace()), &name)).await
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&State) -> Result<T, DepotError> + Send + 'static,
    ) -> Result<T, DepotError> {
        let state = Arc::clone(&self.0);
        let permit = timeout(LOCK_TIMEOUT, Arc::clone(&state.threads).acquire_owned()).await;
        let Ok(Ok(permit)) = permit else { return Err(DepotError::Busy) };
        blocking(move || {
            let _permit = permit;
            work(&state)
        })
        .await
    }
}

impl State {
    fn touch(&self, name: &Name) {
        self.used.lock().insert(name.clone(), Instant::now());
    }

    /// The bytes that are yet to come for this image and for all other active uploads.
    fn promised(&self, name: &Name, missing: &[(BlobFile, u64)]) -> io::Result<u64> {
        let mut files: BTreeMap<BlobFile, u64> = missing.iter().cloned().collect();
        let mut active = self.used.lock().clone();
        active.retain(|other, used| other != name && used.elapsed() < ACTIVE);
        for other in active.keys() {
            let directory = Directory::new(&self.root, other.namespace());
            if let Some(index) = directory.index(other)? {
                files.extend(directory.missing(&index.contents)?);
            }
        }
        Ok(files.iter().map(|(file, offset)| file.size - offset).fold(0, u64::saturating_add))
    }
}

fn sweep(directory: &Directory, uploads: &mut Uploads) -> Result<(), DepotError> {
    let is_busy = |upload: &Arc<Mutex<Hashed>>| Arc::strong_count(upload) > 1;
    directory.sweep(uploads.iter().filter(|(_, upload)| is_busy(upload)).map(|(file, _)| file.clone()).collect())?;
    uploads.retain(|file, upload| is_busy(upload) || file.partial().exists());
    Ok(())
}

fn decode(mut data: Vec<u8>, is_gzip: bool) -> Result<Vec<u8>, Invalid> {
    if is_gzip {
        let compressed = std::mem::take(&mut data);
        let mut decoder = MultiGzDecoder::new(compressed.as_slice()).take(CHUNK_BYTES as u64 + 1);
        decoder.read_to_end(&mut data).map_err(|_| Invalid::Contents("a chunk is not valid gzip"))?;
    }
    if data.len() > CHUNK_BYTES { Err(Invalid::Contents("a chunk is too large")) } else { Ok(data) }
}

fn chunks(reader: Verified) -> BoxStream<'static, Result<Vec<u8>, DepotError>> {
    let next = |mut reader: Verified| {
        blocking(move || {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            let count = reader.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
            Ok((count > 0).then_some((chunk, reader)))
        })
    };
    stream::try_unfold(reader, next).boxed()
}

async fn read_slowly(file: BlobFile) -> Result<(), DepotError> {
    let Some(reader) = blocking(move || Ok(file.open()?)).await? else { return Ok(()) };
    let mut chunks = chunks(reader);
    while chunks.try_next().await?.is_some() {
        sleep(SCRUB_PAUSE).await;
    }
    Ok(())
}

fn lock<T>(mutex: &Mutex<T>) -> Result<MutexGuard<'_, T>, DepotError> {
    mutex.try_lock_for(LOCK_TIMEOUT).ok_or(DepotError::Busy)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, DepotError> + Send + 'static,
) -> Result<T, DepotError> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::from)?
}

#[cfg(test)]
mod tests;

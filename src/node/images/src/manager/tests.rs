//! The manager over an engine in memory.

use std::io::Read;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use async_trait::async_trait;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use tokio_util::task::AbortOnDropHandle;

use super::*;
use crate::cluster::{Details, Fetched};
use crate::engine::Progress;

const PRIVATE: &str = "r.example/private:a";

/// An image's id is its tag. Repositories called `private` want a password that starts with `good`.
#[derive(Default)]
struct FakeEngine {
    images: Mutex<BTreeMap<String, Image>>,
    /// While set, a pull stores its image but does not end.
    held: watch::Sender<bool>,
    pulls: AtomicUsize,
    loads: AtomicUsize,
}

impl FakeEngine {
    fn add(&self, name: &str) {
        let id = name.rsplit(':').next().unwrap().to_owned();
        let mut images = self.images.lock();
        images.entry(id.clone()).or_insert(Image { id, ..Image::default() }).names.push(name.parse().unwrap());
    }

    fn running(&self) -> usize {
        self.held.receiver_count()
    }
}

#[async_trait]
impl Engine for FakeEngine {
    async fn inspect(&self, name: &str) -> Result<Option<Image>, Error> {
        let named = |image: &&Image| image.id == name || image.names.iter().any(|own| own.as_written() == name);
        Ok(self.images.lock().values().find(named).cloned())
    }

    fn pull(&self, image: &Reference, login: Option<&Credentials>) -> BoxStream<'_, Result<Progress, Error>> {
        self.pulls.fetch_add(1, SeqCst);
        if image.path() == "private" && !login.is_some_and(|login| login.password.starts_with("good")) {
            return stream::iter([Err(Error::Engine("denied".into()))]).boxed();
        }
        self.add(image.as_written());
        let end = async {
            self.held.subscribe().wait_for(|held| !held).await.unwrap();
            Ok(Progress::default())
        };
        end.into_stream().boxed()
    }

    async fn load(&self, archive: &Path) -> Result<Vec<String>, Error> {
        self.loads.fetch_add(1, SeqCst);
        let name = std::fs::read_to_string(archive).unwrap();
        if name.is_empty() {
            return Err(Error::Engine("unexpected EOF".into()));
        }
        self.add(&name);
        Ok(vec![name])
    }
}

/// A cluster that holds no image.
struct NoCopies;

#[async_trait]
impl Cluster for NoCopies {
    async fn deliver(&self, _: &Name) -> Result<(), Error> {
        Err(Error::Interrupted)
    }

    async fn fetch(&self, _: &Reference, _: &[PullSecret], _: bool) -> Result<Option<Fetched>, Error> {
        Ok(None)
    }

    async fn load(&self, _: Box<dyn Read + Send>) -> Result<String, Error> {
        Err(Error::Interrupted)
    }

    async fn details(&self, _: &str) -> Result<Details, Error> {
        Ok(Details::default())
    }

    async fn resolve(&self, _: &Reference, _: Option<&Credentials>) -> Result<String, Error> {
        Err(Error::Interrupted)
    }

    fn platform(&self) -> &'static str {
        "linux/amd64"
    }
}

struct Node {
    engine: Arc<FakeEngine>,
    dir: Arc<tempfile::TempDir>,
    manager: Arc<Manager>,
    _task: AbortOnDropHandle<()>,
}

impl Node {
    fn new() -> Self {
        Self::start(Arc::default(), Arc::new(tempfile::tempdir().unwrap()), ImageOptions::default())
    }

    fn start(engine: Arc<FakeEngine>, dir: Arc<tempfile::TempDir>, mut options: ImageOptions) -> Self {
        options.docker_config = Some(dir.path().join("config.json"));
        let manager = Arc::new(Manager::new(engine.clone(), Arc::new(NoCopies), dir.path(), &options));
        let running = Arc::clone(&manager);
        Self { engine, dir, manager, _task: AbortOnDropHandle::new(tokio::spawn(async move { running.run().await })) }
    }

    fn restart(self, options: ImageOptions) -> Self {
        Self::start(self.engine, self.dir, options)
    }

    fn pull(&self, request: Request) -> AbortOnDropHandle<Result<Pulled, Error>> {
        let manager = Arc::clone(&self.manager);
        AbortOnDropHandle::new(tokio::spawn(async move { manager.pull(&request).await }))
    }

    async fn allows(&self, image: &str, secrets: &[(&str, &str)]) -> bool {
        matches!(self.manager.lookup(&request(image, secrets)).await.unwrap(), Lookup::Present(_))
    }
}

/// Secrets are given by UID and password.
pub(super) fn request(image: &str, secrets: &[(&str, &str)]) -> Request {
    let secret = |&(uid, password): &(&str, &str)| PullSecret {
        uid: uid.into(),
        credentials: Credentials { password: password.into(), ..Credentials::default() },
    };
    Request {
        image: image.parse().unwrap(),
        policy: PullPolicy::IfNotPresent,
        secrets: secrets.iter().map(secret).collect(),
    }
}

async fn until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_mins(1);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out");
        sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn a_private_image_needs_the_secret_or_the_password_that_pulled_it() {
    let node = Node::new();
    node.manager.pull(&request(PRIVATE, &[("old", "bad"), ("s", "good")])).await.unwrap();
    node.engine.add("alias:a");
    let node = node.restart(ImageOptions::default());
    assert!(node.allows(PRIVATE, &[("copy", "good")]).await);
    assert!(node.allows(PRIVATE, &[("s", "rotated")]).await);
    assert!(!node.allows(PRIVATE, &[("old", "bad")]).await);
    for name in [PRIVATE, "a", "alias:a"] {
        assert!(!node.allows(name, &[]).await, "{name}");
    }
    assert!(!std::fs::read_to_string(node.dir.path().join("image-pulls.json")).unwrap().contains("good"));
    assert!(node.manager.pulled().contains("a"));
    node.engine.images.lock().clear();
    node.manager.prune().await.unwrap();
    assert!(node.manager.pulled().is_empty());
}

#[tokio::test]
async fn a_private_copy_does_not_take_a_preloaded_image_away() {
    let node = Node::new();
    node.engine.add("base:a");
    node.manager.pull(&request(PRIVATE, &[("s", "good")])).await.unwrap();
    assert!(node.allows("base:a", &[]).await);
    assert!(!node.allows(PRIVATE, &[]).await);
    assert!(node.manager.pulled().is_empty());
    let with = |credentials_verification| ImageOptions { credentials_verification, ..ImageOptions::default() };
    let node = node.restart(with(Verification::AlwaysVerify));
    assert!(!node.allows("base:a", &[]).await);
    assert!(node.restart(with(Verification::NeverVerify)).allows(PRIVATE, &[]).await);
}

#[tokio::test]
async fn a_failed_pull_does_not_take_a_preloaded_image_away() {
    let node = Node::new();
    node.engine.add(PRIVATE);
    let refused = node.manager.pull(&request(PRIVATE, &[("s", "bad"), ("t", "worse")])).await;
    assert_eq!(refused, Err(Error::Engine("denied".into())));
    assert!(node.allows(PRIVATE, &[]).await);
    node.manager.prune().await.unwrap();
    assert!(node.allows(PRIVATE, &[]).await);
}

#[tokio::test]
async fn an_image_stays_private_when_the_agent_dies_during_its_pull() {
    let node = Node::new();
    node.engine.held.send_replace(true);
    let pull = node.pull(request(PRIVATE, &[("s", "good")]));
    until(|| node.engine.running() == 1).await;
    drop(pull);
    let node = node.restart(ImageOptions::default());
    assert!(!node.allows("a", &[]).await);
    node.manager.prune().await.unwrap();
    assert!(node.manager.store.read().unwrap().0.intents.is_empty());
    assert!(!node.allows(PRIVATE, &[]).await);
}

#[tokio::test]
async fn corrupt_records_open_no_image() {
    let node = Node::new();
    node.manager.pull(&request(PRIVATE, &[("s", "good")])).await.unwrap();
    std::fs::write(node.dir.path().join("image-pulls.json"), "{").unwrap();
    assert!(!node.allows(PRIVATE, &[]).await);
    node.manager.pull(&request("r.example/open:b", &[])).await.unwrap();
    assert!(node.allows("r.example/open:b", &[]).await);
    assert!(!node.allows(PRIVATE, &[]).await);
}

#[tokio::test]
async fn a_pull_is_shared_only_with_the_same_secrets_and_outlives_its_first_pod() {
    let node = Node::new();
    node.engine.held.send_replace(true);
    let owner = request(PRIVATE, &[("s", "good")]);
    let [first, second, stranger] = [owner.clone(), owner, request(PRIVATE, &[])].map(|request| node.pull(request));
    until(|| node.engine.running() == 1).await;
    first.abort();
    assert!(first.await.is_err());
    node.engine.held.send_replace(false);
    assert!(second.await.unwrap().is_ok());
    assert!(stranger.await.unwrap().is_err());
    assert_eq!(node.engine.pulls.load(SeqCst), 2);
}

#[tokio::test]
async fn always_does_not_join_a_pull_that_has_resolved_its_tag() {
    let node = Node::new();
    node.engine.held.send_replace(true);
    let always = || node.pull(Request { policy: PullPolicy::Always, ..request("r.example/open:a", &[]) });
    let first = always();
    until(|| node.engine.running() == 1).await;
    let all = [first, always(), always(), always()];
    node.engine.held.send_replace(false);
    for pull in all {
        pull.await.unwrap().unwrap();
    }
    assert_eq!(node.engine.pulls.load(SeqCst), 2);
}

#[tokio::test]
async fn pulls_are_limited_and_a_cancelled_one_frees_its_slot() {
    let node = Node::new();
    node.engine.held.send_replace(true);
    let mut pulls: Vec<_> = (0..20).map(|n| node.pull(request(&format!("r.example/open:{n}"), &[]))).collect();
    for started in 5..10 {
        until(|| node.engine.pulls.load(SeqCst) >= started).await;
        assert_eq!(node.engine.running(), 5);
        drop(pulls.remove(0));
    }
    drop(pulls);
    until(|| node.engine.running() == 0).await;
}

#[tokio::test]
async fn archives_are_imported_once_pinned_and_restored() {
    let node = Node::new();
    let directory = node.dir.path().join("images");
    std::fs::create_dir(&directory).unwrap();
    for (file, content) in [("broken.tar", ""), ("site.tar.gz", "site:a"), ("README", "text:b")] {
        std::fs::write(directory.join(file), content).unwrap();
    }
    assert_eq!(node.manager.pinned(), None);
    until(|| node.manager.pinned() == Some(["a".to_owned()].into())).await;
    std::fs::remove_file(directory.join("broken.tar")).unwrap();
    let node = node.restart(ImageOptions::default());
    assert!(node.allows("site:a", &[]).await);
    assert_eq!(node.engine.loads.load(SeqCst), 2);
    node.engine.images.lock().clear();
    assert!(!node.allows("site:a", &[]).await);
    until(|| node.engine.images.lock().contains_key("a")).await;
}

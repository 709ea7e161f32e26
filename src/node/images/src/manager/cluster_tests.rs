//! Who may use shipped, copied and pinned images, on nodes whose registry is down.

use std::io::{self, Read};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use async_trait::async_trait;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};

use super::tests::request;
use super::*;
use crate::cached::Cached;
use crate::cluster::{Details, Fetched};
use crate::depot::Space;
use crate::engine::Progress;
use crate::records::Origin;
use crate::saved::format::{self, Reader};
use crate::saved::tests::{blob, bytes, config};
use crate::shipped::{Blob, Contents};

const TAG: &str = "r.example/app:1";
const OWNER: &[(&str, &str)] = &[("s", "good")];

/// All tests use one image, which has no layers.
fn file() -> Blob {
    blob(&config(&[]))
}

fn id() -> String {
    format!("sha256:{}", file().digest)
}

fn pinned() -> String {
    format!("{TAG}@sha256:{}", "d".repeat(64))
}

fn shipped() -> String {
    Name::new("shop", "web", &file().digest).unwrap().to_string()
}

/// A classic image store, and the masters.
#[derive(Default)]
struct Fake {
    dir: PathBuf,
    image: Mutex<Option<Image>>,
    offer: Mutex<Option<Cached>>,
    deliveries: AtomicUsize,
    is_registry_silent: AtomicBool,
    loses_load_result: AtomicBool,
}

impl Fake {
    fn set_names(&self, names: &[&str]) {
        let names = names.iter().map(|name| name.parse().unwrap()).collect();
        *self.image.lock() = Some(Image { id: id(), names, ..Image::default() });
    }
}

#[async_trait]
impl Engine for Fake {
    async fn inspect(&self, name: &str) -> Result<Option<Image>, Error> {
        Ok(self.image.lock().clone().filter(|image| image.id.contains(name) || image.has_name(&name.parse().unwrap())))
    }

    fn pull(&self, image: &Reference, _: Option<&Credentials>) -> BoxStream<'_, Result<Progress, Error>> {
        assert!(!Name::is_claimed_by(image));
        if self.is_registry_silent.load(SeqCst) {
            return stream::pending().boxed();
        }
        stream::iter([Err(Error::Engine("down".into()))]).boxed()
    }

    async fn load(&self, _: &Path) -> Result<Vec<String>, Error> {
        Err(Error::Interrupted)
    }
}

#[async_trait]
impl Cluster for Fake {
    async fn deliver(&self, name: &Name) -> Result<(), Error> {
        self.deliveries.fetch_add(1, SeqCst);
        let depot = Depot::new(&self.dir);
        let contents =
            Contents { name: name.clone(), platform: self.platform().into(), config: file(), layers: Vec::new() };
        depot.prepare(contents, Space::UNLIMITED).await.unwrap();
        depot.write(name, file().digest, 0, config(&[]).into(), false, Space::UNLIMITED).await.unwrap();
        depot.commit(name).await.unwrap();
        Ok(())
    }

    async fn fetch(&self, _: &Reference, _: &[PullSecret], _: bool) -> Result<Option<Fetched>, Error> {
        let (Blob { digest, size }, mut spool) = (file(), tempfile::tempfile().unwrap());
        let files = vec![(&digest, size, Box::new(io::Cursor::new(config(&[]))) as Reader)];
        io::copy(&mut format::archive(Some("other:1"), &digest, &[], files).unwrap(), &mut spool).unwrap();
        Ok(self.offer.lock().clone().map(|cached| Fetched::new("n1".into(), cached, spool)))
    }

    async fn load(&self, archive: Box<dyn Read + Send>) -> Result<String, Error> {
        let text = String::from_utf8_lossy(&bytes(archive)).into_owned();
        let tag = text.split_once(r#""RepoTags":[""#).and_then(|(_, rest)| rest.split('"').next());
        let mut stored = self.image.lock();
        let image = stored.get_or_insert_with(|| Image { id: id(), ..Image::default() });
        image.names.extend(tag.map(|tag| tag.parse::<Reference>().unwrap()));
        if self.loses_load_result.load(SeqCst) { Err(Error::Interrupted) } else { Ok(id()) }
    }

    async fn details(&self, _: &str) -> Result<Details, Error> {
        Ok(Details::default())
    }

    async fn resolve(&self, _: &Reference, _: Option<&Credentials>) -> Result<String, Error> {
        Err(Error::Engine("down".into()))
    }

    fn platform(&self) -> &'static str {
        "linux/amd64"
    }
}

struct Node {
    fake: Arc<Fake>,
    manager: Manager,
    _dir: tempfile::TempDir,
}

impl Node {
    fn with(credentials_verification: Verification) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let fake = Arc::new(Fake { dir: dir.path().to_owned(), ..Fake::default() });
        let docker_config = Some(dir.path().join("config.json"));
        let options = ImageOptions { docker_config, credentials_verification, ..ImageOptions::default() };
        let manager = Manager::new(fake.clone(), fake.clone(), dir.path(), &options);
        manager.archived.send_replace(Some(BTreeSet::new()));
        Self { fake, manager, _dir: dir }
    }

    fn new() -> Self {
        Self::with(Verification::NeverVerifyPreloadedImages)
    }

    /// A node that is offered the image of one that pulled it with the owner's Secret.
    async fn beside_owner() -> Self {
        let source = Self::new();
        source.fake.set_names(&[TAG, &pinned()]);
        let (image, mut pull) = (source.image(), request(TAG, OWNER));
        let origin = Origin::Secret(pull.secrets.remove(0));
        source.manager.store.update(move |records| records.record(&pull.image, &image, &origin, true)).await.unwrap();
        Self::new().offered(source.find(TAG).await)
    }

    fn offered(self, copy: Option<Cached>) -> Self {
        *self.fake.offer.lock() = copy;
        self
    }

    fn image(&self) -> Image {
        self.fake.image.lock().clone().unwrap()
    }

    async fn find(&self, name: &str) -> Option<Cached> {
        self.manager.find(&name.parse().unwrap()).await.unwrap()
    }

    async fn pull(&self, name: &str, secrets: &[(&str, &str)]) -> Result<Pulled, Error> {
        self.manager.pull(&request(name, secrets)).await
    }

    async fn allows(&self, name: &str, secrets: &[(&str, &str)]) -> bool {
        matches!(self.manager.lookup(&request(name, secrets)).await.unwrap(), Lookup::Present(_))
    }

    async fn is_replaceable(&self) -> bool {
        !self.manager.replaceable(&[self.image()]).await.unwrap().is_empty()
    }
}

#[tokio::test]
async fn a_shipped_image_is_usable_only_by_its_name() {
    for verification in
        [Verification::NeverVerify, Verification::NeverVerifyPreloadedImages, Verification::AlwaysVerify]
    {
        let node = Node::with(verification);
        node.pull(&shipped(), &[]).await.unwrap();
        assert!(node.allows(&shipped(), &[]).await);
        assert_eq!(node.find(&shipped()).await, None);
        for name in [id(), id()[7..19].to_owned(), format!("{}@{}", shipped(), id()), format!("{TAG}@{}", id())] {
            assert!(!node.allows(&name, &[]).await, "{name}");
            assert_eq!(node.find(&name).await, None);
        }
        node.fake.set_names(&[]);
        assert!(!node.allows(&id(), &[]).await);
    }
}

#[tokio::test]
async fn shipping_leaves_the_users_own_build_usable_and_uncollected() {
    let node = Node::new();
    node.fake.set_names(&["before:1"]);
    node.pull(&shipped(), &[]).await.unwrap();
    assert!(node.allows("before:1", &[]).await);
    node.fake.set_names(&[&shipped(), "later:1"]);
    assert!(node.allows("later:1", &[]).await);
    assert!(!node.is_replaceable().await);
}

#[tokio::test]
async fn whole_files_replace_a_shipped_image_without_a_master() {
    let node = Node::new();
    for _ in 0..2 {
        *node.fake.image.lock() = None;
        let never = Request { policy: PullPolicy::Never, ..request(&shipped(), &[]) };
        assert_eq!(node.manager.lookup(&never).await, Ok(Lookup::Pull));
        node.manager.pull(&never).await.unwrap();
    }
    assert_eq!(node.fake.deliveries.load(SeqCst), 1);
    assert!(node.is_replaceable().await);
    node.manager.depot().discard(&shipped().parse().unwrap()).await.unwrap();
    assert!(!node.is_replaceable().await);
}

#[tokio::test]
async fn a_private_copy_stays_private_and_passes_its_digest_on() {
    for (name, tags) in [(TAG.to_owned(), 1), (pinned(), 0)] {
        let node = Node::beside_owner().await;
        assert!(node.pull(&name, &[]).await.unwrap_err().to_string().starts_with("down; cannot copy"));
        assert_eq!(node.pull(&name, OWNER).await.unwrap().image.names.len(), tags);
        node.manager.prune().await.unwrap();
        let Ok(Lookup::Present(image)) = node.manager.lookup(&request(&name, OWNER)).await else { panic!("{name}") };
        assert!(image.has_name(&pinned().parse().unwrap()));
        assert!(!node.allows(&name, &[]).await && !node.allows(&id(), &[]).await);
        let original = node.fake.offer.lock().clone();
        assert_eq!(node.find(&name).await, original);
        assert!(node.is_replaceable().await);
    }
}

#[tokio::test]
async fn an_interrupted_private_copy_never_looks_preloaded() {
    let node = Node::beside_owner().await;
    node.fake.loses_load_result.store(true, SeqCst);
    node.pull(&pinned(), OWNER).await.unwrap_err();
    node.manager.prune().await.unwrap();
    assert!(!node.allows(&node.image().id, &[]).await);
}

#[tokio::test]
async fn always_shares_no_copy_and_a_cluster_without_copies_adds_no_message() {
    let (node, down) = (Node::beside_owner().await, Err(Error::Engine("down".into())));
    let always = Request { policy: PullPolicy::Always, ..request(TAG, OWNER) };
    let (copied, refused) = tokio::join!(node.pull(TAG, OWNER), node.manager.pull(&always));
    copied.unwrap();
    assert_eq!(refused, down);
    assert_eq!(Node::new().pull(TAG, &[]).await, down);
}

#[tokio::test]
async fn a_pin_does_not_wait_for_a_silent_registry() {
    let node = Node::beside_owner().await;
    node.fake.is_registry_silent.store(true, SeqCst);
    assert!(node.pull(&pinned(), OWNER).await.unwrap().took < Duration::from_mins(1));
}

#[tokio::test]
async fn an_id_pins_only_in_its_own_repository_and_outlives_its_tag() {
    let (source, pin) = (Node::new(), format!("{TAG}@{}", id()));
    source.fake.set_names(&[TAG]);
    assert!(!source.allows(&format!("trusted.example/app@{}", id()), &[]).await);
    assert!(source.allows(&pin, &[]).await);
    source.fake.set_names(&[]);
    assert!(source.allows(&pin, &[]).await && source.allows(&id(), &[]).await);

    let offer = source.find(&pin).await;
    Node::with(Verification::AlwaysVerify).offered(offer.clone()).pull(&pin, &[]).await.unwrap_err();
    let node = Node::new().offered(offer.clone());
    node.pull(&pin, &[]).await.unwrap();
    assert!(node.allows(&pin, &[]).await);
    assert_eq!(node.find(&pin).await, offer);
    assert!(!node.is_replaceable().await && node.manager.pulled().is_empty());
}

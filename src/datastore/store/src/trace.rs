//! Traces: which request a piece of work belongs to, across tasks and masters,
//! in the form of W3C's Trace Context. Nothing is recorded unless a
//! [`Tracer`] was installed.

use std::borrow::Cow;
use std::future::Future;
use std::sync::OnceLock;

use barque_model::hex;
use barque_model::world::World;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Header and gRPC metadata key of a trace's context.
pub const HEADER: &str = "traceparent";

/// A point in a trace, under which further work is recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SpanContext {
    /// The trace.
    pub trace: [u8; 16],
    /// The span.
    pub span: [u8; 8],
    /// Whether it is recorded.
    pub sampled: bool,
}

fn bytes<const N: usize>(text: &str) -> Option<[u8; N]> {
    if text.len() != 2 * N || !text.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b)) {
        return None;
    }
    let mut out = [0; N];
    for (slot, at) in out.iter_mut().zip((0..).step_by(2)) {
        *slot = u8::from_str_radix(&text[at..at + 2], 16).ok()?;
    }
    // All zeros mean nothing.
    out.iter().any(|byte| *byte != 0).then_some(out)
}

impl SpanContext {
    /// Reads a `traceparent` header; `None` for what is none.
    #[must_use]
    pub fn parse(header: &str) -> Option<Self> {
        let mut parts = header.trim().split('-');
        let (version, trace, span, flags) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
        // Version 0 has four parts; later ones may have more.
        if version.len() != 2 || version == "ff" || (version == "00" && parts.next().is_some()) {
            return None;
        }
        let flags = u8::from_str_radix(flags, 16).ok().filter(|_| flags.len() == 2)?;
        Some(Self { trace: bytes(trace)?, span: bytes(span)?, sampled: flags & 1 == 1 })
    }

    /// The header.
    #[must_use]
    pub fn header(&self) -> String {
        format!("00-{}-{}-{:02x}", hex::encode(&self.trace), hex::encode(&self.span), u8::from(self.sampled))
    }
}

/// Which side of a call a span is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SpanKind {
    /// Within one master.
    Internal,
    /// A request that is answered.
    Server,
}

/// A span that has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finished {
    /// Itself.
    pub context: SpanContext,
    /// Under which span it happened.
    pub parent: Option<[u8; 8]>,
    /// What was done.
    pub name: Cow<'static, str>,
    /// Which side.
    pub kind: SpanKind,
    /// Unix time of its beginning, in nanoseconds.
    pub began_nanos: u64,
    /// How long it took, in nanoseconds.
    pub took_nanos: u64,
    /// What is known about it.
    pub attributes: Vec<(&'static str, String)>,
    /// Why it failed, if it did.
    pub failure: Option<String>,
}

impl Finished {
    /// Trace, span and parent as hexadecimal digits.
    #[must_use]
    pub fn ids(&self) -> (String, String, String) {
        let parent = self.parent.map(|parent| hex::encode(&parent)).unwrap_or_default();
        (hex::encode(&self.context.trace), hex::encode(&self.context.span), parent)
    }
}

/// Takes spans and decides which traces are recorded.
pub struct Tracer {
    sender: mpsc::Sender<Finished>,
    ratio: f64,
    world: World,
}

static TRACER: OnceLock<Tracer> = OnceLock::new();

impl Tracer {
    /// Sends spans on; what does not fit into the channel is lost. `ratio` of
    /// the requests that come without a trace begin one.
    #[must_use]
    pub fn new(sender: mpsc::Sender<Finished>, ratio: f64, world: World) -> Self {
        Self { sender, ratio, world }
    }

    /// Makes it the process's; only the first one counts.
    pub fn install(self) {
        let _ = TRACER.set(self);
    }

    fn random<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        while bytes.iter().all(|byte| *byte == 0) {
            self.world.entropy.fill(&mut bytes);
        }
        bytes
    }

    fn draws(&self) -> bool {
        let bytes: [u8; 4] = self.random();
        f64::from(u32::from_le_bytes(bytes)) < self.ratio * f64::from(u32::MAX)
    }

    fn begin(&self, kind: SpanKind, name: &'static str, parent: Option<SpanContext>) -> Option<Span<'_>> {
        let sampled = match parent {
            Some(parent) => parent.sampled,
            None => self.draws(),
        };
        if !sampled {
            return None;
        }
        let trace = parent.map_or_else(|| self.random(), |parent| parent.trace);
        let context = SpanContext { trace, span: self.random(), sampled };
        let began = u64::try_from(self.world.now().as_nanosecond()).unwrap_or_default();
        Some(Span {
            tracer: self,
            started: Instant::now(),
            done: Some(Finished {
                context,
                parent: parent.map(|parent| parent.span),
                name: Cow::Borrowed(name),
                kind,
                began_nanos: began,
                took_nanos: 0,
                attributes: Vec::new(),
                failure: None,
            }),
        })
    }
}

/// Work that is being recorded; it ends when it is dropped.
pub struct Span<'a> {
    tracer: &'a Tracer,
    started: Instant,
    done: Option<Finished>,
}

impl Span<'_> {
    /// The point under which further work belongs.
    #[must_use]
    pub fn context(&self) -> Option<SpanContext> {
        self.done.as_ref().map(|done| done.context)
    }

    /// Says what was done, when that turns out later.
    pub fn rename(&mut self, name: String) {
        if let Some(done) = &mut self.done {
            done.name = Cow::Owned(name);
        }
    }

    /// Adds what is known.
    pub fn set(&mut self, key: &'static str, value: impl Into<String>) {
        if let Some(done) = &mut self.done {
            done.attributes.push((key, value.into()));
        }
    }

    /// It failed.
    pub fn fail(&mut self, why: impl Into<String>) {
        if let Some(done) = &mut self.done {
            done.failure = Some(why.into());
        }
    }
}

impl Drop for Span<'_> {
    fn drop(&mut self) {
        if let Some(mut done) = self.done.take() {
            done.took_nanos = u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX);
            // Traces must not slow anybody down: a full channel loses spans.
            let _ = self.tracer.sender.try_send(done);
        }
    }
}

tokio::task_local! {
    static CURRENT: SpanContext;
}

/// Where in a trace the current task is.
#[must_use]
pub fn current() -> Option<SpanContext> {
    CURRENT.try_with(|context| *context).ok()
}

/// Begins a span under a parent, if that is recorded; without a parent it
/// begins a trace, perhaps.
#[must_use]
pub fn begin(kind: SpanKind, name: &'static str, parent: Option<SpanContext>) -> Option<Span<'static>> {
    TRACER.get()?.begin(kind, name, parent)
}

/// Begins a span under what the current task does, if that is recorded.
#[must_use]
pub fn begin_below(name: &'static str) -> Option<Span<'static>> {
    begin(SpanKind::Internal, name, Some(current()?))
}

/// Does work under a span.
pub async fn within<F: Future>(span: Option<SpanContext>, work: F) -> F::Output {
    match span {
        Some(context) => CURRENT.scope(context, work).await,
        None => work.await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    #[test]
    fn headers_are_read_and_written() {
        let context = SpanContext::parse(EXAMPLE).expect("valid");
        assert!(context.sampled);
        assert_eq!(context.header(), EXAMPLE);
        let unsampled = SpanContext::parse(&EXAMPLE.replace("-01", "-00")).expect("valid");
        assert!(!unsampled.sampled);
        assert!(
            SpanContext::parse(&EXAMPLE.replacen("00", "cc", 1).replace("-01", "-01-more")).is_some(),
            "a later version"
        );
        for bad in [
            "",
            "00",
            "ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
            "00-00000000000000000000000000000000-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01",
            "00-0AF7651916CD43DD8448EB211C80319C-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-more",
            "00-0af7651916cd43dd8448eb211c80319-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-zz",
        ] {
            assert_eq!(SpanContext::parse(bad), None, "{bad}");
        }
    }

    #[tokio::test]
    async fn spans_know_their_parents_and_the_unsampled_are_left_out() {
        let (sender, mut spans) = mpsc::channel(8);
        let tracer = Tracer::new(sender, 0.0, World::system());
        assert!(tracer.begin(SpanKind::Server, "request", None).is_none(), "none in a hundred");
        let parent = SpanContext::parse(EXAMPLE).expect("valid");
        let unsampled = SpanContext { sampled: false, ..parent };
        assert!(tracer.begin(SpanKind::Server, "request", Some(unsampled)).is_none());
        let mut span = tracer.begin(SpanKind::Server, "request", Some(parent)).expect("sampled");
        let context = span.context().expect("running");
        assert_eq!(context.trace, parent.trace);
        span.rename("GET pods".to_owned());
        span.set("code", "200");
        let inner = within(span.context(), async { current() }).await;
        assert_eq!(inner, Some(context));
        assert_eq!(current(), None);
        drop(span);
        let done = spans.recv().await.expect("a span");
        assert_eq!((done.name.as_ref(), done.parent), ("GET pods", Some(parent.span)));
        assert_eq!(done.attributes, [("code", "200".to_owned())]);
        assert_eq!(done.ids().0, "0af7651916cd43dd8448eb211c80319c");
    }

    #[tokio::test]
    async fn a_full_channel_loses_spans_and_nothing_else() {
        let (sender, mut spans) = mpsc::channel(1);
        let tracer = Tracer::new(sender, 1.0, World::system());
        for _ in 0..3 {
            drop(tracer.begin(SpanKind::Internal, "work", None).expect("all are drawn"));
        }
        assert!(spans.try_recv().is_ok());
        assert!(spans.try_recv().is_err());
    }
}

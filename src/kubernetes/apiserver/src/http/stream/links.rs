//! Links in pages of other servers: what is said from the root of the server
//! has to lead back through the proxy.

use std::sync::Arc;

use axum::body::{Body, BodyDataStream};
use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use http::header::{ACCEPT, ACCEPT_ENCODING, ACCEPT_RANGES, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, Response, StatusCode};
use lol_html::send::{HtmlRewriter, Settings};
use lol_html::{MemorySettings, element};
use parking_lot::Mutex;

/// Attributes whose values are URLs, as selectors.
const LINKS: &[&str] = &[
    "[action]",
    "[background]",
    "[cite]",
    "[formaction]",
    "[href]",
    "[icon]",
    "[longdesc]",
    "[manifest]",
    "[poster]",
    "[src]",
    "object[data]",
];
/// Bytes of a page held back to see the end of a tag. What comes after a longer
/// one is passed on as it is.
const MEMORY: usize = 1 << 20;

type Sink = Box<dyn FnMut(&[u8]) + Send>;

/// Where a page comes from, and where it is seen.
#[derive(Debug, Clone)]
pub(super) struct Place {
    /// The other server, as in `http://10.0.0.1:80`.
    pub origin: String,
    /// The server that people see, as in `https://api:6443`; applications that
    /// know of the proxy use it.
    pub seen: String,
    /// Path under which its root is seen.
    pub prefix: String,
}

impl Place {
    /// The path under which the proxy serves what the other server calls
    /// `link`; `None` if that leads elsewhere, or there already.
    pub(super) fn behind(&self, link: &str) -> Option<String> {
        let mut own = [&self.origin, &self.seen].into_iter().filter(|own| !own.is_empty());
        let rest = own.find_map(|own| link.strip_prefix(own.as_str()));
        let path = match rest {
            Some("") => "/",
            Some(path) => path,
            None => link,
        };
        let from_root = path.starts_with('/') && !path.starts_with("//");
        (from_root && !path.starts_with(&self.prefix)).then(|| format!("{}{path}", self.prefix))
    }
}

/// Asks for what a person will look at in a form that can be read on the way.
pub(super) fn ask_readable(headers: &mut HeaderMap) {
    let mut accepted = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    if accepted.any(|value| value.contains("text/html")) {
        headers.remove(ACCEPT_ENCODING);
    }
}

/// Changes the links of an answer that is a page, while it passes.
pub(super) fn relink(answer: &mut Response<Body>, place: &Place) {
    let headers = answer.headers();
    let kind = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let is_page = kind.split(';').next().is_some_and(|kind| kind.trim().eq_ignore_ascii_case("text/html"));
    if !is_page || headers.contains_key(CONTENT_ENCODING) || answer.status() == StatusCode::PARTIAL_CONTENT {
        return;
    }
    answer.headers_mut().remove(CONTENT_LENGTH);
    answer.headers_mut().remove(ACCEPT_RANGES);
    let body = std::mem::take(answer.body_mut());
    *answer.body_mut() = Body::from_stream(futures::stream::unfold(Page::new(body, place), Page::next));
}

struct Page {
    body: BodyDataStream,
    /// `None` when it has given up, or the page has ended.
    rewriter: Option<HtmlRewriter<'static, Sink>>,
    out: Arc<Mutex<BytesMut>>,
}

impl Page {
    fn new(body: Body, place: &Place) -> Self {
        let memory = MemorySettings::new()
            .with_max_allowed_memory_usage(MEMORY)
            .with_graceful_bail_out_on_memory_limit_exceeded(true);
        let mut settings = Settings::new_for_handler_types().with_memory_settings(memory).with_strict(false);
        for selector in LINKS {
            let name = selector.trim_end_matches(']').rsplit('[').next().unwrap_or_default();
            let place = place.clone();
            settings = settings.append_element_content_handler(element!(*selector, move |element| {
                let link = element.get_attribute(name).and_then(|value| place.behind(value.trim()));
                // What is not in the page's encoding must not be written anew.
                if let Some(link) = link.filter(|link| !link.contains(char::REPLACEMENT_CHARACTER)) {
                    element.set_attribute(name, &link)?;
                }
                Ok(())
            }));
        }
        let out = Arc::new(Mutex::new(BytesMut::new()));
        let sink = Arc::clone(&out);
        let sink: Sink = Box::new(move |chunk: &[u8]| sink.lock().extend_from_slice(chunk));
        Self { body: body.into_data_stream(), rewriter: Some(HtmlRewriter::new(settings, sink)), out }
    }

    async fn next(mut self) -> Option<(Result<Bytes, axum::Error>, Self)> {
        loop {
            let chunk = self.body.next().await;
            let ended = chunk.is_none();
            match (chunk, self.rewriter.take()) {
                (Some(Err(error)), _) => return Some((Err(error), self)),
                // After an error everything it was given is in `out`.
                (Some(Ok(chunk)), Some(mut rewriter)) => {
                    self.rewriter = rewriter.write(&chunk).is_ok().then_some(rewriter);
                }
                (Some(Ok(chunk)), None) => return Some((Ok(chunk), self)),
                (None, Some(rewriter)) => {
                    let _ = rewriter.end();
                }
                (None, None) => {}
            }
            let bytes = self.out.lock().split().freeze();
            if !bytes.is_empty() {
                return Some((Ok(bytes), self));
            }
            if ended {
                return None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place() -> Place {
        let (origin, seen) = ("http://10.0.0.1:80".to_owned(), "https://api:6443".to_owned());
        Place { origin, seen, prefix: "/p/proxy".to_owned() }
    }

    async fn passed(kind: &str, chunks: Vec<Vec<u8>>) -> Vec<u8> {
        let chunks = chunks.into_iter().map(|chunk| Ok::<_, std::io::Error>(Bytes::from(chunk)));
        let mut answer = Response::new(Body::from_stream(futures::stream::iter(chunks)));
        answer.headers_mut().insert(CONTENT_TYPE, kind.parse().expect("a header"));
        relink(&mut answer, &place());
        axum::body::to_bytes(answer.into_body(), usize::MAX).await.expect("a page").to_vec()
    }

    #[tokio::test]
    async fn links_lead_back_through_the_proxy() {
        let page = r#"<html><a href="/x?a=1&amp;b">t</a><a href='/x#y'>/x</a><img src="y.png"><a href="http://10.0.0.1:80/z">
            <a href="//elsewhere/x"><a href="https://elsewhere/"><a href="https://api:6443/y"><a href="/p/proxy/x"><form action=/send><script>a = "<a href='/x'>"</script>"#;
        let expected = r#"<html><a href="/p/proxy/x?a=1&amp;b">t</a><a href="/p/proxy/x#y">/x</a><img src="y.png"><a href="/p/proxy/z">
            <a href="//elsewhere/x"><a href="https://elsewhere/"><a href="/p/proxy/y"><a href="/p/proxy/x"><form action="/p/proxy/send"><script>a = "<a href='/x'>"</script>"#;
        let whole = passed("text/html; charset=utf-8", vec![page.into()]).await;
        assert_eq!(String::from_utf8_lossy(&whole), expected);
        // However it comes.
        let bytes = page.bytes().map(|byte| vec![byte]).collect();
        assert_eq!(passed("Text/HTML", bytes).await, whole);
        assert_eq!(passed("text/plain", vec![page.into()]).await, page.as_bytes());
    }

    #[tokio::test]
    async fn nothing_is_lost_of_what_cannot_be_read() {
        let mut long = b"<a href='/x'>\xff\xfe<a title='".to_vec();
        long.extend(vec![b'x'; 2 * MEMORY]);
        long.extend(b"'><a href='/x'>");
        let chunks = long.chunks(1000).map(<[u8]>::to_vec).collect();
        let got = passed("text/html", chunks).await;
        let changed = b"<a href=\"/p/proxy/x\">\xff\xfe<a title='";
        assert!(got.starts_with(changed), "{}", String::from_utf8_lossy(&got[..60]));
        assert_eq!(got.len(), long.len() + b"/p/proxy".len());
        assert!(got.ends_with(b"'><a href='/x'>"));
    }
}

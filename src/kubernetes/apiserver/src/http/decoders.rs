//! Doors into the decoders of what clients send, for whoever tries them with
//! any bytes at all: the fuzz targets in `tests/fuzz`. Each says whether the
//! input was understood, checks what must hold of whatever was, and does
//! nothing else.

use barque_pipeline::auth::Attributes;
use futures::FutureExt;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Uri};

use super::list::Continuation;
use super::negotiate::{self, Offer};
use super::path::{self, Route};
use super::query::{self, ListOptions, Query, WriteOptions};
use super::{record, stream};

/// A `continue` token. What is understood is written as it can be read again.
///
/// # Panics
/// When that does not hold.
#[must_use]
pub fn continue_token(text: &str) -> bool {
    let Ok(token) = Continuation::decode(text) else { return false };
    assert_eq!(Continuation::decode(&token.text()).as_ref(), Ok(&token));
    true
}

/// A request's address: its path, and its query as the options of every verb.
#[must_use]
pub fn address(text: &str) -> bool {
    let Ok(uri) = text.parse::<Uri>() else { return false };
    let route = path::parse(uri.path());
    // Only whether it panics is of interest.
    let _ = route.group_version();
    let Ok(query) = Query::of(&uri) else { return false };
    let asked = Attributes { verb: "get".to_owned(), ..Attributes::default() };
    let understood = [
        ListOptions::parse(&query).is_ok(),
        WriteOptions::parse(&query, "PatchOptions", true).is_ok(),
        query::delete_options(&query, None).is_ok(),
        record::limit(std::time::Duration::from_mins(1), &query, &asked).is_ok(),
    ];
    route != Route::Unknown && understood.contains(&true)
}

/// The options of a deletion as a body.
#[must_use]
pub fn delete_options(body: &serde_json::Value) -> bool {
    query::delete_options(&Query::default(), Some(body)).is_ok()
}

/// An `Accept` or `Content-Type` header.
#[must_use]
pub fn media_types(text: &[u8]) -> bool {
    let Ok(value) = HeaderValue::from_bytes(text) else { return false };
    let mut headers = HeaderMap::new();
    headers.insert(ACCEPT, value.clone());
    headers.insert(CONTENT_TYPE, value);
    let _ = negotiate::accepts_aggregated(&headers);
    let _ = negotiate::accepts_gnostic(&headers);
    let _ = negotiate::ErrorForm::of(&headers, &Uri::default()).choose();
    let offers = [Offer::Objects, Offer::Custom, Offer::Watch, Offer::CustomList, Offer::Documents];
    let accepted = offers.map(|offer| negotiate::accepted(&headers, &Query::default(), offer).is_ok());
    negotiate::body_format(&headers).is_ok() | accepted.contains(&true)
}

/// What a client sends over SPDY: the number of events until the connection
/// ends or is refused.
#[must_use]
pub fn spdy(bytes: &[u8]) -> usize {
    stream::read_spdy(bytes).now_or_never().unwrap_or_default()
}

/// What a client sends over a WebSocket: the number of messages until the
/// connection ends or is refused.
#[must_use]
pub fn websocket(bytes: &[u8]) -> usize {
    stream::read_websocket(bytes).now_or_never().unwrap_or_default()
}

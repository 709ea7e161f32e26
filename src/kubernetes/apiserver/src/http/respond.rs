//! Answers: JSON or YAML, indented for people, compressed when large; and
//! errors, which are always `Status` objects.

use std::io::Write;

use axum::body::Body;
use barque_api::StatusError;
use barque_pipeline::pipeline::encode_yaml;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{
    CONNECTION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, RETRY_AFTER, VARY, WARNING, X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderValue, Response, StatusCode};
use http_body::Body as _;
use serde_json::{Value, json};

use super::negotiate::{Accepted, Format};
use super::protobuf;

/// Characters of all warnings of one answer; where there are more, each is cut
/// short and what still does not fit is left out.
const MAX_WARNINGS_CHARS: usize = 4_096;
/// Characters of a warning that is cut short.
const SHORT_WARNING_CHARS: usize = 256;

/// Compression level: speed matters more than the last percent.
pub(super) const GZIP_LEVEL: Compression = Compression::new(1);

/// An answer from finished JSON.
pub(super) fn json_response(
    code: StatusCode,
    accepted: &Accepted,
    gzip_threshold: usize,
    json: Bytes,
) -> Result<Response<Body>, StatusError> {
    let body = match accepted.format {
        Format::Yaml => Bytes::from(encode_yaml(&reparse(&json)?)?),
        Format::Protobuf => protobuf::encode_response(&reparse(&json)?)?,
        Format::Json if accepted.pretty => pretty(&json)?,
        Format::Json => json,
    };
    finished_response(code, accepted, accepted.format.content_type(), gzip_threshold, body)
}

/// An answer whose body needs nothing but to be compressed, if it is large.
pub(super) fn finished_response(
    code: StatusCode,
    accepted: &Accepted,
    content_type: &'static str,
    gzip_threshold: usize,
    body: Bytes,
) -> Result<Response<Body>, StatusError> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = code;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(VARY, const { HeaderValue::from_static("Accept, Accept-Encoding") });
    let body = if accepted.gzip && body.len() >= gzip_threshold {
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        gzip(&body)?
    } else {
        body
    };
    *response.body_mut() = Body::from(body);
    Ok(response)
}

pub(super) fn reparse(json: &[u8]) -> Result<Value, StatusError> {
    barque_api::json::read(json).map_err(|error| StatusError::internal(format!("a response is not JSON: {error}")))
}

fn pretty(json: &[u8]) -> Result<Bytes, StatusError> {
    let mut text =
        serde_json::to_vec_pretty(&reparse(json)?).map_err(|error| StatusError::internal(error.to_string()))?;
    text.push(b'\n');
    Ok(Bytes::from(text))
}

fn gzip(body: &[u8]) -> Result<Bytes, StatusError> {
    let mut encoder = GzEncoder::new(Vec::with_capacity(body.len() / 4), GZIP_LEVEL);
    let compressed = encoder.write_all(body).and_then(|()| encoder.finish());
    compressed.map(Bytes::from).map_err(|error| StatusError::internal(error.to_string()))
}

/// The warnings of an answer so far, as an extension of it.
#[derive(Debug, Clone, Default)]
struct Warned(Vec<String>);

/// Adds one `Warning` header per text, in upstream's form; the same text only
/// once.
pub(super) fn add_warnings(response: &mut Response<Body>, warnings: &[String]) {
    if warnings.is_empty() {
        return;
    }
    let mut warned = response.extensions_mut().remove::<Warned>().unwrap_or_default().0;
    let before = warned.len();
    let short = |text: &String| text.chars().take(SHORT_WARNING_CHARS).count();
    let mut least: usize = warned.iter().map(short).sum();
    for text in warnings {
        if least >= MAX_WARNINGS_CHARS {
            // No room for more, however short all are cut.
            break;
        }
        if !text.is_empty() && !warned.contains(text) {
            least += short(text);
            warned.push(text.clone());
        }
    }
    let headers = response.headers_mut();
    let total: usize = warned.iter().map(|text| text.chars().count()).sum();
    if total <= MAX_WARNINGS_CHARS {
        for value in warned[before..].iter().filter_map(|text| warning_header(text)) {
            headers.append(WARNING, value);
        }
    } else {
        headers.remove(WARNING);
        let short = warned.iter().map(|text| text.chars().take(SHORT_WARNING_CHARS).collect::<String>());
        let mut length = 0;
        let fitting = short.take_while(|text| {
            let fits = length < MAX_WARNINGS_CHARS;
            length += text.chars().count();
            fits
        });
        for value in fitting.filter_map(|text| warning_header(&text)) {
            headers.append(WARNING, value);
        }
    }
    response.extensions_mut().insert(Warned(warned));
}

fn warning_header(text: &str) -> Option<HeaderValue> {
    let mut quoted = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        if matches!(c, '"' | '\\') {
            quoted.push('\\');
        }
        quoted.push(if c.is_control() { ' ' } else { c });
    }
    // As bytes: names of fields need not be ASCII.
    HeaderValue::from_bytes(format!("299 - \"{quoted}\"").as_bytes()).ok()
}

/// An error as its `Status`, in the form that the client understands.
pub(super) fn error_response(error: &StatusError, (format, indented): (Format, bool)) -> Response<Body> {
    let status = error.to_value();
    let (format, body) = match format {
        Format::Protobuf => (format, protobuf::encode(&status).ok()),
        Format::Yaml => (format, encode_yaml(&status).ok().map(Bytes::from)),
        Format::Json => (format, None),
    };
    let (format, body) = match body {
        Some(body) => (format, body),
        None if indented => (Format::Json, Bytes::from(format!("{status:#}\n"))),
        None => (Format::Json, Bytes::from(format!("{status}\n"))),
    };
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = StatusCode::from_u16(error.code()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(format.content_type()));
    if let Some(seconds) = error.retry_after_seconds {
        headers.insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    add_warnings(&mut response, &error.warnings);
    response
}

/// An error after which the connection cannot be used further.
pub(super) fn closing(mut response: Response<Body>, http1: bool) -> Response<Body> {
    if http1 {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// The answer to a HEAD request: the length of the body is told, as far as it
/// is known, and the body stays here.
pub(super) fn without_body(response: Response<Body>) -> Response<Body> {
    let (mut head, body) = response.into_parts();
    if let Some(length) = body.size_hint().exact() {
        head.headers.entry(CONTENT_LENGTH).or_insert_with(|| HeaderValue::from(length));
    }
    Response::from_parts(head, Body::empty())
}

/// Plain text.
pub(super) fn text_response(code: StatusCode, text: String) -> Response<Body> {
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// `Status` of something that went well.
pub(super) fn success(code: StatusCode, details: Option<Value>) -> Value {
    let mut status = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success"});
    match details {
        Some(details) => status["details"] = details,
        None => status["code"] = json!(code.as_u16()),
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warned(rounds: &[&[String]]) -> Vec<String> {
        let mut response = Response::new(Body::empty());
        for texts in rounds {
            add_warnings(&mut response, texts);
        }
        let headers = response.headers().get_all(WARNING).iter();
        headers.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()).collect()
    }

    #[test]
    fn warnings_come_whole_as_long_as_there_is_room() {
        let long = format!("{}\"é\"", "x".repeat(1_000));
        let quoted = format!("299 - \"{}\\\"é\\\"\"", "x".repeat(1_000));
        let first = [long.clone(), long, String::new()];
        let second = ["old".to_owned(), "old".to_owned()];
        assert_eq!(warned(&[&first[..], &second]), [quoted, "299 - \"old\"".to_owned()]);
    }

    #[test]
    fn too_many_warnings_are_cut_short_all_of_them() {
        let texts: Vec<String> = (0..20).map(|i| format!("{i:03}{}", "x".repeat(300))).collect();
        let found = warned(&[&texts[..5], &texts[5..]]);
        assert_eq!(found.len(), MAX_WARNINGS_CHARS / SHORT_WARNING_CHARS);
        assert_eq!(found[0], format!("299 - \"000{}\"", "x".repeat(SHORT_WARNING_CHARS - 3)));
    }
}

//! Content negotiation: in which form a client wants its answer, and in which
//! form it sends its body.

use barque_api::{Reason, Resource, StatusError};
use http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_TYPE, USER_AGENT};
use http::{HeaderMap, HeaderValue, Uri};

use super::protobuf;
use super::query::Query;

/// Media types understood in bodies, as messages list them.
const BODY_TYPES: &str = "application/json, application/yaml, application/vnd.kubernetes.protobuf";
/// Media types of OpenAPI documents, as messages list them.
const OPENAPI_TYPES: &str = "application/json, application/yaml";
/// Media types of watches, as messages list them.
const WATCH_TYPES: &str = "application/json;stream=watch, application/vnd.kubernetes.protobuf;stream=watch";

/// `Accept` headers of the usual clients that come to plain JSON whatever is
/// offered, so that they need not be taken apart.
const JSON_HEADERS: &[&str] = &["application/json", "application/json, */*", "*/*"];
/// Those of client-go: protobuf where there is such a form, and otherwise JSON.
const PROTOBUF_HEADERS: &[&str] = &[
    "application/vnd.kubernetes.protobuf, */*",
    "application/vnd.kubernetes.protobuf,application/json",
    "application/vnd.kubernetes.protobuf, application/json",
];

/// The OpenAPI v2 document in protobuf, as answers name it.
pub(super) const GNOSTIC_TYPE: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";
/// And as clients may name it: most still use the older name, which is no
/// valid media type (hence never in answers).
const GNOSTIC_TYPES: &[&str] = &[GNOSTIC_TYPE, "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"];

/// Group of the objects that pages for people are for programs.
pub(super) const PAGE_GROUP: &str = "config.k8s.io";
/// Its versions, the newest first.
pub(super) const PAGE_VERSIONS: [&str; 2] = ["v1beta1", "v1alpha1"];

/// The form of an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Json,
    Yaml,
    Protobuf,
}

/// The form of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BodyFormat {
    Json,
    Yaml,
    Protobuf,
}

impl Format {
    pub(super) fn content_type(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Yaml => "application/yaml",
            Self::Protobuf => protobuf::MEDIA_TYPE,
        }
    }
}

/// Another shape of the answer than the object's own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Shape {
    /// The objects themselves.
    Own,
    /// `meta.k8s.io` Table, of this version.
    Table(String),
    /// `meta.k8s.io` PartialObjectMetadata, of this version.
    Metadata(String),
}

/// What the client accepts and prefers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Accepted {
    pub format: Format,
    pub shape: Shape,
    pub pretty: bool,
    pub gzip: bool,
}

/// One media range of an `Accept` header.
#[derive(Debug, Clone, PartialEq)]
struct Range<'a> {
    media: String,
    parameters: Vec<(&'a str, &'a str)>,
    quality: f32,
}

impl Range<'_> {
    fn parameter(&self, name: &str) -> &str {
        self.parameters.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or("", |(_, value)| value)
    }
}

fn ranges(header: &str) -> Vec<Range<'_>> {
    let mut list: Vec<Range<'_>> = header
        .split(',')
        .filter_map(|part| {
            let mut pieces = part.split(';').map(str::trim);
            let media = pieces.next().filter(|m| !m.is_empty())?.to_ascii_lowercase();
            let parameters: Vec<_> = pieces
                .filter_map(|piece| piece.split_once('='))
                .map(|(key, value)| (key.trim(), value.trim().trim_matches('"')))
                .collect();
            let quality = parameters.iter().find(|(key, _)| *key == "q").map_or(1.0, |(_, q)| q.parse().unwrap_or(0.0));
            Some(Range { media, parameters, quality })
        })
        .collect();
    // What is named goes before wildcards. Stable: equal ones stay in the
    // client's order.
    let vagueness = |range: &Range<'_>| range.media.matches('*').count();
    list.sort_by(|a, b| b.quality.total_cmp(&a.quality).then_with(|| vagueness(a).cmp(&vagueness(b))));
    list
}

/// The forms a request may be answered in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Offer {
    /// An object, a table of it, its metadata, in any form.
    Objects,
    /// As `Objects`, but the objects themselves have no protobuf form.
    Custom,
    /// As `Objects`, of a list.
    List,
    /// As `List`, of what has no protobuf form.
    CustomList,
    /// As `Objects`, in a stream, of which YAML has none.
    Watch,
    /// As `Watch`, of what has no protobuf form.
    CustomWatch,
    /// As `Objects`, of an answer that has no rows for a table.
    Review,
    /// Documents in any form, no other shapes.
    Documents,
    /// As `Documents`, of `/apis` and `/apis/GROUP`, whose errors have no details.
    Groups,
    /// As `Documents`, of what has no protobuf form.
    OpenApi,
    /// JSON, whatever else the client would like: settled before.
    Any,
}

impl Offer {
    /// The forms of objects of a kind.
    pub(super) fn of(row: &Resource, watch: bool) -> Self {
        match (protobuf::covers(row), watch) {
            (true, false) => Self::Objects,
            (false, false) => Self::Custom,
            (true, true) => Self::Watch,
            (false, true) => Self::CustomWatch,
        }
    }

    /// The same for a list of them. A watch shows one after the other.
    pub(super) fn of_list(self) -> Self {
        match self {
            Self::Objects => Self::List,
            Self::Custom => Self::CustomList,
            other => other,
        }
    }

    fn is_watch(self) -> bool {
        matches!(self, Self::Watch | Self::CustomWatch)
    }

    fn is_list(self) -> bool {
        matches!(self, Self::List | Self::CustomList)
    }

    fn has_protobuf(self) -> bool {
        !matches!(self, Self::Custom | Self::CustomList | Self::CustomWatch | Self::OpenApi | Self::Any)
    }
}

/// 406 in upstream's words. The forms of streams are told to who takes one that
/// no stream has. Protobuf is listed for custom resources too: their metadata
/// has that form.
fn not_acceptable(ranges: &[Range<'_>], offer: Offer) -> StatusError {
    let types = match offer {
        Offer::OpenApi => OPENAPI_TYPES,
        _ if offer.is_watch() && choose(ranges, Offer::Objects).is_some() => WATCH_TYPES,
        _ => BODY_TYPES,
    };
    let error =
        StatusError::new(Reason::NotAcceptable, format!("only the following media types are accepted: {types}"));
    let is_known = |range: &Range<'_>| range.media == "*/*" || BODY_TYPES.split(", ").any(|known| known == range.media);
    let is_routed = offer.has_protobuf() && offer != Offer::Groups;
    if is_routed && !ranges.iter().any(is_known) { with_empty_details(error) } else { error }
}

/// Upstream's router refuses unknown media types for built-in resources, and its errors have `details: {}`.
pub(super) fn with_empty_details(error: StatusError) -> StatusError {
    let mut status = error.to_value();
    status["details"] = serde_json::json!({});
    StatusError { made_elsewhere: Some(Box::new(status)), ..error }
}

/// Whether it is plain at first sight that the answer is JSON.
pub(super) fn takes_json(headers: &HeaderMap) -> bool {
    headers.get(ACCEPT).is_none_or(|value| is_among(value, JSON_HEADERS))
}

fn is_among(value: &HeaderValue, usual: &[&str]) -> bool {
    usual.iter().any(|usual| usual.as_bytes() == value.as_bytes())
}

/// As [`choose`], from the header. The usual ones are not parsed.
fn negotiate(accept: Option<&HeaderValue>, offer: Offer) -> Result<(Format, Shape, bool), StatusError> {
    let plain = |format: Format| Ok((format, Shape::Own, false));
    let Some(value) = accept.filter(|value| offer != Offer::Any && !is_among(value, JSON_HEADERS)) else {
        return plain(Format::Json);
    };
    if is_among(value, PROTOBUF_HEADERS) {
        return plain(if offer.has_protobuf() { Format::Protobuf } else { Format::Json });
    }
    let header = value.to_str().unwrap_or_default();
    if header.trim().is_empty() {
        return plain(Format::Json);
    }
    let ranges = ranges(header);
    choose(&ranges, offer).ok_or_else(|| not_acceptable(&ranges, offer))
}

/// Chooses the form of the answer.
pub(super) fn accepted(headers: &HeaderMap, query: &Query, offer: Offer) -> Result<Accepted, StatusError> {
    let (format, shape, indented) = negotiate(headers.get(ACCEPT), offer)?;
    let pretty = wants_pretty(headers, query).unwrap_or(indented);
    let gzip = headers.get(ACCEPT_ENCODING).and_then(|v| v.to_str().ok()).is_some_and(|encodings| {
        encodings == "gzip"
            || ranges(encodings).iter().any(|r| r.quality > 0.0 && (r.media == "gzip" || r.media == "*"))
    });
    Ok(Accepted { format, shape, pretty, gzip })
}

/// Whether answers are to be indented, if the query or the sort of client says.
fn wants_pretty(headers: &HeaderMap, query: &Query) -> Option<bool> {
    let is_for_people = |agent: &HeaderValue| {
        let begins = |prefix: &str| agent.as_bytes().starts_with(prefix.as_bytes());
        ["curl", "Wget", "Mozilla/5.0"].into_iter().any(begins) && agent.to_str().is_ok()
    };
    match query.text("pretty") {
        "" => headers.get(USER_AGENT).is_some_and(is_for_people).then_some(true),
        asked => Some(matches!(asked, "1" | "t" | "T" | "true" | "True" | "TRUE")),
    }
}

/// The format and version of the aggregated discovery document that the client would
/// rather have than the separate ones, if any.
pub(super) fn accepts_aggregated(headers: &HeaderMap) -> Option<(Format, &'static str)> {
    let header = headers.get(ACCEPT)?.to_str().ok()?;
    ranges(header).iter().filter(|r| r.quality > 0.0).find_map(|range| {
        let format = [Format::Json, Format::Yaml].into_iter().find(|format| format.content_type() == range.media)?;
        match (range.parameter("as"), range.parameter("g"), range.parameter("v")) {
            ("", ..) if format == Format::Json => Some(None),
            ("APIGroupDiscoveryList", "apidiscovery.k8s.io", "v2") => Some(Some((format, "v2"))),
            ("APIGroupDiscoveryList", "apidiscovery.k8s.io", "v2beta1") => Some(Some((format, "v2beta1"))),
            _ => None,
        }
    })?
}

/// Whether the client would rather have the OpenAPI v2 document in protobuf
/// than as JSON or YAML.
pub(super) fn accepts_gnostic(headers: &HeaderMap) -> bool {
    let header = headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    ranges(header)
        .iter()
        .filter(|r| r.quality > 0.0)
        .find_map(|r| {
            let gnostic = GNOSTIC_TYPES.contains(&r.media.as_str());
            let other = matches!(serve(r, Offer::Documents), Some((Format::Json | Format::Yaml, _)));
            (gnostic || other).then_some(gnostic)
        })
        .unwrap_or(false)
}

/// In which format and version the client wants a page for people as an object
/// of a kind; `None` for text.
///
/// # Errors
/// 406 when it takes neither: no object comes to who does not name the kind.
pub(super) fn page_form(headers: &HeaderMap, kind: &str) -> Result<Option<(Format, &'static str)>, StatusError> {
    let header = headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if header.trim().is_empty() {
        return Ok(None);
    }
    let form = |range: &Range<'_>| {
        let asked = ["g", "as", "v"].map(|name| range.parameter(name));
        let format = match range.media.as_str() {
            "text/plain" | "text/*" | "*/*" => return (asked == [""; 3]).then_some(None),
            "application/json" => Format::Json,
            "application/yaml" => Format::Yaml,
            _ => return None,
        };
        let version = PAGE_VERSIONS.into_iter().find(|version| asked == [PAGE_GROUP, kind, *version])?;
        Some(Some((format, version)))
    };
    ranges(header).iter().filter(|range| range.quality > 0.0).find_map(form).ok_or_else(|| {
        let types = "application/json, application/yaml, text/plain";
        StatusError::new(Reason::NotAcceptable, format!("only the following media types are accepted: {types}"))
    })
}

/// The first form that can be served, and whether it is to be indented. As upstream, `q=0` only ranks last.
fn choose(ranges: &[Range<'_>], offer: Offer) -> Option<(Format, Shape, bool)> {
    ranges.iter().find_map(|range| {
        let (format, shape) = serve(range, offer)?;
        Some((format, shape, range.parameter("pretty") == "1"))
    })
}

/// What a request says about the form of an error, which every client is told,
/// whatever it accepts. Every request keeps one, so it is cheap to make.
pub(super) struct ErrorForm {
    accept: Option<HeaderValue>,
    pretty: Option<bool>,
}

impl ErrorForm {
    pub(super) fn of(headers: &HeaderMap, uri: &Uri) -> Self {
        let query = uri.query().filter(|text| text.contains("pretty")).and_then(|_| Query::of(uri).ok());
        Self { accept: headers.get(ACCEPT).cloned(), pretty: wants_pretty(headers, &query.unwrap_or_default()) }
    }

    /// The format, and whether it is indented. An error has no other shapes.
    pub(super) fn choose(&self) -> (Format, bool) {
        let (format, _, indented) =
            negotiate(self.accept.as_ref(), Offer::Documents).unwrap_or((Format::Json, Shape::Own, false));
        (format, self.pretty.unwrap_or(indented))
    }
}

fn serve(range: &Range<'_>, offer: Offer) -> Option<(Format, Shape)> {
    let format = match range.media.as_str() {
        "application/json" | "application/*" | "*/*" => Format::Json,
        "application/yaml" if !offer.is_watch() => Format::Yaml,
        protobuf::MEDIA_TYPE => Format::Protobuf,
        _ => return None,
    };
    let group = range.parameter("g");
    let version = range.parameter("v");
    let known = group == "meta.k8s.io" && matches!(version, "v1" | "v1beta1");
    let shape = match range.parameter("as") {
        "" if !offer.has_protobuf() && format == Format::Protobuf => return None,
        // Another shape, but which?
        "" if !group.is_empty() || !version.is_empty() => return None,
        "" => Shape::Own,
        _ if matches!(offer, Offer::Documents | Offer::Groups | Offer::OpenApi) => return None,
        // Tables have no protobuf form.
        "Table" if known && format != Format::Protobuf && offer != Offer::Review => Shape::Table(version.to_owned()),
        "PartialObjectMetadata" if known && !offer.is_list() => Shape::Metadata(version.to_owned()),
        "PartialObjectMetadataList" if known && offer.is_list() => Shape::Metadata(version.to_owned()),
        _ => return None,
    };
    // Upstream ignores it on requests that are no watches.
    matches!(range.parameter("stream"), "" | "watch").then_some((format, shape))
}

/// The form of a request body.
pub(super) fn body_format(headers: &HeaderMap) -> Result<BodyFormat, StatusError> {
    match media_type(headers).as_str() {
        "" | "application/json" => Ok(BodyFormat::Json),
        "application/yaml" => Ok(BodyFormat::Yaml),
        protobuf::MEDIA_TYPE => Ok(BodyFormat::Protobuf),
        _ => Err(unsupported(BODY_TYPES)),
    }
}

/// The media type of a body, lower-case and without parameters.
pub(super) fn media_type(headers: &HeaderMap) -> String {
    let header = headers.get(CONTENT_TYPE).map(|value| value.to_str().unwrap_or("?")).unwrap_or_default();
    header.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

/// 415 in upstream's words.
pub(super) fn unsupported(accepted: &str) -> StatusError {
    StatusError::new(
        Reason::UnsupportedMediaType,
        format!("the body of the request was in an unknown format - accepted media types include: {accepted}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(accept: &str, offer: Offer) -> Result<(Format, Shape), u16> {
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT, accept.parse().expect("a header"));
        accepted(&headers, &Query::default(), offer).map(|a| (a.format, a.shape)).map_err(|e| e.code())
    }

    #[test]
    fn clients_get_what_they_prefer_of_what_there_is() {
        let table = Shape::Table("v1".to_owned());
        let kubectl = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json";
        let client_go = "application/vnd.kubernetes.protobuf,application/json";
        let metadata = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";
        let only_metadata = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";
        for (accept, offer, expected) in [
            ("*/*", Offer::Objects, Ok((Format::Json, Shape::Own))),
            ("application/yaml", Offer::Objects, Ok((Format::Yaml, Shape::Own))),
            ("application/json;q=0.5, application/yaml", Offer::Objects, Ok((Format::Yaml, Shape::Own))),
            ("*/*, application/yaml", Offer::Objects, Ok((Format::Yaml, Shape::Own))),
            ("application/json;q=x, application/yaml", Offer::Objects, Ok((Format::Yaml, Shape::Own))),
            (kubectl, Offer::Objects, Ok((Format::Json, table.clone()))),
            (kubectl, Offer::Watch, Ok((Format::Json, table))),
            (client_go, Offer::Objects, Ok((Format::Protobuf, Shape::Own))),
            (client_go, Offer::Watch, Ok((Format::Protobuf, Shape::Own))),
            (client_go, Offer::CustomWatch, Ok((Format::Json, Shape::Own))),
            (client_go, Offer::Any, Ok((Format::Json, Shape::Own))),
            ("application/json,application/vnd.kubernetes.protobuf", Offer::Objects, Ok((Format::Json, Shape::Own))),
            ("application/vnd.kubernetes.protobuf", Offer::OpenApi, Err(406)),
            (metadata, Offer::List, Ok((Format::Protobuf, Shape::Metadata("v1".to_owned())))),
            (metadata, Offer::Objects, Ok((Format::Json, Shape::Own))),
            (only_metadata, Offer::CustomList, Err(406)),
            ("application/json;stream=watch", Offer::Watch, Ok((Format::Json, Shape::Own))),
            ("application/json;stream=watch", Offer::Objects, Ok((Format::Json, Shape::Own))),
            ("application/vnd.kubernetes.protobuf", Offer::Objects, Ok((Format::Protobuf, Shape::Own))),
            ("application/vnd.kubernetes.protobuf;stream=watch", Offer::Watch, Ok((Format::Protobuf, Shape::Own))),
            (
                "application/json;q=0.9,application/vnd.kubernetes.protobuf",
                Offer::Watch,
                Ok((Format::Protobuf, Shape::Own)),
            ),
            ("application/vnd.kubernetes.protobuf", Offer::Custom, Err(406)),
            ("application/vnd.kubernetes.protobuf", Offer::CustomWatch, Err(406)),
            (only_metadata, Offer::Custom, Ok((Format::Protobuf, Shape::Metadata("v1".to_owned())))),
            ("application/vnd.kubernetes.protobuf;as=Table;v=v1;g=meta.k8s.io", Offer::Objects, Err(406)),
            ("application/json;as=Table;v=v1;g=meta.k8s.io", Offer::Review, Err(406)),
            ("application/cbor", Offer::Objects, Err(406)),
            ("application/cbor, application/json", Offer::Objects, Ok((Format::Json, Shape::Own))),
            ("application/json;as=Table;v=v9;g=meta.k8s.io", Offer::Objects, Err(406)),
            ("application/json;v=v1;g=meta.k8s.io", Offer::Objects, Err(406)),
            ("text/html", Offer::Objects, Err(406)),
            ("application/yaml", Offer::Watch, Err(406)),
            ("application/json;q=0", Offer::Objects, Ok((Format::Json, Shape::Own))),
        ] {
            assert_eq!(ask(accept, offer), expected, "{accept}");
        }
    }

    #[test]
    fn openapi_v2_is_json_unless_protobuf_is_preferred() {
        let old = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";
        for (accept, expected) in [
            (old.to_owned(), true),
            (GNOSTIC_TYPE.to_owned(), true),
            (format!("{old}, application/json"), true),
            (format!("application/json, {old}"), false),
            (format!("{old};q=0.5, application/json"), false),
            (format!("{old};q=0"), false),
            (format!("text/html, {old}"), true),
            ("*/*".to_owned(), false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(ACCEPT, accept.parse().expect("a header"));
            assert_eq!(accepts_gnostic(&headers), expected, "{accept}");
        }
        assert!(!accepts_gnostic(&HeaderMap::new()));
    }

    #[test]
    fn bodies_of_three_forms_are_understood() {
        let mut headers = HeaderMap::new();
        assert_eq!(body_format(&headers), Ok(BodyFormat::Json));
        for (media, expected) in [
            ("Application/YAML; charset=utf-8", BodyFormat::Yaml),
            ("application/json", BodyFormat::Json),
            ("application/vnd.kubernetes.protobuf", BodyFormat::Protobuf),
        ] {
            headers.insert(CONTENT_TYPE, media.parse().expect("a header"));
            assert_eq!(body_format(&headers), Ok(expected));
        }
        headers.insert(CONTENT_TYPE, "application/cbor".parse().expect("a header"));
        let error = body_format(&headers).expect_err("CBOR");
        assert_eq!(error.code(), 415);
        assert!(error.message.contains("application/json, application/yaml"), "{}", error.message);
    }

    #[test]
    fn usual_headers_get_the_same_form_as_if_they_were_parsed() {
        use Offer::{Custom, CustomList, CustomWatch, Documents, List, Objects, OpenApi, Review, Watch};
        for header in JSON_HEADERS.iter().chain(PROTOBUF_HEADERS) {
            for offer in [Objects, Custom, List, CustomList, Watch, CustomWatch, Review, Documents, OpenApi] {
                let unparsed = negotiate(Some(&HeaderValue::from_static(header)), offer).ok();
                assert_eq!(unparsed, choose(&ranges(header), offer), "{header} {offer:?}");
            }
        }
    }
}

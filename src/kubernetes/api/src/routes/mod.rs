//! How a route below `/barque/v1` is declared, and how its request is encoded and decoded. No I/O.
//!
//! The table of routes is `barque_admin::routes`. Only [`releases`] is declared here, because the API
//! server serves those routes itself.

pub mod releases;

pub use barque_model::StatusError;
pub use bytes::Bytes;
pub use http::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Who may use a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right {
    /// Needs no authentication.
    Anyone,
    /// Needs no authentication, but a join token in the body, which the handler redeems.
    JoinToken,
    /// Any authenticated user or node.
    Authenticated,
    /// As `Authenticated`. The API server then authorizes each object that the request touches.
    PerObject,
    /// RBAC on the non-resource URL.
    Url,
    /// As `Url`, and `cluster-admin`. The text completes the refusal "user … cannot".
    ClusterAdmin(&'static str),
    /// As `Url`, and the certificate of a current master that is no witness.
    Master,
}

/// When a client may send a request again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// After any temporary failure: repeating it does no harm.
    Always,
    /// As `Always`, under an `Idempotency-Key`.
    WithKey,
    /// Only if it certainly was not executed.
    IfNotExecuted,
}

/// Names and values of parameters, not escaped.
pub type Pairs = Vec<(String, String)>;
/// A body's content type and bytes.
pub type Payload = (&'static str, Bytes);

/// A route without its types.
#[derive(Debug, PartialEq, Eq)]
pub struct Spec {
    /// A `GET` route also serves `HEAD`.
    pub method: Method,
    /// The path, in which `{name}` matches any segment.
    pub path: &'static str,
    /// A query parameter that selects this route instead of another with the same method and path.
    pub selector: Option<&'static str>,
    /// The status code of a success.
    pub status: u16,
    /// Who may use it.
    pub right: Right,
    /// When it may be sent again.
    pub retry: Retry,
}

impl Spec {
    /// The path parameters, if the segments after `/barque` match.
    pub fn captures(&self, segments: &[String]) -> Option<Pairs> {
        let (mut captured, mut segments) = (Pairs::new(), segments.iter());
        for part in self.path.split('/').skip(2) {
            let segment = segments.next()?;
            if part.starts_with('{') {
                captured.push((part.trim_matches(['{', '}']).to_owned(), segment.clone()));
            } else if part != segment.as_str() {
                return None;
            }
        }
        segments.next().is_none().then_some(captured)
    }

    /// Whether it serves a request to its path.
    pub fn accepts(&self, method: &Method, query: &[(String, String)]) -> bool {
        (self.method == *method || (self.method == Method::GET && *method == Method::HEAD))
            && self.selector.is_none_or(|name| !first(query, name).unwrap_or_default().is_empty())
    }
}

/// The request of a route that [`routes!`] declares.
pub trait Route: Sized + Send + 'static {
    /// The body of a success.
    type Response;
    /// The rest of the declaration.
    const SPEC: &'static Spec;

    /// For the client.
    fn encode(&self) -> Encoded;
    /// For the server. The path's parameters come before the query's.
    fn decode(parameters: &[(String, String)], body: &Bytes) -> Result<Self, StatusError>;
}

/// Declares routes, each as a struct that implements [`Route`], and lists them in `ALL`.
///
/// A field that the path names is a path parameter; any other is a query parameter, in camel case.
#[macro_export]
macro_rules! routes {
    ($(
        $(#[$doc:meta])*
        $name:ident { $($field:ident: $kind:ty),* } $(body: $body:ty)? =
            $method:ident $path:literal $(if $selector:literal)? => $status:literal $response:ty,
            $right:ident $(($action:literal))?, $retry:ident;
    )*) => {
        /// The routes of this module.
        pub const ALL: &[&$crate::routes::Spec] = &[$(<$name as $crate::routes::Route>::SPEC),*];
        $(
            $(#[$doc])*
            pub struct $name {
                $(#[doc = "A parameter."] pub $field: $kind,)*
                $(#[doc = "The request's body."] pub body: $body,)?
            }

            impl $crate::routes::Route for $name {
                type Response = $response;
                const SPEC: &'static $crate::routes::Spec = &$crate::routes::Spec {
                    method: $crate::routes::Method::$method,
                    path: concat!("/barque/v1", $path),
                    selector: [$(Some($selector),)? None][0],
                    status: $status,
                    right: $crate::routes::Right::$right $(($action))?,
                    retry: $crate::routes::Retry::$retry,
                };

                fn encode(&self) -> $crate::routes::Encoded {
                    $crate::routes::Encoded::new(Self::SPEC)
                        $(.parameter(stringify!($field), &self.$field))*
                        $(.with_body::<$body>(&self.body))?
                }

                #[allow(unused_variables)]
                fn decode(pairs: &[(String, String)], bytes: &$crate::routes::Bytes) -> Result<Self, $crate::routes::StatusError> {
                    Ok(Self {
                        $($field: $crate::routes::Parameter::decode(&$crate::routes::camel_case(stringify!($field)), pairs)?,)*
                        $(body: <$body as $crate::routes::Body>::decode(bytes)?,)?
                    })
                }
            }
        )*
    };
}

/// A request as it is sent.
pub struct Encoded {
    /// The path and the query.
    pub target: String,
    /// The body.
    pub body: Option<Payload>,
}

/// For [`routes!`].
#[doc(hidden)]
impl Encoded {
    pub fn new(spec: &Spec) -> Self {
        Self { target: spec.path.to_owned(), body: None }
    }

    pub fn parameter(mut self, field: &str, value: &impl Parameter) -> Self {
        for (name, text) in value.encode(camel_case(field)) {
            let (placeholder, text) = (format!("{{{name}}}"), escape(&text));
            self.target = if self.target.contains(&placeholder) {
                self.target.replace(&placeholder, &text)
            } else {
                format!("{}{}{name}={text}", self.target, if self.target.contains('?') { '&' } else { '?' })
            };
        }
        self
    }

    pub fn with_body<B: Body>(self, body: &B) -> Self {
        Self { body: Some(body.encode()), ..self }
    }
}

#[doc(hidden)]
pub fn camel_case(field: &str) -> String {
    match field.split_once('_') {
        Some((head, tail)) => format!("{head}{}{}", tail[..1].to_uppercase(), camel_case(&tail[1..])),
        None => field.to_owned(),
    }
}

/// A text as one segment of a path, or as a value in a query.
pub fn escape(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(text, RESERVED).to_string()
}

fn first<'a>(pairs: &'a [(String, String)], name: &str) -> Option<&'a str> {
    pairs.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
}

/// The type of a parameter. One that is absent is empty, false, zero or `None`.
pub trait Parameter: Serialize + Sized {
    /// Reads it from all parameters of a request.
    fn decode(name: &str, pairs: &[(String, String)]) -> Result<Self, StatusError>;

    /// What is sent for it.
    fn encode(&self, name: String) -> Pairs {
        match json!(self) {
            Value::Null => Pairs::new(),
            Value::String(text) => vec![(name, text)],
            other => vec![(name, other.to_string())],
        }
    }
}

impl Parameter for String {
    fn decode(name: &str, pairs: &[(String, String)]) -> Result<Self, StatusError> {
        Ok(first(pairs, name).unwrap_or_default().to_owned())
    }
}

impl Parameter for bool {
    fn decode(name: &str, pairs: &[(String, String)]) -> Result<Self, StatusError> {
        match first(pairs, name) {
            None | Some("false" | "0") => Ok(false),
            Some("" | "true" | "1") => Ok(true),
            Some(other) => Err(StatusError::bad_request(format!("{name}={other:?} is neither true nor false"))),
        }
    }
}

impl Parameter for u64 {
    fn decode(name: &str, pairs: &[(String, String)]) -> Result<Self, StatusError> {
        let text = first(pairs, name).filter(|text| !text.is_empty()).unwrap_or("0");
        text.parse().map_err(|_| StatusError::bad_request(format!("{name}={text:?} is not a number")))
    }
}

impl<T: Parameter> Parameter for Option<T> {
    fn decode(name: &str, pairs: &[(String, String)]) -> Result<Self, StatusError> {
        first(pairs, name).filter(|text| !text.is_empty()).map(|_| T::decode(name, pairs)).transpose()
    }
}

/// All parameters, for a handler that has a parser of its own.
impl Parameter for Pairs {
    fn decode(_: &str, pairs: &[(String, String)]) -> Result<Self, StatusError> {
        Ok(pairs.to_vec())
    }

    fn encode(&self, _: String) -> Pairs {
        self.clone()
    }
}

/// The type of a request's body.
pub trait Body: Sized {
    /// For the client.
    fn encode(&self) -> Payload;
    /// For the server.
    fn decode(bytes: &Bytes) -> Result<Self, StatusError>;
}

/// JSON. No body at all counts as an empty object.
impl<T: Serialize + DeserializeOwned> Body for T {
    fn encode(&self) -> Payload {
        ("application/json", Bytes::from(json!(self).to_string()))
    }

    fn decode(bytes: &Bytes) -> Result<Self, StatusError> {
        let json: &[u8] = if bytes.is_empty() { b"{}" } else { bytes };
        barque_model::json::from_untrusted(json).map_err(invalid_body)
    }
}

/// The `reason` of a 400's cause if the request has a field or a parameter that this master does not know.
pub const CAUSE_UNKNOWN_INPUT: &str = "UnknownInput";

/// The refusal of a body that does not have its declared type.
pub fn invalid_body(error: serde_json::Error) -> StatusError {
    let why = error.to_string();
    let refusal = StatusError::bad_request(format!("the body is not valid: {why}"));
    // serde tells this failure from others only in its text.
    if why.starts_with("unknown field") { refusal.with_cause(CAUSE_UNKNOWN_INPUT, &why) } else { refusal }
}

/// A body that is not JSON. As the type of a response, it is text or a stream.
pub struct Raw(pub Bytes);

impl Body for Raw {
    fn encode(&self) -> Payload {
        ("application/octet-stream", self.0.clone())
    }

    fn decode(bytes: &Bytes) -> Result<Self, StatusError> {
        Ok(Self(bytes.clone()))
    }
}

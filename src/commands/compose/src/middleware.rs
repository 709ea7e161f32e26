//! The middlewares in Traefik labels as Middleware objects. A router gets all of its middlewares, or is refused.
//!
//! Only those are converted that do the same in the cluster's Traefik. It runs in another namespace, and
//! may see a node's address in place of the client's.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::Error;
use crate::node::Node;
use crate::project::{Project, object_name, secret};
use crate::traefik::{self, Router};

/// Middlewares of one router, with the members of its chains. It also ends a chain that contains itself.
const MAX_MIDDLEWARES: usize = 64;
/// Options of `headers` that Traefik 3 has dropped. They only redirect requests that came without TLS.
const HTTPS_REDIRECT: [&str; 3] = ["sslredirect", "sslhost", "ssltemporaryredirect"];

#[derive(Clone, Copy)]
enum Type {
    Text,
    Flag,
    Number,
    /// Separated by commas.
    List,
    /// A label for each key.
    Map,
}

type Fields = &'static [(&'static str, Type)];

const LOGIN: Fields =
    &[("users", Type::List), ("realm", Type::Text), ("removeHeader", Type::Flag), ("headerField", Type::Text)];
const HEADERS: Fields = &[
    ("accessControlAllowCredentials", Type::Flag),
    ("accessControlAllowHeaders", Type::List),
    ("accessControlAllowMethods", Type::List),
    ("accessControlAllowOriginList", Type::List),
    ("accessControlAllowOriginListRegex", Type::List),
    ("accessControlExposeHeaders", Type::List),
    ("accessControlMaxAge", Type::Number),
    ("addVaryHeader", Type::Flag),
    ("allowedHosts", Type::List),
    ("browserXssFilter", Type::Flag),
    ("contentSecurityPolicy", Type::Text),
    ("contentSecurityPolicyReportOnly", Type::Text),
    ("contentTypeNosniff", Type::Flag),
    ("customBrowserXSSValue", Type::Text),
    ("customFrameOptionsValue", Type::Text),
    ("customRequestHeaders", Type::Map),
    ("customResponseHeaders", Type::Map),
    ("forceSTSHeader", Type::Flag),
    ("frameDeny", Type::Flag),
    ("hostsProxyHeaders", Type::List),
    ("permissionsPolicy", Type::Text),
    ("referrerPolicy", Type::Text),
    ("sslProxyHeaders", Type::Map),
    ("stsIncludeSubdomains", Type::Flag),
    ("stsPreload", Type::Flag),
    ("stsSeconds", Type::Number),
];
const BUFFERING: Fields = &[
    ("maxRequestBodyBytes", Type::Number),
    ("maxResponseBodyBytes", Type::Number),
    ("memRequestBodyBytes", Type::Number),
    ("memResponseBodyBytes", Type::Number),
    ("retryExpression", Type::Text),
];
const COMPRESS: Fields = &[
    ("defaultEncoding", Type::Text),
    ("encodings", Type::List),
    ("excludedContentTypes", Type::List),
    ("includedContentTypes", Type::List),
    ("minResponseBodyBytes", Type::Number),
];
/// As a Middleware spells them. Labels ignore the case.
const KINDS: [(&str, Fields); 13] = [
    ("addPrefix", &[("prefix", Type::Text)]),
    ("basicAuth", LOGIN),
    ("buffering", BUFFERING),
    ("chain", &[("middlewares", Type::List)]),
    ("compress", COMPRESS),
    ("digestAuth", LOGIN),
    ("headers", HEADERS),
    ("redirectRegex", &[("regex", Type::Text), ("replacement", Type::Text), ("permanent", Type::Flag)]),
    ("redirectScheme", &[("scheme", Type::Text), ("port", Type::Text), ("permanent", Type::Flag)]),
    ("replacePath", &[("path", Type::Text)]),
    ("replacePathRegex", &[("regex", Type::Text), ("replacement", Type::Text)]),
    ("stripPrefix", &[("prefixes", Type::List), ("forceSlash", Type::Flag)]),
    ("stripPrefixRegex", &[("regex", Type::List)]),
];

/// Why a middleware does not carry over. It holds no label's value, which may be a password's hash.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error("is not defined in this project's labels")]
    Undefined,
    #[error("has conflicting definitions")]
    Conflict,
    #[error("needs the client's address, which the cluster's Traefik may not see")]
    ClientAddress,
    #[error("has {0}, which Barque does not convert")]
    Unknown(String),
    #[error("has an invalid {0}")]
    Invalid(String),
    #[error("redirects with an option that Traefik 3 has dropped (use redirectScheme)")]
    Redirect,
    #[error("would not cover paths such as {0}x (end the PathPrefix with a slash)")]
    Prefix(String),
    #[error("exceeds the limit of {MAX_MIDDLEWARES} for a router")]
    TooMany,
}

/// The labels of one middleware, each with the rest of its lowercase key: `headers.stsseconds`.
type Definition<'a> = Vec<(String, Node<'a>)>;

/// As in Traefik, a router can use those of any service.
fn definitions<'a>(project: &Project<'a>) -> Result<BTreeMap<String, Definition<'a>>, Error> {
    let mut all = BTreeMap::<String, Definition<'a>>::new();
    for (_, service) in project.root.get("services").entries()? {
        if !project.has_active_profile(&service)? {
            continue;
        }
        for (key, label) in traefik::labels(&service)? {
            if let Some((name, rest)) = key.strip_prefix(traefik::MIDDLEWARES).and_then(|key| key.split_once('.')) {
                all.entry(name.to_owned()).or_default().push((rest.to_owned(), label));
            }
        }
    }
    Ok(all)
}

/// Adds the Middlewares of a router, and returns the references to them in their order.
pub fn convert(project: &mut Project<'_>, router: &Router<'_>) -> Result<Vec<String>, Error> {
    let Some(label) = &router.middlewares else { return Ok(Vec::new()) };
    if label.is_waived() {
        label.refuse(traefik::UNGUARDED);
        return Ok(Vec::new());
    }
    let used = match resolve(&definitions(project)?, label.required()?, router) {
        Ok(used) => used,
        Err((name, obstacle)) => {
            label.refuse(format!("the middleware {name:?} {obstacle}, so the route would have no middlewares"));
            return Ok(Vec::new());
        }
    };
    if !project.options.serves_middlewares {
        label.refuse(
            "the route would be open without this protection. To keep it, apply to a cluster that has \
             the ingress add-on and Traefik's CRDs (docs/applications/ingress.md#restrict-access)",
        );
        return Ok(Vec::new());
    }
    let mut references = Vec::new();
    for (name, kind, mut options) in used {
        project.middlewares.insert(name.clone());
        if kind == "chain" {
            continue;
        }
        if let Some(Value::Array(users)) = options.remove("users") {
            let lines = users.iter().filter_map(Value::as_str).collect::<Vec<_>>().join("\n");
            let users = project.add(label, &format!("{name}-users"), secret([("users", lines.as_bytes())]))?;
            options.insert("secret".to_owned(), json!(users));
        }
        let object = json!({"apiVersion": "traefik.io/v1alpha1", "kind": "Middleware", "spec": {kind: options}});
        project.add(label, &name, object)?;
        let id = barque_api::traefik::id(&project.namespace, &object_name(&name));
        references.push(format!("{id}@kubernetescrd"));
    }
    Ok(references)
}

/// Reports the definitions that no converted router uses.
pub fn report_unused(project: &Project<'_>) -> Result<(), Error> {
    for (name, definition) in definitions(project)? {
        for (key, label) in definition {
            if !project.middlewares.contains(&name) {
                label.skip("no Ingress uses this middleware");
            } else if key.strip_prefix("headers.").is_some_and(|option| HTTPS_REDIRECT.contains(&option)) {
                label.skip("Traefik 3 has dropped this option, and the route takes only HTTPS");
            }
        }
    }
    Ok(())
}

/// A middleware's name, kind and options.
type Middleware = (String, &'static str, Map<String, Value>);

/// The middlewares of a list, each chain followed by its members. An error names the middleware.
fn resolve(
    definitions: &BTreeMap<String, Definition<'_>>,
    list: &str,
    router: &Router<'_>,
) -> Result<Vec<Middleware>, (String, Obstacle)> {
    let mut pending: Vec<String> = items(list).rev().map(str::to_ascii_lowercase).collect();
    let mut found = Vec::new();
    while let Some(reference) = pending.pop() {
        let name = reference.trim_end_matches("@docker").trim_end_matches("@swarm").to_owned();
        let parsed = match definitions.get(&name) {
            _ if found.len() == MAX_MIDDLEWARES => Err(Obstacle::TooMany),
            Some(definition) => parse(definition, router),
            None => Err(Obstacle::Undefined),
        };
        let (kind, options) = parsed.map_err(|obstacle| (name.clone(), obstacle))?;
        let members = options.get("middlewares").and_then(Value::as_array).into_iter().flatten();
        pending.extend(members.filter_map(Value::as_str).rev().map(str::to_ascii_lowercase));
        found.push((name, kind, options));
    }
    Ok(found)
}

fn items(list: &str) -> impl DoubleEndedIterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// The kind and options of a middleware, for this router.
fn parse(labels: &[(String, Node<'_>)], router: &Router<'_>) -> Result<(&'static str, Map<String, Value>), Obstacle> {
    let (mut found, mut options) = (None, Map::new());
    for (key, label) in labels {
        let (named, option) = key.split_once('.').unwrap_or((key.as_str(), ""));
        if matches!(named, "ipallowlist" | "ipwhitelist" | "ratelimit" | "inflightreq") {
            return Err(Obstacle::ClientAddress);
        }
        let known = KINDS.into_iter().find(|(kind, _)| kind.eq_ignore_ascii_case(named));
        let (kind, fields) = known.ok_or_else(|| Obstacle::Unknown(named.to_owned()))?;
        let differs = |(other, twin): &(String, Node<'_>)| other == key && twin.value != label.value;
        if found.replace(kind).is_some_and(|other| other != kind) || labels.iter().any(differs) {
            return Err(Obstacle::Conflict);
        }
        if kind == "headers" && HTTPS_REDIRECT.contains(&option) {
            if !router.is_tls {
                return Err(Obstacle::Redirect);
            }
            continue;
        }
        if key == "compress" && label.flag() == Ok(Some(true)) {
            continue;
        }
        let (option, entry) = option.split_once('.').unwrap_or((option, ""));
        let known = fields.iter().find(|(field, _)| field.eq_ignore_ascii_case(option));
        let &(field, of_type) = known.ok_or_else(|| Obstacle::Unknown(key.clone()))?;
        let value = value(label, of_type).ok_or_else(|| Obstacle::Invalid(key.clone()))?;
        match (of_type, entry) {
            (Type::Map, "") => return Err(Obstacle::Invalid(key.clone())),
            (Type::Map, _) => options.entry(field).or_insert(Value::Null)[entry] = value,
            (_, "") => *options.entry(field).or_insert(Value::Null) = value,
            _ => return Err(Obstacle::Unknown(key.clone())),
        }
    }
    let kind = found.ok_or(Obstacle::Undefined)?;
    if matches!(kind, "basicAuth" | "digestAuth") {
        if !options.contains_key("users") {
            return Err(Obstacle::Invalid("list of users".to_owned()));
        }
        // An Ingress matches whole segments, so a wider route would serve `/admin.php` without the login of `/admin`.
        let mut paths = router.pairs.iter().filter_map(|pair| pair.path.as_ref());
        if let Some((path, _)) = paths.find(|(path, path_type)| *path_type == "Prefix" && !path.ends_with('/')) {
            return Err(Obstacle::Prefix(path.clone()));
        }
    }
    Ok((kind, options))
}

/// An empty text stays: as the value of a header, it removes that.
fn value(label: &Node<'_>, of_type: Type) -> Option<Value> {
    let text = label.text().ok()?.unwrap_or_default();
    match of_type {
        Type::Text | Type::Map => Some(json!(text)),
        Type::Flag => label.flag().ok()?.map(Value::from),
        Type::Number => text.parse::<i64>().ok().map(Value::from),
        Type::List => items(text).next().map(|_| json!(items(text).collect::<Vec<_>>())),
    }
}

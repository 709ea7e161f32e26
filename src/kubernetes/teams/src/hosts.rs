//! Which namespace owns a host name.
//!
//! 1. A namespace keeps what it already uses.
//! 2. One that lists names in [`ANNOTATION`] has those and no others. The more specific listing wins, and equal
//!    ones share.
//! 3. Any other gets a name that no namespace lists or uses, unless it is a wildcard or the cluster's own.
//! 4. A wildcard in use also owns the free names below it, unless it is marked as a fallback.

use std::collections::BTreeSet;
use std::sync::Arc;

use barque_api::validation::Fields as _;
use barque_api::{Object, names, traefik};
use barque_store::{Record, Snapshot};

use crate::stored::{INGRESSES, NAMESPACES, SERVICES, mentions};
use crate::{Reserved, limits};

/// Of a Namespace: its host names and wildcards, with commas.
pub const ANNOTATION: &str = "barque.dev/hosts";
/// Of an Ingress: asks for its certificates.
pub const ACME: &str = "barque.dev/acme";
/// Of a Service or an Ingress: names with commas, or `true` for the hosts of an Ingress's rules.
pub const PUBLISH: &str = "barque.dev/publish";
/// What a rule without a host routes. Listing it allows such rules, and owns nothing.
pub(crate) const ANY: &str = "*";
/// Traefik writes its value into the rule that selects the host.
const PATH_MATCHER: &str = "traefik.ingress.kubernetes.io/router.pathmatcher";
/// With the value 1, Traefik prefers every other rule. That marks an object's wildcards as fallbacks.
pub(crate) const PRIORITY: &str = "traefik.ingress.kubernetes.io/router.priority";

/// Why a name is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Another namespace lists or uses it. That one is not named, because the user may not see it.
    #[error("the host {0} belongs to another namespace; an administrator can list it in this one's {ANNOTATION}")]
    Foreign(String),
    /// The namespace's list lacks it, or it can be had only by a list.
    #[error("the host {0} is not one of this namespace's; an administrator can list it in the annotation {ANNOTATION}")]
    Unlisted(String),
    /// It would get other namespaces' requests.
    #[error("a default backend or a rule without a host takes the requests for any host; name a host")]
    NoHost,
    /// It would change the proxy's rule.
    #[error("a path may not contain ` or \", and {PATH_MATCHER} must be Path, PathPrefix or PathRegexp")]
    Path,
    /// See [`limits::HOSTS`].
    #[error("the namespace may have {most} {what}; an administrator can raise its annotation {}", limits::HOSTS.annotation)]
    TooMany {
        /// The limit.
        most: usize,
        /// What it counts.
        what: &'static str,
    },
    /// Another namespace uses a wildcard that covers it.
    #[error(
        "the host {0} belongs to another namespace; an administrator can list it in this one's {ANNOTATION}, \
         or make the wildcard that covers it a fallback with the annotation {PRIORITY}=1"
    )]
    BelowWildcard(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Purpose {
    Route,
    Certify,
    Publish,
}

/// What some objects do with names.
#[derive(Default)]
pub(crate) struct Usage {
    names: BTreeSet<(String, Purpose)>,
    /// The wildcards among them that are not fallbacks.
    wildcards: BTreeSet<String>,
    certificates: usize,
    published: usize,
}

fn normalized(name: &str) -> String {
    name.trim().trim_end_matches('.').to_ascii_lowercase()
}

/// The values of one of Traefik's annotations. It ignores the case of the name, so there can be several.
fn spellings<'a>(object: &'a Object, annotation: &str) -> Vec<&'a str> {
    let name = annotation.strip_prefix(traefik::PREFIX);
    traefik::annotations(object).filter(|(key, _)| Some(key.as_str()) == name).map(|(_, value)| value).collect()
}

pub(crate) fn is_fallback(object: &Object) -> bool {
    let priorities = spellings(object, PRIORITY);
    !priorities.is_empty() && priorities.into_iter().all(|it| it == "1")
}

impl Usage {
    /// Of an Ingress, an IngressRoute or a Service.
    pub(crate) fn of(object: &Object) -> Self {
        let (spec, mut usage) = (object.at("spec"), Self::default());
        let rules = || spec.list("rules").iter().map(|rule| rule.text("host"));
        let tls = || spec.list("tls").iter().flat_map(|entry| entry.texts("hosts"));
        let mut add = |purpose: Purpose, name: &str| usage.names.insert((normalized(name), purpose));
        for host in rules().chain(spec.given("defaultBackend").map(|_| "")).chain(tls()) {
            add(Purpose::Route, if host.is_empty() { ANY } else { host });
        }
        for host in spec.list("routes").iter().flat_map(|route| traefik::hosts(route.text("match"))) {
            add(Purpose::Route, &host);
        }
        for host in spec.at("tls").list("domains").iter().flat_map(|it| it.texts("sans").chain([it.text("main")])) {
            add(Purpose::Certify, host);
        }
        let publish = object.annotation(PUBLISH).filter(|value| *value != "false");
        let published: Vec<&str> = match publish {
            Some("true") => rules().collect(),
            listed => listed.into_iter().flat_map(|names| names.split(',')).collect(),
        };
        for name in published.into_iter().filter(|name| !name.trim().is_empty()) {
            add(Purpose::Publish, name);
        }
        if object.annotation(ACME).is_some() {
            usage.names.extend(tls().map(|host| (normalized(host), Purpose::Certify)));
            usage.certificates = spec.list("tls").len();
        }
        usage.published = usize::from(publish.is_some());
        if !is_fallback(object) {
            usage.wildcards =
                usage.hosts().into_iter().filter(|name| name.starts_with("*.")).map(str::to_owned).collect();
        }
        usage
    }

    fn add(&mut self, other: &Self) {
        self.names.extend(other.names.iter().cloned());
        self.wildcards.extend(other.wildcards.iter().cloned());
        self.certificates += other.certificates;
        self.published += other.published;
    }

    pub(crate) fn hosts(&self) -> BTreeSet<&str> {
        self.names.iter().map(|(name, _)| name.as_str()).collect()
    }

    fn has(&self, name: &str) -> bool {
        self.names.iter().any(|(used, _)| used == name)
    }

    fn counts(&self) -> [(usize, &'static str); 3] {
        [(self.hosts().len(), "host names"), (self.certificates, "certificates"), (self.published, "published objects")]
    }
}

/// The stored objects that use names.
pub(crate) fn users(snapshot: &Snapshot) -> impl Iterator<Item = &Arc<Record>> {
    let ingresses = snapshot.list(INGRESSES, None).filter(|record| !is_guard(record));
    ingresses.chain(snapshot.list(SERVICES, None).filter(|record| mentions(record, PUBLISH)))
}

/// A guard only repeats the hosts of another object.
fn is_guard(record: &Record) -> bool {
    &*record.key().object.namespace == traefik::NAMESPACE && traefik::is_guard(record.object())
}

/// Whether a name, or all names of a wildcard, are among those of a pattern. A wildcard has any depth, as in DNS.
pub(crate) fn covers(pattern: &str, name: &str) -> bool {
    pattern == name || pattern.strip_prefix('*').is_some_and(|suffix| !suffix.is_empty() && name.ends_with(suffix))
}

fn overlap(one: &str, other: &str) -> bool {
    covers(one, other) || covers(other, one)
}

/// The entries of [`ANNOTATION`].
pub(crate) fn entries(list: &str) -> Vec<String> {
    list.split(',').map(normalized).filter(|entry| !entry.is_empty()).collect()
}

/// Whether an entry of [`ANNOTATION`] is valid.
pub fn is_pattern(entry: &str) -> bool {
    entry == ANY || names::dns_subdomain(entry.strip_prefix("*.").unwrap_or(entry)).is_empty()
}

/// An entry of a Namespace's list that is not valid, if there is one.
pub fn invalid(namespace: &Object) -> Option<String> {
    entries(namespace.annotation(ANNOTATION)?).into_iter().find(|entry| !is_pattern(entry))
}

/// All namespaces' lists, as one of them sees them.
pub(crate) struct Lists {
    own: Option<Vec<String>>,
    foreign: Vec<String>,
}

impl Lists {
    pub(crate) fn read(snapshot: &Snapshot, namespace: &str) -> Self {
        let mut lists = Self { own: None, foreign: Vec::new() };
        for record in snapshot.list(NAMESPACES, None).filter(|record| mentions(record, ANNOTATION)) {
            let Some(listed) = record.object().annotation(ANNOTATION).map(entries) else { continue };
            if &*record.key().object.name == namespace {
                lists.own = Some(listed);
            } else {
                lists.foreign.extend(listed);
            }
        }
        lists
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.own.iter().flatten().any(|pattern| covers(pattern, name))
    }

    /// Whether another namespace lists a part of the name, and this one lists it less specifically or not at all.
    pub(crate) fn is_foreign(&self, name: &str) -> bool {
        let is_outranked =
            |other: &String| self.own.iter().flatten().any(|own| covers(other, own) && overlap(own, name));
        name != ANY && self.foreign.iter().any(|other| overlap(other, name) && !is_outranked(other))
    }

    fn check(&self, name: &str, here: &Usage, elsewhere: &Usage, reserved: &Reserved) -> Result<(), Refusal> {
        if self.is_foreign(name) {
            Err(Refusal::Foreign(name.to_owned()))
        } else if self.has(name) {
            Ok(())
        } else if name == ANY {
            Err(Refusal::NoHost)
        } else if self.own.is_some() || name.starts_with('*') || reserved.names.iter().any(|it| normalized(it) == name)
        {
            Err(Refusal::Unlisted(name.to_owned()))
        } else if elsewhere.has(name) {
            Err(Refusal::Foreign(name.to_owned()))
        } else if !here.has(name) && elsewhere.wildcards.iter().any(|it| covers(it, name)) {
            Err(Refusal::BelowWildcard(name.to_owned()))
        } else {
            Ok(())
        }
    }
}

/// Whether an Ingress or a Service uses more than its earlier version. Only then need [`check`] be asked.
pub fn grows(new: &Object, old: Option<&Object>) -> bool {
    let (new, old) = (Usage::of(new), old.map(Usage::of).unwrap_or_default());
    !new.names.is_subset(&old.names) || new.certificates > old.certificates || new.published > old.published
}

/// Checks the names of an Ingress or a Service that is about to be stored under `storage`.
pub fn check(snapshot: &Snapshot, reserved: &Reserved, storage: &str, new: &Object) -> Result<(), Refusal> {
    let (namespace, wanted) = (new.namespace(), Usage::of(new));
    let (mut before, mut after, mut elsewhere) = (Usage::default(), Usage::of(new), Usage::default());
    let routes = snapshot.list(traefik::INGRESS_ROUTES, None).filter(|it| !is_guard(it));
    for record in users(snapshot).chain(routes) {
        let (key, usage) = (record.key(), Usage::of(&record.object_once()));
        if &*key.object.namespace != namespace {
            elsewhere.add(&usage);
            continue;
        }
        before.add(&usage);
        if &*key.resource != storage || &*key.object.name != new.name() {
            after.add(&usage);
        }
    }
    // First, because it bounds the work below.
    let most = limits::HOSTS.of(snapshot, namespace);
    for ((count, what), (earlier, _)) in after.counts().into_iter().zip(before.counts()) {
        if count > most.max(earlier) {
            return Err(Refusal::TooMany { most, what });
        }
    }
    let lists = Lists::read(snapshot, namespace);
    wanted.names.difference(&before.names).try_for_each(|(name, _)| lists.check(name, &before, &elsewhere, reserved))
}

/// Checks that nothing in an Ingress can break out of its rule in the proxy, and so select another host.
pub fn check_paths(ingress: &Object) -> Result<(), Refusal> {
    let mut paths = ingress.at("spec").list("rules").iter().flat_map(|rule| rule.at("http").list("paths"));
    let is_plain =
        spellings(ingress, PATH_MATCHER).into_iter().all(|it| matches!(it, "Path" | "PathPrefix" | "PathRegexp"));
    if is_plain && !paths.any(|path| path.text("path").contains(['`', '"'])) { Ok(()) } else { Err(Refusal::Path) }
}

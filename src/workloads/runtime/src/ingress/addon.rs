//! Whether the add-on enforces what a route asks for.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use barque_api::Object;
use barque_api::traefik::{self, INGRESS_ROUTES, NAMESPACE, values};
use barque_api::validation::Fields as _;
use barque_store::Snapshot;
use serde_json::Value;

use super::gap::Gap;
use super::provider::Provider;
use super::route::{self, Path};
use super::rule::Scope;

/// The storage names of routes.
pub const ROUTES: [&str; 2] = ["ingresses.networking.k8s.io", INGRESS_ROUTES];
/// The environment variable that the add-on's container has if it serves Traefik's resources and guards.
pub const STRICT_MARKER: &str = "BARQUE_STRICT";
/// The environment variable that the add-on's container has if it reads guards from its ConfigMap.
pub const GUARD_FILE_MARKER: &str = "BARQUE_GUARD_FILE";
const CLASSES: &str = "ingressclasses.networking.k8s.io";
pub(super) const NAME: &str = "traefik";

pub(super) fn reads_file(container: &Value) -> bool {
    container.list("env").iter().any(|it| it.text("name") == GUARD_FILE_MARKER)
}

/// The installed add-on, as its Deployment describes it.
pub struct Addon<'a> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) provider: Provider<'a>,
    by_host: OnceCell<BTreeMap<String, Vec<&'a Object>>>,
}

fn class(route: &Object) -> &str {
    let named = route.at("spec").at("ingressClassName").as_str();
    named.or(route.annotation("kubernetes.io/ingress.class")).filter(|it| !it.is_empty()).unwrap_or(NAME)
}

/// Those in the status of an Ingress or a Service.
fn addresses(object: &Object) -> BTreeSet<(&str, &str)> {
    let all = object.at("status").at("loadBalancer").list("ingress");
    all.iter().map(|it| (it.text("ip"), it.text("hostname"))).collect()
}

/// The references of an item of an IngressRoute's `routes`, and of its backends.
fn references(entry: &Value) -> impl Iterator<Item = &Value> {
    entry.list("services").iter().chain([entry]).flat_map(|it| it.list("middlewares"))
}

impl<'a> Addon<'a> {
    /// `None` if it is not installed.
    pub fn of(snapshot: &'a Snapshot) -> Option<Self> {
        let deployment: &Object = snapshot.find("deployments.apps", NAMESPACE, NAME)?.object();
        if deployment.label("app.kubernetes.io/managed-by") != Some("barque") {
            return None;
        }
        let container = deployment.at("spec").at("template").at("spec").list("containers").first()?;
        let is_strict = container.list("env").iter().any(|it| it.text("name") == STRICT_MARKER);
        let provider = Provider::new(snapshot, container, is_strict, reads_file(container));
        Some(Self { snapshot, provider, by_host: OnceCell::new() })
    }

    /// Whether the deployed Traefik has [`STRICT_MARKER`]. In an upgraded cluster, it may lack that until a leader of
    /// this release has replaced it, and routes are then served without their restrictions.
    pub fn is_strict(&self) -> bool {
        self.provider.is_strict
    }

    /// Whether it serves Middlewares, and refuses the requests of a route whose Middleware does not work.
    pub fn serves_middlewares(&self) -> bool {
        self.is_strict() && self.provider.check_definitions().is_ok()
    }

    /// All Ingresses and IngressRoutes but the guards.
    pub fn routes(&self) -> Vec<&'a Object> {
        let snapshot = self.snapshot;
        let all = ROUTES.into_iter().flat_map(|storage| snapshot.list(storage, None));
        all.map(|record| &**record.object()).filter(|it| !traefik::is_guard(it)).collect()
    }

    /// Why a route's restrictions are not enforced. `None` if they are, it has none, or it is another controller's.
    pub fn gap(&self, route: &Object) -> Option<Gap> {
        if self.must_protect(route) { self.check(route).err() } else { None }
    }

    /// What the writer of a route is told.
    pub fn warning(&self, route: &Object) -> Option<String> {
        let Some(gap) = self.gap(route) else {
            let unserved = self.provider.check_definitions().err();
            let unserved = unserved.filter(|_| !route::is_ingress(route) && self.is_ours(route));
            return unserved.map(|it| it.to_string()).or_else(|| self.plain_http_warning(route));
        };
        let effect = if self.can_guard(route) { "requests are refused" } else { "requests may be served to anyone" };
        Some(format!("its restrictions are not enforced, so {effect}: {gap}"))
    }

    /// For a restricted route that takes only HTTPS, if an open route serves one of its paths over plain HTTP.
    /// That is what the manifests ask for, so it is no [`Gap`].
    fn plain_http_warning(&self, route: &Object) -> Option<String> {
        if route::takes_plain_http(route)
            || !self.must_protect(route)
            || self.provider.has_flag("--entrypoints.web.http.redirections")
        {
            return None;
        }
        let plain = self.routes().into_iter().filter(|it| self.is_ours(it) && route::takes_plain_http(it));
        let rivals: Vec<_> = plain.flat_map(|it| self.restricted_paths(it)).collect();
        let is_open = |path: &Path<'_>| {
            let all = rivals.iter().flat_map(|(restrictions, paths)| paths.iter().map(move |it| (restrictions, it)));
            let served = all.filter(|(_, it)| it.scope.covers(&path.scope)).max_by_key(|(_, it)| it.priority);
            served.is_some_and(|(restrictions, _)| restrictions.is_empty())
        };
        let restricted = self.restricted_paths(route).into_iter().filter(|(restrictions, _)| !restrictions.is_empty());
        let Scope { host, path, .. } = restricted.flat_map(|(_, paths)| paths).find(is_open)?.scope;
        Some(format!(
            "it restricts only HTTPS, and another route serves http://{host}{path} to anyone; \
             redirect HTTP, see docs/applications/ingress.md"
        ))
    }

    /// The guard of an IngressRoute is one too, and cannot refer to a TLSOption or a parent in another namespace.
    pub(super) fn can_guard(&self, route: &Object) -> bool {
        let stands_alone = || route::tls_options(route).is_none() && route.at("spec").list("parentRefs").is_empty();
        self.is_strict() && (route::is_ingress(route) || (self.provider.check_definitions().is_ok() && stands_alone()))
    }

    pub(super) fn is_ours(&self, route: &Object) -> bool {
        let named = self.snapshot.find(CLASSES, "", route.at("spec").text("ingressClassName"));
        let is_alias = named.is_some_and(|it| it.text(&["spec", "controller"]) == "traefik.io/ingress-controller");
        class(route) == NAME || (is_alias && route::is_ingress(route))
    }

    /// Traefik never clears the addresses that it wrote, and its Service may have gained or lost some since.
    fn is_served_elsewhere(&self, ingress: &Object) -> bool {
        let service = self.snapshot.find("services", NAMESPACE, NAME);
        let (listed, own) = (addresses(ingress), service.map(|it| addresses(it.object())).unwrap_or_default());
        !listed.is_empty() && listed.is_disjoint(&own)
    }

    /// Also if no controller serves the route, because a shorter path of the add-on would.
    pub(super) fn must_protect(&self, route: &Object) -> bool {
        let is_orphan = || {
            route::is_ingress(route)
                && self.snapshot.find(CLASSES, "", class(route)).is_none()
                && !self.is_served_elsewhere(route)
        };
        let restricts = route::ignored_annotation(route).is_some()
            || route::tls_options(route).is_some()
            || !self.middlewares(route).is_ok_and(|it| it.is_empty());
        restricts && (self.is_ours(route) || is_orphan())
    }

    /// The references of a route and its backends. Any may restrict access: a missing one cannot be inspected.
    fn middlewares(&self, route: &Object) -> Result<Vec<String>, Gap> {
        let (spec, namespace) = (route.at("spec"), route.namespace());
        if !route::is_ingress(route) {
            let all = spec.list("routes").iter().flat_map(references);
            return all.map(|it| self.provider.resolve(namespace, it)).collect();
        }
        let paths = spec.list("rules").iter().flat_map(|rule| rule.at("http").list("paths"));
        let backends = paths.map(|path| path.at("backend")).chain(spec.given("defaultBackend"));
        let services =
            backends.filter_map(|it| self.snapshot.find("services", namespace, it.at("service").text("name")));
        let of_services = services.flat_map(|it| values(it.object(), "service.middlewares"));
        Ok(of_services.chain(values(route, "router.middlewares")).map(str::to_owned).collect())
    }

    fn check(&self, route: &Object) -> Result<(), Gap> {
        if !self.is_ours(route) {
            return Err(Gap::NoClass(class(route).to_owned()));
        }
        if !route::is_ingress(route) {
            self.provider.check_definitions()?;
            self.provider.resolve(route.namespace(), route.at("spec").at("tls").at("options"))?;
        }
        if let Some(gap) = route::ignored_annotation(route).or_else(|| route::malformed_annotation(route)) {
            return Err(gap);
        }
        if self.entry_points(route).is_empty() && !route::entry_points(route).is_empty() {
            return Err(Gap::NoEntryPoint);
        }
        self.provider.check_middlewares(self.middlewares(route)?)?;
        if let Some(options) = route::tls_options(route) {
            self.provider.check_tls_options(&options)?;
            if self.has_tls_conflict(route) {
                return Err(Gap::TlsConflict);
            }
        }
        let outranked = self.ranked_paths(route).into_iter().find(|(_, rival)| rival.is_some());
        outranked.map_or(Ok(()), |(path, _)| Err(Gap::Outranked(format!("{}{}", path.scope.host, path.scope.path))))
    }

    /// Those of a route's entry points that exist.
    pub(super) fn entry_points<'r>(&self, route: &'r Object) -> Vec<&'r str> {
        let mut named = route::entry_points(route);
        named.retain(|name| self.provider.has_flag(&format!("--entrypoints.{name}.")));
        named
    }

    /// The other routes that have one of these hosts, and share a listener with this one.
    fn neighbours(&self, route: &Object, hosts: &BTreeSet<String>) -> Vec<&'a Object> {
        let by_host = self.by_host.get_or_init(|| {
            let mut by_host = BTreeMap::<String, Vec<&'a Object>>::new();
            let serves_all = self.provider.check_definitions().is_ok();
            let ours = self.routes().into_iter().filter(|it| self.is_ours(it));
            for other in ours.filter(|it| serves_all || route::is_ingress(it)) {
                for host in route::hosts(other) {
                    by_host.entry(host).or_default().push(other);
                }
            }
            by_host
        });
        let all = hosts.iter().filter_map(|host| by_host.get(host)).flatten();
        let by_uid: BTreeMap<&str, &'a Object> = all.map(|it| (it.uid(), *it)).collect();
        by_uid.into_values().filter(|it| it.uid() != route.uid() && route::share_a_listener(it, route)).collect()
    }

    /// Traefik then uses its default options, which ask for no client certificate.
    pub(super) fn has_tls_conflict(&self, route: &Object) -> bool {
        let (own, hosts) = (route::tls_options(route), route::hosts(route));
        hosts.is_empty()
            || hosts.contains("*")
            || self.neighbours(route, &hosts).into_iter().any(|it| route::tls_options(it) != own)
    }

    pub(super) fn has_strict_prefixes(&self) -> bool {
        self.provider.has_flag("--providers.kubernetesingress.strictprefixmatching")
    }

    /// A route's paths, in groups with their restrictions. Each rule of an IngressRoute has its own.
    fn restricted_paths<'r>(&self, route: &'r Object) -> Vec<(BTreeSet<String>, Vec<Path<'r>>)> {
        let paths = route::paths(route, self.has_strict_prefixes());
        let ignored = route::ignored_annotation(route).map(|it| it.to_string());
        let mut shared: BTreeSet<String> = route::tls_options(route).into_iter().chain(ignored).collect();
        if route::is_ingress(route) {
            shared.extend(self.middlewares(route).into_iter().flatten());
            return vec![(shared, paths)];
        }
        let mut groups = Vec::new();
        for path in paths {
            let mut own = shared.clone();
            own.extend(references(path.entry).map(|it| route::qualified(route.namespace(), it)));
            groups.push((own, vec![path]));
        }
        groups
    }

    /// A route's paths, each with the highest priority of those that outrank it and lack one of its restrictions.
    pub(super) fn ranked_paths<'r>(&self, route: &'r Object) -> Vec<(Path<'r>, Option<i64>)> {
        let mut hosts = route::hosts(route);
        let wildcards: Vec<String> =
            hosts.iter().filter_map(|it| it.split_once('.')).map(|(_, parent)| format!("*.{parent}")).collect();
        hosts.extend(wildcards);
        hosts.insert("*".to_owned());
        // The rules of one IngressRoute compete with each other too.
        let mut others = self.restricted_paths(route);
        for neighbour in self.neighbours(route, &hosts) {
            others.extend(self.restricted_paths(neighbour));
        }
        let mut ranked = Vec::new();
        for (own, paths) in self.restricted_paths(route) {
            for path in paths {
                let rivals = others.iter().filter(|(theirs, _)| !own.is_subset(theirs)).flat_map(|(_, all)| all);
                let highest = rivals.filter(|it| it.outranks(&path)).map(|it| it.priority).max();
                ranked.push((path, highest));
            }
        }
        ranked
    }
}

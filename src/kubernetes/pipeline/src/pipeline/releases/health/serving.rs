//! Whether a revision's Services, Ingresses and claims do what they declare. Pure.

use barque_api::Object;
use barque_api::validation::Fields as _;
use barque_runtime::forecast::Forecasts;
use barque_runtime::ingress::Addon;
use barque_store::{Key, ObjectName, Record, Snapshot};
use serde_json::Value;

use super::pods::Pod;
use super::ports::{self, ADDON};
use super::{Health, INGRESSES, LASTING, PODS, SERVICES, WORKLOADS, is_available};
use crate::pipeline::releases::record::Member;

/// What a revision does not serve.
#[derive(Debug, Default)]
pub struct Unserved {
    /// What keeps it from being healthy, each with its object's name.
    pub problems: Vec<(String, Health)>,
    /// What may be intended, or is not Barque's to serve.
    pub warnings: Vec<String>,
    /// Those of the problems that are the cluster's.
    outages: Vec<(String, Health)>,
}

const CRON_JOBS: &str = "cronjobs.batch";
const ADDON_DOWN: &str = "the ingress add-on does not serve; see `barque cluster status`";

impl Unserved {
    /// Takes out the problems that a rollback would fix, given what `earlier` specs would leave unserved.
    pub fn take_new(&mut self, earlier: &Self) -> Vec<(String, Health)> {
        self.problems.extract_if(.., |it| !self.outages.contains(it) && !earlier.problems.contains(it)).collect()
    }
}

enum Flaw {
    Warning(String),
    /// A controller may still fix it.
    Waiting(String),
    /// As `Waiting`, but no revision can fix it.
    Outage(String),
    Failed(String),
}

/// Judges the applied `members`.
pub fn unserved(snapshot: &Snapshot, members: &[Member], forecasts: &Forecasts) -> Unserved {
    let applied = || members.iter().filter(|member| member.applied);
    let templates = applied().filter_map(|it| Template::of(snapshot.get(&it.key())?)).collect();
    let checks_selectors = !applied().any(|it| suggests_operator(&it.storage));
    let (scope, mut found) = (Scope { snapshot, forecasts, templates, checks_selectors }, Unserved::default());
    for member in applied() {
        let flaws = match (member.storage.as_str(), snapshot.get(&member.key())) {
            (SERVICES, Some(it)) => scope.balancer(it).into_iter().chain(scope.targets(it)).collect(),
            (INGRESSES, Some(it)) => scope.ingress(it.object()),
            (SERVICES | INGRESSES, None) => vec![Flaw::Failed("it was deleted".to_owned())],
            ("persistentvolumeclaims", Some(it)) => scope.claim(it.object()).into_iter().collect(),
            _ => Vec::new(),
        };
        for flaw in flaws {
            match flaw {
                Flaw::Warning(why) => found.warnings.push(format!("{}: {why}", member.display)),
                Flaw::Waiting(why) => found.problems.push((member.display.clone(), Health::Waiting(why))),
                Flaw::Outage(why) => {
                    let problem = (member.display.clone(), Health::Waiting(why));
                    found.outages.push(problem.clone());
                    found.problems.push(problem);
                }
                Flaw::Failed(why) => found.problems.push((member.display.clone(), Health::Failed(why))),
            }
        }
    }
    found
}

/// Whether a release with such an object may get Pods for which it has no template.
fn suggests_operator(storage: &str) -> bool {
    storage == barque_api::crd::STORAGE || (storage.matches('.').count() > 1 && !storage.ends_with(".k8s.io"))
}

/// The Pods that one of the release's objects stands for.
struct Template<'a> {
    key: &'a Key,
    labels: &'a Value,
    spec: &'a Value,
}

impl<'a> Template<'a> {
    fn of(record: &'a Record) -> Option<Self> {
        let resource: &str = &record.key().resource;
        let pod = match resource {
            PODS => &record.object().0,
            CRON_JOBS => record.object().at("spec").at("jobTemplate").at("spec").map("template")?,
            _ if WORKLOADS.contains(&resource) => record.object().at("spec").map("template")?,
            _ => return None,
        };
        Some(Self { key: record.key(), labels: pod.at("metadata").at("labels"), spec: pod.at("spec") })
    }

    fn is_selected_by(&self, service: &Object) -> bool {
        let selector = || service.at("spec").entries("selector");
        *self.key.object.namespace == *service.namespace()
            && selector().count() > 0
            && selector().all(|(key, value)| self.labels.at(key) == value)
    }

    /// Whether it has some labels of the selector, and contradicts none. An elected Pod may get the rest.
    fn may_be_selected_by(&self, service: &Object) -> bool {
        let selector = || service.at("spec").entries("selector");
        selector().any(|(key, value)| self.labels.at(key) == value)
            && selector().all(|(key, value)| self.labels.given(key).is_none_or(|own| own == value))
    }
}

fn is_headless(service: &Object) -> bool {
    service.at("spec").text("clusterIP") == "None"
}

fn has_address(object: &Object) -> bool {
    !object.at("status").at("loadBalancer").list("ingress").is_empty()
}

struct Scope<'a> {
    snapshot: &'a Snapshot,
    forecasts: &'a Forecasts,
    templates: Vec<Template<'a>>,
    checks_selectors: bool,
}

impl Scope<'_> {
    fn balancer(&self, service: &Record) -> Vec<Flaw> {
        let name = &service.key().object;
        let forecast = match self.forecasts.get(name) {
            _ if !ports::is_balanced(service) => return Vec::new(),
            Some(forecast) => forecast,
            None if has_address(service.object()) => return Vec::new(),
            None => {
                let why = ports::without_services(self.snapshot, service.object());
                let why = why.unwrap_or_else(|| "it has no address, and Barque assigns it none".to_owned());
                return vec![Flaw::Warning(why)];
            }
        };
        let mut flaws = Vec::new();
        for port in &forecast.taken {
            let why = ports::describe(self.snapshot, port, |namespace| namespace == &*name.namespace);
            flaws.push(if ports::may_be_freed(port, &name.namespace) { Flaw::Waiting(why) } else { Flaw::Failed(why) });
        }
        if flaws.is_empty() && !forecast.is_served {
            flaws.push(Flaw::Waiting(forecast.problem.as_deref().unwrap_or("it has no address yet").to_owned()));
        }
        flaws
    }

    /// The Pod specs of the release that a Service selects.
    fn selected(&self, service: &Object) -> Vec<&Value> {
        self.templates.iter().filter(|it| it.is_selected_by(service)).map(|it| it.spec).collect()
    }

    /// Whether a Service without Pods was meant for a workload of the release: no workload in the namespace can give it
    /// any, and one of the release lacks a Service. Charts leave Services behind for components that are off.
    fn has_wrong_selector(&self, service: &Object) -> bool {
        let (snapshot, namespace) = (self.snapshot, service.namespace());
        let mut workloads = WORKLOADS.into_iter().flat_map(|resource| snapshot.list(resource, Some(namespace)));
        let lacks_service = |template: &Template<'_>| {
            let mut services = snapshot.list(SERVICES, Some(namespace));
            LASTING.contains(&&*template.key.resource)
                && *template.key.object.namespace == *namespace
                && !services.any(|it| !is_headless(it.object()) && template.is_selected_by(it.object()))
        };
        !is_headless(service)
            && self.templates.iter().any(lacks_service)
            && !workloads.any(|it| Template::of(it).is_some_and(|it| it.may_be_selected_by(service)))
    }

    fn pods(&self, service: &Object) -> Vec<Pod> {
        let selects = |pod: &Pod| service.at("spec").entries("selector").all(|(key, value)| *value == pod.label(key));
        let all = self.snapshot.list(PODS, Some(service.namespace())).filter_map(Pod::of);
        all.filter(|pod| pod.is_active() && selects(pod)).collect()
    }

    /// Why a port of a Service reaches no Pod. Whether anything listens on a number is known only to a probe.
    fn dead_end(&self, service: &Object, port: &Value) -> Option<String> {
        let name = port.at("targetPort").as_str()?;
        let declares = |spec: &Value| {
            let sidecars = spec.list("initContainers").iter().filter(|it| it.text("restartPolicy") == "Always");
            let mut declared = spec.list("containers").iter().chain(sidecars).flat_map(|it| it.list("ports"));
            declared.any(|it| it.text("name") == name && it.text("protocol") == port.text("protocol"))
        };
        let selected = self.selected(service);
        if selected.is_empty() || selected.into_iter().any(declares) {
            return None;
        }
        // A webhook may have added the container that has it.
        let pods = self.pods(service);
        let is_dead = !pods.is_empty() && !pods.iter().any(|pod| declares(&pod.spec()));
        is_dead.then(|| format!("no container has a port named {name:?}, the target of port {}", port.at("port")))
    }

    fn targets(&self, record: &Record) -> Vec<Flaw> {
        let service: &Object = record.object();
        let spec = service.at("spec");
        if spec.entries("selector").count() == 0 || spec.text("type") == "ExternalName" {
            return Vec::new();
        }
        // Its Pods may come from another release, or get their labels when they are elected.
        if self.selected(service).is_empty() && self.pods(service).is_empty() {
            let (why, fails) =
                ("it selects no Pod".to_owned(), self.checks_selectors && self.has_wrong_selector(service));
            return vec![if fails { Flaw::Waiting(why) } else { Flaw::Warning(why) }];
        }
        let dead: Vec<String> = spec.list("ports").iter().filter_map(|port| self.dead_end(service, port)).collect();
        // Charts often leave a port behind for a feature that is off, and a headless Service is there for its name.
        let is_useless = dead.len() == spec.list("ports").len() && !is_headless(service);
        let fails = is_useless || spec.text("type") == "LoadBalancer";
        dead.into_iter().map(|why| if fails { Flaw::Failed(why) } else { Flaw::Warning(why) }).collect()
    }

    fn ingress(&self, ingress: &Object) -> Vec<Flaw> {
        let spec = ingress.at("spec");
        let paths = spec.list("rules").iter().flat_map(|rule| rule.at("http").list("paths"));
        let backends = paths.map(|path| path.at("backend")).chain([spec.at("defaultBackend")]);
        let flaws = backends.filter_map(|it| self.backend(ingress.namespace(), it.given("service")?));
        flaws.chain(self.protection(ingress)).chain(self.address(ingress)).collect()
    }

    /// It causes no rollback, because the earlier revision may have no restriction at all.
    fn protection(&self, ingress: &Object) -> Option<Flaw> {
        let addon = Addon::of(self.snapshot)?;
        let why = addon.warning(ingress)?;
        let is_refused = addon.is_strict() && addon.gap(ingress).is_some();
        Some(if is_refused { Flaw::Outage(why) } else { Flaw::Warning(why) })
    }

    fn backend(&self, namespace: &str, backend: &Value) -> Option<Flaw> {
        let (name, wanted) = (backend.text("name"), backend.at("port"));
        let Some(service) = self.snapshot.find(SERVICES, namespace, name).map(|it| it.object()) else {
            // For AWS's controller, such a backend names an annotation.
            let is_service = wanted.text("name") != "use-annotation";
            return is_service.then(|| Flaw::Waiting(format!("the Service {name} does not exist")));
        };
        let (field, wanted) = wanted.given("name").map_or(("port", wanted.at("number")), |name| ("name", name));
        match service.at("spec").list("ports").iter().find(|port| port.at(field) == wanted) {
            _ if service.at("spec").text("type") == "ExternalName" => None,
            Some(port) => self.dead_end(service, port).map(|why| Flaw::Failed(format!("Service {name}: {why}"))),
            None => Some(Flaw::Failed(format!("the Service {name} has no port {wanted}"))),
        }
    }

    fn address(&self, ingress: &Object) -> Option<Flaw> {
        let class = ingress.at("spec").at("ingressClassName").as_str();
        let is_ours = class.or(ingress.annotation("kubernetes.io/ingress.class")).is_none_or(|it| it == ADDON.1);
        let addon = ports::addon(self.snapshot).zip(self.forecasts.get(&ObjectName::new(ADDON.0, ADDON.1)));
        match addon.filter(|_| is_ours) {
            Some((deployment, service)) if !is_available(deployment) || !service.is_served => {
                Some(Flaw::Outage(ADDON_DOWN.to_owned()))
            }
            _ if has_address(ingress) => None,
            Some(_) => Some(Flaw::Waiting("it has no address yet".to_owned())),
            None => Some(Flaw::Warning("it has no address, and Barque assigns it none".to_owned())),
        }
    }

    fn claim(&self, claim: &Object) -> Option<Flaw> {
        let name = claim.text(&["spec", "storageClassName"]);
        let class = self.snapshot.find("storageclasses.storage.k8s.io", "", name);
        match (claim.text(&["status", "phase"]), class) {
            ("Bound", _) => None,
            ("Lost", _) => Some(Flaw::Failed("its volume is lost".to_owned())),
            // If it has a consumer, that waits for it.
            (_, Some(class)) if class.text(&["volumeBindingMode"]) == "WaitForFirstConsumer" => None,
            (_, Some(_)) => Some(Flaw::Waiting("it is not bound".to_owned())),
            _ if name.is_empty() => Some(Flaw::Warning("it is not bound, and has no StorageClass".to_owned())),
            _ => Some(Flaw::Waiting(format!("it is not bound, and the StorageClass {name} does not exist"))),
        }
    }
}

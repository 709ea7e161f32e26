//! `NamespaceIsolation`: applies the rules of [`barque_teams`] to what users write.

use std::fmt::{self, Display};
use std::sync::Arc;

use barque_api::traefik::{INGRESS_ROUTES, RESOURCES};
use barque_api::{Object, StatusError};
use barque_store::Revision;
use barque_store::tables::{Table, registry};
use barque_teams::advice::Advice;
use barque_teams::ports::Wanted;
use barque_teams::rights::{self, GROUP, Right, VERB};
use barque_teams::{INGRESSES, NAMESPACES, PLUGIN, Reserved, SERVICES, hosts, limits, tenants, traefik};

use super::pod_security::template_of;
use super::{PODS, forbidden};
use crate::auth::{Attributes, Authorizer, Decision, SERVICE_ACCOUNT_USER_PREFIX, User, service_account_user};
use crate::request::{Admission, AdmissionRequest, Admitted};

/// Its one record changes whenever a name or an address is taken. Of two writes that have both seen a name free,
/// the second is therefore planned again.
const TAKEN: Table<u64> = Table::new(registry::NAMES_TAKEN);
const LAST: &str = "last";

/// Tells the cluster's own names and ports, which change with its masters. By default there are none.
#[derive(Clone)]
pub struct Reservations(Arc<dyn Fn() -> Reserved + Send + Sync>);

impl Reservations {
    /// `current` is called for each write that takes a name or a port.
    pub fn new(current: impl Fn() -> Reserved + Send + Sync + 'static) -> Self {
        Self(Arc::new(current))
    }

    fn current(&self) -> Reserved {
        (self.0)()
    }
}

impl Default for Reservations {
    fn default() -> Self {
        Self::new(Reserved::default)
    }
}

impl fmt::Debug for Reservations {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.current(), formatter)
    }
}

/// The authorizer's question about a right. Without a namespace it is about the whole cluster.
pub(crate) fn question(right: Right, namespace: &str) -> Attributes {
    let (verb, group, resource) = (VERB.to_owned(), GROUP.to_owned(), right.resource().to_owned());
    Attributes { verb, group, resource, namespace: namespace.to_owned(), ..Attributes::default() }
}

pub(super) struct NamespaceIsolation {
    pub authorizer: Arc<dyn Authorizer>,
    pub reservations: Reservations,
}

/// Where an object has its Pod; a Pod is its own.
fn pod_path(storage: &str) -> Option<&'static [&'static str]> {
    if storage == PODS { Some(&[]) } else { template_of(storage) }
}

fn check_namespace(request: &AdmissionRequest<'_>, namespace: &Object) -> Result<(), StatusError> {
    let problem = |namespace: &Object| {
        let host =
            hosts::invalid(namespace).map(|it| format!("{it:?} in {} is no host name or wildcard", hosts::ANNOTATION));
        host.or_else(|| limits::invalid(namespace).map(|key| format!("the annotation {key} must be a number")))
    };
    // One from before the rules must not keep the namespace from being deleted.
    let new = problem(namespace).filter(|new| request.old.and_then(problem).as_ref() != Some(new));
    new.map_or(Ok(()), |why| Err(StatusError::bad_request(why)))
}

impl NamespaceIsolation {
    fn has(&self, request: &AdmissionRequest<'_>, right: Right) -> bool {
        let asked = question(right, &request.target.namespace);
        self.authorizer.authorize(&request.context.user, &asked, request.snapshot) == Decision::Allow
            || (Right::OF_NAMESPACE.contains(&right) && self.is_trusted_add_on(request))
    }

    /// See [`tenants`]. A webhook authorizer can have tenants that no stored object shows.
    fn is_trusted_add_on(&self, request: &AdmissionRequest<'_>) -> bool {
        let is_add_on = |namespace: &str, name: &str| {
            self.writes_everywhere(request, &User { name: service_account_user(namespace, name), ..User::default() })
        };
        request.context.user.name.starts_with(SERVICE_ACCOUNT_USER_PREFIX)
            && !self.authorizer.asks()
            && self.writes_everywhere(request, &request.context.user)
            && !tenants::exist(request.snapshot, is_add_on)
    }

    /// Whether a user may write the request's resource in all namespaces.
    fn writes_everywhere(&self, request: &AdmissionRequest<'_>, user: &User) -> bool {
        let resource = &request.target.resource;
        ["create", "update", "patch"].into_iter().any(|verb| {
            let asked = Attributes {
                verb: verb.to_owned(),
                group: resource.group.to_string(),
                resource: resource.plural.to_string(),
                ..Attributes::default()
            };
            self.authorizer.authorize(user, &asked, request.snapshot) == Decision::Allow
        })
    }
}

impl Admission for NamespaceIsolation {
    fn name(&self) -> &'static str {
        PLUGIN
    }

    /// Controllers only copy templates that were admitted.
    fn handles(&self, request: &AdmissionRequest<'_>) -> bool {
        let storage = &*request.target.resource.storage;
        let is_checked = matches!(storage, NAMESPACES | SERVICES | INGRESSES)
            || pod_path(storage).is_some()
            || RESOURCES.contains(&storage);
        // A status can bring annotations along.
        let is_whole = matches!(request.subresource, "" | "status");
        !request.context.trusted && request.operation.is_write() && is_whole && is_checked
    }

    fn validate(&self, request: &AdmissionRequest<'_>, object: &Object) -> Result<Admitted, StatusError> {
        let (storage, namespace) = (&*request.target.resource.storage, request.target.namespace.as_str());
        let (old, snapshot) = (request.old, request.snapshot);
        let refuse = |why: &dyn Display| forbidden(request, object, why);
        let (needed, ports) = match (storage, pod_path(storage)) {
            (NAMESPACES, _) => return check_namespace(request, object).map(|()| Admitted::default()),
            (_, Some(path)) => (rights::for_pod(object, old, path), Wanted::by_pod(object, old, path)),
            (SERVICES, _) => {
                super::advice::on_load_balancer(request, object);
                let needed = rights::adds_external_ip(object, old).then_some((Right::ExternalIps, "an external IP"));
                let loopback =
                    rights::adds_loopback_port(object, old).then_some((Right::ExternalIps, "a loopback port"));
                (needed.into_iter().chain(loopback).collect(), Wanted::by_service(object, old))
            }
            _ => (Vec::new(), Wanted::default()),
        };
        if let Some((right, what)) = needed.into_iter().find(|(right, _)| !self.has(request, *right)) {
            if right == Right::NodeKeys {
                return Err(refuse(&format_args!(
                    "{what} would use the node's own Ceph key; name a Secret with yours"
                )));
            }
            let right = right.resource();
            return Err(refuse(&format_args!(
                "{what} reaches beyond the namespace, and needs the right to {VERB} {right}.{GROUP}; \
                 an administrator grants it with `barque cluster team allow {namespace} {right}`"
            )));
        }
        if pod_path(storage).is_none()
            && let Some(what) = traefik::overreach(snapshot, storage, object, old)
            && !self.has(request, Right::AnyAddress)
        {
            return Err(refuse(&format_args!("{what} reaches beyond the namespace; ask a cluster administrator")));
        }
        let takes_names = matches!(storage, SERVICES | INGRESSES | INGRESS_ROUTES) && hosts::grows(object, old);
        let needs_plain_paths = storage == INGRESSES && old.is_none_or(|old| hosts::check_paths(old).is_ok());
        let paths = if needs_plain_paths { hosts::check_paths(object) } else { Ok(()) };
        if !takes_names && ports.is_empty() && paths.is_ok() {
            return Ok(Admitted::default());
        }
        let (reserved, is_bound) = (self.reservations.current(), !self.has(request, Right::AnyAddress));
        if !ports.is_empty() {
            ports.check_own(snapshot, &reserved).map_err(|why| refuse(&why))?;
            ports.check_loopback(snapshot, namespace).map_err(|why| refuse(&why))?;
        }
        if is_bound {
            let advice = Advice::of(snapshot, namespace);
            let refuse_host = |why: hosts::Refusal| refuse(&format!("{why}{}", advice.host(&why)));
            paths.map_err(refuse_host)?;
            let foreign = ports.check_foreign(snapshot, &reserved, namespace);
            foreign.map_err(|why| refuse(&format!("{why}{}", advice.right(Right::AnyAddress))))?;
            if takes_names {
                hosts::check(snapshot, &reserved, storage, object).map_err(refuse_host)?;
            }
        }
        let mut admitted = Admitted::default();
        if takes_names || ports.is_exclusive() {
            let Revision(seen) = snapshot.revision();
            admitted.conditions.extend(is_bound.then(|| TAKEN.unchanged(snapshot, LAST)));
            admitted.ops.push(TAKEN.put(LAST, &seen));
        }
        Ok(admitted)
    }
}

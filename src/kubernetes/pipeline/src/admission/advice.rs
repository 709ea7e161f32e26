//! [`Advice`] for what a team's defaults stop outside admission: in validation, in RBAC and in the network.

use barque_api::upstream_wording::above_limit;
use barque_api::validation::Fields as _;
use barque_api::{FieldError, Object};
use barque_store::Snapshot;
use barque_teams::advice::Advice;
use barque_teams::review::NAME;

use super::{PODS, limit_ranger};
use crate::auth::Attributes;
use crate::request::AdmissionRequest;

const POLICIES: &str = "networkpolicies.networking.k8s.io";

/// A Pod is invalid if it requests more memory than the limit that the LimitRange gave it.
pub(crate) fn on_default_limit(request: &AdmissionRequest<'_>, pod: &Object, errors: &mut [FieldError]) {
    if pod
        .annotation(limit_ranger::ANNOTATION)
        .is_some_and(|set| set.contains(&format!("memory {}", limit_ranger::LIMIT)))
    {
        let advice = Advice::of(request.snapshot, &request.target.namespace).flags("--default-memory SIZE");
        for error in errors.iter_mut().filter(|error| error.message.contains(&above_limit("memory"))) {
            error.message.push_str(&advice);
        }
    }
}

/// For a refused request that the role `admin` allows and `edit` does not. Only the team's editors are told.
pub(crate) fn on_role(snapshot: &Snapshot, refused: &Attributes, may: impl FnOnce(&Attributes) -> bool) -> String {
    let advice = Advice::of(snapshot, &refused.namespace);
    let (verb, resource, namespace) = ("create".to_owned(), PODS.to_owned(), refused.namespace.clone());
    let helps = advice.is_team()
        && refused.group == "rbac.authorization.k8s.io"
        && matches!(refused.resource.as_str(), "roles" | "rolebindings")
        && may(&Attributes { verb, resource, namespace, ..Attributes::default() });
    if helps { advice.flags("--role admin --to FILE") } else { String::new() }
}

/// Warns of a new load balancer whose clients the team's NetworkPolicy drops, since nothing else would report that.
pub(super) fn on_load_balancer(request: &AdmissionRequest<'_>, service: &Object) {
    let (snapshot, namespace) = (request.snapshot, request.target.namespace.as_str());
    let is_balancer = |service: &Object| service.at("spec").text("type") == "LoadBalancer";
    // The Service of a Compose project's ports is followed by its policy.
    if !is_balancer(service) || request.old.is_some_and(is_balancer) || service.name().ends_with("-published") {
        return;
    }
    let selects = |policy: &Object| {
        let mut labels = policy.at("spec").at("podSelector").at("matchLabels").as_object().into_iter().flatten();
        policy.name() != NAME && labels.all(|(key, value)| service.at("spec").at("selector").at(key) == value)
    };
    if Advice::of(snapshot, namespace).is_team()
        && snapshot.find(POLICIES, namespace, NAME).is_some()
        && !snapshot.list(POLICIES, Some(namespace)).any(|policy| selects(policy.object()))
    {
        request.notes.warn(format!(
            "the NetworkPolicy {NAME} drops this load balancer's clients unless another NetworkPolicy admits them; \
             see docs/operate/teams.md#open-a-port"
        ));
    }
}

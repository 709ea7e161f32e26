//! The built-in admission plugins, each named as upstream's and asked in
//! upstream's order. `NamespaceIsolation` is Barque's own.
//!
//! A plugin is a pure function of the request and a snapshot (see
//! [`Admission`]). Which ones are asked is a matter of configuration, as with
//! upstream's `--enable-admission-plugins` and `--disable-admission-plugins`.
//!
//! Order: `pkg/kubeapiserver/options/plugins.go`.

pub(crate) mod advice;
mod certificates;
mod events;
mod image_policy;
mod images;
mod isolation;
mod lifecycle;
mod limit_ranger;
pub mod metrics;
mod network;
mod node_restriction;
mod node_selector;
mod nodes;
mod options;
mod owners;
mod pod_security;
pub(crate) mod policy;
mod priority;
mod quota;
mod runtime_class;
mod scheduling;
mod service_account;
mod storage;
mod tokens;
mod toleration_limits;
mod tolerations;
pub mod webhook;

use std::sync::Arc;

use arc_swap::ArcSwap;
use barque_api::validation::pod::MIRROR;
use barque_api::world::World;
use barque_api::{Object, Registry};
pub use events::{DEFAULT_BUCKETS, EventLimit, LimitType};
pub use image_policy::ImagePolicyOptions;
pub use isolation::Reservations;
pub(crate) use isolation::question;
pub use node_selector::{CLUSTER_DEFAULT, Labels, parse_labels};
pub use options::{AdmissionOptions, Exemptions, PluginProblem, PodSecurityOptions};
pub use pod_security::{InvalidPolicy, Level, LevelVersion, Version};
pub(crate) use priority::SYSTEM_CLASSES;
pub(crate) use service_account::{ACCOUNTS, DEFAULT as DEFAULT_ACCOUNT, VOLUME as TOKEN_VOLUME, account_of};
pub(crate) use storage::BETA_CLASS;
pub use toleration_limits::TolerationLimits;

use crate::auth::Authorizer;
use crate::outbound::failures::Failures;
use crate::request::{Admission, AdmissionRequest, Operation};

/// Storage name of namespaces.
pub(crate) const NAMESPACES: &str = "namespaces";
/// Storage name of Pods.
const PODS: &str = "pods";
/// Name of the plugin that is always asked last: it charges what all others
/// have made of the object.
pub(crate) const LAST: &str = "ResourceQuota";

/// What plugins are made from.
pub(crate) struct Parts<'a> {
    pub options: &'a AdmissionOptions,
    pub authorizer: &'a Arc<dyn Authorizer>,
    pub registry: &'a Arc<ArcSwap<Registry>>,
    pub world: &'a World,
    pub reservations: &'a Reservations,
    pub failures: &'a Arc<Failures>,
}

type Make = fn(&Parts<'_>) -> Arc<dyn Admission>;

/// One plugin that exists.
struct Plugin {
    name: &'static str,
    /// Whether it is asked unless configured otherwise.
    on: bool,
    make: Make,
}

const fn on(name: &'static str, make: Make) -> Plugin {
    Plugin { name, on: true, make }
}

const fn off(name: &'static str, make: Make) -> Plugin {
    Plugin { name, on: false, make }
}

/// All of them, in the order in which they are asked.
const ALL: &[Plugin] = &[
    off(AUTO_PROVISION, |_| Arc::new(lifecycle::NamespaceAutoProvision)),
    on("NamespaceLifecycle", |_| Arc::new(lifecycle::NamespaceLifecycle)),
    off("NamespaceExists", |_| Arc::new(lifecycle::NamespaceExists)),
    off("LimitPodHardAntiAffinityTopology", |_| Arc::new(scheduling::HardAntiAffinity)),
    on("LimitRanger", |_| Arc::new(limit_ranger::LimitRanger)),
    on("ServiceAccount", |parts| Arc::new(service_account::ServiceAccount::new(parts.options, parts.world.clone()))),
    on("NodeRestriction", |parts| Arc::new(node_restriction::NodeRestriction::new(Arc::clone(parts.authorizer)))),
    on("TaintNodesByCondition", |_| Arc::new(nodes::TaintNodesByCondition)),
    off("AlwaysPullImages", |_| Arc::new(images::AlwaysPullImages)),
    off(image_policy::NAME, |parts| match &parts.options.image_policy {
        Some(options) => Arc::new(image_policy::ImagePolicyWebhook::new(options.clone())),
        // The check of the options lets no such configuration through.
        None => Arc::new(lifecycle::AlwaysDeny),
    }),
    on("PodSecurity", |parts| Arc::new(pod_security::PodSecurity::new(parts.options.pod_security.clone()))),
    off("PodNodeSelector", |parts| Arc::new(node_selector::PodNodeSelector::new(parts.options.node_selectors.clone()))),
    on("Priority", |_| Arc::new(priority::Priority)),
    on("DefaultTolerationSeconds", |parts| Arc::new(tolerations::DefaultTolerationSeconds::new(parts.options))),
    off("PodTolerationRestriction", |parts| {
        Arc::new(toleration_limits::PodTolerationRestriction::new(parts.options.tolerations.clone()))
    }),
    off(events::NAME, |parts| Arc::new(events::EventRateLimit::new(&parts.options.event_limits, parts.world.clone()))),
    off("ExtendedResourceToleration", |_| Arc::new(tolerations::ExtendedResourceToleration)),
    on("DefaultStorageClass", |_| Arc::new(storage::DefaultStorageClass)),
    on("StorageObjectInUseProtection", |_| Arc::new(storage::InUseProtection)),
    off("OwnerReferencesPermissionEnforcement", |parts| {
        Arc::new(owners::PermissionEnforcement::new(Arc::clone(parts.authorizer), Arc::clone(parts.registry)))
    }),
    on("PersistentVolumeClaimResize", |_| Arc::new(storage::ClaimResize)),
    on("RuntimeClass", |_| Arc::new(runtime_class::RuntimeClass)),
    on("CertificateApproval", |parts| Arc::new(certificates::Approval::new(Arc::clone(parts.authorizer)))),
    on("CertificateSigning", |parts| Arc::new(certificates::Signing::new(Arc::clone(parts.authorizer)))),
    on("ClusterTrustBundleAttest", |parts| Arc::new(certificates::Attest::new(Arc::clone(parts.authorizer)))),
    on("CertificateSubjectRestriction", |_| Arc::new(certificates::SubjectRestriction)),
    on("DefaultIngressClass", |_| Arc::new(network::DefaultIngressClass)),
    off("DenyServiceExternalIPs", |_| Arc::new(network::DenyExternalIps)),
    on("PodTopologyLabels", |_| Arc::new(scheduling::PodTopologyLabels)),
    on("NodeDeclaredFeatureValidator", |_| Arc::new(nodes::NodeDeclaredFeatures)),
    on("PodResizeValidator", |_| Arc::new(nodes::PodResize)),
    on(barque_teams::PLUGIN, |parts| {
        let (authorizer, reservations) = (Arc::clone(parts.authorizer), parts.reservations.clone());
        Arc::new(isolation::NamespaceIsolation { authorizer, reservations })
    }),
    on("MutatingAdmissionPolicy", |parts| {
        Arc::new(policy::MutatingPolicies::new(Arc::clone(parts.registry), Arc::clone(parts.authorizer)))
    }),
    on("MutatingAdmissionWebhook", |parts| {
        let plugin = webhook::MutatingWebhooks::new(Arc::clone(parts.registry), Arc::clone(parts.authorizer));
        Arc::new(plugin.reporting_to(parts.failures))
    }),
    on("ValidatingAdmissionPolicy", |parts| {
        Arc::new(policy::ValidatingPolicies::new(Arc::clone(parts.registry), Arc::clone(parts.authorizer)))
    }),
    on("ValidatingAdmissionWebhook", |parts| {
        let plugin = webhook::ValidatingWebhooks::new(Arc::clone(parts.registry), Arc::clone(parts.authorizer));
        Arc::new(plugin.reporting_to(parts.failures))
    }),
    on(LAST, |parts| Arc::new(quota::ResourceQuota::new(parts.world.clone()))),
    off("AlwaysDeny", |_| Arc::new(lifecycle::AlwaysDeny)),
];

/// A plugin of upstream's that does nothing.
const NOTHING: &str = "AlwaysAdmit";
/// Makes namespaces for what is created in them; see
/// [`crate::pipeline::Pipeline::create`].
pub(crate) const AUTO_PROVISION: &str = "NamespaceAutoProvision";

/// The plugins that the options ask for, in order.
pub(crate) fn builtin(parts: &Parts<'_>) -> Vec<Arc<dyn Admission>> {
    let wanted = ALL.iter().filter(|plugin| parts.options.is_on(plugin.name, plugin.on));
    // Whether expressions compile is a matter of validation, not of choice.
    std::iter::once(Arc::new(policy::Expressions) as Arc<dyn Admission>)
        .chain(wanted.map(|plugin| (plugin.make)(parts)))
        .collect()
}

/// Whether a plugin is built in and is no admission webhook or policy. Such a plugin
/// must not depend on the `managedFields` of a controller's new Pod.
pub(crate) fn is_static(name: &str) -> bool {
    let is_dynamic = name.ends_with("AdmissionWebhook") || name.ends_with("AdmissionPolicy");
    !is_dynamic && ALL.iter().any(|plugin| plugin.name == name)
}

/// Whether a plugin of this name can be switched on and off.
fn check_name(name: &str) -> Result<(), PluginProblem> {
    let known = name == NOTHING || ALL.iter().any(|plugin| plugin.name == name);
    if known { Ok(()) } else { Err(PluginProblem::NoSuch(name.to_owned())) }
}

/// Whether the request makes a Pod.
fn is_new_pod(request: &AdmissionRequest<'_>) -> bool {
    is_new(request, PODS)
}

/// Whether the request makes a resource.
fn is_new(request: &AdmissionRequest<'_>, storage: &str) -> bool {
    request.operation == Operation::Create && is_main(request, storage)
}

/// Whether the request makes or changes a resource.
fn is_written(request: &AdmissionRequest<'_>, storage: &str) -> bool {
    request.operation.is_write() && is_main(request, storage)
}

/// Whether the request can bring images into a Pod.
fn brings_images(request: &AdmissionRequest<'_>) -> bool {
    request.operation.is_write()
        && &*request.target.resource.storage == PODS
        && matches!(request.subresource, "" | "ephemeralcontainers")
}

/// Whether the request is about a resource itself, not a part of it.
fn is_main(request: &AdmissionRequest<'_>, storage: &str) -> bool {
    request.subresource.is_empty() && &*request.target.resource.storage == storage
}

fn is_mirror(pod: &Object) -> bool {
    pod.annotation(MIRROR).is_some()
}

/// 403 in upstream's words, about the object of a request. One without a name
/// is called by what its name is to begin with.
fn forbidden(request: &AdmissionRequest<'_>, object: &Object, why: impl std::fmt::Display) -> barque_api::StatusError {
    let names = [object.name(), request.target.name.as_str(), object.text(&["metadata", "generateName"])];
    let name = names.into_iter().find(|name| !name.is_empty()).unwrap_or("Unknown");
    request.target.named(name).forbidden(&why.to_string())
}

#[cfg(test)]
mod tests;

//! Finds what an apply would declare but not serve, before it is proposed.

use std::cell::LazyCell;

use barque_api::{Reason, StatusError};
use barque_runtime::ingress::{Addon, ROUTES};

use super::action::Action;
use super::stage::Stage;
use super::{Item, k3s};
use crate::auth::Decision;
use crate::pipeline::releases::health::{configuration, ports};
use crate::pipeline::services::SERVICES;
use crate::pipeline::{Pipeline, attributes};

impl Pipeline {
    /// Rejects each Service that adds a port which it would not get. Returns whether any is.
    /// A port that it lacked before only gets a warning, so that a running release can be applied again.
    pub(super) fn fails_preflight(&self, items: &mut [Item], stage: &Stage) -> bool {
        let snapshot = &stage.snapshot;
        let (before, after) = (LazyCell::new(|| self.forecast(&stage.base)), LazyCell::new(|| self.forecast(snapshot)));
        let addon = LazyCell::new(|| Addon::of(snapshot));
        for item in &mut *items {
            let Ok(address) = &item.address else { continue };
            let (key, name) = (&address.key, &address.key.object);
            let mut warnings = Vec::from_iter(configuration::left_behind(&stage.base, snapshot, key));
            if let Some(record) = snapshot.get(key) {
                warnings.extend(k3s::warnings(snapshot, record));
                if ports::is_balanced(record) {
                    warnings.extend(ports::without_services(snapshot, record.object()));
                }
                // Admission saw only the objects before this one.
                if ROUTES.contains(&&*key.resource) {
                    warnings.extend((*addon).as_ref().and_then(|addon| addon.warning(record.object())));
                }
            }
            if let Some(service) = snapshot.get(key).filter(|it| ports::is_balanced(it))
                && let Some(forecast) = (*after).get(name)
            {
                let is_visible = |namespace: &str| {
                    let asked = self.target(SERVICES, namespace, "").map(|it| attributes("list", &it, ""));
                    namespace == &*name.namespace
                        || asked.is_ok_and(|asked| self.decide(&item.context.user, &asked) == Decision::Allow)
                };
                let mut refused = Vec::new();
                for port in &forecast.taken {
                    let mut lacked = (*before).get(name).into_iter().flat_map(|it| &it.taken);
                    let is_new = !lacked.any(|it| it.number == port.number && it.protocol == port.protocol);
                    // A rollback restores what it can.
                    let may_refuse = matches!(item.action, Action::Apply);
                    if is_new && may_refuse && !ports::may_be_freed(port, &name.namespace) {
                        refused.push(port);
                    } else {
                        warnings.push(ports::describe(snapshot, port, is_visible));
                    }
                }
                for port in &forecast.taken_at_some {
                    let used = ports::describe(snapshot, port, is_visible);
                    warnings.push(format!("{used}, so only other nodes serve it until that port is free"));
                }
                warnings.extend(forecast.problem.clone());
                if !refused.is_empty() {
                    let why = ports::refusal(snapshot, service.object(), &refused, is_visible);
                    item.report.error = Some(StatusError::new(Reason::Invalid, why));
                }
            }
            // A plan that is used again keeps its report.
            warnings.retain(|it| !item.report.warnings.contains(it));
            item.report.warnings.extend(warnings);
        }
        items.iter().any(|item| item.error().is_some())
    }
}

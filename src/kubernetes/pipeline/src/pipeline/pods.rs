//! What only Pods have: binding to a node, and eviction.

use std::sync::Arc;

use barque_api::status::Cause;
use barque_api::world::format_time;
use barque_api::{FieldError, Object, Reason, StatusError};
use barque_store::{Draft, Op, Precondition, Record, Snapshot};
use serde_json::{Map, Value, json};

use super::delete::may_be_unique;
use super::execute::{Plan, Planned};
use super::{DeleteOptions, Door, Notes, Pipeline, RequestContext, Target, Written, meta, model, name_kind};

/// Storage name of disruption budgets.
const BUDGETS: &str = "poddisruptionbudgets.policy";
/// Evictions that a budget's controller has not confirmed yet, at most.
const MAX_UNCONFIRMED: usize = 2_000;
/// Annotation and label maps that a Binding may carry over to its Pod.
const CARRIED: &[&str] = &["annotations", "labels"];

impl Pipeline {
    /// Binds a Pod to the node that a `v1.Binding` names.
    ///
    /// # Errors
    /// 409 when the Pod is bound already or going away; 422.
    pub async fn bind(
        &self,
        context: &RequestContext,
        target: &Target,
        binding: Object,
    ) -> Result<Written, StatusError> {
        self.authorize_target(context, "create", target, "binding")?;
        self.bind_by(context, (target, "binding"), target, binding).await
    }

    /// As [`Pipeline::bind`], of what is created among the Bindings of a
    /// namespace: permission and admission are about these.
    ///
    /// # Errors
    /// As [`Pipeline::bind`].
    pub async fn bind_from_collection(
        &self,
        context: &RequestContext,
        target: &Target,
        binding: Object,
    ) -> Result<Written, StatusError> {
        let listed = self.target("bindings", &target.namespace, &target.name)?;
        self.authorize_target(context, "create", &listed.named(""), "")?;
        self.bind_by(context, (&listed, ""), target, binding).await
    }

    /// Binds a Pod; `asked` is what admission is asked about, and its
    /// subresource.
    async fn bind_by(
        &self,
        context: &RequestContext,
        (asked, subresource): (&Target, &str),
        target: &Target,
        binding: Object,
    ) -> Result<Written, StatusError> {
        let context = &context.for_one_operation();
        let mut binding = binding;
        name_kind(&mut binding, "v1", "Binding")?;
        meta::check_namespace(target, &binding)?;
        binding.set(&["metadata", "namespace"], json!(target.namespace));
        check_name(target, &binding, "Binding")?;
        let settle = |binding: &Object| check_binding(target, binding);
        settle(&binding)?;
        model::own_unstored(context, subresource, &mut binding, context.memo.now(&self.world));
        let binding = &binding;
        self.execute(context, target, &mut |snapshot, notes| {
            let mut binding = binding.clone();
            let admitted = self.admit_part(context, asked, subresource, snapshot, &mut binding, notes, &settle)?;
            let record = snapshot.get(&target.key()).ok_or_else(|| target.not_found())?;
            let mut planned = self.plan_binding(target, record, &binding)?;
            if let Planned::Write(plan) = &mut planned {
                plan.take_along(admitted);
            }
            Ok(planned)
        })
        .await
    }

    /// Binds several Pods in one transaction: all of them or none.
    ///
    /// # Errors
    /// As [`Pipeline::bind`], for the first Pod that cannot be bound.
    pub async fn bind_together(
        &self,
        context: &RequestContext,
        bindings: Vec<(Target, Object)>,
    ) -> Result<(), StatusError> {
        let context = &context.for_one_operation();
        let Some((first, _)) = bindings.first() else { return Ok(()) };
        let mut complete = Vec::with_capacity(bindings.len());
        for (target, binding) in &bindings {
            self.authorize_target(context, "create", target, "binding")?;
            let mut binding = binding.clone();
            name_kind(&mut binding, "v1", "Binding")?;
            check_binding(target, &binding)?;
            complete.push((target, binding));
        }
        self.execute(context, first, &mut |snapshot, _| {
            let mut together = Plan::default();
            for (target, binding) in &complete {
                let record = snapshot.get(&target.key()).ok_or_else(|| target.not_found())?;
                let (mut binding, notes) = (binding.clone(), Notes::default());
                let settle = |binding: &Object| check_binding(target, binding);
                let admitted = self.admit_part(context, target, "binding", snapshot, &mut binding, &notes, &settle)?;
                if let Planned::Write(mut plan) = self.plan_binding(target, record, &binding)? {
                    plan.take_along(admitted);
                    together.preconditions.append(&mut plan.preconditions);
                    together.ops.append(&mut plan.ops);
                }
            }
            Ok(Planned::Write(together))
        })
        .await
        .map(drop)
    }

    fn plan_binding(&self, target: &Target, record: &Record, binding: &Object) -> Result<Planned, StatusError> {
        let mut excerpt = record.excerpt(concerns_binding);
        let pod = &mut excerpt.object;
        let name = &target.name;
        let conflict = |why: &str| StatusError::conflict("", "pods/binding", name, why);
        meta::check_uid(target, binding, pod.uid())?;
        let version = binding.resource_version();
        if !version.is_empty() && version != record.revision().to_string() {
            return Err(target.conflict(&format!(
                "Precondition failed: ResourceVersion in precondition: {version}, ResourceVersion in object meta: {}",
                record.revision()
            )));
        }
        if pod.is_terminating() {
            return Err(conflict(&format!("pod {name} is being deleted, cannot be assigned to a host")));
        }
        let node = pod.text(&["spec", "nodeName"]);
        if !node.is_empty() {
            return Err(conflict(&format!("pod {name} is already assigned to node {node:?}")));
        }
        if pod.get(&["spec", "schedulingGates"]).and_then(Value::as_array).is_some_and(|gates| !gates.is_empty()) {
            return Err(conflict(&format!("pod {name} has non-empty .spec.schedulingGates")));
        }
        pod.set(&["spec", "nodeName"], json!(binding.text(&["target", "name"])));
        // Room need not be kept any more.
        pod.remove(&["status", "nominatedNodeName"]);
        for map in CARRIED {
            if let Some(Value::Object(entries)) = binding.get(&["metadata", map]) {
                for (key, value) in entries {
                    pod.set(&["metadata", map, key], value.clone());
                }
            }
        }
        let now = format_time(self.world.now());
        let condition =
            json!({"type": "PodScheduled", "status": "True", "lastProbeTime": null, "lastTransitionTime": now});
        set_condition(pod, condition);
        let mut plan = Plan::default();
        plan.preconditions.push(Precondition::Revision(record.key().clone(), record.revision()));
        plan.ops.push(Op::Put(record.key().clone(), excerpt.draft()));
        Ok(Planned::Write(plan))
    }

    /// Deletes a Pod, as a `policy/v1` Eviction asks, if its disruption budget
    /// allows.
    ///
    /// # Errors
    /// 429 when the budget does not allow it, or its node is handing images over; as [`Pipeline::delete`].
    pub async fn evict(
        &self,
        context: &RequestContext,
        target: &Target,
        eviction: Object,
    ) -> Result<Written, StatusError> {
        let mut context = context.for_one_operation();
        self.authorize_target(&context, "create", target, "eviction")?;
        let eviction = complete_eviction(target, eviction, &mut context)?;
        let (context, settle) = (&context, |eviction: &Object| wanted_deletion(eviction).map(drop));
        self.execute(context, target, &mut |snapshot, notes| {
            let mut eviction = eviction.clone();
            let admitted = self.admit_part(context, target, "eviction", snapshot, &mut eviction, notes, &settle)?;
            let record = snapshot.get(&target.key()).ok_or_else(|| target.not_found())?;
            self.check_handover(context, snapshot, record)?;
            let (mut options, _) = wanted_deletion(&eviction)?;
            // A drain may hurry a unique Pod, but only a forced deletion does without its node's confirmation.
            if options.grace_period_seconds == Some(0) && may_be_unique(record.object()) {
                options.grace_period_seconds = Some(1);
            }
            let disrupted = self.disrupted(record);
            // The eviction has been admitted; its deletion is not asked about again.
            let mut planned = self.plan_deletion(context, target, snapshot, &disrupted, &options, admitted)?;
            if let Planned::Write(plan) = &mut planned
                && let Some((budget, spent)) = self.spend(target, snapshot, record.object())?
            {
                plan.preconditions.push(Precondition::Revision(budget.key().clone(), budget.revision()));
                plan.put(budget.key().clone(), &spent);
            }
            Ok(planned)
        })
        .await
    }

    /// The Pod as it says that it is evicted: Jobs do not count that as a
    /// failure if their policy says so.
    fn disrupted(&self, record: &Arc<Record>) -> Arc<Record> {
        if record.object().is_terminating() {
            return Arc::clone(record);
        }
        let mut pod = Object::clone(record.object());
        let condition = json!({
            "type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI",
            "message": "Eviction API: evicting", "lastTransitionTime": format_time(self.world.now()),
            "lastProbeTime": null,
        });
        set_condition(&mut pod, condition);
        Arc::new(Record::seal(record.key().clone(), &Draft::encode(&pod), record.revision()))
    }

    /// The budget that an eviction is charged to, and its new content. `None`
    /// if it costs nothing.
    fn spend<'a>(
        &self,
        target: &Target,
        snapshot: &'a Snapshot,
        pod: &Object,
    ) -> Result<Option<(&'a Record, Object)>, StatusError> {
        let phase = pod.text(&["status", "phase"]);
        if pod.is_terminating() || matches!(phase, "Succeeded" | "Failed" | "Pending") {
            return Ok(None);
        }
        let labels = pod.labels().cloned().unwrap_or_default();
        let matching: Vec<_> = snapshot
            .list(BUDGETS, Some(&target.namespace))
            .filter(|budget| {
                let selector = budget.object().get(&["spec", "selector"]);
                selector.is_some_and(|selector| model::selects(selector, &labels))
            })
            .collect();
        let budget = match matching.as_slice() {
            [] => return Ok(None),
            [one] => *one,
            _ => {
                return Err(StatusError::new(
                    Reason::InternalError,
                    "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.",
                ));
            }
        };
        let object = budget.object();
        let number = |field: &str| object.integer(&["status", field]).unwrap_or(0);
        if !pod.has_condition("Ready", "True") {
            let always = object.text(&["spec", "unhealthyPodEvictionPolicy"]) == "AlwaysAllow";
            let healthy = number("currentHealthy") >= number("desiredHealthy") && number("desiredHealthy") > 0;
            if always || healthy {
                return Ok(None);
            }
        }
        let name = object.name();
        if number("observedGeneration") < object.generation() {
            return Err(refusal(
                &format!("The disruption budget {name} is still being processed by the server."),
                Some(10),
            ));
        }
        let allowed = number("disruptionsAllowed");
        let forbidden = |why: &str| StatusError::forbidden("policy", "poddisruptionbudget", name, why);
        if allowed < 0 {
            return Err(forbidden("pdb disruptions allowed is negative"));
        }
        let unconfirmed = object.get(&["status", "disruptedPods"]).and_then(Value::as_object).map_or(0, Map::len);
        if unconfirmed > MAX_UNCONFIRMED {
            return Err(forbidden("DisruptedPods map too big - too many evictions not confirmed by PDB controller"));
        }
        if allowed == 0 {
            return Err(refusal(&format!("The disruption budget {name} {}", exhaustion(object)), None));
        }
        let mut spent = Object::clone(object);
        let now = format_time(self.world.now());
        spent.set(&["status", "disruptionsAllowed"], json!(allowed - 1));
        spent.set(&["status", "disruptedPods", &target.name], json!(now));
        if allowed == 1 {
            set_condition(
                &mut spent,
                json!({
                    "type": "DisruptionAllowed", "status": "False", "reason": "InsufficientPods",
                    "message": "", "lastTransitionTime": now, "observedGeneration": object.generation(),
                }),
            );
        }
        let (row, server) = (self.target(BUDGETS, "", "")?.resource, self.context_of("kube-apiserver", None));
        model::own_fields(&server, &row, Some(object), &mut spent, Door::Status, self.world.now());
        Ok(Some((budget, spent)))
    }
}

/// The fields of a Pod that a bind reads or changes.
fn concerns_binding(part: &str, field: &str) -> bool {
    match part {
        "metadata" => field == "deletionTimestamp" || CARRIED.contains(&field),
        "spec" => matches!(field, "nodeName" | "schedulingGates"),
        _ => true,
    }
}

/// Refuses what is created under a Pod and does not name it.
fn check_name(target: &Target, part: &Object, kind: &str) -> Result<(), StatusError> {
    if part.name() == target.name {
        return Ok(());
    }
    Err(StatusError::bad_request(format!("name in URL does not match name in {kind} object")))
}

/// The rules of a Binding.
fn check_binding(target: &Target, binding: &Object) -> Result<(), StatusError> {
    // Its labels and annotations are copied to the Pod.
    barque_api::storable::check(binding, None)?;
    let kind = binding.text(&["target", "kind"]);
    let mut errors = Vec::new();
    if !kind.is_empty() && kind != "Node" {
        errors.push(FieldError::not_supported("target.kind", &json!(kind), &["Node", "<empty>"]));
    }
    if binding.text(&["target", "name"]).is_empty() {
        errors.push(FieldError::required("target.name", ""));
    }
    if errors.is_empty() { Ok(()) } else { Err(StatusError::invalid("", "Binding", &target.name, &errors)) }
}

/// Fills in what an Eviction leaves to its address. Its dry run is one of the
/// whole request.
fn complete_eviction(
    target: &Target,
    mut eviction: Object,
    context: &mut RequestContext,
) -> Result<Object, StatusError> {
    let version = match eviction.text(&["apiVersion"]) {
        older @ "policy/v1beta1" => older.to_owned(),
        _ => "policy/v1".to_owned(),
    };
    name_kind(&mut eviction, &version, "Eviction")?;
    meta::check_namespace(target, &eviction)?;
    check_name(target, &eviction, "Eviction")?;
    eviction.set(&["metadata", "namespace"], json!(target.namespace));
    let (_, dry_run) = wanted_deletion(&eviction)?;
    context.dry_run |= dry_run;
    if context.dry_run {
        eviction.set(&["deleteOptions", "dryRun"], json!(["All"]));
    }
    Ok(eviction)
}

/// How an Eviction wants its Pod deleted, and whether only to see what would
/// happen.
fn wanted_deletion(eviction: &Object) -> Result<(DeleteOptions, bool), StatusError> {
    match eviction.get(&["deleteOptions"]).filter(|options| !options.is_null()) {
        Some(options) => DeleteOptions::parse(options),
        None => Ok((DeleteOptions::default(), false)),
    }
}

/// Why a budget allows no disruption.
fn exhaustion(budget: &Object) -> String {
    const CLOSED: &str = "does not allow evicting pods currently";
    let [healthy, needed] = ["currentHealthy", "desiredHealthy"].map(|at| budget.integer(&["status", at]).unwrap_or(0));
    let told = conditions(budget)
        .iter()
        .find(|condition| condition["type"] == "DisruptionAllowed" && condition["status"] == "False")
        .and_then(|condition| Some((condition["reason"].as_str()?, condition["message"].as_str()?)))
        .filter(|(_, message)| !message.is_empty());
    match told {
        // The numbers are not to be trusted then.
        Some(("SyncFailed", message)) => format!("{CLOSED} because it failed sync: {message}"),
        _ if healthy <= needed => format!("needs {needed} healthy pods and has {healthy} currently"),
        Some((reason, message)) => format!("{CLOSED} ({reason}): {message}"),
        None => CLOSED.to_owned(),
    }
}

fn refusal(message: &str, retry_after_seconds: Option<u32>) -> StatusError {
    let mut error =
        StatusError::new(Reason::TooManyRequests, "Cannot evict pod as it would violate the pod's disruption budget.");
    error.causes.push(Cause {
        reason: "DisruptionBudget".to_owned(),
        message: message.to_owned(),
        field: String::new(),
    });
    error.retry_after_seconds = retry_after_seconds;
    error
}

fn conditions(object: &Object) -> &[Value] {
    object.get(&["status", "conditions"]).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// Replaces or adds the condition of a type; the transition time of one whose
/// status stays is kept.
fn set_condition(object: &mut Object, mut condition: Value) {
    let mut list = conditions(object).to_vec();
    match list.iter_mut().find(|c| c["type"] == condition["type"]) {
        Some(existing) => {
            if existing["status"] == condition["status"] {
                condition["lastTransitionTime"] = existing["lastTransitionTime"].clone();
            }
            *existing = condition;
        }
        None => list.push(condition),
    }
    object.set(&["status", "conditions"], Value::Array(list));
}

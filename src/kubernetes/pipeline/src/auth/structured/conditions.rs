//! Match conditions of authorization webhooks: expressions over the
//! SubjectAccessReview that would be sent.
//!
//! Semantics: `k8s.io/apiserver/pkg/authorization/cel`.

use std::sync::{Arc, OnceLock};

use barque_cel::{DeclType, Env, Program, Type, Value, limits};
use serde_json::{Value as Json, json};

use super::Problems;

/// Conditions of one webhook.
const MAX_CONDITIONS: usize = 64;

/// Compiled conditions; all of them must hold.
#[derive(Debug, Default)]
pub struct Conditions(Vec<(String, Program)>);

/// `request`: the `spec` of a SubjectAccessReview.
fn request_type() -> Type {
    static TYPE: OnceLock<Arc<DeclType>> = OnceLock::new();
    let decl = TYPE.get_or_init(|| {
        let string = json!({"type": "string"});
        let texts = json!({"type": "array", "items": string});
        let selector = json!({"type": "object", "properties": {
            "rawSelector": string,
            "requirements": {"type": "array", "items": {"type": "object", "properties": {
                "key": string, "operator": string, "values": texts,
            }}},
        }});
        let schema = json!({"type": "object", "properties": {
            "resourceAttributes": {"type": "object", "properties": {
                "namespace": string, "verb": string, "group": string, "version": string, "resource": string,
                "subresource": string, "name": string, "fieldSelector": selector, "labelSelector": selector,
            }},
            "nonResourceAttributes": {"type": "object", "properties": {"path": string, "verb": string}},
            "user": string, "groups": texts, "uid": string,
            "extra": {"type": "object", "additionalProperties": texts},
        }});
        DeclType::from_schema(&schema, false).expect("the schema is an object's").with_plain_names()
    });
    decl.cel_type()
}

impl Conditions {
    pub(super) fn compile(texts: &[String], path: &str, problems: &mut Problems) -> Self {
        let list = format!("{path}.matchConditions");
        if texts.len() > MAX_CONDITIONS {
            problems.too_many(list, texts.len(), MAX_CONDITIONS);
            return Self::default();
        }
        let env = Env::kubernetes().variable("request", request_type());
        let mut compiled = Vec::new();
        for (index, text) in texts.iter().enumerate() {
            let field = format!("{list}[{index}].expression");
            if text.trim().is_empty() {
                problems.required(field, "");
                continue;
            }
            if texts[..index].contains(text) {
                problems.duplicate(field, text);
                continue;
            }
            match env.compile(text) {
                Ok(program) if *program.result_type() == Type::Bool => compiled.push((text.clone(), program)),
                Ok(program) => {
                    let what = format!("must evaluate to bool but got {}", program.result_type());
                    problems.invalid(field, text, &what);
                }
                Err(error) => problems.invalid(field, text, &format!("compilation failed: {error}")),
            }
        }
        Self(compiled)
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether all of them hold for the `spec` of a review. One that is false
    /// decides, errors or not.
    ///
    /// # Errors
    /// When one cannot be evaluated and none is false.
    pub fn hold(&self, spec: &Json) -> Result<bool, String> {
        let mut errors = Vec::new();
        for (text, program) in &self.0 {
            let done = program.evaluate(&[("request", Value::dynamic(spec))], limits::PER_CALL_LIMIT);
            match done.result {
                Ok(Value::Bool(true)) => {}
                Ok(Value::Bool(false)) => return Ok(false),
                Ok(_) => errors.push(format!("cel evaluation error: expression '{text}' is not a boolean")),
                Err(error) => {
                    errors.push(format!("cel evaluation error: expression '{text}' resulted in error: {error}"));
                }
            }
        }
        if errors.is_empty() { Ok(true) } else { Err(errors.join(", ")) }
    }
}

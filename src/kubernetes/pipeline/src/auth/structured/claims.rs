//! What is asked of a token's claims and what is made of them, by name or by
//! expressions.
//!
//! Semantics: `k8s.io/apiserver/plugin/pkg/authenticator/token/oidc`,
//! `k8s.io/apiserver/pkg/authentication/cel`.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use barque_api::names;
use barque_cel::{DeclType, Env, Program, Type, Value, limits};
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};

use super::Problems;
use crate::auth::User;
use crate::auth::token::oidc::{ClaimReader, check_required, check_verified, groups_claim, text_claim};

/// Domains whose keys of `extra` are Kubernetes' own.
const RESERVED_DOMAINS: &[&str] = &["k8s.io", "kubernetes.io"];

pub(super) struct ClaimsConfig {
    pub rules: Vec<ClaimRuleConfig>,
    pub mappings: MappingsConfig,
    pub user_rules: Vec<UserRuleConfig>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct ClaimRuleConfig {
    claim: String,
    required_value: String,
    expression: String,
    message: String,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct UserRuleConfig {
    expression: String,
    message: String,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct MappingsConfig {
    username: PrefixedConfig,
    groups: PrefixedConfig,
    uid: PlainConfig,
    extra: Vec<ExtraConfig>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct PrefixedConfig {
    claim: String,
    prefix: Option<String>,
    expression: String,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct PlainConfig {
    claim: String,
    expression: String,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct ExtraConfig {
    key: String,
    value_expression: String,
}

/// Where a part of a user comes from.
#[derive(Debug)]
enum Source {
    Nowhere,
    Claim { name: String, prefix: String },
    Expression(Program),
}

/// An expression that must be true.
#[derive(Debug)]
struct Rule {
    text: String,
    program: Program,
    message: String,
}

/// The rules and mappings of one issuer.
#[derive(Debug)]
pub struct Claims {
    audiences: Vec<String>,
    required: Vec<(String, String)>,
    rules: Vec<Rule>,
    username: Source,
    groups: Source,
    uid: Source,
    extra: Vec<(String, String, Program)>,
    user_rules: Vec<Rule>,
}

/// Compiles expressions over one variable.
struct Compiler {
    env: Env,
}

impl Compiler {
    fn of_claims() -> Self {
        Self { env: Env::kubernetes().variable("claims", Type::map(Type::String, Type::Dyn)) }
    }

    fn of_user() -> Self {
        static USER: OnceLock<Arc<DeclType>> = OnceLock::new();
        let user = USER.get_or_init(|| {
            let texts = json!({"type": "array", "items": {"type": "string"}});
            let schema = json!({"type": "object", "properties": {
                "username": {"type": "string"}, "uid": {"type": "string"}, "groups": texts,
                "extra": {"type": "object", "additionalProperties": texts},
            }});
            DeclType::from_schema(&schema, false).expect("the schema is an object's")
        });
        Self { env: Env::kubernetes().variable("user", user.cel_type()) }
    }

    fn compile(&self, text: &str, boolean: bool, field: &str, problems: &mut Problems) -> Option<Program> {
        match self.env.compile(text) {
            Ok(program) if boolean && *program.result_type() != Type::Bool => {
                problems.invalid(field, text, "must evaluate to bool");
                None
            }
            Ok(program) => Some(program),
            Err(error) => {
                problems.invalid(field, text, &format!("compilation failed: {error}"));
                None
            }
        }
    }
}

/// Expressions that occur twice are one too many.
fn is_repeated(seen: &mut BTreeSet<String>, text: &str, field: &str, problems: &mut Problems) -> bool {
    let repeated = !seen.insert(text.to_owned());
    if repeated {
        problems.duplicate(field, text);
    }
    repeated
}

impl Claims {
    pub(super) fn compile(config: ClaimsConfig, audiences: Vec<String>, path: &str, problems: &mut Problems) -> Self {
        let compiler = Compiler::of_claims();
        let (mut required, mut rules) = (Vec::new(), Vec::new());
        let (mut seen_claims, mut seen) = (BTreeSet::new(), BTreeSet::new());
        for (index, rule) in config.rules.into_iter().enumerate() {
            let field = format!("{path}.claimValidationRules[{index}]");
            match (rule.claim.is_empty(), rule.expression.is_empty()) {
                (false, false) => problems.invalid(field, &rule.claim, "claim and expression can't both be set"),
                (true, true) => problems.required(field, "claim or expression is required"),
                (false, true) => {
                    if !rule.message.is_empty() {
                        let what = "message can't be set when claim is set";
                        problems.invalid(format!("{field}.message"), &rule.message, what);
                    }
                    is_repeated(&mut seen_claims, &rule.claim, &format!("{field}.claim"), problems);
                    required.push((rule.claim, rule.required_value));
                }
                (true, false) => {
                    if !rule.required_value.is_empty() {
                        let what = "requiredValue can't be set when expression is set";
                        problems.invalid(format!("{field}.requiredValue"), &rule.required_value, what);
                    }
                    let field = format!("{field}.expression");
                    if !is_repeated(&mut seen, &rule.expression, &field, problems)
                        && let Some(program) = compiler.compile(&rule.expression, true, &field, problems)
                    {
                        rules.push(Rule { text: rule.expression, program, message: rule.message });
                    }
                }
            }
        }
        let mappings = config.mappings;
        let field = |name: &str| format!("{path}.claimMappings.{name}");
        let username = compiler.prefixed(mappings.username, &field("username"), true, problems);
        let groups = compiler.prefixed(mappings.groups, &field("groups"), false, problems);
        let uid = compiler.plain(mappings.uid, &field("uid"), problems);
        let extra = compiler.extra(mappings.extra, &field("extra"), problems);
        let user_rules = user_rules(config.user_rules, path, problems);
        let claims = Self { audiences, required, rules, username, groups, uid, extra, user_rules };
        claims.check_email(&field("username.expression"), problems);
        claims
    }

    /// Whoever takes addresses for names must look at whether they are
    /// verified.
    fn check_email(&self, field: &str, problems: &mut Problems) {
        let Source::Expression(username) = &self.username else { return };
        let verifies = |program: &Program| program.selects("claims", "email_verified");
        let looked_at = verifies(username)
            || self.extra.iter().any(|(_, _, program)| verifies(program))
            || self.rules.iter().any(|rule| verifies(&rule.program));
        if username.selects("claims", "email") && !looked_at {
            let what = "claims.email_verified must be used in claimMappings.username.expression or \
                        claimMappings.extra[*].valueExpression or claimValidationRules[*].expression when claims.email \
                        is used in claimMappings.username.expression";
            problems.invalid(field, "", what);
        }
    }
}

fn user_rules(configs: Vec<UserRuleConfig>, path: &str, problems: &mut Problems) -> Vec<Rule> {
    let compiler = Compiler::of_user();
    let mut seen = BTreeSet::new();
    let mut rules = Vec::new();
    for (index, rule) in configs.into_iter().enumerate() {
        let field = format!("{path}.userValidationRules[{index}].expression");
        if rule.expression.is_empty() {
            problems.required(field, "expression is required");
        } else if !is_repeated(&mut seen, &rule.expression, &field, problems)
            && let Some(program) = compiler.compile(&rule.expression, true, &field, problems)
        {
            rules.push(Rule { text: rule.expression, program, message: rule.message });
        }
    }
    rules
}

impl Compiler {
    fn prefixed(&self, config: PrefixedConfig, field: &str, needed: bool, problems: &mut Problems) -> Source {
        match (config.claim.is_empty(), config.expression.is_empty()) {
            (false, false) => problems.invalid(field, "", "claim and expression can't both be set"),
            (true, true) if needed => problems.required(field, "claim or expression is required"),
            (true, true) if config.prefix.as_ref().is_some_and(|prefix| !prefix.is_empty()) => {
                let prefix = config.prefix.unwrap_or_default();
                problems.invalid(format!("{field}.prefix"), &prefix, "prefix can't be set without a claim");
            }
            (true, true) => {}
            (true, false) => {
                if let Some(prefix) = &config.prefix {
                    let what = "prefix can't be set when expression is set";
                    problems.invalid(format!("{field}.prefix"), prefix, what);
                }
                let program = self.compile(&config.expression, false, &format!("{field}.expression"), problems);
                return program.map_or(Source::Nowhere, Source::Expression);
            }
            (false, true) => {
                if config.prefix.is_none() {
                    let what =
                        "prefix is required when claim is set. It can be set to an empty string to disable prefixing";
                    problems.required(format!("{field}.prefix"), what);
                }
                return Source::Claim { name: config.claim, prefix: config.prefix.unwrap_or_default() };
            }
        }
        Source::Nowhere
    }

    fn plain(&self, config: PlainConfig, field: &str, problems: &mut Problems) -> Source {
        match (config.claim.is_empty(), config.expression.is_empty()) {
            (false, false) => problems.invalid(field, "", "claim and expression can't both be set"),
            (true, true) => {}
            (false, true) => return Source::Claim { name: config.claim, prefix: String::new() },
            (true, false) => {
                let program = self.compile(&config.expression, false, &format!("{field}.expression"), problems);
                return program.map_or(Source::Nowhere, Source::Expression);
            }
        }
        Source::Nowhere
    }

    fn extra(&self, configs: Vec<ExtraConfig>, field: &str, problems: &mut Problems) -> Vec<(String, String, Program)> {
        let mut seen = BTreeSet::new();
        let mut extra = Vec::new();
        for (index, ExtraConfig { key, value_expression: text }) in configs.into_iter().enumerate() {
            let field = format!("{field}[{index}]");
            check_key(&format!("{field}.key"), &key, problems);
            if is_repeated(&mut seen, &key, &format!("{field}.key"), problems) {
                continue;
            }
            let field = format!("{field}.valueExpression");
            if text.is_empty() {
                problems.required(field, "valueExpression is required");
            } else if let Some(program) = self.compile(&text, false, &field, problems) {
                extra.push((key, text, program));
            }
        }
        extra
    }
}

fn check_key(field: &str, key: &str, problems: &mut Problems) {
    let (domain, path) = key.split_once('/').unwrap_or((key, ""));
    if path.is_empty() || !names::dns_subdomain(domain).is_empty() || !names::http_path(path).is_empty() {
        problems.invalid(field, key, "must be a domain-prefixed path (such as \"acme.io/foo\")");
    }
    let below = |parent: &str| domain == parent || domain.strip_suffix(parent).is_some_and(|rest| rest.ends_with('.'));
    if RESERVED_DOMAINS.iter().any(|parent| below(parent)) {
        problems.invalid(field, key, "k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use");
    }
    if key != key.to_lowercase() {
        problems.invalid(field, key, "key must be lowercase");
    }
}

/// Evaluates an expression over one variable.
fn evaluate<'v>(program: &'v Program, variable: &str, value: Value<'v>) -> Result<Value<'v>, String> {
    let done = program.evaluate(&[(variable, value)], limits::PER_CALL_LIMIT);
    done.result.map_err(|error| error.to_string())
}

/// Texts in a value: one, several, or none.
fn texts(value: &Value<'_>) -> Result<Vec<String>, String> {
    let one = |value: &Value<'_>| match value {
        Value::String(text) => Ok(text.to_string()),
        other => Err(format!("expression must return a string or a list of strings, got {}", other.type_of())),
    };
    let mut texts = match value {
        Value::Null | Value::Optional(None) => Vec::new(),
        Value::List(list) => {
            let items = list.iter().map(|item| item.map_err(|error| error.to_string()).and_then(|item| one(&item)));
            items.collect::<Result<Vec<_>, _>>()?
        }
        other => vec![one(other)?],
    };
    texts.retain(|text| !text.is_empty());
    Ok(texts)
}

fn hold<'v>(rules: &'v [Rule], variable: &str, value: &Value<'v>) -> Result<(), String> {
    for Rule { text, program, message } in rules {
        match evaluate(program, variable, value.clone())? {
            Value::Bool(true) => {}
            Value::Bool(false) => return Err(format!("validation expression '{text}' failed: {message}")),
            _ => return Err("validation expression must return a boolean".to_owned()),
        }
    }
    Ok(())
}

impl Source {
    /// The one text that it gives, "" for none.
    fn text(&self, claims: &Map<String, Json>, what: &str) -> Result<String, String> {
        match self {
            Self::Nowhere => Ok(String::new()),
            Self::Claim { name, prefix } => {
                let plural = if what == "username" { "username claims" } else { "uid claim" };
                Ok(format!("{prefix}{}", text_claim(claims, name, plural)?))
            }
            Self::Expression(program) => {
                let wrong = |why: String| format!("oidc: error evaluating {what} claim expression: {why}");
                match evaluate(program, "claims", Value::dynamic_map(claims)).map_err(wrong)? {
                    Value::String(text) => Ok(text.to_string()),
                    _ => Err(wrong(format!("{what} claim expression must return a string"))),
                }
            }
        }
    }
}

impl ClaimReader for Claims {
    fn user(&self, claims: &Map<String, Json>) -> Result<User, String> {
        let name = self.username.text(claims, "username")?;
        if let Source::Claim { name, .. } = &self.username {
            check_verified(name, claims)?;
        }
        if name.is_empty() {
            return Err("oidc: error evaluating username claim expression: the username must not be empty".to_owned());
        }
        let groups = match &self.groups {
            Source::Nowhere => Vec::new(),
            Source::Claim { name, prefix } => groups_claim(claims, name, prefix)?,
            Source::Expression(program) => {
                let value = evaluate(program, "claims", Value::dynamic_map(claims));
                let wrong = |why: String| format!("oidc: error evaluating group claim expression: {why}");
                value.and_then(|value| texts(&value)).map_err(wrong)?
            }
        };
        let mut user = User { name, uid: self.uid.text(claims, "uid")?, groups, ..User::default() };
        for (key, text, program) in &self.extra {
            let value = evaluate(program, "claims", Value::dynamic_map(claims));
            let wrong = |why: String| format!("oidc: error evaluating extra claim expression: {text}: {why}");
            let values = value.and_then(|value| texts(&value)).map_err(wrong)?;
            if !values.is_empty() {
                user.extra.insert(key.clone(), values);
            }
        }
        for (claim, value) in &self.required {
            check_required(claims, claim, value)?;
        }
        hold(&self.rules, "claims", &Value::dynamic_map(claims))
            .map_err(|why| format!("oidc: error evaluating claim validation expression: {why}"))?;
        if !self.user_rules.is_empty() {
            let info = json!({"username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra});
            hold(&self.user_rules, "user", &Value::dynamic(&info))
                .map_err(|why| format!("oidc: error evaluating user info validation rule: {why}"))?;
        }
        Ok(user)
    }

    fn audiences(&self) -> &[String] {
        &self.audiences
    }
}

//! CEL, the Common Expression Language, as Kubernetes uses it: parser, type
//! checker, cost estimator and evaluator, with the libraries and limits of the
//! environment that Kubernetes v1.36 gives to validation rules, admission
//! policies and match conditions. No I/O, no clock, no randomness.
//!
//! ```text
//!   text ──parse──► Expr ──check──► types, overloads ──plan──► Node ──evaluate(variables, limit)──► Value, cost
//!                                          └──estimate(declared sizes)──► cost range
//! ```
//!
//! The test `a_rule_is_compiled_for_a_schema_and_evaluated` shows the way of use.
//!
//! Semantics, costs and messages follow cel-go and Kubernetes'
//! `k8s.io/apiserver/pkg/cel`, where clients can see them.

mod ast;
mod check;
mod compare;
mod cost;
mod declarations;
mod env;
mod error;
mod escape;
mod estimate;
mod eval;
mod fold;
mod functions;
mod lex;
mod library;
pub mod limits;
mod macros;
mod messages;
mod parse;
mod plan;
mod quantity;
mod schema;
mod types;
mod value;

pub use env::{Env, Program};
pub use error::{CompileError, EvalError, EvalErrorKind, Issue};
pub use escape::{RESERVED, escape, unescape};
pub use estimate::{Estimate, SizeHints};
pub use eval::{Evaluated, Variables};
pub use library::authz::{Authorizer, Check, Decision};
pub use library::format::has_format;
pub use library::regex::compile as compile_regex;
pub use library::time::parse_duration as parse_go_duration;
pub use library::url::{UrlParts, percent_decode};
pub use quantity::Quantity;
pub use schema::{DeclField, DeclKind, DeclType, ListType};
pub use types::{ObjectType, Type};
pub use value::{Key, List, Map, ObjectVal, Text, Value, go_name};

#[cfg(test)]
mod tests;

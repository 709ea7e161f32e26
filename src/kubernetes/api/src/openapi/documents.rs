//! The paths that lead to a document and to no resource: discovery, the
//! version, the issuer of tokens. Generated clients have a call for each.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::document_path;
use super::paths::{FORMS, capitalized, group_tag, group_word, response};
use super::schemas::Style;
use crate::resource::Registry;

const JSON: &[&str] = &["application/json"];
const KEY_SET: &[&str] = &["application/jwk-set+json"];

const VERSION: &str = "io.k8s.apimachinery.pkg.version.Info";
const VERSIONS: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.APIVersions";
const GROUPS: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.APIGroupList";
const GROUP: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.APIGroup";
const RESOURCES: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.APIResourceList";

/// What is read at a path.
pub(super) struct Document {
    /// Without slashes around it; also its place below `/openapi/v3`.
    pub path: String,
    /// The operation's name after `get`.
    name: String,
    tag: String,
    /// The definition of the answer; none of a text.
    answer: Option<&'static str>,
    types: &'static [&'static str],
}

/// All of them. As upstream, the discovery of custom resources is not described.
pub(super) fn all(registry: &Registry) -> Vec<Document> {
    let document = |path: &str, name: &str, tag: &str, answer: Option<&'static str>, types: &'static [&'static str]| {
        Document { path: path.to_owned(), name: name.to_owned(), tag: tag.to_owned(), answer, types }
    };
    let mut list = vec![
        document("api", "CoreAPIVersions", "core", Some(VERSIONS), FORMS),
        document("apis", "APIVersions", "apis", Some(GROUPS), FORMS),
        document("version", "CodeVersion", "version", Some(VERSION), JSON),
        document(
            ".well-known/openid-configuration",
            "ServiceAccountIssuerOpenIDConfiguration",
            "WellKnown",
            None,
            JSON,
        ),
        document("openid/v1/jwks", "ServiceAccountIssuerOpenIDKeyset", "openid", None, KEY_SET),
    ];
    let mut seen = BTreeSet::new();
    for row in registry.rows().iter().filter(|row| row.custom().is_none()) {
        let path = document_path(&row.group, &row.version);
        if !seen.insert(path.clone()) {
            continue;
        }
        let (word, tag) = (group_word(&row.group), group_tag(&row.group));
        let name = format!("{word}{}APIResources", capitalized(&row.version));
        list.push(document(&path, &name, &format!("{tag}_{}", row.version), Some(RESOURCES), FORMS));
        let group = format!("apis/{}", row.group);
        if !row.group.is_empty() && seen.insert(group.clone()) {
            list.push(document(&group, &format!("{word}APIGroup"), &tag, Some(GROUP), FORMS));
        }
    }
    list
}

impl Document {
    /// Its entry in `paths`; puts the definition it refers to into `roots`.
    pub(super) fn entry(&self, style: Style, roots: &mut BTreeSet<String>) -> (String, Value) {
        roots.extend(self.answer.map(str::to_owned));
        let schema = self.answer.map_or_else(|| json!({"type": "string"}), |name| style.reference(name));
        let mut operation = json!({
            "operationId": format!("get{}", self.name),
            "tags": [self.tag],
            "responses": {"200": response(style, "200", &schema, self.types), "401": {"description": "Unauthorized"}},
        });
        if style == Style::V2 {
            operation["schemes"] = json!(["https"]);
            operation["produces"] = json!(self.types);
            if self.answer.is_some() {
                operation["consumes"] = json!(self.types);
            }
        }
        (format!("/{}/", self.path), json!({"get": operation}))
    }
}

//! The paths of resources: one operation for each verb a row has.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::schemas::{PATCH, Style, WATCH_EVENT, definition_name};
use crate::patch::PatchType;
use crate::resource::{Resource, Subresource, Verb};

const STATUS: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.Status";
const DELETE_OPTIONS: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.DeleteOptions";

/// The media types of built-in kinds.
pub(super) const FORMS: &[&str] = &["application/json", "application/yaml", "application/vnd.kubernetes.protobuf"];
/// Those of custom ones.
const TEXT_FORMS: &[&str] = &["application/json", "application/yaml"];
const WATCH_FORMS: &[&str] = &["application/json;stream=watch", "application/vnd.kubernetes.protobuf;stream=watch"];
const ANY_FORM: &[&str] = &["*/*"];

const TEXT: &str = "string";
const NUMBER: &str = "integer";
const FLAG: &str = "boolean";

type Parameter = (&'static str, &'static str);
const LIST: &[Parameter] = &[
    ("continue", TEXT),
    ("fieldSelector", TEXT),
    ("labelSelector", TEXT),
    ("limit", NUMBER),
    ("resourceVersion", TEXT),
    ("resourceVersionMatch", TEXT),
    ("sendInitialEvents", FLAG),
    ("timeoutSeconds", NUMBER),
];
const WATCH: &[Parameter] = &[("allowWatchBookmarks", FLAG), ("watch", FLAG)];
const LOG: &[Parameter] = &[
    ("container", TEXT),
    ("follow", FLAG),
    ("insecureSkipTLSVerifyBackend", FLAG),
    ("limitBytes", NUMBER),
    ("previous", FLAG),
    ("sinceSeconds", NUMBER),
    ("stream", TEXT),
    ("tailLines", NUMBER),
    ("timestamps", FLAG),
];
const ATTACH: &[Parameter] = &[("container", TEXT), ("stderr", FLAG), ("stdin", FLAG), ("stdout", FLAG), ("tty", FLAG)];
const WRITE: &[Parameter] = &[("dryRun", TEXT), ("fieldManager", TEXT), ("fieldValidation", TEXT)];
const FORCE: &[Parameter] = &[("force", FLAG)];
const DELETE: &[Parameter] = &[
    ("dryRun", TEXT),
    ("gracePeriodSeconds", NUMBER),
    ("ignoreStoreReadErrorWithClusterBreakingPotential", FLAG),
    ("orphanDependents", FLAG),
    ("propagationPolicy", TEXT),
];

/// The paths of `rows`; puts the definitions they refer to into `roots`.
pub(super) fn build(rows: &[&Resource], style: Style, roots: &mut BTreeSet<String>) -> Map<String, Value> {
    let mut out = Map::new();
    for row in rows {
        resource(row, style, roots, &mut out);
        for subresource in row.subresources.iter().filter(|subresource| connects(subresource)) {
            connections(row, subresource, style, &mut out);
        }
    }
    out
}

/// What an operation is about.
struct Subject<'a> {
    row: &'a Resource,
    /// Group, version and kind of the body.
    kind: (&'a str, &'a str, &'a str),
    /// What stands at the end of the operation's name: `Status` for the
    /// subresource, `List` for a watch on a collection, or "".
    suffix: String,
    namespaced: bool,
    style: Style,
}

/// Whether it is a connection to what is behind the object, whatever the verb.
/// The kinds of these are the options they take.
fn connects(subresource: &Subresource) -> bool {
    matches!(&*subresource.name, "exec" | "attach" | "portforward" | "proxy")
}

/// What stands between the version and the resource in the path of an object.
fn place(row: &Resource) -> &'static str {
    if row.namespaced { "namespaces/{namespace}/" } else { "" }
}

fn resource(row: &Resource, style: Style, roots: &mut BTreeSet<String>, out: &mut Map<String, Value>) {
    let prefix = format!("/{}", super::document_path(&row.group, &row.version));
    let main = Subject {
        row,
        kind: (&row.group, &row.version, &row.kind),
        suffix: String::new(),
        namespaced: row.namespaced,
        style,
    };
    let place = place(row);
    let collection = format!("{prefix}/{place}{}", row.plural);
    let item = format!("{collection}/{{name}}");
    let mut verbs = |path: String, subject: &Subject<'_>, named: bool, list: &[(Verb, &str)], have: &[Verb]| {
        let mut methods = Map::new();
        for (verb, method) in list {
            if have.contains(verb) {
                methods.insert((*method).to_owned(), subject.operation(*verb, roots));
            }
        }
        if methods.is_empty() {
            return;
        }
        methods.insert("parameters".to_owned(), subject.path_parameters(named, false));
        out.insert(path, Value::Object(methods));
    };
    let on_collection = [(Verb::List, "get"), (Verb::Create, "post"), (Verb::DeleteCollection, "delete")];
    let on_item = [(Verb::Get, "get"), (Verb::Update, "put"), (Verb::Patch, "patch"), (Verb::Delete, "delete")];
    verbs(collection, &main, false, &on_collection, row.verbs);
    verbs(item.clone(), &main, true, &on_item, row.verbs);
    if row.namespaced {
        let everywhere = Subject { namespaced: false, suffix: "ForAllNamespaces".to_owned(), kind: main.kind, ..main };
        verbs(format!("{prefix}/{}", row.plural), &everywhere, false, &[(Verb::List, "get")], row.verbs);
    }
    // The older way to watch, which custom resources never had.
    if row.custom().is_none() {
        let watch = [(Verb::Watch, "get")];
        let watched = format!("{prefix}/watch/{place}{}", row.plural);
        verbs(format!("{watched}/{{name}}"), &main, true, &watch, row.verbs);
        verbs(watched, &Subject { suffix: "List".to_owned(), ..main }, false, &watch, row.verbs);
        if row.namespaced {
            let everywhere = Subject { namespaced: false, suffix: "ListForAllNamespaces".to_owned(), ..main };
            verbs(format!("{prefix}/watch/{}", row.plural), &everywhere, false, &watch, row.verbs);
        }
    }
    for subresource in row.subresources.iter().filter(|subresource| !connects(subresource)) {
        let subject = Subject::below(row, subresource, style);
        let methods = [(Verb::Create, "post"), on_item[0], on_item[1], on_item[2], on_item[3]];
        verbs(format!("{item}/{}", subresource.name), &subject, true, &methods, subresource.verbs);
    }
}

fn connections(row: &Resource, subresource: &Subresource, style: Style, out: &mut Map<String, Value>) {
    let subject = Subject::below(row, subresource, style);
    let prefix = super::document_path(&row.group, &row.version);
    let path = format!("/{prefix}/{}{}/{{name}}/{}", place(row), row.plural, subresource.name);
    if subresource.name == "proxy" {
        let methods = ["delete", "get", "head", "options", "patch", "post", "put"];
        out.insert(format!("{path}/{{path}}"), subject.connections(&methods, true));
        out.insert(path, subject.connections(&methods, false));
    } else {
        out.insert(path, subject.connections(&["get", "post"], false));
    }
}

impl<'a> Subject<'a> {
    fn below(row: &'a Resource, subresource: &'a Subresource, style: Style) -> Self {
        Self {
            row,
            kind: (&subresource.group, &subresource.version, &subresource.kind),
            suffix: capitalized(&subresource.name),
            namespaced: row.namespaced,
            style,
        }
    }

    /// All that is at the path of a connection; `onward` if a path beyond a
    /// proxy follows it.
    fn connections(&self, methods: &[&str], onward: bool) -> Value {
        let (group, version, kind) = self.kind;
        let start = format!("connect{}{}", group_word(&self.row.group), capitalized(&self.row.version));
        let scope = if self.namespaced { "Namespaced" } else { "" };
        let end = if onward { "WithPath" } else { "" };
        let mut item = json!({"parameters": self.path_parameters(true, onward)});
        for method in methods {
            let id = format!("{start}{}{scope}{}{}{end}", capitalized(method), self.row.kind, self.suffix);
            let mut operation = json!({
                "operationId": id,
                "tags": [self.tag()],
                "x-kubernetes-action": "connect",
                "x-kubernetes-group-version-kind": {"group": group, "version": version, "kind": kind},
                "responses": {
                    "200": response(self.style, "200", &json!({"type": "string"}), ANY_FORM),
                    "401": {"description": "Unauthorized"},
                },
            });
            if self.style == Style::V2 {
                operation["schemes"] = json!(["https"]);
                operation["consumes"] = json!(ANY_FORM);
                operation["produces"] = json!(ANY_FORM);
            }
            item[*method] = operation;
        }
        item
    }

    fn operation(&self, verb: Verb, roots: &mut BTreeSet<String>) -> Value {
        let (group, version, kind) = self.kind;
        let name = definition_name(group, version, kind);
        let list_name = definition_name(group, version, &format!("{kind}List"));
        let (word, action) = match verb {
            Verb::Create => ("create", "post"),
            Verb::Delete => ("delete", "delete"),
            Verb::DeleteCollection => ("delete", "deletecollection"),
            Verb::Get => ("read", "get"),
            Verb::List => ("list", "list"),
            Verb::Patch => ("patch", "patch"),
            Verb::Update => ("replace", "put"),
            Verb::Watch if self.suffix.is_empty() => ("watch", "watch"),
            Verb::Watch => ("watch", "watchlist"),
        };
        let collection = if verb == Verb::DeleteCollection { "Collection" } else { "" };
        let scope = if self.namespaced { "Namespaced" } else { "" };
        let id = format!(
            "{word}{}{}{collection}{scope}{}{}",
            group_word(&self.row.group),
            capitalized(&self.row.version),
            self.row.kind,
            self.suffix
        );
        let (answer, codes): (&str, &[&str]) = match verb {
            Verb::Create => (&name, &["200", "201", "202"]),
            Verb::Update | Verb::Patch => (&name, &["200", "201"]),
            Verb::Delete if self.row.returns_deleted => (&name, &["200", "202"]),
            Verb::Delete => (STATUS, &["200", "202"]),
            Verb::DeleteCollection => (STATUS, &["200"]),
            Verb::List => (&list_name, &["200"]),
            Verb::Get => (&name, &["200"]),
            Verb::Watch => (WATCH_EVENT, &["200"]),
        };
        // Upstream labels every operation of a custom resource with its kind, also those on `scale`.
        let (group, version, kind) = match self.row.custom() {
            Some(_) => (&*self.row.group, &*self.row.version, &*self.row.kind),
            None => self.kind,
        };
        let mut operation = json!({
            "operationId": id,
            "tags": [self.tag()],
            "x-kubernetes-action": action,
            "x-kubernetes-group-version-kind": {"group": group, "version": version, "kind": kind},
        });
        if verb == Verb::Watch {
            operation["description"] = json!("Deprecated: lists are watched with the parameter `watch`.");
        }
        let query: Vec<&[Parameter]> = match verb {
            Verb::Create | Verb::Update => vec![WRITE],
            Verb::Patch => vec![WRITE, FORCE],
            Verb::Delete => vec![DELETE],
            Verb::DeleteCollection => vec![LIST, DELETE],
            Verb::List | Verb::Watch => vec![LIST, WATCH],
            Verb::Get => vec![],
        };
        let mut parameters: Vec<Value> =
            query.into_iter().flatten().map(|(name, kind)| self.parameter(name, "query", kind)).collect();
        let body = match verb {
            Verb::Create | Verb::Update => Some(name.as_str()),
            Verb::Patch => Some(PATCH),
            Verb::Delete | Verb::DeleteCollection => Some(DELETE_OPTIONS),
            Verb::Get | Verb::List | Verb::Watch => None,
        };
        if let Some(body) = body {
            roots.insert(body.to_owned());
            self.body(body, verb, &mut operation, &mut parameters);
        }
        if !parameters.is_empty() {
            operation["parameters"] = Value::Array(parameters);
        }
        let produces = self.produces(verb);
        let mut responses = Map::new();
        for code in codes {
            let schema = if self.is_log() {
                json!({"type": "string"})
            } else {
                roots.insert(answer.to_owned());
                self.style.reference(answer)
            };
            responses.insert((*code).to_owned(), response(self.style, code, &schema, &produces));
        }
        responses.insert("401".to_owned(), json!({"description": "Unauthorized"}));
        operation["responses"] = Value::Object(responses);
        if self.style == Style::V2 {
            operation["schemes"] = json!(["https"]);
            operation["consumes"] = json!(self.consumes(verb));
            operation["produces"] = json!(produces);
        }
        operation
    }

    /// Whether the answer is text and no object.
    fn is_log(&self) -> bool {
        self.suffix == "Log"
    }

    fn produces(&self, verb: Verb) -> Vec<&'static str> {
        if crate::schema::builtin().kind(&self.row.group, &self.row.version, &self.row.kind).is_none() {
            TEXT_FORMS.to_vec()
        } else if matches!(verb, Verb::List | Verb::Watch) {
            [FORMS, WATCH_FORMS].concat()
        } else {
            self.is_log().then_some("text/plain").into_iter().chain(FORMS.iter().copied()).collect()
        }
    }

    fn consumes(&self, verb: Verb) -> Vec<&'static str> {
        if verb != Verb::Patch {
            return if self.row.custom().is_some() { TEXT_FORMS.to_vec() } else { ANY_FORM.to_vec() };
        }
        // Strategic merge patches need a built-in shape.
        let builtin = crate::schema::builtin().kind(self.kind.0, self.kind.1, self.kind.2).is_some();
        PatchType::CONTENT_TYPES.iter().copied().filter(|kind| builtin || !kind.contains("strategic")).collect()
    }

    fn body(&self, name: &str, verb: Verb, operation: &mut Value, parameters: &mut Vec<Value>) {
        let schema = self.style.reference(name);
        let required = matches!(verb, Verb::Create | Verb::Update | Verb::Patch);
        if self.style == Style::V2 {
            let mut parameter = json!({"in": "body", "name": "body", "schema": schema});
            if required {
                parameter["required"] = json!(true);
            }
            parameters.insert(0, parameter);
        } else {
            operation["requestBody"] = json!({"content": content(&schema, &self.consumes(verb))});
            if required {
                operation["requestBody"]["required"] = json!(true);
            }
        }
    }

    fn parameter(&self, name: &str, place: &str, kind: &str) -> Value {
        let mut parameter = json!({"name": name, "in": place});
        if self.style == Style::V2 {
            parameter["type"] = json!(kind);
            parameter["uniqueItems"] = json!(true);
        } else {
            parameter["schema"] = json!({"type": kind, "uniqueItems": true});
        }
        if place == "path" {
            parameter["required"] = json!(true);
        }
        if let Some(about) = about(name) {
            parameter["description"] = json!(about);
        }
        parameter
    }

    fn path_parameters(&self, named: bool, onward: bool) -> Value {
        let mut list = Vec::new();
        if named {
            list.push(self.parameter("name", "path", TEXT));
        }
        if self.namespaced {
            list.push(self.parameter("namespace", "path", TEXT));
        }
        if onward {
            list.push(self.parameter("path", "path", TEXT));
        }
        // Of a stream, all methods take the same.
        let query: [&[Parameter]; 2] = match self.suffix.as_str() {
            "Log" => [LOG, &[("pretty", TEXT)]],
            "Exec" => [&[("command", TEXT)], ATTACH],
            "Attach" => [ATTACH, &[]],
            "Portforward" => [&[("ports", NUMBER)], &[]],
            // As upstream, which lets the path itself overrule it: clients have it in their calls.
            "Proxy" => [&[("path", TEXT)], &[]],
            _ => [&[("pretty", TEXT)], &[]],
        };
        list.extend(query.into_iter().flatten().map(|(name, kind)| self.parameter(name, "query", kind)));
        Value::Array(list)
    }

    fn tag(&self) -> String {
        format!("{}_{}", group_tag(&self.row.group), self.row.version)
    }
}

/// An answer that is good, in each of some media types.
pub(super) fn response(style: Style, code: &str, schema: &Value, types: &[&str]) -> Value {
    let description = match code {
        "201" => "Created",
        "202" => "Accepted",
        _ => "OK",
    };
    match style {
        Style::V2 => json!({"description": description, "schema": schema}),
        Style::V3 => json!({"description": description, "content": content(schema, types)}),
    }
}

fn content(schema: &Value, types: &[&str]) -> Map<String, Value> {
    types.iter().map(|kind| ((*kind).to_owned(), json!({"schema": schema}))).collect()
}

/// A group as the names of operations have it.
pub(super) fn group_word(group: &str) -> String {
    let group = group.strip_suffix(".k8s.io").unwrap_or(group);
    if group.is_empty() { "Core".to_owned() } else { group.split('.').map(capitalized).collect() }
}

/// A group as tags have it.
pub(super) fn group_tag(group: &str) -> String {
    let word = group_word(group);
    format!("{}{}", word[..1].to_ascii_lowercase(), &word[1..])
}

/// What is said about a parameter whose name does not say it.
fn about(name: &str) -> Option<&'static str> {
    match name {
        "fieldSelector" => Some("Narrows down the list of returned objects by their fields."),
        "labelSelector" => Some("Narrows down the list of returned objects by their labels."),
        "ignoreStoreReadErrorWithClusterBreakingPotential" | "insecureSkipTLSVerifyBackend" => Some("Has no effect."),
        "stream" => Some("Not supported: a log has both streams."),
        "watch" => Some("Watch for changes to the described resources instead of listing them."),
        _ => None,
    }
}

pub(super) fn capitalized(word: &str) -> String {
    let mut chars = word.chars();
    chars.next().map(|first| first.to_ascii_uppercase().to_string() + chars.as_str()).unwrap_or_default()
}

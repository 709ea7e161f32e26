//! Query parameters, typed and checked as upstream checks its options.

use std::num::{IntErrorKind, ParseIntError};

use barque_api::selector::{FieldSelector, LabelSelector};
use barque_api::{FieldError, StatusError};
use barque_pipeline::pipeline::{DeleteOptions, FieldValidation, Propagation, dry_run};
use http::Uri;
use serde_json::json;

/// Longest name of a field manager, in bytes.
const MAX_FIELD_MANAGER: usize = 128;

/// The raw pairs of a query, in order. A body of options can stand in for it.
#[derive(Debug, Clone, Default)]
pub(super) struct Query(Vec<(String, String)>);

impl Query {
    pub(super) fn of(uri: &Uri) -> Result<Self, StatusError> {
        if uri.query().is_none() {
            return Ok(Self::default());
        }
        axum::extract::Query::<Vec<(String, String)>>::try_from_uri(uri)
            .map(|pairs| Self(pairs.0))
            .map_err(|_| StatusError::bad_request("the query string cannot be read"))
    }

    /// The first value of a parameter.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// All pairs, in order.
    pub(super) fn pairs(&self) -> Vec<(String, String)> {
        self.0.clone()
    }

    /// All values of a parameter.
    pub(super) fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub(super) fn text(&self, name: &str) -> &str {
        self.get(name).unwrap_or_default()
    }

    /// A switch; as upstream's decoder has it, all but `0` and `false` switch
    /// it on.
    pub(super) fn flag(&self, name: &str) -> Result<Option<bool>, StatusError> {
        Ok(self.get(name).map(|value| value != "0" && !value.eq_ignore_ascii_case("false")))
    }

    pub(super) fn integer(&self, name: &str) -> Result<Option<i64>, StatusError> {
        let parse = |text: &str| {
            text.parse::<i64>().map_err(|error| StatusError::bad_request(no_number("ParseInt", text, &error)))
        };
        self.get(name).map(parse).transpose()
    }
}

/// What Go says of a text that is no number.
fn no_number(function: &str, text: &str, error: &ParseIntError) -> String {
    let why = match error.kind() {
        IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => "value out of range",
        _ => "invalid syntax",
    };
    format!("strconv.{function}: parsing {text:?}: {why}")
}

/// Options of every write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct WriteOptions {
    pub dry_run: bool,
    pub field_manager: String,
    pub field_validation: FieldValidation,
    pub force: bool,
}

impl WriteOptions {
    /// `kind` names the options in messages: `CreateOptions`, ...
    pub(super) fn parse(query: &Query, kind: &str, is_apply: bool) -> Result<Self, StatusError> {
        let mut errors = Vec::new();
        let dry_run = dry_run(query.all("dryRun"), &mut errors);
        // A deletion has no options about fields.
        let field_option = |name: &str| if kind == "DeleteOptions" { "" } else { query.text(name) };
        let field_validation = match field_option("fieldValidation") {
            "" | "Warn" => FieldValidation::Warn,
            "Ignore" => FieldValidation::Ignore,
            "Strict" => FieldValidation::Strict,
            other => {
                let supported = ["", "Ignore", "Strict", "Warn"];
                errors.push(FieldError::not_supported("fieldValidation", &json!(other), &supported));
                FieldValidation::Warn
            }
        };
        let field_manager = field_option("fieldManager").to_owned();
        if field_manager.len() > MAX_FIELD_MANAGER {
            errors.push(FieldError::too_long("fieldManager", MAX_FIELD_MANAGER));
        }
        let unprintable = |(_, c): &(usize, char)| c.is_control() || c.is_whitespace() && *c != ' ';
        if let Some((at, c)) = field_manager.char_indices().find(unprintable) {
            let why = format!("invalid character U+{:04X} (at position {at})", u32::from(c));
            errors.push(FieldError::invalid("fieldManager", &json!(field_manager), &why));
        }
        let force = query.flag("force")?;
        if force.is_some() && kind == "PatchOptions" && !is_apply {
            errors.push(FieldError::forbidden("force", "may not be specified for non-apply patch"));
        }
        if errors.is_empty() {
            Ok(Self { dry_run, field_manager, field_validation, force: force.unwrap_or(false) })
        } else {
            Err(StatusError::invalid("meta.k8s.io", kind, "", &errors))
        }
    }
}

/// The options of a deletion: the body's, or else the query's. Also gives
/// whether it is a dry run.
pub(super) fn delete_options(
    query: &Query,
    body: Option<&serde_json::Value>,
) -> Result<(DeleteOptions, bool), StatusError> {
    let mut errors = Vec::new();
    let dry = dry_run(query.all("dryRun"), &mut errors);
    let (options, dry) = match body {
        Some(body) => {
            let (options, dry_by_body) = DeleteOptions::parse(body)?;
            (options, dry || dry_by_body)
        }
        None => {
            let orphan = query.flag("orphanDependents")?;
            let condition = |name: &str| query.get(name).filter(|text| !text.is_empty()).map(ToOwned::to_owned);
            let options = DeleteOptions {
                grace_period_seconds: query.integer("gracePeriodSeconds")?,
                uid: condition("uid"),
                resource_version: condition("resourceVersion"),
                propagation: Propagation::parse(query.text("propagationPolicy"), orphan, &mut errors),
                cascades: orphan == Some(false),
                of_collection: false,
            };
            (options, dry)
        }
    };
    if errors.is_empty() {
        Ok((options, dry))
    } else {
        Err(StatusError::invalid("meta.k8s.io", "DeleteOptions", "", &errors))
    }
}

/// `resourceVersionMatch`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum VersionMatch {
    Exact,
    NotOlderThan,
}

/// Options of lists and watches.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct ListOptions {
    pub watch: bool,
    pub label_selector: String,
    pub field_selector: String,
    /// `None` when unset; `Some(0)` is "any".
    pub resource_version: Option<u64>,
    pub version_match: Option<VersionMatch>,
    pub limit: Option<usize>,
    pub continuation: String,
    pub timeout_seconds: Option<u64>,
    pub bookmarks: bool,
    pub send_initial_events: Option<bool>,
}

impl ListOptions {
    pub(super) fn parse(query: &Query) -> Result<Self, StatusError> {
        Self::parse_as(query, false)
    }

    /// As [`ListOptions::parse`]; `watch` says that it is a watch in any case.
    pub(super) fn parse_as(query: &Query, watch: bool) -> Result<Self, StatusError> {
        // What else is wrong is told before a version that is none.
        let version = parse_version(query.text("resourceVersion"));
        let resource_version = version.as_ref().map_or(Some(u64::MAX), |version| *version);
        let watch = watch || query.flag("watch")?.unwrap_or(false);
        let mut asked = query.text("resourceVersionMatch");
        let mut send_initial_events = query.flag("sendInitialEvents")?;
        // A watch from no version in particular begins with what there is.
        if watch && send_initial_events.is_none() && asked.is_empty() && matches!(resource_version, None | Some(0)) {
            (asked, send_initial_events) = ("NotOlderThan", Some(true));
        }
        let version_match = match asked {
            "Exact" => Some(VersionMatch::Exact),
            "NotOlderThan" => Some(VersionMatch::NotOlderThan),
            _ => None,
        };
        let limit = query.integer("limit")?.filter(|limit| *limit > 0).map(|limit| limit as usize);
        let options = Self {
            watch,
            label_selector: query.text("labelSelector").to_owned(),
            field_selector: query.text("fieldSelector").to_owned(),
            resource_version,
            version_match,
            limit,
            continuation: query.text("continue").to_owned(),
            timeout_seconds: query.integer("timeoutSeconds")?.and_then(|s| u64::try_from(s).ok()),
            bookmarks: query.flag("allowWatchBookmarks")?.unwrap_or(false),
            send_initial_events,
        };
        let errors = options.check(asked);
        if !errors.is_empty() {
            // As upstream, a malformed selector is reported first.
            LabelSelector::parse(&options.label_selector).map_err(StatusError::bad_request)?;
            FieldSelector::parse(&options.field_selector).map_err(StatusError::bad_request)?;
            return Err(StatusError::invalid("meta.k8s.io", "ListOptions", "", &errors));
        }
        // Where a list goes on there is no version at all; that is told when
        // the token has been read.
        if options.watch || options.continuation.is_empty() {
            version?;
        }
        Ok(options)
    }

    /// The revision that a list must show, if no other will do. Whoever names
    /// one and a limit, and no rule, means it exactly.
    pub(super) fn exact_version(&self) -> Option<u64> {
        let exact = match self.version_match {
            Some(rule) => rule == VersionMatch::Exact,
            None => self.limit.is_some(),
        };
        self.resource_version.filter(|version| exact && *version != 0)
    }

    /// `asked` is the `resourceVersionMatch` as it came. Rules and words:
    /// `ValidateListOptions` in `k8s.io/apimachinery`.
    fn check(&self, asked: &str) -> Vec<FieldError> {
        const MATCH: &str = "resourceVersionMatch";
        let forbidden = |detail: &str| FieldError::forbidden(MATCH, detail);
        let mut errors = Vec::new();
        if self.watch {
            if self.send_initial_events.is_some() && self.version_match != Some(VersionMatch::NotOlderThan) {
                errors.push(forbidden("sendInitialEvents requires setting resourceVersionMatch to NotOlderThan"));
            }
            if !asked.is_empty() {
                if self.send_initial_events.is_none() {
                    errors.push(forbidden(
                        "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
                    ));
                }
                if self.version_match != Some(VersionMatch::NotOlderThan) {
                    errors.push(FieldError::not_supported(MATCH, &json!(asked), &["NotOlderThan"]));
                }
                if !self.continuation.is_empty() {
                    errors.push(forbidden("resourceVersionMatch is forbidden when continue is provided"));
                }
            }
            return errors;
        }
        if !asked.is_empty() {
            if self.resource_version.is_none() {
                errors.push(forbidden("resourceVersionMatch is forbidden unless resourceVersion is provided"));
            }
            if !self.continuation.is_empty() {
                errors.push(forbidden("resourceVersionMatch is forbidden when continue is provided"));
            }
            if self.version_match.is_none() {
                errors.push(FieldError::not_supported(MATCH, &json!(asked), &["Exact", "NotOlderThan", ""]));
            }
            if self.version_match == Some(VersionMatch::Exact) && self.resource_version == Some(0) {
                errors.push(forbidden("resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\""));
            }
        }
        if self.send_initial_events.is_some() {
            errors.push(FieldError::forbidden("sendInitialEvents", "sendInitialEvents is forbidden for list"));
        }
        errors
    }
}

/// A `resourceVersion`; `None` when it is empty.
pub(super) fn parse_version(text: &str) -> Result<Option<u64>, StatusError> {
    if text.is_empty() {
        return Ok(None);
    }
    // Go's versions have no sign, not even one that changes nothing.
    let unsigned = if text.starts_with('+') { "+" } else { text };
    unsigned.parse::<u64>().map(Some).map_err(|error| {
        let error = FieldError::invalid("resourceVersion", &json!(text), &no_number("ParseUint", text, &error));
        StatusError::bad_request(format!("invalid resource version: {error}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(text: &str) -> Query {
        Query::of(&format!("/x?{text}").parse().expect("a URI")).expect("readable")
    }

    #[test]
    fn lists_and_watches_refuse_what_upstream_refuses() {
        for (text, fragment) in [
            ("resourceVersionMatch=Exact", "forbidden unless resourceVersion is provided"),
            ("resourceVersionMatch=Exact&resourceVersion=0", "\\\"exact\\\" is forbidden"),
            ("resourceVersionMatch=X&resourceVersion=1", "Unsupported value"),
            ("sendInitialEvents=true", "sendInitialEvents is forbidden for list"),
            ("watch=1&sendInitialEvents=true", "requires setting resourceVersionMatch to NotOlderThan"),
            ("watch=1&resourceVersionMatch=NotOlderThan", "unless sendInitialEvents is provided"),
            ("watch=1&sendInitialEvents=0&resourceVersionMatch=Exact", "supported values: \\\"NotOlderThan\\\""),
            ("resourceVersionMatch=Exact&resourceVersion=1&continue=x", "forbidden when continue is provided"),
            ("resourceVersion=abc&resourceVersionMatch=X", "Unsupported value"),
            ("watch=1&continue=x", "forbidden when continue is provided"),
        ] {
            let error = ListOptions::parse(&query(text)).expect_err(text);
            assert_eq!(error.code(), 422, "{text}");
            assert!(error.message.replace('"', "\\\"").contains(fragment), "{text}: {}", error.message);
        }
        for (bad, message) in [
            ("limit=x", "strconv.ParseInt: parsing \"x\": invalid syntax"),
            ("resourceVersion=%2B1", "strconv.ParseUint: parsing \"+1\": invalid syntax"),
            ("limit=", "strconv.ParseInt: parsing \"\": invalid syntax"),
            ("timeoutSeconds=9223372036854775808", "parsing \"9223372036854775808\": value out of range"),
            ("resourceVersion=-1", "Invalid value: \"-1\": strconv.ParseUint: parsing \"-1\": invalid syntax"),
        ] {
            let error = ListOptions::parse(&query(bad)).expect_err(bad);
            assert!(error.code() == 400 && error.message.ends_with(message), "{bad}: {}", error.message);
        }
        for (text, watch) in [("watch", true), ("watch=yes", true), ("watch=False", false), ("watch=0", false)] {
            assert_eq!(ListOptions::parse(&query(text)).expect(text).watch, watch, "{text}");
        }
        for (text, exact) in [
            ("resourceVersion=7", None),
            ("resourceVersion=7&limit=2", Some(7)),
            ("resourceVersion=0&limit=2", None),
            ("resourceVersion=7&limit=2&resourceVersionMatch=NotOlderThan", None),
            ("resourceVersion=7&resourceVersionMatch=Exact", Some(7)),
        ] {
            assert_eq!(ListOptions::parse(&query(text)).expect(text).exact_version(), exact, "{text}");
        }
        let through_watch = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan";
        for (text, begins) in [
            (through_watch, Some(true)),
            ("watch=1", Some(true)),
            ("watch=1&resourceVersion=0", Some(true)),
            ("watch=1&resourceVersion=7", None),
            ("resourceVersion=0", None),
        ] {
            assert_eq!(ListOptions::parse(&query(text)).expect(text).send_initial_events, begins, "{text}");
        }
        let fine = ListOptions::parse(&query("limit=5&labelSelector=a%3Db&resourceVersion=0")).expect("fine");
        assert_eq!((fine.limit, fine.label_selector.as_str(), fine.resource_version), (Some(5), "a=b", Some(0)));
    }

    #[test]
    fn write_options_are_checked() {
        let parse = |text: &str| WriteOptions::parse(&query(text), "PatchOptions", false);
        assert!(parse("dryRun=All&fieldValidation=Strict").expect("fine").dry_run);
        for bad in ["dryRun=Some", "dryRun=", "fieldManager=a%C2%A0", "fieldValidation=Maybe", "force=true"] {
            assert_eq!(parse(bad).expect_err(bad).code(), 422);
        }
    }

    #[test]
    fn delete_options_come_from_the_body_or_the_query() {
        let body = json!({"gracePeriodSeconds": 0, "propagationPolicy": "Foreground", "preconditions": {"uid": "u"}});
        let (options, dry) = delete_options(&query("dryRun=All"), Some(&body)).expect("fine");
        assert_eq!((options.grace_period_seconds, options.uid.as_deref(), dry), (Some(0), Some("u"), true));
        assert_eq!(options.propagation, Some(Propagation::Foreground));
        let (options, _) = delete_options(&query("orphanDependents=true&uid=u&resourceVersion=7"), None).expect("fine");
        assert_eq!(options.propagation, Some(Propagation::Orphan));
        assert_eq!((options.uid.as_deref(), options.resource_version.as_deref()), (Some("u"), Some("7")));
        assert_eq!(delete_options(&query("propagationPolicy=X"), None).expect_err("bad").code(), 422);
        assert_eq!(delete_options(&query(""), Some(&json!({"gracePeriodSeconds": "x"}))).expect_err("bad").code(), 400);
    }
}

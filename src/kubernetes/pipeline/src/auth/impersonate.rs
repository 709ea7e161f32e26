//! Acting as somebody else: `Impersonate-*` headers. There are several modes,
//! tried in order; the first that is allowed decides who the user becomes. The
//! constrained ones (KEP-5284) ask two things: whether the one who asks may act
//! as such a user at all (`impersonate:MODE`), and whether for this very
//! request (`impersonate-on:MODE:VERB`). The last one is as old as the headers:
//! the verb `impersonate`, for whatever the request is.
//!
//! Rules and texts: `k8s.io/apiserver/pkg/endpoints/filters/impersonation`.

use std::collections::BTreeMap;
use std::sync::Arc;

use barque_api::{StatusError, names};
use http::HeaderMap;

use super::{
    ANONYMOUS, AUTHENTICATED, Attributes, MASTERS, NODE_NAME, NODE_USER_PREFIX, NODES, UNAUTHENTICATED, User, authz,
    service_account_groups, split_service_account,
};

const USER: &str = "impersonate-user";
const GROUP: &str = "impersonate-group";
const UID: &str = "impersonate-uid";
const EXTRA_PREFIX: &str = "impersonate-extra-";
const AUTHENTICATION: &str = "authentication.k8s.io";
/// All that authorizers are told of it in that mode: which things are known.
const NODE_KEYS: &str = "authentication.kubernetes.io/associated-node-keys";
/// Most things that one request may ask to act as.
const MAX_CLAIMS: usize = 256;
/// So many groups or extra values are asked about all at once first.
const MANY: usize = 4;

/// One way in which a request may be allowed.
#[derive(Debug)]
pub struct Attempt {
    /// The user to act as.
    pub user: Arc<User>,
    /// The one who asks, as authorizers see them.
    pub asker: Arc<User>,
    /// The verb under which it is allowed, for the audit log; "" for the old
    /// way.
    pub constraint: &'static str,
    /// All of these must hold, in order.
    pub checks: Vec<Check>,
}

/// What must hold.
#[derive(Debug)]
pub enum Check {
    /// This must be allowed.
    Allowed(Attributes),
    /// The first must be allowed, or else each of the others.
    AllOrEach(Attributes, Vec<Attributes>),
    /// It does not hold.
    Refused(StatusError),
}

/// A mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    AssociatedNode,
    ArbitraryNode,
    ServiceAccount,
    UserInfo,
    Legacy,
}

impl Mode {
    const ALL: [Self; 5] =
        [Self::AssociatedNode, Self::ArbitraryNode, Self::ServiceAccount, Self::UserInfo, Self::Legacy];

    fn verb(self) -> &'static str {
        match self {
            Self::AssociatedNode => "impersonate:associated-node",
            Self::ArbitraryNode => "impersonate:arbitrary-node",
            Self::ServiceAccount => "impersonate:serviceaccount",
            Self::UserInfo => "impersonate:user-info",
            Self::Legacy => "impersonate",
        }
    }

    /// Whether the mode is about such a user.
    fn concerns(self, asker: &User, wanted: &User) -> bool {
        let only_name = wanted.uid.is_empty() && wanted.groups.is_empty() && wanted.extra.is_empty();
        let account = account_name(&wanted.name).is_some();
        match (self, node_name(&wanted.name)) {
            (Self::AssociatedNode, Some(node)) => {
                let own = asker.extra.get(NODE_NAME).map(Vec::as_slice);
                only_name && split_service_account(&asker.name).is_some() && matches!(own, Some([own]) if own == node)
            }
            (Self::ArbitraryNode, Some(_)) => only_name,
            (Self::ServiceAccount, _) => only_name && account,
            (Self::UserInfo, None) => !account,
            (Self::Legacy, _) => true,
            _ => false,
        }
    }

    /// The one who asks, as authorizers see them. For its own node it must not
    /// matter on which one a service account's Pod runs.
    fn asker(self, asker: &Arc<User>) -> Arc<User> {
        if self != Self::AssociatedNode {
            return Arc::clone(asker);
        }
        let keys = (NODE_KEYS.to_owned(), asker.extra.keys().cloned().collect());
        Arc::new(User { extra: BTreeMap::from([keys]), ..User::clone(asker) })
    }

    fn asked(self, group: &str, resource: &str, name: &str) -> Attributes {
        Attributes {
            verb: self.verb().to_owned(),
            group: group.to_owned(),
            version: "v1".to_owned(),
            resource: resource.to_owned(),
            name: name.to_owned(),
            ..Attributes::default()
        }
    }

    /// The user to act as, and what must hold for it.
    fn attempt(self, asker: &Arc<User>, wanted: &User, request: &Attributes) -> Attempt {
        let constrained = self != Self::Legacy;
        let asker = self.asker(asker);
        let mut user = wanted.clone();
        let mut checks = Vec::new();
        if let Some(mode) = self.verb().strip_prefix("impersonate:") {
            let verb = format!("impersonate-on:{mode}:{}", request.verb);
            checks.push(Check::Allowed(Attributes { verb, ..request.clone() }));
        }
        let group_of_names = if constrained { AUTHENTICATION } else { "" };
        let mut name = self.asked(group_of_names, "users", &wanted.name);
        if let Some(node) = node_name(&wanted.name).filter(|_| constrained) {
            "nodes".clone_into(&mut name.resource);
            // Allowed for all nodes, of which it is then its own.
            if self == Self::AssociatedNode { "*" } else { node }.clone_into(&mut name.name);
            user.groups = vec![NODES.to_owned()];
        }
        if let Some((namespace, account)) = account_name(&wanted.name) {
            "serviceaccounts".clone_into(&mut name.resource);
            namespace.clone_into(&mut name.namespace);
            account.clone_into(&mut name.name);
            if wanted.groups.is_empty() {
                user.groups = service_account_groups(namespace);
            }
        }
        checks.push(Check::Allowed(name));
        if !wanted.uid.is_empty() {
            checks.push(Check::Allowed(self.asked(AUTHENTICATION, "uids", &wanted.uid)));
        }
        let each = |group: &String| self.asked(group_of_names, "groups", group);
        let groups: Vec<Attributes> = wanted.groups.iter().map(each).collect();
        let refuse = |what: &Attributes, why: &str| Check::Refused(authz::forbidden(&asker, what, why));
        if constrained && wanted.groups.iter().any(String::is_empty) {
            let why = "impersonating the empty string group is not allowed";
            checks.push(refuse(&self.asked(group_of_names, "groups", ""), why));
        }
        if constrained && wanted.is_in(MASTERS) {
            let why = "impersonating the system:masters group is not allowed";
            checks.push(refuse(&self.asked(group_of_names, "groups", MASTERS), why));
        }
        checks.extend(self.all_or_each(self.asked(group_of_names, "groups", "*"), groups));
        let extra = |key: &str, value: &str| Attributes {
            subresource: key.to_owned(),
            ..self.asked(AUTHENTICATION, "userextras", value)
        };
        if let Some(why) = wanted.extra.iter().find_map(|(key, values)| wrong_extra(key, values))
            && constrained
        {
            checks.push(refuse(&self.asked(AUTHENTICATION, "userextras", ""), &why));
        }
        let mut extras = Vec::new();
        for (key, values) in &wanted.extra {
            extras.extend(values.iter().map(|value| extra(key, value)));
        }
        checks.extend(self.all_or_each(extra("*", "*"), extras));
        let known = if wanted.name == ANONYMOUS { UNAUTHENTICATED } else { AUTHENTICATED };
        if !user.is_in(known) && !user.is_in(UNAUTHENTICATED) {
            user.groups.push(known.to_owned());
        }
        let constraint = if constrained { self.verb() } else { "" };
        Attempt { user: Arc::new(user), asker, constraint, checks }
    }

    fn all_or_each(self, all: Attributes, each: Vec<Attributes>) -> Vec<Check> {
        if self != Self::Legacy && each.len() >= MANY {
            vec![Check::AllOrEach(all, each)]
        } else {
            each.into_iter().map(Check::Allowed).collect()
        }
    }
}

/// Why a key of `extra` is none that the constrained modes let through.
fn wrong_extra(key: &str, values: &[String]) -> Option<String> {
    let is_path = |key: &str| {
        key.split_once('/').is_some_and(|(domain, path)| {
            names::dns_subdomain(domain).is_empty() && !path.is_empty() && names::http_path(path).is_empty()
        })
    };
    if key.is_empty() {
        Some("impersonating the empty string key in extra is not allowed".to_owned())
    } else if !is_path(key) {
        let why = "must be a domain-prefixed path (such as \"acme.io/foo\")";
        Some(format!("impersonating an invalid key in extra is not allowed: extra.key: Invalid value: {key:?}: {why}"))
    } else if values.is_empty() {
        Some("impersonating empty values in extra is not allowed".to_owned())
    } else if values.iter().any(String::is_empty) {
        Some("impersonating the empty string value in extra is not allowed".to_owned())
    } else {
        None
    }
}

/// The node of a user name, if it is one.
fn node_name(user: &str) -> Option<&str> {
    user.strip_prefix(NODE_USER_PREFIX).filter(|name| names::dns_subdomain(name).is_empty())
}

/// Namespace and account of a user name, if an account can be called so.
fn account_name(user: &str) -> Option<(&str, &str)> {
    split_service_account(user)
        .filter(|(namespace, name)| names::dns_label(namespace).is_empty() && names::dns_subdomain(name).is_empty())
}

/// All ways in which somebody may act as another one for a request.
#[must_use]
pub fn attempts(asker: &Arc<User>, wanted: &User, request: &Attributes) -> Vec<Attempt> {
    let modes = Mode::ALL.into_iter().filter(|mode| mode.concerns(asker, wanted));
    modes.map(|mode| mode.attempt(asker, wanted, request)).collect()
}

/// Whether a header is one of impersonation.
#[must_use]
pub fn is_impersonation(name: &str) -> bool {
    matches!(name, USER | GROUP | UID) || name.starts_with(EXTRA_PREFIX)
}

/// Reads the headers: whom to act as, as it is written there; `None` when
/// nobody is impersonated.
///
/// # Errors
/// When groups, a uid or extra values are asked for without a user, or a value
/// is not text.
pub fn wanted(headers: &HeaderMap) -> Result<Option<User>, StatusError> {
    if !headers.keys().any(|name| is_impersonation(name.as_str())) {
        return Ok(None);
    }
    let values = |name: &str| -> Result<Vec<String>, StatusError> {
        let text = |value: &http::HeaderValue| {
            let text = std::str::from_utf8(value.as_bytes()).map(ToOwned::to_owned);
            text.map_err(|_| StatusError::bad_request(format!("the header {name} is not valid UTF-8")))
        };
        headers.get_all(name).iter().map(text).collect()
    };
    let name = values(USER)?.into_iter().next().unwrap_or_default();
    let groups = values(GROUP)?;
    let uid = values(UID)?.into_iter().next().unwrap_or_default();
    let mut extra: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for header in headers.keys().filter(|header| header.as_str().starts_with(EXTRA_PREFIX)) {
        let key = unescape(&header.as_str()[EXTRA_PREFIX.len()..]);
        extra.entry(key).or_default().extend(values(header.as_str())?);
    }
    if name.is_empty() {
        if groups.is_empty() && uid.is_empty() && extra.is_empty() {
            return Ok(None);
        }
        let why = "requested groups, uid or extra values without impersonating a user name";
        return Err(StatusError::bad_request(why));
    }
    if groups.len() + extra.values().map(Vec::len).sum::<usize>() > MAX_CLAIMS {
        return Err(StatusError::bad_request(format!(
            "at most {MAX_CLAIMS} groups and extra values can be impersonated"
        )));
    }
    Ok(Some(User { name, uid, groups, extra }))
}

/// `%2f` and the like in a key; a key that is not encoded right stays as it
/// is.
pub(super) fn unescape(key: &str) -> String {
    barque_cel::percent_decode(key).and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_else(|| key.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(list: &[(&'static str, &'static str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in list {
            headers.append(*name, http::HeaderValue::from_static(value));
        }
        headers
    }

    fn line(a: &Attributes) -> String {
        format!("{} {}|{}|{}|{}|{}", a.verb, a.group, a.resource, a.subresource, a.namespace, a.name)
    }

    /// The attempts at a `list` of Pods, each with its checks, one a line.
    fn told(asker: &User, list: &[(&'static str, &'static str)]) -> Vec<(User, &'static str, Vec<String>)> {
        let wanted = wanted(&headers(list)).expect("valid").expect("somebody");
        let request = Attributes {
            verb: "list".to_owned(),
            resource: "pods".to_owned(),
            namespace: "a".to_owned(),
            ..Attributes::default()
        };
        attempts(&Arc::new(asker.clone()), &wanted, &request)
            .into_iter()
            .map(|attempt| {
                let checks = attempt.checks.iter().map(|check| match check {
                    Check::Allowed(asked) => line(asked),
                    Check::AllOrEach(all, each) => format!("{} or {} others", line(all), each.len()),
                    Check::Refused(error) => error.message.clone(),
                });
                (User::clone(&attempt.user), attempt.constraint, checks.collect())
            })
            .collect()
    }

    #[test]
    fn every_claim_has_to_be_allowed() {
        let found = told(
            &User::default(),
            &[
                ("impersonate-user", "jane"),
                ("impersonate-group", "devs"),
                ("impersonate-group", "ops"),
                ("impersonate-uid", "7"),
                ("impersonate-extra-acme.com%2fproject", "x"),
            ],
        );
        let [(user, "impersonate:user-info", constrained), (legacy_user, "", legacy)] = found.as_slice() else {
            panic!("{found:?}")
        };
        assert_eq!((user.name.as_str(), user.uid.as_str()), ("jane", "7"));
        assert_eq!(user.groups, ["devs", "ops", AUTHENTICATED]);
        assert_eq!(user.extra["acme.com/project"], ["x"]);
        assert_eq!(user, legacy_user);
        assert_eq!(
            constrained,
            &[
                "impersonate-on:user-info:list |pods||a|",
                "impersonate:user-info authentication.k8s.io|users|||jane",
                "impersonate:user-info authentication.k8s.io|uids|||7",
                "impersonate:user-info authentication.k8s.io|groups|||devs",
                "impersonate:user-info authentication.k8s.io|groups|||ops",
                "impersonate:user-info authentication.k8s.io|userextras|acme.com/project||x",
            ]
        );
        assert_eq!(
            legacy,
            &[
                "impersonate |users|||jane",
                "impersonate authentication.k8s.io|uids|||7",
                "impersonate |groups|||devs",
                "impersonate |groups|||ops",
                "impersonate authentication.k8s.io|userextras|acme.com/project||x",
            ]
        );
    }

    #[test]
    fn service_accounts_bring_their_groups_and_nobody_stays_nobody() {
        let found = told(&User::default(), &[("impersonate-user", "system:serviceaccount:a:robot")]);
        assert_eq!(found.len(), 2, "{found:?}");
        for (user, ..) in &found {
            assert_eq!(user.groups, ["system:serviceaccounts", "system:serviceaccounts:a", AUTHENTICATED]);
        }
        assert_eq!(found[0].2[1], "impersonate:serviceaccount authentication.k8s.io|serviceaccounts||a|robot");
        assert_eq!(found[1].2, ["impersonate |serviceaccounts||a|robot"]);
        let grouped = [("impersonate-user", "system:serviceaccount:a:robot"), ("impersonate-group", "x")];
        let found = told(&User::default(), &grouped);
        assert_eq!((found.len(), found[0].1), (1, ""), "with groups there is the old way only");
        assert_eq!(found[0].0.groups, ["x", AUTHENTICATED]);
        let found = told(&User::default(), &[("impersonate-user", "system:serviceaccount:a:No!")]);
        assert_eq!(found[1].2, ["impersonate |users|||system:serviceaccount:a:No!"]);
        let found = told(&User::default(), &[("impersonate-user", ANONYMOUS)]);
        assert_eq!(found[0].0.groups, [UNAUTHENTICATED]);
    }

    #[test]
    fn nodes_are_acted_as_by_all_or_by_their_own() {
        let pod = User {
            name: "system:serviceaccount:kube-system:agent".to_owned(),
            extra: BTreeMap::from([(NODE_NAME.to_owned(), vec!["n1".to_owned()])]),
            ..User::default()
        };
        let found = told(&pod, &[("impersonate-user", "system:node:n1")]);
        let modes: Vec<_> = found.iter().map(|(_, constraint, _)| *constraint).collect();
        assert_eq!(modes, ["impersonate:associated-node", "impersonate:arbitrary-node", ""]);
        assert_eq!(found[0].2[1], "impersonate:associated-node authentication.k8s.io|nodes|||*");
        assert_eq!(found[1].2[1], "impersonate:arbitrary-node authentication.k8s.io|nodes|||n1");
        assert_eq!(found[0].0.groups, [NODES, AUTHENTICATED]);
        assert_eq!(found[2].0.groups, [AUTHENTICATED], "the old way knows no nodes");
        let other = told(&pod, &[("impersonate-user", "system:node:n2")]);
        assert_eq!(other[0].1, "impersonate:arbitrary-node");
        let asker = Mode::AssociatedNode.asker(&Arc::new(pod));
        assert_eq!(asker.extra, BTreeMap::from([(NODE_KEYS.to_owned(), vec![NODE_NAME.to_owned()])]));
    }

    #[test]
    fn constrained_modes_keep_out_what_the_old_way_let_through() {
        let masters = told(&User::default(), &[("impersonate-user", "x"), ("impersonate-group", MASTERS)]);
        assert!(masters[0].2[2].ends_with("impersonating the system:masters group is not allowed"), "{masters:?}");
        assert_eq!(masters[1].2.len(), 2);
        let scopes = told(&User::default(), &[("impersonate-user", "x"), ("impersonate-extra-scopes", "y")]);
        assert!(scopes[0].2[2].contains("must be a domain-prefixed path"), "{scopes:?}");
        let many = ["a", "b", "c", "d"].map(|group| ("impersonate-group", group));
        let many = told(&User::default(), &[&[("impersonate-user", "x")][..], &many].concat());
        assert_eq!(many[0].2[2], "impersonate:user-info authentication.k8s.io|groups|||* or 4 others");
        assert_eq!(many[1].2.len(), 5);
    }

    #[test]
    fn groups_need_a_user() {
        assert_eq!(wanted(&headers(&[("accept", "x")])), Ok(None));
        let error = wanted(&headers(&[("impersonate-group", "x")])).expect_err("refused");
        assert!(error.message.contains("without impersonating a user"), "{error}");
        assert_eq!(error.code(), 400);
        assert_eq!(unescape("a%zz"), "a%zz");
        assert_eq!(unescape("a%2"), "a%2");
    }
}

//! Which release a request belongs to. Pure.
//!
//! The answer depends on the set of its objects, never on their order. A name that the user did not choose counts
//! for less than the objects do.

use std::collections::BTreeSet;

use barque_store::Key;

use super::protect::is_lasting;
use super::record::Release;
use crate::admission::NAMESPACES;

/// What a request says about its release.
#[derive(Debug, Clone, Copy, Default)]
pub struct Asked<'a> {
    /// The release's name.
    pub name: &'a str,
    /// The client has made the name up, as from a file's.
    pub is_default: bool,
    /// Where it is to be recorded.
    pub namespace: Option<&'a str>,
    /// The namespace of objects that name none.
    pub context: &'a str,
}

/// Objects that tell one application from another. Many share a Namespace.
struct Objects(BTreeSet<Key>);

impl Objects {
    fn new(keys: impl IntoIterator<Item = Key>) -> Self {
        Self(keys.into_iter().filter(|key| &*key.resource != NAMESPACES).collect())
    }

    fn applied_by(release: &Release) -> Self {
        Self::new(release.objects.iter().filter(|member| member.applied).map(super::Member::key))
    }

    /// Without Jobs, whose names change.
    fn workloads(&self) -> impl Iterator<Item = &Key> {
        self.0.iter().filter(|key| is_lasting(&key.resource))
    }

    /// Two environments may share a dashboard, but no workload.
    fn is_related(&self, other: &Self) -> bool {
        if self.workloads().next().is_some() && other.workloads().next().is_some() {
            self.workloads().any(|key| other.0.contains(key))
        } else {
            !self.0.is_disjoint(&other.0)
        }
    }

    /// The one namespace of the workloads, or else of all objects.
    fn home(&self) -> Option<&str> {
        fn namespaces<'a>(keys: impl Iterator<Item = &'a Key>) -> BTreeSet<&'a str> {
            keys.map(|key| &*key.object.namespace).filter(|name| !name.is_empty()).collect()
        }
        let all = Some(namespaces(self.workloads())).filter(|all| !all.is_empty());
        let all = all.unwrap_or_else(|| namespaces(self.0.iter()));
        if all.len() > 1 { None } else { Some(all.first().copied().unwrap_or("default")) }
    }
}

/// The release of a request.
#[derive(Debug, PartialEq, Eq)]
pub struct Identity {
    pub namespace: String,
    pub name: String,
    /// The request has only some of the objects of a release that it did not name.
    pub is_partial: bool,
}

pub fn label(release: &Release) -> String {
    format!("{}/{}", release.namespace, release.name)
}

/// `heads` are the newest revisions of all releases. The error says what is ambiguous.
pub fn identify(asked: Asked<'_>, keys: &[Key], heads: &[Release]) -> Result<Identity, String> {
    let (own, name) = (Objects::new(keys.iter().cloned()), asked.name);
    let named =
        |namespace: &str| Identity { namespace: namespace.to_owned(), name: name.to_owned(), is_partial: false };
    let at = |namespace: &str| heads.iter().find(|head| head.namespace == namespace && head.name == name);
    if let Some(namespace) = asked.namespace {
        return Ok(named(namespace));
    }
    let (home, continues) = (own.home(), |head: &Release| own.is_related(&Objects::applied_by(head)));
    if let Some(head) = home.and_then(at).filter(|head| !asked.is_default || continues(head)) {
        return Ok(named(&head.namespace));
    }
    let is_candidate = |head: &&Release| {
        let other = Objects::applied_by(head);
        let is_nested = own.0.is_subset(&other.0) || other.0.is_subset(&own.0);
        own.is_related(&other) && (head.name == name || (asked.is_default && is_nested))
    };
    let mut candidates: Vec<&Release> = heads.iter().filter(is_candidate).collect();
    if candidates.iter().any(|head| head.name == name) {
        candidates.retain(|head| head.name == name);
    }
    let has_workload = |head: &&Release| Objects::applied_by(head).workloads().any(|key| own.0.contains(key));
    match candidates[..] {
        [] => {
            if let Some(head) = heads.iter().find(has_workload).filter(|_| asked.is_default) {
                return Err(format!("some of the objects belong to the release {}; pass --release", label(head)));
            }
        }
        // It succeeds all of them.
        _ if candidates.len() > 1
            && candidates.iter().all(|head| head.name != name && Objects::applied_by(head).0.is_subset(&own.0)) => {}
        [head] => {
            let is_partial = head.name != name && own.0.is_subset(&Objects::applied_by(head).0);
            return Ok(Identity { namespace: head.namespace.clone(), name: head.name.clone(), is_partial });
        }
        [one, other, ..] => {
            let (one, other) = (label(one), label(other));
            return Err(format!("the objects belong to the releases {one} and {other}; pass --release NAMESPACE/NAME"));
        }
    }
    let is_used = own.0.iter().any(|key| &*key.object.namespace == asked.context);
    let Some(namespace) = home.or(is_used.then_some(asked.context)) else {
        return Err(format!("the objects are in several namespaces; pass --release NAMESPACE/{name}"));
    };
    match at(namespace).filter(|head| !Objects::applied_by(head).0.is_empty()) {
        Some(head) if home.is_none() => {
            Err(format!("the release {} has other workloads; pass --release NAMESPACE/NAME", label(head)))
        }
        Some(head) => Err(format!("the release {} has other objects; name this one with --release", label(head))),
        None => Ok(named(namespace)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::releases::Member;

    /// `d:NAMESPACE/NAME` is a Deployment, and `c:` a ConfigMap.
    fn keys(objects: &str) -> Vec<Key> {
        let key = |text: &str| {
            let (namespace, name) = text[2..].split_once('/').unwrap();
            Key::new(if text.starts_with('d') { "deployments.apps" } else { "configmaps" }, namespace, name)
        };
        objects.split(' ').map(key).collect()
    }

    fn head((label, objects): &(&str, &str)) -> Release {
        let member = |key: Key| Member {
            storage: key.resource.to_string(),
            namespace: key.object.namespace.to_string(),
            name: key.object.name.to_string(),
            applied: true,
            ..Member::default()
        };
        let (namespace, name) = label.split_once('/').unwrap();
        let objects = keys(objects).into_iter().map(member).collect();
        Release { namespace: namespace.to_owned(), name: name.to_owned(), objects, ..Release::default() }
    }

    /// A name with `?` is a default one.
    fn found(name: &str, objects: &str, heads: &[(&str, &str)]) -> String {
        let asked = Asked {
            name: name.trim_end_matches('?'),
            is_default: name.ends_with('?'),
            namespace: None,
            context: "default",
        };
        let (mut keys, heads) = (keys(objects), heads.iter().map(head).collect::<Vec<_>>());
        let identity = identify(asked, &keys, &heads);
        keys.reverse();
        assert_eq!(identify(asked, &keys, &heads), identity);
        identity.map_or("ambiguous".to_owned(), |it| format!("{}/{}", it.namespace, it.name))
    }

    #[test]
    fn environments_stay_apart_and_earlier_records_keep_their_place() {
        let production = "c:monitoring/board d:production/web";
        let staging = "c:monitoring/board c:default/a d:staging/web";
        assert_eq!(found("shop", production, &[]), "production/shop");
        for place in ["monitoring/shop", "default/shop", "production/shop"] {
            assert_eq!(found("shop", production, &[(place, production)]), place);
            assert_eq!(found("shop", staging, &[(place, production)]), "staging/shop");
        }
        assert_eq!(found("shop", "d:a/web d:b/web", &[]), "ambiguous");
        assert_eq!(found("shop", "d:a/web d:b/web", &[("a/shop", "d:a/web")]), "a/shop");
        assert_eq!(found("shop", "c:default/c d:a/web d:b/web", &[]), "default/shop");
        assert_eq!(
            found("shop", "c:default/c d:a/web d:b/web", &[("default/shop", "c:default/c d:c/web")]),
            "ambiguous"
        );
    }

    #[test]
    fn objects_count_for_more_than_a_default_name() {
        let heads = [("n/shop", "c:n/settings d:n/web"), ("n/db", "d:n/db")];
        assert_eq!(found("settings?", "c:n/settings d:n/web", &heads), "n/shop");
        assert_eq!(found("web?", "d:n/web", &heads), "n/shop");
        assert_eq!(found("a?", "c:n/a d:n/db", &heads), "n/db");
        assert_eq!(found("shop?", "c:n/new d:n/web", &heads), "n/shop");
        assert_eq!(found("blog?", "c:n/settings d:n/blog", &heads), "n/blog");
        assert_eq!(found("shop?", "d:n/blog", &heads), "ambiguous");
        assert_eq!(found("shop?", "c:n/settings d:n/blog", &heads), "ambiguous");
        assert_eq!(found("web?", "c:n/new d:n/web", &heads), "ambiguous");
        assert_eq!(found("all?", "c:n/settings d:n/web d:n/db", &heads), "n/all");
        assert_eq!(found("shop", "d:n/blog", &heads), "n/shop");
    }
}

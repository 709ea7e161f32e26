//! Who has access, derived from grants' records, RBAC bindings and revocations. No I/O.

use barque_admin::revocation::Revocations;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::validation::Fields as _;
use barque_api::world::format_time;
use barque_pki::inspect::{self, Inspected};
use barque_pki::revocation::Credential;
use serde::Serialize;
use serde_json::Value;

/// Begins every grant's id.
pub const ID_PREFIX: &str = "barque-access-";

/// One issued kubeconfig.
#[derive(Debug)]
pub struct Grant {
    /// The certificate's group, and the name of the record and of the binding.
    pub id: String,
    pub user: String,
    pub expires: Timestamp,
    /// The public key's hash, as revocations name it.
    pub key: String,
    /// PEM.
    pub certificate: String,
    /// Whether the CA signed it. A forged record could pair this user with anyone's key.
    pub is_trusted: bool,
}

impl Grant {
    /// `None` unless the certificate names this id. It and the CA bundle are PEM.
    pub fn new(id: &str, certificate: &str, ca: &str) -> Option<Self> {
        let der = inspect::certificates(certificate).into_iter().next()?;
        let found = Inspected::of(&der).filter(|found| id.starts_with(ID_PREFIX) && found.organization == id)?;
        let key = Credential::from_der(&der)?.key;
        // The master revokes what `from_pem` finds, and that parser may pick another block.
        (Credential::from_pem(certificate)?.key == key).then(|| Self {
            id: id.to_owned(),
            user: found.name,
            expires: found.not_after,
            key,
            certificate: certificate.to_owned(),
            is_trusted: inspect::is_issued_by(&der, ca),
        })
    }
}

/// A RoleBinding or ClusterRoleBinding.
#[derive(Debug)]
pub struct Binding {
    pub name: String,
    /// `None` for a ClusterRoleBinding.
    pub namespace: Option<String>,
    role_kind: String,
    role: String,
    /// Kind and name of its users and groups, except the components in a built-in binding.
    subjects: Vec<(String, String)>,
}

impl Binding {
    /// Reads an object of either kind.
    pub fn of(object: &Value) -> Self {
        let (metadata, role) = (object.at("metadata"), object.at("roleRef"));
        let (name, namespace) = (metadata.text("name"), metadata.text("namespace"));
        // Elsewhere a namespace's admin could hide a binding behind this name and label.
        let is_built_in = matches!(namespace, "" | "kube-system" | "kube-public")
            && name.starts_with("system:")
            && metadata.at("labels").text("kubernetes.io/bootstrapping") == "rbac-defaults";
        let subjects = object
            .list("subjects")
            .iter()
            .filter(|subject| matches!(subject.text("kind"), "User" | "Group"))
            .filter(|subject| !(is_built_in && subject.text("name").starts_with("system:")))
            .map(|subject| (subject.text("kind").to_owned(), subject.text("name").to_owned()))
            .collect();
        Self {
            name: name.to_owned(),
            namespace: (!namespace.is_empty()).then(|| namespace.to_owned()),
            role_kind: role.text("kind").to_owned(),
            role: role.text("name").to_owned(),
            subjects,
        }
    }

    fn has_subject(&self, kind: &str, name: &str) -> bool {
        self.subjects.iter().any(|subject| subject.0 == kind && subject.1 == name)
    }
}

/// A row of `barque cluster access list`.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    pub name: String,
    /// `User` or `Group`.
    pub kind: String,
    /// `None` if a grant's binding is gone.
    pub role: Option<String>,
    pub role_kind: Option<String>,
    /// `None` if the role is cluster-wide.
    pub namespace: Option<String>,
    /// RFC 3339; known only for grants.
    pub expires: Option<String>,
    /// `active`, `expired`, `revoked`, `unbound` or `untrusted` for a grant, else `manual`.
    pub state: &'static str,
    /// The grant's id.
    pub id: Option<String>,
    /// The binding's name.
    pub binding: Option<String>,
}

impl Entry {
    fn of(kind: &str, name: &str, binding: Option<&Binding>) -> Self {
        Self {
            name: name.to_owned(),
            kind: kind.to_owned(),
            role: binding.map(|binding| binding.role.clone()),
            role_kind: binding.map(|binding| binding.role_kind.clone()),
            namespace: binding.and_then(|binding| binding.namespace.clone()),
            state: "manual",
            binding: binding.map(|binding| binding.name.clone()),
            ..Self::default()
        }
    }
}

/// What the cluster stores about access.
#[derive(Debug)]
pub struct Inventory {
    pub grants: Vec<Grant>,
    pub bindings: Vec<Binding>,
    pub revocations: Revocations,
}

impl Inventory {
    /// The bindings that name a user directly, which no grant does, for a message.
    pub fn bindings_of_user(&self, user: &str) -> Vec<String> {
        let describe = |binding: &Binding| match &binding.namespace {
            Some(namespace) => format!("RoleBinding {:?} in {namespace}", binding.name),
            None => format!("ClusterRoleBinding {:?}", binding.name),
        };
        self.bindings.iter().filter(|binding| binding.has_subject("User", user)).map(describe).collect()
    }

    /// A row for each user and group of each binding, and for each grant without one, sorted by name.
    pub fn entries(&self, now: Timestamp) -> Vec<Entry> {
        let mut entries = Vec::new();
        for binding in &self.bindings {
            for (kind, name) in &binding.subjects {
                entries.push(match self.grants.iter().find(|grant| kind == "Group" && grant.id == *name) {
                    Some(grant) => self.entry_of(grant, Some(binding), now),
                    None => Entry::of(kind, name, Some(binding)),
                });
            }
        }
        for grant in &self.grants {
            if !self.bindings.iter().any(|binding| binding.has_subject("Group", &grant.id)) {
                entries.push(self.entry_of(grant, None, now));
            }
        }
        entries.sort_by(|a, b| (&a.name, &a.namespace, &a.expires).cmp(&(&b.name, &b.namespace, &b.expires)));
        entries
    }

    fn entry_of(&self, grant: &Grant, binding: Option<&Binding>, now: Timestamp) -> Entry {
        let state = if !grant.is_trusted {
            "untrusted"
        } else if self.revocations.items.iter().any(|revoked| revoked.id == grant.key) {
            "revoked"
        } else if grant.expires < now {
            "expired"
        } else if binding.is_some() {
            "active"
        } else {
            "unbound"
        };
        let (expires, id) = (Some(format_time(grant.expires)), Some(grant.id.clone()));
        Entry { expires, state, id, ..Entry::of("User", &grant.user, binding) }
    }
}

#[cfg(test)]
mod tests {
    use barque_admin::revocation::Revocation;
    use barque_pki::{Authority, Purpose, Wish, request_for_user};
    use serde_json::json;

    use super::*;

    fn grant(user: &str, expires: i64) -> Grant {
        let expires = Timestamp::from_second(expires).unwrap();
        Grant {
            id: format!("id-{user}"),
            user: user.into(),
            expires,
            key: user.into(),
            certificate: String::new(),
            is_trusted: true,
        }
    }

    fn binding(namespace: &str, name: &str, subjects: &[(&str, &str)]) -> Binding {
        let subjects: Vec<_> = subjects.iter().map(|(kind, name)| json!({"kind": kind, "name": name})).collect();
        let labels = json!({"kubernetes.io/bootstrapping": "rbac-defaults"});
        Binding::of(&json!({
            "metadata": {"name": name, "namespace": namespace, "labels": labels},
            "roleRef": {"kind": "ClusterRole", "name": "view"},
            "subjects": subjects,
        }))
    }

    /// Keeps out records that make `revoke` revoke another user's key.
    #[test]
    fn forged_records_are_not_trusted() {
        const ID: &str = "barque-access-a";
        let now = Timestamp::from_second(1_800_000_000).unwrap();
        let issue = || {
            let directory = tempfile::tempdir().unwrap();
            let ca = Authority::open_or_create(directory.path(), now).unwrap();
            let (_, request) = request_for_user("alice", ID).unwrap();
            let wish = Wish { purpose: Purpose::Client, encipherment: false, seconds: 600 };
            let certificate = ca.sign_as_asked(&request, &wish, now).unwrap();
            (certificate, ca.certificate_pem)
        };
        let ((genuine, ca), (forged, other_ca)) = (issue(), issue());
        let trust = |id: &str, pem: &str, bundle: &str| Grant::new(id, pem, bundle).map(|grant| grant.is_trusted);
        assert_eq!(trust(ID, &genuine, &format!("{other_ca}{ca}")), Some(true));
        assert_eq!(trust(ID, &forged, &ca), Some(false));
        assert_eq!(trust("barque-access-b", &genuine, &ca), None);
        let hidden = forged.replace("CERTIFICATE-----", "CERTIFICATE-X-----");
        assert_ne!(trust(ID, &format!("{hidden}{genuine}"), &ca), Some(true));
    }

    #[test]
    fn only_components_and_service_accounts_are_left_out() {
        let revoked = Revocation { id: "c".into(), ..Revocation::default() };
        let inventory = Inventory {
            grants: vec![grant("a", 20), grant("b", 5), grant("c", 20), grant("d", 20)],
            bindings: vec![
                binding("team", "id-a", &[("Group", "id-a"), ("User", "e"), ("ServiceAccount", "robot")]),
                binding("", "id-b", &[("Group", "id-b")]),
                binding("", "system:discovery", &[("Group", "system:authenticated"), ("User", "f")]),
                binding("", "cluster-admin", &[("Group", "system:masters")]),
                binding("team", "system:disguised", &[("User", "system:anonymous")]),
            ],
            revocations: Revocations { enforced: true, items: vec![revoked] },
        };
        let entries = inventory.entries(Timestamp::from_second(10).unwrap());
        let rows: Vec<_> = entries.iter().map(|row| (row.name.as_str(), row.namespace.as_deref(), row.state)).collect();
        let expected = [
            ("a", Some("team"), "active"),
            ("b", None, "expired"),
            ("c", None, "revoked"),
            ("d", None, "unbound"),
            ("e", Some("team"), "manual"),
            ("f", None, "manual"),
            ("system:anonymous", Some("team"), "manual"),
            ("system:masters", None, "manual"),
        ];
        assert_eq!(rows, expected);
        assert_eq!(inventory.bindings_of_user("e"), ["RoleBinding \"id-a\" in team"]);
        assert!(inventory.bindings_of_user("a").is_empty());
    }
}

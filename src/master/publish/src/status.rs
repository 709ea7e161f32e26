//! How failures of publishing read in the cluster's status.

use std::collections::BTreeSet;

use barque_admin::network::abridged;

use super::job::{Kind, Method, Subject};

const MAX_CAUSE_CHARS: usize = 300;

/// One line for a method's failures, with the cause of the first. The API comes first.
pub(super) fn line(method: Method, mut failures: Vec<(&Subject, &str)>) -> Option<String> {
    failures.sort_unstable();
    // A DNS server may have written part of it, and it ends up on a terminal.
    let cause: String = failures.first()?.1.chars().filter(|c| !c.is_control()).take(MAX_CAUSE_CHARS).collect();
    let subjects: BTreeSet<&Subject> = failures.iter().map(|(subject, _)| *subject).collect();
    let listed = abridged(subjects.into_iter().map(|subject| match subject.kind {
        Kind::Api => "the API".to_owned(),
        kind => format!("{} {}", kind.as_str(), subject.object),
    }));
    Some(format!(
        "publishing by {} fails for {listed}: {cause}; see docs/operate/zones.md#one-name-across-zones",
        method.as_str()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_names_each_subject_once() {
        let api = Subject::api();
        let db = Subject { kind: Kind::Service, object: "default/db".to_owned(), uid: "1".to_owned() };
        assert_eq!(line(Method::Dns, Vec::new()), None);
        assert_eq!(
            line(Method::Dns, vec![(&db, "a"), (&api, "refused\n"), (&db, "b")]).unwrap(),
            "publishing by dns fails for the API, service default/db: refused; see docs/operate/zones.md#one-name-across-zones"
        );
    }
}

use std::collections::BTreeSet;

use super::*;
use crate::{MasterId, Snapshot};

const FAILURES: Table<String> = Table::new(registry::BACKUP_FAILURES);

#[test]
fn both_layouts_keep_the_bytes_of_released_versions() {
    let mut snapshot = Snapshot::default();
    snapshot.stage(&FAILURES.put("1-write", &"full".to_owned()));
    snapshot.stage(&MEMBERS.put("7", &Member::new("m7", Stage::Removed)));
    assert_eq!(
        FAILURES.record(&snapshot, "1-write").unwrap().bytes(),
        r#"{"metadata":{"name":"1-write","uid":"backupfailures.barque-1-write","resourceVersion":"0"},"value":"full"}"#
    );
    assert_eq!(
        MEMBERS.record(&snapshot, "7").unwrap().bytes(),
        r#"{"member":"m7","metadata":{"name":"7","uid":"member-7","resourceVersion":"0"},"stage":"removed"}"#
    );
    assert_eq!(FAILURES.all(&snapshot), Ok(vec![("1-write", "full".to_owned())]));
    assert_eq!(MEMBERS.get(&snapshot, "7"), Ok(Some(Member::new("m7", Stage::Removed))));
    assert!(is_removed(&snapshot, MasterId(7)) && !is_removed(&snapshot, MasterId(8)));
}

#[test]
fn a_record_of_another_type_is_an_error_that_quotes_nothing() {
    let mut snapshot = Snapshot::default();
    snapshot.stage(&FAILURES.put("a", &"secret".to_owned()));
    let numbers: Table<u64> = Table::new(registry::BACKUP_FAILURES);
    assert_eq!(numbers.get(&snapshot, "b"), Ok(None));
    assert!(numbers.all(&snapshot).is_err());
    let error = numbers.get(&snapshot, "a").unwrap_err().to_string();
    assert!(error.contains("backupfailures.barque a") && !error.contains("secret"), "{error}");
}

#[test]
fn tables_have_names_of_their_own_and_unknown_ones_are_kept() {
    let names: BTreeSet<&str> = registry::ALL.iter().map(|schema| schema.resource).collect();
    assert_eq!(names.len(), registry::ALL.len());
    assert_eq!(names.into_iter().filter(|name| !registry::is_own_group(name)).collect::<Vec<_>>(), ["portallocations"]);
    assert_eq!(["pods", "later.barque"].map(registry::on_restore), [OnRestore::Keep; 2]);
}

use super::*;

fn lists(of: &[(&str, &[u64])]) -> BTreeMap<String, Vec<u64>> {
    of.iter().map(|(key, elements)| ((*key).to_owned(), elements.to_vec())).collect()
}

fn txn(call: u64, back: u64, appended: &[(&str, &[u64])], read: &[(&str, &[u64])]) -> Transaction {
    Transaction { call, back: Some(back), appended: lists(appended), read: lists(read) }
}

fn kinds(transactions: &[Transaction]) -> Vec<&'static str> {
    check(transactions, &BTreeSet::from([666])).into_iter().map(|violation| violation.kind).collect()
}

#[test]
fn serial_transactions_pass() {
    let history = [
        txn(0, 1, &[("x", &[1]), ("y", &[2])], &[]),
        txn(2, 3, &[("x", &[3, 4])], &[("y", &[2])]),
        txn(4, 5, &[], &[("x", &[1, 3, 4]), ("y", &[2])]),
        Transaction { call: 1, back: None, appended: lists(&[("x", &[9])]), read: BTreeMap::new() },
    ];
    assert_eq!(kinds(&history), [""; 0]);
}

#[test]
fn anomalies_are_found() {
    // Write skew: each misses what the other one appended.
    let skew = [txn(0, 9, &[("x", &[1])], &[("y", &[])]), txn(0, 9, &[("y", &[2])], &[("x", &[])])];
    let seen = txn(20, 21, &[], &[("x", &[1]), ("y", &[2])]);
    assert_eq!(kinds(&[skew[0].clone(), skew[1].clone(), seen]), ["cycle"]);
    // Stale: it was answered before, yet is not seen.
    let stale = [txn(0, 1, &[("x", &[1])], &[]), txn(2, 3, &[], &[("x", &[])]), txn(4, 5, &[], &[("x", &[1])])];
    assert_eq!(kinds(&stale), ["cycle"]);
    // Two readers that disagree about the order of two objects.
    let fork = [
        txn(0, 9, &[("x", &[1])], &[]),
        txn(0, 9, &[("y", &[2])], &[]),
        txn(0, 9, &[], &[("x", &[1]), ("y", &[])]),
        txn(0, 9, &[], &[("x", &[]), ("y", &[2])]),
        txn(0, 9, &[], &[("x", &[1]), ("y", &[2])]),
    ];
    assert_eq!(kinds(&fork), ["cycle"]);
}

#[test]
fn impossible_reads_are_found() {
    let half = [txn(0, 1, &[("x", &[1, 2])], &[]), txn(2, 3, &[], &[("x", &[1])])];
    assert!(kinds(&half).contains(&"half-seen"));
    let apart = [
        txn(0, 9, &[("x", &[1])], &[]),
        txn(0, 9, &[("x", &[2])], &[]),
        txn(0, 9, &[], &[("x", &[1])]),
        txn(0, 9, &[], &[("x", &[2])]),
    ];
    assert!(kinds(&apart).contains(&"lists-disagree"));
    assert!(kinds(&[txn(0, 1, &[], &[("x", &[7])])]).contains(&"thin-air"));
    assert!(kinds(&[txn(0, 1, &[], &[("x", &[666])])]).contains(&"refused-write-applied"));
    assert!(kinds(&[txn(0, 1, &[("x", &[1])], &[]), txn(0, 1, &[("x", &[1])], &[])]).contains(&"element-twice"));
}

//! Transfers between accounts, each one transaction over two objects.
//!
//! Besides its balance an account holds a count of its changes and the id of the
//! last transfer. So errors that keep the total intact are found too.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::history::Violation;

/// The number of accounts.
pub const ACCOUNTS: usize = 5;
/// The balance with which each is opened.
pub const OPENING_BALANCE: i64 = 100;

/// One version of an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Account {
    /// Its balance.
    pub balance: i64,
    /// The number of transfers that changed it.
    pub version: u64,
    /// The last of them, 0 for none.
    pub transfer: u64,
}

/// What the client of a transfer was told.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Status {
    /// Acknowledged at this time.
    Committed(u64),
    /// Certainly without effect.
    Rejected,
    /// Nothing definite.
    Unknown,
}

/// An attempt to change two accounts.
#[derive(Debug, Clone, Serialize)]
pub struct Transfer {
    /// The index and new content of each.
    pub writes: [(usize, Account); 2],
    /// Its outcome.
    pub status: Status,
}

/// A linearizable read of all accounts.
#[derive(Debug, Clone, Serialize)]
pub struct Read {
    /// When it was sent.
    pub call: u64,
    /// The accounts, in order.
    pub accounts: Vec<Account>,
}

/// Everything that the clients did.
#[derive(Debug, Clone, Default, Serialize)]
pub struct History {
    /// By id.
    pub transfers: BTreeMap<u64, Transfer>,
    /// In any order.
    pub reads: Vec<Read>,
}

/// Checks that transfers are atomic, isolated and durable.
#[must_use]
pub fn check(history: &History) -> Vec<Violation> {
    let mut found = Vec::new();
    // Transfers that were acknowledged or seen.
    let mut effective = BTreeMap::new();
    let mut acknowledged = Vec::new();
    for (id, transfer) in &history.transfers {
        if let Status::Committed(time) = transfer.status {
            effective.insert(*id, transfer);
            acknowledged.push((time, transfer));
        }
    }
    acknowledged.sort_by_key(|(time, _)| *time);
    let mut acknowledged = acknowledged.into_iter().peekable();
    let mut reads: Vec<&Read> = history.reads.iter().collect();
    reads.sort_by_key(|read| read.call);
    let mut least = [0; ACCOUNTS];
    for read in reads {
        let mut report =
            |kind: &'static str, what: String| found.push(Violation::new(kind, format!("{what} in {read:?}")));
        while let Some((_, transfer)) = acknowledged.next_if(|(time, _)| *time < read.call) {
            for (index, account) in transfer.writes {
                least[index] = account.version.max(least[index]);
            }
        }
        let total: i64 = read.accounts.iter().map(|account| account.balance).sum();
        if read.accounts.len() != ACCOUNTS || total != ACCOUNTS as i64 * OPENING_BALANCE {
            report("wrong-total", format!("a total of {total}"));
            continue;
        }
        for (index, account) in read.accounts.iter().enumerate() {
            if account.version < least[index] {
                report("lost-write", format!("account {index} lacks the acknowledged version {}", least[index]));
            }
            let id = account.transfer;
            let Some(transfer) = history.transfers.get(&id) else { continue };
            effective.insert(id, transfer);
            if transfer.status == Status::Rejected {
                report("refused-write-applied", format!("the rejected transfer {id}"));
            }
            if transfer.writes.iter().any(|(other, written)| read.accounts[*other].version < written.version) {
                report("half-seen", format!("half of transfer {id}"));
            }
        }
    }
    let mut writers = BTreeMap::new();
    for (id, transfer) in effective {
        for (index, Account { version, .. }) in transfer.writes {
            if let Some(other) = writers.insert((index, version), id) {
                let what = format!("transfers {other} and {id} both wrote version {version} of account {index}");
                found.push(Violation::new("lost-update", what));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::Status::{Committed, Rejected, Unknown};
    use super::*;

    /// Each transfer moves 10 between two untouched accounts. A read at time 5
    /// shows the chosen sides of it.
    fn verdict(transfers: &[([usize; 2], Status, [bool; 2])]) -> Vec<&'static str> {
        let mut history = History::default();
        let mut accounts = vec![Account { balance: OPENING_BALANCE, version: 0, transfer: 0 }; ACCOUNTS];
        for (&([from, to], status, visible), transfer) in transfers.iter().zip(1..) {
            let writes =
                [(from, 90), (to, 110)].map(|(index, balance)| (index, Account { balance, version: 1, transfer }));
            for ((index, account), _) in writes.into_iter().zip(visible).filter(|(_, visible)| *visible) {
                accounts[index] = account;
            }
            history.transfers.insert(transfer, Transfer { writes, status });
        }
        history.reads.push(Read { call: 5, accounts });
        let mut kinds: Vec<_> = check(&history).iter().map(|violation| violation.kind).collect();
        kinds.dedup();
        kinds
    }

    #[test]
    fn correct_histories_pass() {
        for (status, visible) in
            [(Committed(1), true), (Committed(9), false), (Unknown, true), (Unknown, false), (Rejected, false)]
        {
            assert!(verdict(&[([0, 1], status, [visible; 2])]).is_empty(), "{status:?}");
        }
    }

    #[test]
    fn broken_histories_are_rejected() {
        assert_eq!(verdict(&[([0, 1], Unknown, [true, false])]), ["wrong-total"]);
        assert_eq!(verdict(&[([0, 1], Unknown, [true, false]), ([2, 3], Unknown, [false, true])]), ["half-seen"]);
        assert_eq!(verdict(&[([0, 1], Committed(1), [false; 2])]), ["lost-write"]);
        assert_eq!(verdict(&[([0, 1], Rejected, [true; 2])]), ["refused-write-applied"]);
        assert_eq!(verdict(&[([0, 1], Committed(1), [true; 2]), ([0, 1], Committed(2), [true; 2])]), ["lost-update"]);
    }
}

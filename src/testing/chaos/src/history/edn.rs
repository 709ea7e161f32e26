//! Histories in Jepsen's EDN format, so that Knossos and Elle can check them.
//!
//! Each line is one invocation or completion, in time order. Processes are
//! numbered anew: Jepsen allows a process one pending operation, and none after
//! an indeterminate one.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::cycles::Transaction;
use crate::history::{Action, Operation, Outcome};

/// The value of a register whose object does not exist. It cannot be `nil`,
/// because Knossos accepts a read of `nil` in every state.
const ABSENT: &str = "-1";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Completion {
    Ok,
    Fail,
    Info,
}

/// An operation in Jepsen's terms.
struct Call {
    function: &'static str,
    invoked: u64,
    argument: String,
    completion: Completion,
    completed: u64,
    result: String,
}

/// One history for each key, for Knossos' `cas-register` model.
///
/// That model is weaker than [`crate::history::register`]: a 409 is only a failed
/// operation, and an overwrite or a deletion does not show that the object existed.
pub fn registers(history: &[Operation]) -> BTreeMap<&str, String> {
    let initial = || Call {
        function: "write",
        invoked: 0,
        argument: ABSENT.to_owned(),
        completion: Completion::Ok,
        completed: 0,
        result: ABSENT.to_owned(),
    };
    let mut keys: BTreeMap<&str, Vec<Call>> = BTreeMap::new();
    for operation in history {
        keys.entry(&operation.key).or_insert_with(|| vec![initial()]).push(register_call(operation));
    }
    keys.into_iter().map(|(key, calls)| (key, render(&calls))).collect()
}

fn register_call(operation: &Operation) -> Call {
    let (function, argument) = match (&operation.action, &operation.outcome) {
        // A write that got 404 changed nothing and observed the state.
        (Action::Read, _) | (_, Outcome::Absent) => ("read", "nil".to_owned()),
        (Action::Create { value }, _) => ("cas", format!("[{ABSENT} {value}]")),
        (Action::Update { from, value }, _) => ("cas", format!("[{from} {value}]")),
        (Action::Overwrite { value }, _) => ("write", value.to_string()),
        (Action::Delete, _) => ("write", ABSENT.to_owned()),
    };
    let reads = operation.action == Action::Read;
    let (completion, result) = match operation.outcome {
        Outcome::Absent => (Completion::Ok, ABSENT.to_owned()),
        Outcome::Done { value: Some(value), .. } if reads => (Completion::Ok, value.to_string()),
        Outcome::Done { .. } => (Completion::Ok, argument.clone()),
        Outcome::Unknown if !reads => (Completion::Info, argument.clone()),
        _ => (Completion::Fail, argument.clone()),
    };
    // Time 0 belongs to the initial write.
    let invoked = operation.call.max(1);
    Call { function, invoked, argument, completion, completed: operation.back.max(invoked), result }
}

/// The history for Elle's `list-append` model. Within a transaction, reads come
/// before appends.
pub fn list_append(transactions: &[Transaction]) -> String {
    let call = |transaction: &Transaction| Call {
        function: "txn",
        invoked: transaction.call,
        argument: micro_operations(transaction, false),
        completion: if transaction.back.is_some() { Completion::Ok } else { Completion::Info },
        completed: transaction.back.unwrap_or(transaction.call),
        result: micro_operations(transaction, transaction.back.is_some()),
    };
    render(&transactions.iter().map(call).collect::<Vec<_>>())
}

fn micro_operations(transaction: &Transaction, with_results: bool) -> String {
    let reads = transaction.read.iter().map(|(key, elements)| {
        let list = if with_results { vector(elements.iter().map(u64::to_string)) } else { "nil".to_owned() };
        format!("[:r {} {list}]", string(key))
    });
    let appends = transaction
        .appended
        .iter()
        .flat_map(|(key, elements)| elements.iter().map(move |element| format!("[:append {} {element}]", string(key))));
    vector(reads.chain(appends))
}

fn vector(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(" "))
}

fn string(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}

fn render(calls: &[Call]) -> String {
    // At equal times invocations sort first, which makes those operations concurrent.
    let mut events: Vec<(u64, bool, usize)> = calls
        .iter()
        .enumerate()
        .flat_map(|(number, call)| [(call.invoked, false, number), (call.completed, true, number)])
        .collect();
    events.sort_unstable();
    let mut idle: BTreeSet<usize> = (0..calls.len()).collect();
    let mut processes = vec![0; calls.len()];
    let mut text = String::new();
    for (index, (time, completes, number)) in events.into_iter().enumerate() {
        let call = &calls[number];
        if !completes {
            processes[number] = idle.pop_first().expect("there are as many processes as calls");
        } else if call.completion != Completion::Info {
            idle.insert(processes[number]);
        }
        let (kind, value) = match call.completion {
            _ if !completes => ("invoke", &call.argument),
            Completion::Ok => ("ok", &call.result),
            Completion::Fail => ("fail", &call.result),
            Completion::Info => ("info", &call.result),
        };
        let (process, function) = (processes[number], call.function);
        text.push_str(&format!(
            "{{:index {index}, :time {time}, :process {process}, :type :{kind}, :f :{function}, :value {value}}}\n"
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registers_start_absent_and_indeterminate_writes_retire_their_process() {
        let op = |call, back, action, outcome| Operation { process: 7, key: "k".into(), call, back, action, outcome };
        let done = |value| Outcome::Done { value: Some(value), revision: None };
        let history = [
            op(0, 2, Action::Overwrite { value: 9 }, Outcome::Absent),
            op(3, 4, Action::Create { value: 1 }, done(1)),
            op(4, 5, Action::Read, done(1)),
            op(6, 0, Action::Delete, Outcome::Unknown),
            op(7, 8, Action::Update { from: 5, value: 2 }, Outcome::Conflict),
            Operation { key: "other".into(), ..op(1, 2, Action::Read, Outcome::Absent) },
        ];
        let files = registers(&history);
        assert_eq!(files["other"].lines().count(), 4);
        assert_eq!(
            files["k"],
            "{:index 0, :time 0, :process 0, :type :invoke, :f :write, :value -1}\n\
             {:index 1, :time 0, :process 0, :type :ok, :f :write, :value -1}\n\
             {:index 2, :time 1, :process 0, :type :invoke, :f :read, :value nil}\n\
             {:index 3, :time 2, :process 0, :type :ok, :f :read, :value -1}\n\
             {:index 4, :time 3, :process 0, :type :invoke, :f :cas, :value [-1 1]}\n\
             {:index 5, :time 4, :process 1, :type :invoke, :f :read, :value nil}\n\
             {:index 6, :time 4, :process 0, :type :ok, :f :cas, :value [-1 1]}\n\
             {:index 7, :time 5, :process 1, :type :ok, :f :read, :value 1}\n\
             {:index 8, :time 6, :process 0, :type :invoke, :f :write, :value -1}\n\
             {:index 9, :time 6, :process 0, :type :info, :f :write, :value -1}\n\
             {:index 10, :time 7, :process 1, :type :invoke, :f :cas, :value [5 2]}\n\
             {:index 11, :time 8, :process 1, :type :fail, :f :cas, :value [5 2]}\n"
        );
    }

    #[test]
    fn transactions_show_what_they_read_only_on_completion() {
        let of = |key: &str, elements: &[u64]| BTreeMap::from([(key.to_owned(), elements.to_vec())]);
        let text = list_append(&[
            Transaction { call: 1, back: Some(4), read: of("a", &[1, 2]), appended: of("a", &[3]) },
            Transaction { call: 2, back: None, read: BTreeMap::new(), appended: of("b\"", &[4]) },
        ]);
        let expected = [
            r#"{:index 0, :time 1, :process 0, :type :invoke, :f :txn, :value [[:r "a" nil] [:append "a" 3]]}"#,
            r#"{:index 1, :time 2, :process 1, :type :invoke, :f :txn, :value [[:append "b\"" 4]]}"#,
            r#"{:index 2, :time 2, :process 1, :type :info, :f :txn, :value [[:append "b\"" 4]]}"#,
            r#"{:index 3, :time 4, :process 0, :type :ok, :f :txn, :value [[:r "a" [1 2]] [:append "a" 3]]}"#,
        ];
        assert_eq!(text.lines().collect::<Vec<_>>(), expected);
    }
}

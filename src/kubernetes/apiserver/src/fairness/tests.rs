use barque_api::Object;
use barque_store::{Draft, Key, Limits, Op, Replica, RequestId, Term, Txn};
use futures::FutureExt;
use serde_json::{Value, json};

use super::*;
use seats::{Queueing, Share};

fn share(name: &str, nominal: u32, lendable: u32, borrowable: Option<u32>) -> Share {
    let queueing = Queueing { queues: 8, hand: 2, length: 3 };
    Share { name: Arc::from(name), nominal, lendable, borrowable, queueing }
}

fn run(seats: &mut Seats, level: &str, flow: u64) -> Ticket {
    match seats.arrive(&Arc::from(level), flow, 1) {
        Arrival::Run(ticket) => ticket,
        other => panic!("{level}: {other:?}"),
    }
}

fn wait(seats: &mut Seats, level: &str, flow: u64) -> Ticket {
    match seats.arrive(&Arc::from(level), flow, 1) {
        Arrival::Wait(ticket) => ticket,
        other => panic!("{level}: {other:?}"),
    }
}

/// Keeps out: one tenant's flood that starves the others.
#[test]
fn a_level_always_gets_its_own_share() {
    let mut seats = Seats::new(10, &[share("a", 5, 5, None), share("b", 5, 0, None)]);
    for _ in 0..5 {
        run(&mut seats, "a", 1);
    }
    // b guarantees itself all it has: nothing to borrow.
    wait(&mut seats, "a", 1);
    let mine: Vec<Ticket> = (0..5).map(|_| run(&mut seats, "b", 2)).collect();
    assert_eq!((seats.executing("a"), seats.executing("b")), (5, 5));
    assert_eq!(seats.next(), None);
    for ticket in mine {
        seats.finish(ticket, Duration::ZERO);
    }
    assert_eq!(seats.next(), None, "b's seats stay b's");
    // a lends: while a is idle, b may use all.
    let mut seats = Seats::new(10, &[share("a", 5, 5, None), share("b", 5, 0, None)]);
    for _ in 0..10 {
        run(&mut seats, "b", 1);
    }
    let waiting = wait(&mut seats, "b", 1);
    // And a gets its share all the same, at once.
    let first = run(&mut seats, "a", 1);
    seats.finish(first, Duration::ZERO);
    assert_eq!(seats.next(), None, "no more than there is: {waiting:?}");
}

#[test]
fn borrowing_has_a_limit() {
    let mut seats = Seats::new(10, &[share("a", 2, 0, Some(3)), share("b", 8, 8, None)]);
    for _ in 0..5 {
        run(&mut seats, "a", 1);
    }
    wait(&mut seats, "a", 1);
}

#[test]
fn flows_take_turns() {
    let mut shares = share("a", 1, 0, Some(0));
    shares.queueing = Queueing { queues: 64, hand: 4, length: 100 };
    let mut seats = Seats::new(1, &[shares]);
    let mut working = run(&mut seats, "a", 7);
    let flood: Vec<Ticket> = (0..50).map(|_| wait(&mut seats, "a", 12_345)).collect();
    let single = wait(&mut seats, "a", 987_654_321);
    let mut before = 0;
    loop {
        seats.finish(working, Duration::from_millis(1));
        working = seats.next().expect("somebody waits");
        if working == single {
            break;
        }
        assert!(flood.contains(&working));
        before += 1;
    }
    // The flood's hand has four queues.
    assert!(before <= 4, "{before} requests of the flood came first");
}

#[test]
fn queues_are_bounded_and_places_can_be_given_up() {
    let mut shares = share("a", 1, 0, Some(0));
    shares.queueing = Queueing { queues: 1, hand: 1, length: 2 };
    let mut seats = Seats::new(1, &[shares.clone()]);
    let working = run(&mut seats, "a", 1);
    let (first, second) = (wait(&mut seats, "a", 1), wait(&mut seats, "a", 1));
    assert_eq!(seats.arrive(&Arc::from("a"), 1, 1), Arrival::Reject("queue-full"));
    seats.give_up(first);
    seats.finish(working, Duration::ZERO);
    assert_eq!(seats.next(), Some(second));
    assert_eq!(seats.next(), None);
    shares.queueing.queues = 0;
    seats.reconfigure(&[shares]);
    assert_eq!(seats.arrive(&Arc::from("a"), 1, 1), Arrival::Reject("concurrency-limit"));
    // A level that is gone goes when its last request has ended.
    seats.reconfigure(&[share("b", 1, 0, None)]);
    assert_eq!(seats.executing("a"), 1);
    seats.finish(second, Duration::ZERO);
    assert_eq!(seats.arrive(&Arc::from("a"), 1, 1), Arrival::Reject("concurrency-limit"));
}

#[test]
fn a_flow_fills_every_queue_of_its_hand_and_no_other() {
    let mut shares = share("a", 1, 0, Some(0));
    shares.queueing = Queueing { queues: 20, hand: 16, length: 2 };
    for flow in [0, 12_345, u64::MAX] {
        let mut seats = Seats::new(1, std::slice::from_ref(&shares));
        run(&mut seats, "a", flow);
        let waiting: Vec<Ticket> = (0..32).map(|_| wait(&mut seats, "a", flow)).collect();
        assert_eq!(seats.arrive(&Arc::from("a"), flow, 1), Arrival::Reject("queue-full"));
        for ticket in waiting {
            seats.give_up(ticket);
        }
        assert!(seats.standing()["a"].iter().all(|queue| queue.wanted == 0));
    }
}

#[test]
fn nothing_gets_lost_in_any_order() {
    use proptest::prelude::*;
    proptest!(|(steps in prop::collection::vec((0u8..4, 0u64..6, 1u32..4), 1..200))| {
        let shares = [share("a", 3, 1, Some(4)), share("b", 3, 3, None), share("c", 2, 0, Some(0))];
        let mut seats = Seats::new(8, &shares);
        let (mut running, mut waiting) = (Vec::new(), Vec::new());
        for (what, flow, width) in steps {
            match what {
                0 | 1 => {
                    let level = ["a", "b", "c"][(flow % 3) as usize];
                    match seats.arrive(&Arc::from(level), flow, width) {
                        Arrival::Run(ticket) => running.push(ticket),
                        Arrival::Wait(ticket) => waiting.push(ticket),
                        Arrival::Reject(_) | Arrival::Exempt => {}
                    }
                }
                2 if !running.is_empty() => {
                    let ticket = running.remove(flow as usize % running.len());
                    seats.finish(ticket, Duration::from_micros(u64::from(width) * 900));
                }
                _ if !waiting.is_empty() => {
                    let ticket = waiting.remove(flow as usize % waiting.len());
                    seats.give_up(ticket);
                }
                _ => {}
            }
            while let Some(ticket) = seats.next() {
                let at = waiting.iter().position(|w| *w == ticket);
                prop_assert!(at.is_some(), "{ticket:?} was called and did not wait");
                waiting.remove(at.unwrap_or(0));
                running.push(ticket);
            }
            prop_assert!(seats.executing("c") <= 2);
        }
        // When all end, all that wait get their turn.
        while let Some(ticket) = running.pop() {
            seats.finish(ticket, Duration::ZERO);
            while let Some(called) = seats.next() {
                waiting.retain(|w| *w != called);
                running.push(called);
            }
        }
        prop_assert!(waiting.is_empty(), "{waiting:?} wait for ever");
        prop_assert_eq!(seats.executing("a") + seats.executing("b") + seats.executing("c"), 0);
    });
}

fn snapshot(objects: &[(&str, Value)]) -> Arc<Snapshot> {
    let mut replica = Replica::new(Limits::default());
    for (number, (storage, object)) in (1u128..).zip(objects) {
        let object = Object::from_value(object.clone()).expect("an object");
        let ops = vec![Op::Put(Key::new(*storage, "", object.name()), Draft::encode(&object))];
        replica.apply(Term(1), &[Txn { request_id: RequestId(number), actor_term: None, preconditions: vec![], ops }]);
    }
    replica.publish();
    replica.view().snapshot()
}

fn user(name: &str, groups: &[&str]) -> User {
    User { name: name.to_owned(), groups: groups.iter().map(|g| (*g).to_owned()).collect(), ..User::default() }
}

fn request(verb: &str, resource: &str, namespace: &str) -> Attributes {
    Attributes {
        verb: verb.to_owned(),
        resource: resource.to_owned(),
        namespace: namespace.to_owned(),
        ..Attributes::default()
    }
}

fn tiny() -> Arc<Snapshot> {
    snapshot(&[
        (
            PRIORITY_LEVELS,
            json!({"metadata": {"name": "small", "uid": "L"}, "spec": {"type": "Limited", "limited": {
                "nominalConcurrencyShares": 1, "borrowingLimitPercent": 0,
                "limitResponse": {"type": "Queue", "queuing": {"queues": 1, "handSize": 1, "queueLengthLimit": 1}}}}}),
        ),
        (
            FLOW_SCHEMAS,
            json!({"metadata": {"name": "robots", "uid": "S"}, "spec": {
                "matchingPrecedence": 10, "priorityLevelConfiguration": {"name": "small"},
                "distinguisherMethod": {"type": "ByUser"},
                "rules": [{"subjects": [{"kind": "ServiceAccount", "serviceAccount": {"namespace": "n", "name": "*"}}],
                    "resourceRules": [{"verbs": ["list", "get"], "apiGroups": [""], "resources": ["pods"],
                        "namespaces": ["n"]}]}]}}),
        ),
        (
            FLOW_SCHEMAS,
            json!({"metadata": {"name": "lost", "uid": "D"}, "spec": {
                "matchingPrecedence": 5, "priorityLevelConfiguration": {"name": "missing"},
                "rules": [{"subjects": [{"kind": "User", "user": {"name": "*"}}],
                    "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"],
                        "clusterScope": true, "namespaces": ["*"]}]}]}}),
        ),
    ])
}

#[test]
fn requests_are_sorted_into_flows() {
    let config = Config::read(&tiny(), 6);
    let robot = user("system:serviceaccount:n:r", &["system:serviceaccounts:n", "system:authenticated"]);
    let admin = user("admin", &["system:masters", "system:authenticated"]);
    let flow = |user: &User, request: &Attributes| {
        let flow = config.classify(user, request);
        (flow.schema_name.to_string(), flow.level_name.to_string(), flow.level.is_some())
    };
    let named = |schema: &str, level: &str, limited| (schema.to_owned(), level.to_owned(), limited);
    assert_eq!(flow(&robot, &request("list", "pods", "n")), named("robots", "small", true));
    for other in [request("list", "pods", "m"), request("watch", "pods", "n"), request("list", "secrets", "n")] {
        assert_eq!(flow(&robot, &other), named("catch-all", "catch-all", true), "{other:?}");
    }
    assert_eq!(flow(&admin, &request("list", "pods", "n")), named("exempt", "exempt", false));
    assert_eq!(flow(&user("x", &[]), &request("get", "pods", "n")), named("catch-all", "catch-all", true));
    // 1 : 5 of 6 seats.
    let mut shares: Vec<_> = config.levels().into_iter().map(|s| (s.name.to_string(), s.nominal)).collect();
    shares.sort();
    assert_eq!(shares, [("catch-all".to_owned(), 5), ("small".to_owned(), 1)]);
}

#[tokio::test]
async fn a_full_level_queues_refuses_and_recovers() {
    let snapshot = tiny();
    let fairness = Arc::new(Fairness::new(6, Duration::from_mins(10)));
    let robot = robot();
    let first = ask(&fairness, &robot, &snapshot).await.expect("a seat");
    assert_eq!((&*first.flow_schema, &*first.priority_level), ("S", "L"));
    let waiting = wait_in_queue(&fairness, &robot, &snapshot).await;
    let refused = ask(&fairness, &robot, &snapshot).await.err().expect("the queue is full");
    assert_eq!((refused.error.code(), refused.error.retry_after_seconds), (429, Some(1)));
    assert_eq!((&*refused.flow_schema, &*refused.priority_level), ("S", "L"));
    drop(first);
    waiting.await.expect("no panic").expect("its turn came");
    assert!(fairness.state.lock().present.is_empty());
}

#[tokio::test]
async fn waiting_ends_by_itself_and_leaves_nothing_behind() {
    let (snapshot, robot) = (tiny(), robot());
    let fairness = Fairness::new(6, Duration::from_millis(20));
    let held = ask(&fairness, &robot, &snapshot).await.expect("a seat");
    assert_eq!(ask(&fairness, &robot, &snapshot).await.err().expect("too late").error.code(), 429);
    drop(held);
    ask(&fairness, &robot, &snapshot).await.expect("a seat again");
    assert!(fairness.state.lock().present.is_empty());
}

/// Keeps out a past state of the store in memory for each request in a queue.
#[tokio::test]
async fn who_waits_holds_no_snapshot() {
    let (snapshot, robot) = (tiny(), robot());
    let fairness = Fairness::new(6, Duration::from_mins(10));
    let _working = ask(&fairness, &robot, &snapshot).await.expect("a seat");
    let holders = Arc::strong_count(&snapshot);
    let mut waiting = std::pin::pin!(ask(&fairness, &robot, &snapshot));
    assert!(waiting.as_mut().now_or_never().is_none(), "no seat is free");
    assert_eq!(Arc::strong_count(&snapshot), holders);
}

#[tokio::test]
async fn only_whose_queues_are_full_is_refused_beforehand() {
    let (snapshot, robot, list) = (tiny(), robot(), request("list", "pods", "n"));
    let fairness = Arc::new(Fairness::new(6, Duration::from_mins(10)));
    let working = ask(&fairness, &robot, &snapshot).await.expect("a seat");
    fairness.screen(&robot, &list).expect("it can wait");
    let waiting = wait_in_queue(&fairness, &robot, &snapshot).await;
    let refused = fairness.screen(&robot, &list).expect_err("the queue is full");
    assert_eq!((refused.error.code(), &*refused.flow_schema, &*refused.priority_level), (429, "S", "L"));
    fairness.screen(&user("x", &[]), &list).expect("another level");
    fairness.screen(&user("admin", &["system:masters"]), &list).expect("exempt");
    drop(working);
    waiting.await.expect("no panic").expect("its turn came");
    fairness.screen(&robot, &list).expect("there is room again");
}

/// Keeps out: a flood that fills the memory with its refusals.
#[tokio::test]
async fn only_so_many_refusals_are_held_back() {
    let fairness = Fairness::new(6, Duration::ZERO);
    let hold = || Box::pin(fairness.hold(Instant::now() + Duration::from_hours(1)));
    let mut held: Vec<_> = (0..MAX_HELD).map(|_| hold()).collect();
    assert!(held.iter_mut().all(|one| one.as_mut().now_or_never().is_none()));
    assert!(hold().now_or_never().is_some());
    held.pop();
    assert!(hold().now_or_never().is_none(), "who goes away gives the place back");
}

fn robot() -> Arc<User> {
    Arc::new(user("system:serviceaccount:n:r", &["system:serviceaccounts:n", "system:authenticated"]))
}

/// Somebody lists the Pods of the namespace `n`.
async fn ask(fairness: &Fairness, user: &Arc<User>, snapshot: &Arc<Snapshot>) -> Result<Permit, Refused> {
    let uri = Uri::from_static("/api/v1/namespaces/n/pods?limit=1");
    fairness.admit(user, &Arc::new(request("list", "pods", "n")), &uri, 0, Arc::clone(snapshot)).await
}

/// The same, where no seat is free: comes back when the request waits.
async fn wait_in_queue(
    fairness: &Arc<Fairness>,
    user: &Arc<User>,
    snapshot: &Arc<Snapshot>,
) -> tokio::task::JoinHandle<Result<(), Refused>> {
    let (own, user, snapshot) = (Arc::clone(fairness), Arc::clone(user), Arc::clone(snapshot));
    let waiting = tokio::spawn(async move { ask(&own, &user, &snapshot).await.map(|_| ()) });
    while fairness.state.lock().waiting.is_empty() {
        tokio::task::yield_now().await;
    }
    waiting
}

#[tokio::test]
async fn tables_show_who_waits_and_who_is_worked_on() {
    let snapshot = tiny();
    let fairness = Arc::new(Fairness::new(6, Duration::from_mins(10)));
    let (robot, admin) = (robot(), Arc::new(user("admin", &["system:masters"])));
    let now = "2026-01-02T00:00:00Z".parse().expect("a time");
    let working = ask(&fairness, &robot, &snapshot).await.expect("a seat");
    let exempt = ask(&fairness, &admin, &snapshot).await.expect("it needs none");
    let waiting = wait_in_queue(&fairness, &robot, &snapshot).await;
    assert!(ask(&fairness, &robot, &snapshot).await.is_err(), "the queue is full");
    assert_eq!(
        fairness.dump(Dump::Levels, false, now),
        "PriorityLevelName, ActiveQueues, IsIdle, IsQuiescing, WaitingRequests, ExecutingRequests, DispatchedRequests, \
         RejectedRequests, TimedoutRequests, CancelledRequests\n\
         catch-all,         0,            true,   false,       0,               0,                 0,                  \
         0,                0,                0\n\
         exempt,            0,            false,  false,       0,               1,                 1,                  \
         0,                0,                0\n\
         small,             1,            false,  false,       1,               1,                 1,                  \
         1,                0,                0\n"
    );
    assert_eq!(
        fairness.dump(Dump::Queues, false, now),
        "PriorityLevelName, Index,  PendingRequests, ExecutingRequests, SeatsInUse, NextDispatchR, InitialSeatsSum, \
         MaxSeatsSum, TotalWorkSum\n\
         small,             0,      1,               1,                 1,          0.00100000ss,  1,               \
         1,           0.00100000ss\n"
    );
    let table = fairness.dump(Dump::Requests, true, now);
    let rows: Vec<Vec<&str>> = table.lines().map(|line| line.split(',').map(str::trim).collect()).collect();
    let without_times = |row: &[&str]| [&row[..5], &row[6..9], &row[10..]].concat().join(" ");
    assert_eq!((rows.len(), rows[0][5], rows[0][9], rows[0].len()), (3, "ArriveTime", "StartTime", 18));
    let name = "system:serviceaccount:n:r";
    let rest = format!("{name} 1 0 0s {name} list /api/v1/namespaces/n/pods n   pods ");
    assert_eq!(without_times(&rows[1]), format!("small robots 0 0 {rest}"));
    assert_eq!(without_times(&rows[2]), format!("small robots 0 -1 {rest}"));
    assert_eq!(rows[1][9], "0001-01-01T00:00:00Z", "it has not started");
    assert!(rows[2][9].starts_with("2026-01-01T23:"), "{}", rows[2][9]);
    waiting.abort();
    assert!(waiting.await.is_err_and(|error| error.is_cancelled()));
    drop((working, exempt));
    let levels = fairness.dump(Dump::Levels, false, now);
    let small = levels.lines().last().map(|line| line.split(',').map(str::trim).collect::<Vec<_>>());
    assert_eq!(small, Some(vec!["small", "0", "true", "false", "0", "0", "1", "1", "0", "1"]));
}

#[test]
fn wide_lists_take_more_seats() {
    let list = request("list", "pods", "");
    for (stored, expected) in [(0, 1), (100, 1), (101, 2), (5_000, 10)] {
        assert_eq!(width(&list, stored), expected);
    }
    assert_eq!(width(&request("get", "pods", ""), 5_000), 1);
}

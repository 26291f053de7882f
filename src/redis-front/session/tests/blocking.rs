//! Blocked commands.

use super::*;
use crate::questions::Question;

fn worker(store: &mut Store, id: u64, line: &str) -> Client {
    let mut client = Client::numbered(id);
    assert_eq!(client.talk(store, line), "", "{line}");
    client
}

/// The attempt that a client makes after this turn, if any.
fn attempt(client: &mut Client, store: &mut Store) -> Option<Ask> {
    store.advance();
    client.step(store, |session, _, context| session.on_notice(context))
}

#[test]
fn waiting_writes_nothing_and_each_element_wakes_the_oldest_waiter() {
    let mut store = Store::new();
    let mut producer = Client::new();
    let mut workers = [2, 3, 4].map(|id| worker(&mut store, id, "BLPOP other jobs 0 | PING"));
    assert_eq!(store.requests, 0);
    assert!(producer.talk(&mut store, "INFO clients").contains("blocked_clients:3"));
    producer.talk(&mut store, "RPUSH jobs a b");
    let attempts = workers.each_mut().map(|worker| attempt(worker, &mut store));
    assert_eq!(attempts.each_ref().map(Option::is_some), [true, true, false], "both are sent together");
    for (worker, ask) in workers.iter_mut().zip(attempts) {
        worker.serve(&mut store, ask);
    }
    let replies = workers.each_mut().map(|worker| worker.listen(&mut store));
    assert_eq!(replies, ["*2 $4 jobs $1 a +PONG", "*2 $4 jobs $1 b +PONG", ""]);
    assert_eq!(store.writes, 3);
}

#[test]
fn a_waiter_whose_element_is_taken_waits_on_in_its_place() {
    let mut store = Store::new();
    let mut producer = Client::new();
    let [mut first, mut second] = [2, 3].map(|id| worker(&mut store, id, "BRPOP jobs 0"));
    producer.talk(&mut store, "RPUSH jobs a");
    store.intruder = Some("LPOP jobs");
    assert_eq!([first.listen(&mut store), second.listen(&mut store)], ["", ""]);
    producer.talk(&mut store, "SET jobs string | DEL jobs");
    producer.talk(&mut store, "RPUSH jobs b");
    assert_eq!([second.listen(&mut store), first.listen(&mut store)], ["", "*2 $4 jobs $1 b"]);
}

#[test]
fn the_element_of_a_client_that_has_gone_wakes_the_next_waiter() {
    let mut store = Store::new();
    let mut producer = Client::new();
    let [mut first, mut second] = [2, 3].map(|id| worker(&mut store, id, "BLMOVE jobs active LEFT LEFT 0"));
    producer.talk(&mut store, "RPUSH jobs a");
    assert!(attempt(&mut first, &mut store).is_some());
    assert_eq!(second.listen(&mut store), "");
    first.session.close(&mut store.shared);
    assert_eq!(second.listen(&mut store), "$1 a");
}

#[test]
fn a_timeout_is_a_read_and_never_answers_an_unknown_attempt() {
    let mut store = Store::new();
    let mut producer = Client::new();
    let mut client = worker(&mut store, 2, "BZPOPMIN jobs 1");
    client.now = Time::from_millis(1000);
    assert_eq!((client.listen(&mut store), store.requests, store.writes), ("*-1".into(), 1, 0));

    // The element arrives at this node only after the leader has answered its read.
    assert_eq!(client.talk(&mut store, "BLPOP list 1"), "");
    client.now = Time::from_millis(2000);
    let catch_up = client.step(&mut store, |session, _, context| session.on_timeout(context));
    store.plan = [Some(store.forwarded_read(1))].into();
    client.serve(&mut store, catch_up);
    producer.talk(&mut store, "RPUSH list a");
    assert_eq!(client.listen(&mut store), "*2 $4 list $1 a");

    assert_eq!(client.talk(&mut store, "BLPOP list 1"), "");
    producer.talk(&mut store, "RPUSH list b");
    let ask = attempt(&mut client, &mut store);
    assert_eq!(client.session.timeout(), None);
    assert_eq!(producer.talk(&mut store, "CLIENT UNBLOCK 2"), ":1");
    assert!(attempt(&mut client, &mut store).is_none());
    store.plan = [Some(Outcome::Unknown { code: Code::LeaderLost })].into();
    client.serve(&mut store, ask);
    assert!(client.listen(&mut store).starts_with("-UNCERTAIN "));
}

#[test]
fn client_unblock_ends_a_wait() {
    let mut store = Store::new();
    let mut admin = Client::new();
    for (how, reply) in [("", "*-1"), ("ERROR", "-UNBLOCKED client unblocked via CLIENT UNBLOCK")] {
        let mut client = worker(&mut store, 2, "BLPOP jobs 0");
        assert_eq!(admin.talk(&mut store, &format!("CLIENT UNBLOCK 2 {how}")), ":1");
        assert_eq!(client.listen(&mut store), reply);
        assert_eq!(admin.talk(&mut store, "CLIENT UNBLOCK 2"), ":0");
    }
}

#[test]
fn every_reader_of_a_stream_gets_a_new_entry_but_only_one_consumer_of_a_group() {
    let mut store = Store::new();
    let mut producer = Client::new();
    producer.talk(&mut store, "XADD s 1-1 f old | XGROUP CREATE s g $");
    let mut clients = [
        worker(&mut store, 2, "XREAD BLOCK 0 STREAMS s $"),
        worker(&mut store, 3, "XREAD BLOCK 0 STREAMS s $"),
        worker(&mut store, 4, "XREADGROUP GROUP g a BLOCK 0 STREAMS s >"),
        worker(&mut store, 5, "XREADGROUP GROUP g b BLOCK 0 STREAMS s >"),
    ];
    producer.talk(&mut store, "XADD s 2-1 f new");
    let entry = "*1 *2 $1 s *1 *2 $3 2-1 *2 $1 f $3 new";
    assert_eq!(clients.each_mut().map(|client| client.listen(&mut store)), [entry, entry, entry, ""]);
    producer.talk(&mut store, "DEL s");
    assert!(clients[3].listen(&mut store).starts_with('-'));
}

#[test]
fn a_blocking_command_does_not_wait_if_it_is_wrong_or_in_a_transaction() {
    let mut store = Store::new();
    let mut client = Client::new();
    assert_eq!(client.talk(&mut store, "BLPOP jobs -1"), "-ERR timeout is negative");
    assert!(client.talk(&mut store, "SET k v | BLPOP k 0").starts_with("+OK -WRONGTYPE "));
    assert_eq!(client.talk(&mut store, "MULTI | BLPOP jobs 0 | EXEC"), "+OK +QUEUED *1 *-1");
}

/// Runs a step at the peer, and delivers the claims of both nodes before and after it.
fn at_peer<T>(store: &mut Store, now: Time, step: impl FnOnce(&mut Store) -> T) -> T {
    let swap = |store: &mut Store, from: u16| {
        for shared in [&mut store.shared, &mut store.peer] {
            shared.on_time(now);
        }
        if let Some(claims) = store.shared.waiters.claims.take_list(synod_paxos::NodeId(from)).map(Question::Claims) {
            store.peer.answer(&claims);
        }
        store.peer.on_time(now);
        std::mem::swap(&mut store.shared, &mut store.peer);
    };
    swap(store, 1);
    let result = step(store);
    swap(store, 2);
    result
}

/// The peer sees each element only after the first node has had its chance, as a follower does.
#[test]
fn waiters_of_different_nodes_take_turns() {
    for (wait, push) in [("BLPOP jobs 0", "RPUSH jobs a"), ("XREADGROUP GROUP g c BLOCK 0 STREAMS s >", "XADD s * f v")]
    {
        let mut store = Store::new();
        let mut producer = Client::new();
        producer.talk(&mut store, "XGROUP CREATE s g $ MKSTREAM");
        let mut near = worker(&mut store, 2, wait);
        let mut far = at_peer(&mut store, Time::ZERO, |store| worker(store, 3, wait));
        let mut turns = String::new();
        let mut serve = |client: &mut Client, store: &mut Store, name: char, now: Time| {
            if !client.listen(store).is_empty() {
                turns.push(name);
                client.now = now;
                assert_eq!(client.talk(store, wait), "");
            }
        };
        for round in 1..=6 {
            let now = Time::from_millis(30 * round);
            producer.talk(&mut store, push);
            serve(&mut near, &mut store, 'n', now);
            at_peer(&mut store, now, |store| serve(&mut far, store, 'f', now));
        }
        assert_eq!(turns, "nfnfnf", "{wait}");
    }
}

#[test]
fn a_claim_holds_one_element_and_only_for_a_moment() {
    let mut store = Store::new();
    let mut producer = Client::new();
    let now = Time::from_millis(50);
    at_peer(&mut store, Time::ZERO, |store| worker(store, 2, "BLPOP jobs 0"));
    producer.talk(&mut store, "RPUSH jobs a | LPOP jobs");
    at_peer(&mut store, now, Store::advance);
    let mut client = Client::numbered(3);
    client.now = now;
    producer.talk(&mut store, "RPUSH jobs a b");
    assert_eq!(client.talk(&mut store, "BLPOP jobs 0"), "*2 $4 jobs $1 a");
    assert_eq!(client.talk(&mut store, "BLPOP jobs 0"), "");
    assert_eq!(store.shared.waiters.claims.deadline(), Some(Time::from_millis(150)));
    store.shared.on_time(Time::from_millis(150));
    // The peer repeats its claim just then.
    let claims = vec![(crc32fast::hash(b"jobs"), 150)];
    let list = crate::claims::ClaimList { node: synod_paxos::NodeId(2), claims };
    store.shared.answer(&Question::Claims(list));
    assert_eq!(client.listen(&mut store), "*2 $4 jobs $1 b");
}

#[test]
fn no_element_is_held_for_a_claimant_that_cannot_take_it() {
    for (claimant, changed) in [("BLPOP other 0", "other"), ("BLMOVE source jobs LEFT LEFT 0", "jobs")] {
        let mut store = Store::new();
        let mut producer = Client::new();
        let now = Time::from_millis(50);
        at_peer(&mut store, Time::ZERO, |store| worker(store, 2, claimant));
        producer.talk(&mut store, &format!("RPUSH {changed} a | LPOP {changed}"));
        at_peer(&mut store, now, Store::advance);
        let mut client = Client::numbered(3);
        client.now = now;
        producer.talk(&mut store, "RPUSH jobs a");
        assert_eq!(client.talk(&mut store, "BLPOP other jobs 0"), "*2 $4 jobs $1 a", "{claimant}");
    }
}

#[test]
fn an_entry_wakes_the_oldest_reader_of_each_group_and_tries_only_one_more() {
    let mut store = Store::new();
    let mut producer = Client::new();
    producer.talk(&mut store, "XGROUP CREATE s a $ MKSTREAM | XGROUP CREATE s b $");
    // The last group that a command names is the one that counts.
    let groups =
        ["GROUP a c GROUP b", "GROUP a c GROUP b", "GROUP a"].into_iter().chain(["GROUP a", "GROUP b"].repeat(50));
    let read = |(group, id)| worker(&mut store, id, &format!("XREADGROUP {group} c{id} BLOCK 0 STREAMS s >"));
    let mut workers = Vec::from_iter(groups.zip(2..).map(read));
    producer.talk(&mut store, "XADD s 1-1 f v");
    let mut view = store.log.view();
    let mut woken = store.shared.waiters.advance(&store.log.state, &mut view, &mut store.executor);
    woken.sort_unstable();
    assert_eq!(woken, [2, 4]);
    let steps = view.finish().steps;
    assert!(steps < 10_000, "{steps} steps");
    assert!(workers[0].listen(&mut store).contains("1-1") && workers[2].listen(&mut store).contains("1-1"));
    producer.talk(&mut store, "XADD s 2-1 f v");
    assert!(workers[1].listen(&mut store).contains("2-1") && workers[3].listen(&mut store).contains("2-1"));
}

#[test]
fn waiting_consumer_is_recorded_once_a_second() {
    let mut store = Store::new();
    let mut monitor = Client::new();
    monitor.talk(&mut store, "XGROUP CREATE orders shop 0 MKSTREAM");

    for (pause_ms, writes, idle_ms) in [(0, 1, 0), (400, 0, 400), (8_000, 1, 0)] {
        store.sleep(pause_ms);
        let before = store.writes;
        let mut consumer = worker(&mut store, 2, "XREADGROUP GROUP shop ann BLOCK 0 STREAMS orders >");
        assert_eq!(store.writes - before, writes, "after {pause_ms} ms");

        let consumers = monitor.talk(&mut store, "XINFO CONSUMERS orders shop");
        assert!(consumers.contains(&format!("ann $7 pending :0 $4 idle :{idle_ms} ")), "{consumers}");
        consumer.session.close(&mut store.shared);
    }
}

//! Tests of a single machine, which the test steps by hand.

mod backlogs;
mod chains;
mod cluster;
mod cluster_config;
mod complaints;
mod ended;
mod eviction;
mod eviction_races;
mod flushes;
mod history;
mod limits;
mod log_time;
mod programs;
mod quota;
mod read_txn;
mod reply_room;
mod resignation;
mod serial;
mod slow_units;
mod times;
mod undecodable;
mod under_load;
mod uploads;

use super::*;
use crate::kv::{Author, Op, Writer};
use bytes::Bytes;
use std::time::Duration;
use synod_paxos::time::{Boottime, Time};
use synod_paxos::{Ballot, LogTime, Message, NodeId, Slot};
use synod_proto::wire::{Code, HelloKind, Outcome, Record, Reply, Request, RequestOp};

/// A cluster of one. The test decides when its records become durable.
struct Alone {
    machine: Machine,
    now: Time,
    appended: u64,
    replies: Vec<(RequestId, Reply)>,
}

impl Alone {
    fn leading() -> Alone {
        Alone::leading_with(|_| {})
    }

    fn leading_with(change: impl FnOnce(&mut Settings)) -> Alone {
        let node = NodeId(1);
        let mut settings = Settings::new(node, vec![node]);
        change(&mut settings);
        let mut alone =
            Alone { machine: Machine::new(settings), now: Time::from_millis(1), appended: 0, replies: Vec::new() };
        let mut directives = Vec::new();
        alone.machine.start(alone.now, &mut directives);
        alone.take(directives);
        while alone.machine.status(alone.now).role != "leader" || alone.machine.upgrade_view().is_below_floor() {
            alone.sync();
            alone.wait_for_deadline();
        }
        alone.sync();
        alone
    }

    fn step(&mut self, input: Input) {
        let mut directives = Vec::new();
        let clock = Input::Clock { clock: Boottime(self.now.0), unix_ms: cluster::FIRST_UNIX_MS };
        self.machine.step(self.now, clock, &mut directives);
        self.machine.step(self.now, input, &mut directives);
        self.machine.apply(self.now, &mut directives);
        self.take(directives);
    }

    fn take(&mut self, directives: Vec<Directive>) {
        for directive in directives {
            match directive {
                Directive::Append(_) => self.appended += 1,
                Directive::Reply { id, reply } => self.replies.push((id, reply)),
                _ => {}
            }
        }
    }

    fn sync(&mut self) {
        let up_to = self.appended;
        self.step(Input::Synced { up_to });
    }

    /// Sends a write, and ends the turn.
    fn ask(&mut self, number: u64, deadline_ms: u32) -> RequestId {
        let op = RequestOp::Write(Op::Del { key: Bytes::from_static(b"k"), want_previous: false });
        let id = self.take_request(number, deadline_ms, op);
        self.step(Input::Gathered);
        id
    }

    /// Sends a request without ending the turn.
    fn take_request(&mut self, number: u64, deadline_ms: u32, op: RequestOp) -> RequestId {
        let writer = Writer::Client { id: 1, valid_until: LogTime(60_000) };
        self.take_whole(Request { deadline_ms, writer, number, low: 1, op })
    }

    fn take_whole(&mut self, request: Request) -> RequestId {
        let id = RequestId { connection: 7, request: request.number };
        self.step(Input::Client { id, request, author: Author::NOBODY });
        id
    }

    fn wait_for_deadline(&mut self) {
        self.now = self.now.max(self.machine.deadline().expect("a node waits for something"));
        self.step(Input::Deadline);
        self.step(Input::Gathered);
    }
}

#[test]
fn a_proposed_write_whose_deadline_passes_is_unknown_and_answered_once() {
    let mut alone = Alone::leading();
    let asked_at = alone.now;
    let id = alone.ask(1, 100);
    // The disk hangs: the write is proposed, but not accepted.
    while alone.replies.is_empty() {
        alone.wait_for_deadline();
        let waited = alone.now.since(asked_at).as_millis();
        assert!(waited < 1000, "nobody tells the client");
    }
    assert!(alone.now.since(asked_at).as_millis() >= 100);
    let (to, reply) = &alone.replies[0];
    let code = Code::DeadlinePassed;
    assert_eq!((*to, &reply.outcome), (id, &Outcome::Unknown { code }));
    alone.sync();
    assert_eq!(alone.replies.len(), 1, "applied by now; its client was told already");
}

#[test]
fn while_writes_have_waited_for_long_further_ones_are_refused_with_a_time_to_wait() {
    let mut alone = Alone::leading_with(|settings| settings.window_slots = 1);
    // The disk hangs. The first write is proposed and fills the window, so the second one waits.
    alone.ask(1, 5_000);
    alone.ask(2, 5_000);
    alone.now = alone.now + QUEUE_WAIT_MAX;
    alone.ask(3, 5_000);
    assert_eq!(alone.replies, [], "so long is not yet too long");
    alone.now = alone.now + Duration::from_millis(1);
    let late = alone.ask(4, 5_000);
    let [(to, reply)] = alone.replies.as_slice() else { panic!("one is answered: {:?}", alone.replies) };
    let code = Code::Busy;
    assert!(
        matches!(reply.outcome, Outcome::NotDone { code: of, retry_after_ms, .. }
            if of == code && u128::from(retry_after_ms) == QUEUE_WAIT_MAX.as_millis()),
        "{reply:?}"
    );
    assert_eq!(*to, late);
    // After the sync, the waiting writes are proposed, and the next write is queued.
    alone.sync();
    alone.step(Input::Gathered);
    let next = alone.ask(5, 5_000);
    assert_eq!(alone.machine.status(alone.now).queued_writes, 1);
    assert!(alone.replies.iter().all(|(to, _)| *to != next));
}

#[test]
fn a_node_stays_awake_for_one_to_four_linearizable_reads_and_only_while_no_write_waits() {
    let mut alone = Alone::leading();
    let get = || RequestOp::Get { key: Bytes::from_static(b"k") };
    assert!(!alone.machine.clients().await_few_reads_only(), "nobody asks");
    let later = RequestOp::GetStale { key: Bytes::from_static(b"k"), at_least: Slot(1_000_000) };
    alone.take_request(1, 60_000, later);
    assert!(!alone.machine.clients().await_few_reads_only(), "a stale read awaits no peer");
    for number in 2..=6 {
        alone.take_request(number, 1_000, get());
        assert_eq!(alone.machine.clients().await_few_reads_only(), number <= 5, "read {}", number - 1);
    }
    alone.step(Input::Gathered);
    assert!(!alone.machine.clients().await_few_reads_only(), "all are answered");
    alone.ask(7, 1_000);
    alone.take_request(8, 1_000, get());
    assert!(!alone.machine.clients().await_few_reads_only(), "a write waits for the disk");
}

#[test]
fn a_stall_that_is_over_refuses_nobody_whose_write_this_turn_proposes() {
    // window bytes, whether the third write is refused
    for (window_bytes, is_refused) in [(4 << 20, false), (1, true)] {
        let mut alone = Alone::leading_with(|settings| {
            settings.window_slots = 1;
            settings.window_bytes = window_bytes;
        });
        alone.ask(1, 5_000);
        alone.ask(2, 5_000);
        alone.now = alone.now + QUEUE_WAIT_MAX + Duration::from_millis(1);
        alone.sync(); // the disk is back: the first is chosen, and the window has space
        let answered = alone.replies.len();
        alone.ask(3, 5_000);
        assert_eq!(alone.replies.len() > answered, is_refused, "a window of {window_bytes} bytes");
        assert_eq!(alone.machine.status(alone.now).queued_writes, 0, "what waited is proposed");
    }
}

#[test]
fn a_newer_start_is_remembered_by_what_comes_behind_its_hello_and_not_by_what_the_process_before_it_answered() {
    let [one, from] = [1, 2].map(NodeId);
    let ballot = Ballot { round: 1, node: one };
    let promised = Ballot { round: 2, node: from };
    let answer = Message::Nack { ballot, promised };
    for (dialled, answer_counts) in [(true, false), (false, true)] {
        let mut machine = Machine::new(Settings::new(one, vec![one, from]));
        let mut hello = machine.identity().hello_to(None);
        if let HelloKind::Node(own) = &mut hello.kind {
            own.node = from;
            own.incarnation.token ^= 1;
            own.start.token ^= 1;
        }
        let mut is_remembered_by = |input| {
            let mut directives = Vec::new();
            machine.step(Time::from_millis(1), input, &mut directives);
            let remembers = |directive: &Directive| matches!(directive, Directive::Append(Record::Peer { node, .. }) if *node == from);
            directives.iter().any(remembers)
        };
        assert!(!is_remembered_by(Input::Hello { from, hello, dialled }));
        // An answer arrives on the connection that this node opened. If the peer has opened a new connection since, the
        // answer may come from its previous process.
        let message = answer.clone();
        assert_eq!(is_remembered_by(Input::Answer { from, message }), answer_counts);
        let message = answer.clone();
        assert_eq!(is_remembered_by(Input::Paxos { from, message }), !answer_counts);
    }
}

#[test]
fn a_forwarded_write_does_not_wait_for_its_deadline_once_the_leader_has_dialled_again() {
    let mut cluster = cluster::Cluster::start(&[cluster::NEWEST; 3]);
    let leader = cluster.leader();
    let [follower, other] = cluster::others(leader);
    cluster.run(Duration::from_millis(200));
    cluster.holds = Some(Box::new(|_, input| matches!(input, Input::ForwardReply { .. })));
    let write = cluster.write(follower, crate::kv::testing::put("k", "v"));
    for (from, dialled, is_lost) in [(other, true, false), (leader, false, false), (leader, true, true)] {
        let hello = cluster.machine(from).identity().hello_to(Some(follower));
        cluster.send(from, follower, Input::Hello { from, hello, dialled });
        cluster.deliver();
        let expected = is_lost.then_some(Outcome::Unknown { code: Code::LeaderLost });
        assert_eq!(cluster.reply(write).map(|reply| reply.outcome.clone()), expected, "{from}, {dialled}");
    }
}

/// The code and detail of the last reply, which must be a refusal.
fn refusal(alone: &Alone) -> (Code, &str) {
    match &alone.replies.last().expect("a reply").1.outcome {
        Outcome::NotDone { code, detail, .. } => (*code, detail),
        outcome => panic!("{outcome:?}"),
    }
}

#[test]
fn a_refusal_by_the_state_machine_names_its_cause() {
    let mut alone = Alone::leading();
    let mut answer = |number| {
        alone.ask(number, 1_000);
        alone.sync();
        let (code, detail) = refusal(&alone);
        (code, detail.to_string())
    };
    // Each write has the low mark 1: the client still awaits the reply to number 1.
    let (code, detail) = answer(257);
    assert_eq!(code, Code::Busy);
    assert!(detail.contains("256 or more above the lowest whose reply is awaited, 1"), "{detail}");
}

#[test]
fn a_write_under_a_used_number_is_refused_while_the_first_is_in_flight_too() {
    let mut alone = Alone::leading();
    for (value, valid_until) in [("parent", 5_000), ("child", 5_001), ("parent", 5_000)] {
        let op = crate::kv::testing::put("k", value);
        let writer = Writer::Client { id: 1, valid_until: LogTime(valid_until) };
        alone.take_whole(Request { deadline_ms: 1_000, ..Request::write(writer, 1, op) });
    }
    alone.step(Input::Gathered);
    alone.sync();
    let outcomes: Vec<&Outcome> = alone.replies.iter().rev().take(3).map(|(_, reply)| &reply.outcome).collect();
    assert!(matches!(outcomes[0], Outcome::Done(_)) && outcomes[0] == outcomes[2], "{outcomes:?}");
    let Outcome::NotDone { code, detail, .. } = outcomes[1] else {
        panic!("{outcomes:?}");
    };
    assert_eq!(*code, Code::NumberReused);
    assert!(detail.contains("number 1 was used for another write"), "{detail}");
}

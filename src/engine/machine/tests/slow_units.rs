//! Clients beside faulty programs. The cluster's clock advances by the steps that programs take.

use super::cluster::{Cluster, NEWEST, others};
use super::programs::{answer, hold_votes, program, reply, started};
use crate::kv::testing::put;
use crate::kv::{Answer, Op};
use crate::machine::Input;
use crate::machine::io::OWN_CONNECTION;
use bytes::Bytes;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{Message, NodeId};
use synod_proto::wire::{Code, RequestOp};

const MS: Duration = Duration::from_millis(1);
const AT_LIMIT: &str = "it exceeds the time limit of 1s (--redis-steps);";

/// What a connection sends.
#[derive(Clone)]
enum Ask {
    Write(Op),
    Read(RequestOp),
}

fn write(text: &str) -> Ask {
    Ask::Write(program(text))
}

fn read(text: &str) -> Ask {
    Ask::Read(RequestOp::ReadProgram(Bytes::copy_from_slice(text.as_bytes())))
}

fn send(cluster: &mut Cluster, connection: u64, at: NodeId, ask: &Ask) -> u64 {
    cluster.connection = connection;
    cluster.deadline_ms = 1_500;
    match ask.clone() {
        Ask::Write(op) => cluster.write(at, op),
        Ask::Read(op) => cluster.request(at, op),
    }
}

/// A cluster with connections that repeat their request as soon as it has ended.
struct Flood {
    cluster: Cluster,
    leader: NodeId,
    at: NodeId,
    /// What each connection asks, and its open request. Their numbers are the indexes.
    faulty: Vec<(Ask, u64)>,
    /// The number of the last new connection.
    last: u64,
    /// How long each node's turn takes.
    sync: Duration,
    /// Whether the last step was a long pause.
    has_paused: bool,
}

impl Flood {
    fn start(connections: u64, is_at_leader: bool, ask: impl Fn(u64) -> Ask) -> Flood {
        let (mut cluster, leader) = started();
        let at = if is_at_leader { leader } else { others(leader)[0] };
        let open = |index| (ask(index), send(&mut cluster, index, at, &ask(index)));
        let faulty = (0..connections).map(open).collect();
        Flood { cluster, leader, at, faulty, last: 10_000, sync: MS, has_paused: false }
    }

    fn step(&mut self) {
        for (connection, (ask, request)) in (0..).zip(&mut self.faulty) {
            if self.cluster.reply(*request).is_some() {
                assert!(matches!(answer(&self.cluster, *request), Ok(_) | Err(Code::Busy)));
                *request = send(&mut self.cluster, connection, self.at, ask);
            }
        }
        let before = self.cluster.unix_ms();
        self.cluster.round(self.sync);
        self.has_paused = self.cluster.unix_ms() - before > 900;
    }

    fn run(&mut self, ms: u64) {
        let until = self.cluster.unix_ms() + ms;
        while self.cluster.unix_ms() < until {
            self.step();
        }
    }

    /// Asserts that a request succeeds within `ms`, beside at most one long pause. Only after such a pause is it refused and repeated.
    #[track_caller]
    fn assert_serves(&mut self, connection: u64, ask: &Ask, ms: u64) {
        let began = self.cluster.unix_ms();
        let mut request = send(&mut self.cluster, connection, self.at, ask);
        let mut paused_ms = 0;
        let mut is_repeated = false;
        let follows_pause = self.has_paused;
        loop {
            let before = self.cluster.unix_ms();
            self.step();
            paused_ms = paused_ms.max(Some(self.cluster.unix_ms() - before).filter(|ms| *ms > 900).unwrap_or(0));
            match self.cluster.reply(request).map(|_| answer(&self.cluster, request)) {
                None => {}
                Some(Err(Code::Busy))
                    if (follows_pause || paused_ms > 0) && !std::mem::replace(&mut is_repeated, true) =>
                {
                    request = send(&mut self.cluster, connection, self.at, ask);
                }
                Some(_) => break,
            }
        }
        let took = self.cluster.unix_ms() - began - paused_ms;
        let Ok((answer, _)) = answer(&self.cluster, request) else {
            panic!("after {took} ms: {:?}", self.cluster.reply(request));
        };
        assert!(!matches!(answer, Answer::Program(reply) if reply.starts_with(b"it exceeds")));
        assert!(took <= ms, "{took} ms");
    }

    #[track_caller]
    fn assert_serves_newcomer(&mut self, ask: &Ask, ms: u64) {
        self.last += 1;
        self.assert_serves(self.last, ask, ms);
    }
}

#[test]
fn beside_a_thousand_faulty_connections_new_ones_are_served() {
    let faults: [fn(u64) -> Ask; 5] = [
        |_| write("loop app.bad 99999"),
        |_| read("loop app.bad 99999"),
        |index| [write, read][index as usize % 2]("loop app.bad 99999"),
        |_| write(&["loop app.bad 4"; 50].join(";")),
        |_| write("loop app.bad 900"),
    ];
    let ordinary = [
        Ask::Write(put("k", "v")),
        Ask::Read(RequestOp::Get { key: "k".into() }),
        write("add app.bad element"),
        read("get app.bad"),
        write("loop app.good 500"),
        read("loop app.good 500"),
    ];
    for (fault, is_at_leader) in faults.iter().flat_map(|fault| [(fault, true), (fault, false)]) {
        let mut flood = Flood::start(1_000, is_at_leader, fault);
        // At the first burst, and when its requests are refused and come again.
        for pause_ms in [0, 600] {
            flood.run(pause_ms);
            for ask in &ordinary {
                flood.assert_serves_newcomer(ask, 500);
            }
        }
        assert_eq!(flood.cluster.leader(), flood.leader);
    }
}

#[test]
fn a_flood_of_one_users_scripts_leaves_turns_to_another_user() {
    for endless in ["loop app.jobs 99999", "get k;loop app.jobs 99999"] {
        let mut flood = Flood::start(1_000, true, |_| write(endless));
        for pause_ms in [0, 300, 2_500] {
            flood.run(pause_ms);
            flood.assert_serves_newcomer(&write("loop other.jobs 500"), 500);
        }
    }
}

#[test]
fn a_slow_write_that_expires_while_it_waits_for_open_entries_delays_no_other() {
    let (mut cluster, leader) = started();
    hold_votes(&mut cluster);
    cluster.write(leader, put("other", "a"));
    cluster.deadline_ms = 100;
    let expired = cluster.write(leader, program("loop k 5000"));
    cluster.run(150 * MS);
    cluster.release();
    assert_eq!(answer(&cluster, expired), Err(Code::Expired));
    let request = send(&mut cluster, 1, leader, &write("loop k 5000"));
    cluster.run(150 * MS);
    assert!(cluster.reply(request).is_some() && answer(&cluster, request).is_ok());
}

#[test]
fn slow_units_take_half_of_the_time_and_alternate_between_users() {
    let slow = |index: u64| [write, read][index as usize % 2](&format!("loop app.{index} 9999"));
    let mut flood = Flood::start(20, true, slow);
    flood.run(4_000);
    let units = flood.cluster.machine(flood.leader).clients.slow_units();
    assert!((17..=21).contains(&units), "{units} units of 100 ms");
    let mut flood = Flood::start(20, true, |index| write(&format!("loop app.{index} 9999")));
    for _ in 0..5 {
        flood.assert_serves(5_000, &write("loop other.report 3000"), 1_000);
    }
}

#[test]
fn a_rest_lasts_as_long_as_the_unit_up_to_a_bound_and_three_times_as_long_if_it_was_undone() {
    for (loops, rest_ms) in [(30_000, 300), (95_000, 750), (999_999, 3_000)] {
        for ask in [write, read] {
            let (mut cluster, leader) = started();
            send(&mut cluster, 1, leader, &ask(&format!("loop first {loops}")));
            let next_ends = |cluster: &mut Cluster, count| {
                let mut request = None;
                while cluster.machine(leader).clients.slow_units() < count {
                    if count == 2 && request.is_none_or(|request| cluster.reply(request).is_some()) {
                        request = Some(send(cluster, 1, leader, &ask("loop second 2000")));
                    }
                    cluster.round(MS);
                }
                cluster.unix_ms()
            };
            let ended = next_ends(&mut cluster, 1);
            let rested = next_ends(&mut cluster, 2) - ended;
            assert!((rest_ms..rest_ms + 100).contains(&rested), "{rested} ms after {loops} loops");
        }
    }
}

/// A cluster whose votes take 50 ms, with connections that keep repeating a long write.
fn uploads(connections: u64, op: &Op) -> Flood {
    let mut cluster = Cluster::start(&[NEWEST; 3]);
    let leader = cluster.leader();
    cluster.run(200 * MS);
    let ask = Ask::Write(op.clone());
    let faulty = (0..connections).map(|index| (ask.clone(), send(&mut cluster, index, leader, &ask))).collect();
    Flood { cluster, leader, at: leader, faulty, last: 10_000, sync: 17 * MS, has_paused: false }
}

#[test]
fn small_writes_wait_for_at_most_one_chain_and_pass_other_long_writes() {
    let value = |bytes: usize| put("large", &"v".repeat(bytes));
    for (connections, op) in [(5, value(5 << 20)), (5, program("spread k 50")), (45, value(1 << 20))] {
        let mut flood = uploads(connections, &op);
        for ask in [Ask::Write(put("k", "v")), write("append k v"), Ask::Write(put("k", "w"))] {
            flood.run(50);
            flood.assert_serves_newcomer(&ask, 400);
        }
        assert!(flood.cluster.machine(flood.leader).state().bytes() > 1 << 20);
    }
}

#[test]
fn a_chain_does_not_wait_for_the_long_rest_after_an_endless_script_and_does_not_shorten_it() {
    for op in [put("large", &"v".repeat(4 << 20)), program("spread k 40")] {
        let mut flood = uploads(0, &op);
        flood.sync = MS;
        send(&mut flood.cluster, 1, flood.leader, &write("loop bad 999999"));
        flood.run(1_100);
        flood.assert_serves_newcomer(&Ask::Write(op), 900);
        let slow = send(&mut flood.cluster, 2, flood.leader, &write("loop other 2000"));
        flood.run(1_200);
        assert_eq!(answer(&flood.cluster, slow), Err(Code::Busy));
    }
}

#[test]
fn chains_alternate_with_slow_units() {
    let mut flood = uploads(3, &put("large", &"v".repeat(4 << 20)));
    for ask in [write, read] {
        flood.assert_serves_newcomer(&ask("loop k 2000"), 900);
    }
}

#[test]
fn native_writes_go_before_programs_for_which_the_turn_has_no_time() {
    let (mut cluster, leader) = started();
    for connection in 0..4 {
        send(&mut cluster, connection, leader, &write("loop k 900"));
    }
    cluster.write(leader, put("lock", "renewed"));
    cluster.turn_with_all(leader, Duration::ZERO);
    let clients = &cluster.machine(leader).clients;
    assert_eq!((clients.waiting().writes, clients.waiting().proposed_batches), (2, 1));
}

#[test]
fn a_slow_unit_has_no_effect_before_its_full_attempt_which_follows_the_open_writes() {
    for open in [put("other", "a"), program("append other a")] {
        let (mut cluster, leader) = started();
        hold_votes(&mut cluster);
        cluster.write(leader, open);
        let request = cluster.write(leader, program("grind k 999999"));
        cluster.run(20 * MS);
        cluster.write(leader, put("later", "a"));
        cluster.run(20 * MS);
        let clients = &cluster.machine(leader).clients;
        assert_eq!((clients.slow_units(), clients.waiting().proposed_batches), (0, 1));
        cluster.release();
        cluster.run(1_200 * MS);
        assert_eq!(reply(&cluster, request), AT_LIMIT);
        let requests = ["grind other2 2000", "get k"].map(|text| {
            cluster.run(3_000 * MS);
            let request = cluster.write(leader, program(text));
            cluster.run(500 * MS);
            request
        });
        assert_eq!(requests.map(|request| reply(&cluster, request)), [";", ";"]);
    }
}

/// Runs a request on an idle cluster, after the rest that an earlier one has caused.
fn reply_to(cluster: &mut Cluster, at: NodeId, ask: &Ask) -> String {
    cluster.run(3_100 * MS);
    let request = send(cluster, 1, at, ask);
    cluster.run(1_400 * MS);
    reply(cluster, request)
}

#[test]
fn the_leader_stays_through_its_own_pause_and_through_that_of_its_only_follower() {
    let (mut cluster, leader) = started();
    let ballot = cluster.machine(leader).replica().leader();
    let [follower, absent] = others(leader)[..].try_into().unwrap();
    assert_eq!(reply_to(&mut cluster, follower, &write("loop k 95000")), ";");
    cluster.stop_node(absent);
    assert_eq!(reply_to(&mut cluster, follower, &read("loop k 95000")), ";");
    assert_eq!(cluster.machine(follower).replica().leader(), ballot);
}

#[test]
fn a_leader_that_hangs_in_its_pause_is_replaced_afterwards_and_one_that_ends_at_once() {
    for has_ended in [false, true] {
        let (mut cluster, leader) = started();
        cluster.write(leader, program("loop k 5000"));
        cluster.turn_with_all(leader, Duration::ZERO); // the announcement
        cluster.paused.insert(leader);
        cluster.run(1_000 * MS);
        assert!(others(leader).iter().all(|id| cluster.machine(*id).consensus().leader_hint().unwrap().0 == leader));
        let began = cluster.unix_ms();
        if has_ended {
            cluster.stop_node(leader);
        }
        cluster.leader();
        let expected = if has_ended { 0..300 } else { 1_200..2_000 };
        assert!(expected.contains(&(cluster.unix_ms() - began)), "{} ms", cluster.unix_ms() - began);
        let paused = cluster.machine(others(leader)[0]).clients().service_clock().paused(Time(u64::MAX));
        assert_eq!(paused < 1_300 * MS, has_ended, "the service clock stands still for {paused:?}");
    }
}

#[test]
fn a_pause_does_not_count_towards_the_deadline_of_a_request() {
    let (mut cluster, leader) = started();
    let follower = others(leader)[0];
    cluster.holds =
        Some(Box::new(|_, input| matches!(input, Input::Paxos { message: Message::ReadPosition { .. }, .. })));
    cluster.deadline_ms = 200;
    let request = cluster.request(follower, RequestOp::Get { key: "k".into() });
    send(&mut cluster, 2, follower, &write("loop k 95000"));
    cluster.run(1_050 * MS);
    assert_eq!(cluster.machine(leader).clients.slow_units(), 1);
    cluster.release();
    assert_eq!(answer(&cluster, request).map(|(answer, _)| answer), Ok(Answer::NotFound));
}

#[test]
fn a_call_that_used_up_its_time_gets_a_tenth_for_a_minute() {
    let (mut cluster, leader) = started();
    assert_eq!(reply_to(&mut cluster, leader, &write("loop app.a 999999")), AT_LIMIT);
    let [same, other] = ["a", "b"].map(|key| write(&format!("loop app.{key} 20000")));
    assert_eq!(reply_to(&mut cluster, leader, &other), ";");
    cluster.run(45_000 * MS);
    assert!(reply_to(&mut cluster, leader, &same).starts_with("it exceeds the time limit of 100ms for a call that"));
    cluster.run(5_000 * MS);
    assert_eq!(reply_to(&mut cluster, leader, &same), ";");
}

#[test]
fn a_write_is_refused_within_a_second_however_late_its_deadline_and_only_its_repeat_runs_in_its_place() {
    for is_repeated in [true, false] {
        let (mut cluster, leader) = started();
        let ask = |cluster: &mut Cluster, connection: u64, steps: u64| {
            cluster.connection = connection;
            cluster.deadline_ms = 60_000;
            cluster.write(leader, program(&format!("grind k {steps}")))
        };
        cluster.write(leader, program("loop endless 999999"));
        cluster.run(2_860 * MS); // its rest ends after four seconds
        let first = ask(&mut cluster, 2, 20_000);
        cluster.run(450 * MS);
        let second = ask(&mut cluster, 3, 20_000);
        cluster.run(550 * MS);
        assert_eq!(answer(&cluster, first), Err(Code::Busy));
        let next = if is_repeated { ask(&mut cluster, 2, 20_000) } else { second };
        cluster.run(500 * MS);
        assert_eq!(reply(&cluster, next), ";");
    }
}

#[test]
fn large_programs_that_wait_leave_space_for_small_writes() {
    let large = write(&format!("loop app.bad 99999{}", " ".repeat(1 << 20)));
    for is_at_leader in [true, false] {
        let mut flood = Flood::start(70, is_at_leader, |_| large.clone());
        flood.assert_serves_newcomer(&Ask::Write(put("k", &"v".repeat(16_000))), 500);
    }
}

#[test]
fn short_unit_among_many_cheap_ones_needs_one_attempt() {
    for ask in [write, read] {
        let (mut cluster, leader) = started();
        let request = send(&mut cluster, 0, leader, &ask("loop k 300"));
        for connection in 1..100 {
            send(&mut cluster, connection, leader, &ask("get k"));
        }
        cluster.turn_with_all(leader, Duration::ZERO);
        cluster.run(100 * MS);
        assert_eq!(reply(&cluster, request), ";");
        let steps = cluster.machine(leader).clients.runner.total_steps();
        assert!((300_000..320_000).contains(&steps), "{steps} steps");
    }
}

#[test]
fn only_a_sweep_keeps_its_full_share_in_a_crowd() {
    for (connection, needs_one_attempt) in [(OWN_CONNECTION, true), (0, false)] {
        let (mut cluster, leader) = started();
        let request = send(&mut cluster, connection, leader, &write("loop k 900"));
        for connection in 1..100 {
            send(&mut cluster, connection, leader, &write("get k"));
        }
        cluster.turn_with_all(leader, Duration::ZERO);
        cluster.run(200 * MS);
        assert_eq!(reply(&cluster, request), ";");
        let steps = cluster.machine(leader).clients.runner.total_steps();
        assert_eq!(steps < 920_000, needs_one_attempt, "{steps} steps");
    }
}

#[test]
fn flood_of_short_units_does_not_delay_a_newcomer() {
    for ask in [write, read] {
        Flood::start(1_000, true, |_| ask("loop app.bad 300")).assert_serves_newcomer(&ask("get k"), 500);
    }
}

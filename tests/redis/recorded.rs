//! A simulated cluster gives the recorded answers of a real Redis server to random commands, however they are sent.
//!
//! They are sent as single commands, pipelines, transactions and scripts, while leaders are killed, and while the slots
//! of earlier commands are still open. The recordings omit malformed input, `DUMP` and random pops.

use fastrand::Rng;
use std::cell::{Cell, RefCell};
use std::path::Path;
use std::time::Duration;
use synod::paxos::NodeId;
use synod_gateway::Port;
use synod_redis::spec::Spec;
use synod_redis::testing::{Side, Value, check_replies, pipeline, words};
use synod_redis_front::command::table::{self, POINTER, ParsedCommand};
use synod_sim::Scenario;
use synod_sim::scenario::{Served, Socket};

const COLLECTIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/redis/tests/against_redis/random.txt");
const SESSIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/redis-front/session/tests/against_redis/random.txt");
const PATIENCE: Duration = Duration::from_secs(20);
const SCRIPT: &str = "EVAL 'return redis.pcall(unpack(ARGV))' 0";

/// How data commands are sent.
#[derive(Clone, Copy, PartialEq)]
enum Way {
    Plain,
    Transaction,
    Script,
}

/// Three nodes, and what has happened to them.
struct Cluster {
    nodes: RefCell<Scenario>,
    rng: RefCell<Rng>,
    /// Leaders that were killed while a client waited for its replies.
    kills: Cell<usize>,
    open_slots_most: Cell<usize>,
}

/// One connection to a follower, whose leader is killed during one of its pipelines.
struct Client<'a> {
    cluster: &'a Cluster,
    socket: Socket,
    way: Way,
    /// The leader, and the number of requests before its end.
    victim: Option<(NodeId, usize)>,
    is_in_multi: bool,
    is_watching: bool,
    may_use_resp3: bool,
}

/// Sends each command to the leader on a connection of its own, before the earlier ones are chosen.
struct Crowd<'a> {
    cluster: &'a Cluster,
    sockets: &'a [Socket],
    hello: &'static str,
}

impl Cluster {
    fn start() -> Cluster {
        let seed = crate::support::seeds::seed();
        let mut nodes = Scenario::with_equal_values(3, seed);
        nodes.set_redis_timeout(PATIENCE);
        nodes.use_real_limits();
        assert!(nodes.served(Served::ByAll, PATIENCE).is_some());
        let nodes = RefCell::new(nodes);
        let rng = RefCell::new(Rng::with_seed(seed));
        Cluster { nodes, rng, kills: Cell::new(0), open_slots_most: Cell::new(0) }
    }

    /// Starts the node that is down, empties the store, and returns the leader.
    fn reset(&self) -> NodeId {
        let mut nodes = self.nodes.borrow_mut();
        let down = nodes.ids().into_iter().find(|node| nodes.machine(*node).is_none());
        if let Some(node) = down {
            nodes.start(node);
        }
        let is_ready = |nodes: &Scenario| nodes.ids().into_iter().all(|node| nodes.readiness(node).is_ready());
        nodes.run_until(PATIENCE, |nodes| nodes.leader().is_some() && is_ready(nodes)).unwrap();
        let leader = nodes.leader().unwrap();
        let socket = nodes.connect(leader, Port::Redis);
        nodes.send(socket, b"FLUSHALL\r\n");
        assert_eq!(receive(&mut nodes, socket, 1), [Value::Line("+OK".into())]);
        leader
    }

    fn client(&self, way: Way) -> Client<'_> {
        let leader = self.reset();
        let socket = self.nodes.borrow_mut().connect(NodeId(leader.0 % 3 + 1), Port::Redis);
        let victim = Some((leader, self.rng.borrow_mut().usize(..30)));
        Client { cluster: self, socket, way, victim, is_in_multi: false, is_watching: false, may_use_resp3: false }
    }
}

/// The next `count` replies, without what Synod adds to Redis' error for an unknown command.
fn receive(nodes: &mut Scenario, socket: Socket, count: usize) -> Vec<Value> {
    let mut bytes = Vec::new();
    let mut replies = Vec::new();
    let until = nodes.unix_ms() + PATIENCE.as_millis() as u64;
    loop {
        bytes.extend(nodes.receive(socket));
        while let Some((reply, length)) = Value::parse(&bytes) {
            bytes.drain(..length);
            replies.push(match reply {
                Value::Line(line) => Value::Line(line.replace(POINTER, "")),
                other => other,
            });
        }
        if replies.len() >= count {
            assert_eq!((replies.len(), bytes.len()), (count, 0), "one reply for each command");
            return replies;
        }
        assert!(nodes.unix_ms() < until, "only {} of {count} replies: {replies:?}", replies.len());
        nodes.run_for(Duration::from_millis(1));
    }
}

/// The row of a data command whose number of words is right.
fn data_row(request: &str) -> Option<&'static Spec> {
    match table::parse(words(request)) {
        Ok(ParsedCommand::Data(command)) => Some(command.spec),
        _ => None,
    }
}

impl Client<'_> {
    /// How the next request is sent. The recording has its own transactions, and none of its commands has blocked.
    fn way_of(&mut self, request: &str) -> Way {
        let was_in_multi = self.is_in_multi;
        match request {
            "MULTI" => self.is_in_multi = true,
            "EXEC" | "DISCARD" if was_in_multi => {
                self.is_in_multi = false;
                self.is_watching = false;
            }
            "RESET" => {
                self.is_in_multi = false;
                self.is_watching = false;
            }
            _ => self.is_watching |= request.starts_with("WATCH "),
        }
        self.may_use_resp3 |= request.starts_with("HELLO 3");

        if was_in_multi {
            return Way::Plain;
        }
        match (data_row(request), self.way) {
            (Some(spec), _) if spec.is_blocking() => Way::Transaction,
            (Some(_), Way::Transaction) if !self.is_watching => Way::Transaction,
            // Lua has no order for the maps of RESP3.
            (Some(spec), Way::Script) if spec.is_allowed_in_scripts() && !self.may_use_resp3 => Way::Script,
            _ => Way::Plain,
        }
    }

    /// Sends the requests in two pieces, and kills the leader if it is time.
    fn exchange(&mut self, requests: &[String]) -> Vec<Value> {
        let nodes = &mut *self.cluster.nodes.borrow_mut();
        let rng = &mut *self.cluster.rng.borrow_mut();
        let bytes = pipeline(&Vec::from_iter(requests.iter().map(String::as_str)));
        println!("{}", requests.join(" | ")); // shown if the simulator's checker fails
        let (first, second) = bytes.split_at(rng.usize(1..=2 * bytes.len()).min(bytes.len()));
        for piece in [first, second].into_iter().filter(|piece| !piece.is_empty()) {
            nodes.send(self.socket, piece);
        }
        if let Some((leader, _)) = self.victim.take_if(|(_, left)| *left < requests.len()) {
            nodes.run_for(Duration::from_micros(rng.u64(..2_000)));
            nodes.kill(leader);
            self.cluster.kills.set(self.cluster.kills.get() + 1);
        }
        self.victim = self.victim.map(|(leader, left)| (leader, left - requests.len()));
        receive(nodes, self.socket, requests.len())
    }
}

impl Side for Client<'_> {
    fn ask(&mut self, requests: &[&str]) -> Vec<(Value, Vec<String>)> {
        let requests = Vec::from_iter(requests.iter().map(|request| (self.way_of(request), *request)));
        let groups = || requests.chunk_by(|one, next| one.0 == next.0);
        let mut sent = Vec::new();
        for group in groups() {
            let lines = group.iter().map(|(_, request)| request.to_string());
            match group[0].0 {
                Way::Plain => sent.extend(lines),
                Way::Script => sent.extend(lines.map(|line| format!("{SCRIPT} {line}"))),
                Way::Transaction => sent.extend(["MULTI".into()].into_iter().chain(lines).chain(["EXEC".into()])),
            }
        }
        let mut received = self.exchange(&sent).into_iter();
        let mut replies = Vec::new();
        for group in groups() {
            if group[0].0 == Way::Transaction {
                let committed = received.nth(1 + group.len()).unwrap();
                assert_eq!(committed.items().len(), group.len(), "{committed}");
                replies.extend_from_slice(committed.items());
            } else {
                replies.extend(received.by_ref().take(group.len()));
            }
        }
        replies.into_iter().map(|reply| (reply, Vec::new())).collect()
    }

    fn unix_ms(&self) -> u64 {
        self.cluster.nodes.borrow().unix_ms()
    }
}

impl Side for Crowd<'_> {
    fn ask(&mut self, requests: &[&str]) -> Vec<(Value, Vec<String>)> {
        let nodes = &mut *self.cluster.nodes.borrow_mut();
        let leader = nodes.leader().unwrap();
        nodes.lift_reply_limit(leader); // a retry would run after later commands
        let sockets = &self.sockets[..requests.len()];
        for (request, socket) in requests.iter().zip(sockets) {
            if *request == "HELLO 3" {
                self.hello = "HELLO 3";
            }
            // The DEL makes the transaction a write, so even a read runs in the log, after the open slots.
            nodes.send(*socket, &pipeline(&[self.hello, "MULTI", request, "DEL absent", "EXEC"]));
            nodes.run_for(Duration::from_millis(2));
            let (open_slots, _) = nodes.machine(leader).unwrap().replica().open_size();
            self.cluster.open_slots_most.set(self.cluster.open_slots_most.get().max(open_slots));
        }
        let reply = |socket| {
            // A malformed command is refused when it is queued.
            let replies = receive(nodes, socket, 5);
            (replies[4].items().first().unwrap_or(&replies[2]).clone(), Vec::new())
        };
        sockets.iter().copied().map(reply).collect()
    }

    fn unix_ms(&self) -> u64 {
        self.cluster.nodes.borrow().unix_ms()
    }
}

fn check(way: Way, pipeline: usize, is_alike: fn(&str, &str) -> bool) {
    let cluster = Cluster::start();
    for file in [COLLECTIONS, SESSIONS] {
        check_replies(Path::new(file), || cluster.client(way), pipeline, is_alike);
    }
    assert!(cluster.kills.get() >= 20, "only {} failovers", cluster.kills.get());
}

#[test]
fn single_commands_get_the_recorded_answers_across_failovers() {
    check(Way::Plain, 1, str::eq);
}

#[test]
fn pipelines_get_the_recorded_answers_across_failovers() {
    check(Way::Plain, 16, str::eq);
}

#[test]
fn commands_in_transactions_get_the_recorded_answers_across_failovers() {
    check(Way::Transaction, 7, str::eq);
}

#[test]
fn commands_in_scripts_get_the_recorded_answers_across_failovers() {
    // Lua has one null, and its numbers have 53 bits.
    check(Way::Script, 7, |recorded, found| {
        let is_too_large = |word: &str| word.len() > 16 && word.trim_start_matches(['*', '[']).starts_with(':');
        recorded.replace("*-1", "$-1") == found.replace("*-1", "$-1") || recorded.split(' ').any(is_too_large)
    });
}

#[test]
fn commands_on_keys_that_open_slots_have_changed_get_the_recorded_answers() {
    let cluster = Cluster::start();
    cluster.nodes.borrow_mut().set_latency(Duration::from_millis(10), Duration::from_millis(12));
    let leader = cluster.reset();
    let sockets: [_; 32] = std::array::from_fn(|_| cluster.nodes.borrow_mut().connect(leader, Port::Redis));
    let crowd = || {
        cluster.reset();
        Crowd { cluster: &cluster, sockets: &sockets, hello: "HELLO 2" }
    };
    check_replies(Path::new(COLLECTIONS), crowd, sockets.len(), str::eq);
    assert!(cluster.open_slots_most.get() >= 3, "only {} open slots", cluster.open_slots_most.get());
}

//! A map that three [`Replica`]s keep in agreement, although messages are lost and nodes crash.
//!
//! ```sh
//! cargo run -p synod-paxos --example replicated_map        # a random run
//! cargo run -p synod-paxos --example replicated_map 7      # the run of seed 7, which is always the same
//! ```
//!
//! A replica does no I/O. Its caller tells it what has happened, and carries out what it asks for. [`Node`] is that
//! caller, and is the part that you would write for a program of your own. [`Cluster`] stands in for the clock, the
//! network and the disks, and [`run`] plays the client. `examples/small-node` in Synod's repository adds real
//! sockets, a real disk, reads and safe retries.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;
use synod_paxos::election::Timing;
use synod_paxos::time::Time;
use synod_paxos::{Entry, EntryKind, FixedConfig, Incarnation, LogTime, Message, NodeId, Replica, Role, Slot};
use synod_paxos::{Note, Outbox, Output, Ticket, Verdict, Write};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const TIMING: Timing = Timing {
    heartbeat: Duration::from_millis(20),
    election_timeout: Duration::from_millis(150),
    backoff_base: Duration::from_millis(20),
    backoff_max: Duration::from_millis(500),
};
const LOSS_PERCENT: u32 = 10;

/// The replicated state: for each key, its value and the slot of the log that wrote it.
type Map = BTreeMap<String, (String, Slot)>;

/// A running process. A crash loses all of this.
struct Node {
    replica: Replica,
    outbox: Outbox,
    /// Records that are written, but not synced yet.
    unsynced: Vec<Write>,
    map: Map,
}

impl Node {
    /// Starts a node from the records on its disk. The map is rebuilt by applying the log again.
    fn start(id: NodeId, disk: &[Write], now: Time, seed: u64) -> Node {
        // No disk is ever lost here, so the incarnations can be constants. Real nodes draw them, and exchange them.
        let members = NODES.map(|node| (node, Incarnation::first(0))).into();
        let noop = || entry(EntryKind::Noop, String::new());
        let config = FixedConfig { node: id, members, timing: TIMING, seed, noop };
        let replica = Replica::with_fixed_members(config, disk.to_vec(), now);
        Node { replica, outbox: Outbox::default(), unsynced: Vec::new(), map: Map::new() }
    }

    /// One iteration of the event loop: takes the messages that have arrived, and returns those to send.
    fn turn(&mut self, id: NodeId, now: Time, arrived: Vec<Packet>) -> Vec<(NodeId, Message)> {
        for packet in arrived {
            self.replica.on_message(now, packet.from, packet.message, &mut self.outbox);
        }
        if self.replica.deadline().is_some_and(|deadline| deadline <= now) {
            self.replica.on_deadline(now, &mut self.outbox);
        }
        // The replica holds back promises and votes until their records are synced. This releases them.
        self.replica.release(now, &mut self.outbox);

        // Every node gets the same entries in the same order, so all maps go through the same states.
        while let Some((slot, entry)) = self.replica.next_to_apply() {
            if let Some((key, value)) = decode(&entry) {
                self.map.insert(key, (value, slot));
            }
        }

        let mut to_send = Vec::new();
        for output in self.outbox.drain() {
            match output {
                Output::Write(record) => self.unsynced.push(record),
                Output::Send { to, message } => to_send.push((to, message)),
                Output::Note(Note::Leads { ballot, recovered, .. }) => {
                    tell(now, &format!("{id} leads at ballot {ballot}; unfinished slots that it found: {recovered}"));
                }
                Output::Note(_) => {} // print these to see elections and catching up in detail
                other => unreachable!("{other:?} needs a limited cache, a faulty peer or an injected fault"),
            }
        }
        to_send
    }

    /// Makes the written records durable, as `fsync` does, and only then tells the replica so.
    fn sync(&mut self, disk: &mut Vec<Write>) {
        let count = self.unsynced.len() as u64;
        disk.append(&mut self.unsynced);
        self.outbox.note_synced(self.outbox.synced() + count);
    }
}

/// Paxos never looks into the body of an entry. Here it is the text `key=value`, or empty for a no-op.
fn entry(kind: EntryKind, body: String) -> Entry {
    Entry { kind, stamp: LogTime(0), crc: crc32fast::hash(body.as_bytes()), body: body.into() }
}

fn decode(entry: &Entry) -> Option<(String, String)> {
    let (key, value) = str::from_utf8(&entry.body).ok()?.split_once('=')?;
    Some((key.into(), value.into()))
}

/// A message on its way.
struct Packet {
    from: NodeId,
    to: NodeId,
    arrives: Time,
    message: Message,
}

/// The nodes and the world around them. All chance comes from `random`, so a seed determines the whole run.
struct Cluster {
    now: Time,
    random: fastrand::Rng,
    running: BTreeMap<NodeId, Node>,
    /// The synced records of each node, which are all that survives a crash.
    disks: BTreeMap<NodeId, Vec<Write>>,
    network: Vec<Packet>,
    lost_messages: u32,
}

impl Cluster {
    fn new(seed: u64) -> Cluster {
        Cluster {
            now: Time::ZERO,
            random: fastrand::Rng::with_seed(seed),
            running: BTreeMap::new(),
            disks: BTreeMap::new(),
            network: Vec::new(),
            lost_messages: 0,
        }
    }

    fn start(&mut self, id: NodeId) {
        let disk = self.disks.entry(id).or_default();
        tell(self.now, &format!("{id} starts; records on its disk: {}", disk.len()));
        self.running.insert(id, Node::start(id, disk, self.now, self.random.u64(..)));
    }

    fn crash(&mut self, id: NodeId) {
        let node = self.running.remove(&id).expect("only a running node crashes");
        tell(self.now, &format!("{id} crashes; unsynced records that it loses: {}", node.unsynced.len()));
    }

    /// Lets a millisecond pass. Syncs and messages take a random time, so messages also overtake each other.
    fn tick(&mut self) {
        self.now = self.now + Duration::from_millis(1);
        let mut due: Vec<Packet> = self.network.extract_if(.., |packet| packet.arrives <= self.now).collect();
        for (&id, node) in &mut self.running {
            if self.random.u32(..3) == 0 {
                node.sync(self.disks.entry(id).or_default());
            }
            let arrived = due.extract_if(.., |packet| packet.to == id).collect();
            for (to, message) in node.turn(id, self.now, arrived) {
                if self.random.u32(..100) < LOSS_PERCENT {
                    self.lost_messages += 1;
                } else {
                    let arrives = self.now + Duration::from_millis(self.random.u64(1..=5));
                    self.network.push(Packet { from: id, to, arrives, message });
                }
            }
        }
    }

    /// Lets time pass until `find` finds something, for `limit_ms` at most.
    fn wait_for<T>(&mut self, limit_ms: u32, find: impl Fn(&BTreeMap<NodeId, Node>) -> Option<T>) -> Option<T> {
        (0..limit_ms).find_map(|_| {
            self.tick();
            find(&self.running)
        })
    }

    /// Hands a write to a node that believes it leads, and returns that node. The write may still be lost.
    fn propose(&mut self, key: &str, value: &str) -> (NodeId, Ticket) {
        let leads = |node: &Node| matches!(node.replica.role(), Role::Leader(_));
        let leader = self.wait_for(60_000, |nodes| nodes.iter().find(|(_, node)| leads(node)).map(|(id, _)| *id));
        let leader = leader.expect("a majority elects a leader");
        let node = self.running.get_mut(&leader).expect("the leader runs");
        let entry = entry(EntryKind::Batch, format!("{key}={value}"));
        let ticket = node.replica.begin_write(self.now, entry, &mut node.outbox).expect("the leader is not busy");
        (leader, ticket)
    }

    /// Writes a new key. It is acknowledged once its ticket is ready, because a majority has synced it then.
    ///
    /// A write that timed out may still be chosen, so a retry can put it into the log twice. That is harmless only
    /// because each key gets one value. Synod numbers its writes, and skips the duplicates.
    fn put(&mut self, key: &str, value: &str) {
        for _ in 0..100 {
            let (leader, ticket) = self.propose(key, value);
            let is_ready = |node: &Node| node.replica.judge(ticket) == Verdict::Ready;
            if let Some(slot) = self.wait_for(500, |nodes| is_ready(&nodes[&leader]).then_some(ticket.slot())) {
                return tell(self.now, &format!("{leader} acknowledges {key}={value}, chosen in slot {slot}"));
            }
        }
        panic!("no leader has applied {key}={value}");
    }
}

fn tell(now: Time, text: &str) {
    println!("{:5} ms  {text}", now.since(Time::ZERO).as_millis());
}

fn run(seed: u64) {
    println!("seed {seed}");
    let writes @ [grass, snow, sky, sun, coal] =
        [("grass", "green"), ("snow", "white"), ("sky", "blue"), ("sun", "yellow"), ("coal", "black")];
    let mut cluster = Cluster::new(seed);

    println!("\nThree nodes start, on a network that loses {LOSS_PERCENT}% of all messages.");
    for id in NODES {
        cluster.start(id);
    }
    cluster.put(grass.0, grass.1);
    cluster.put(snow.0, snow.1);

    println!("\nThe leader proposes sky=blue, and crashes before its sync. The client tries again.");
    let (leader, _) = cluster.propose(sky.0, sky.1);
    cluster.tick(); // its ACCEPT messages leave
    cluster.crash(leader);
    cluster.put(sky.0, sky.1);

    println!("\nThe old leader comes back with what it had synced.");
    cluster.start(leader);
    cluster.put(sun.0, sun.1);

    println!("\nThe power fails, so only the disks are left.");
    for id in NODES {
        cluster.crash(id);
    }
    for id in NODES {
        cluster.start(id);
    }
    cluster.put(coal.0, coal.1);

    // Followers learn what is chosen a little later than the leader. Maps can only be compared at the same slot.
    let applied = |node: &Node| node.replica.learner().applied();
    let is_level = |nodes: &BTreeMap<NodeId, Node>| nodes.values().all(|it| applied(it) == applied(&nodes[&leader]));
    cluster.wait_for(60_000, |nodes| is_level(nodes).then_some(())).expect("all nodes catch up");

    let map = &cluster.running[&leader].map;
    for (id, node) in &cluster.running {
        assert_eq!(&node.map, map, "{id} and {leader} disagree");
    }
    for (key, value) in writes {
        assert!(map.get(key).is_some_and(|(stored, _)| stored == value), "the acknowledged {key}={value} is lost");
    }
    println!("\nAll nodes have the same map, with every write. {} messages were lost.", cluster.lost_messages);
}

fn main() -> ExitCode {
    match std::env::args().nth(1).map(|text| text.parse()) {
        None => run(fastrand::u64(..1_000_000)),
        Some(Ok(seed)) => run(seed),
        Some(Err(error)) => {
            eprintln!("the seed must be a whole number, such as 7: {error}");
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

#[test]
fn all_replicas_end_with_every_acknowledged_write() {
    for seed in 0..100 {
        run(seed);
    }
}

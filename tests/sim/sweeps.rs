//! The leader frees expired hash fields as fast as clients write them, also when the nodes are far apart.

use super::pubsub::ask;
use std::time::Duration;
use synod::paxos::NodeId;
use synod_engine::machine::Settings;
use synod_gateway::Port;
use synod_sim::Scenario;
use synod_sim::scenario::Socket;

const SEED: u64 = 1;
const MS: Duration = Duration::from_millis(1);
const ROUND_TRIP: Duration = Duration::from_millis(100);
const PATIENCE: Duration = Duration::from_secs(10);

/// Nodes with the real limits. The checker is off, because it would run every command again.
pub(super) fn near_nodes(count: usize) -> (Scenario, NodeId) {
    near_nodes_with(count, |_| {})
}

pub(super) fn near_nodes_with(count: usize, change: impl Fn(&mut Settings)) -> (Scenario, NodeId) {
    eprintln!("seed {SEED}");
    let mut cluster = Scenario::unchecked(count, SEED);
    cluster.change_settings(change);
    cluster.set_segment_bytes(64 << 20);
    cluster.set_redis_timeout(PATIENCE);
    for node in cluster.ids() {
        cluster.set_sync_time(node, MS / 10);
        cluster.start(node);
        cluster.lift_reply_limit(node);
    }
    cluster.run_for(2_000 * MS);
    let leader = cluster.leader().expect("there is no fault");
    (cluster, leader)
}

fn distant_nodes(count: usize) -> (Scenario, NodeId) {
    let (mut cluster, _) = near_nodes(count);
    cluster.set_latency(ROUND_TRIP / 2, ROUND_TRIP / 2);
    cluster.run_for(1_000 * MS);
    let leader = cluster.leader().expect("there is no fault");
    (cluster, leader)
}

/// The number of fields with a TTL that a node stores, including expired ones.
fn stored_fields(cluster: &Scenario, node: NodeId) -> usize {
    let state = cluster.machine(node).expect("it runs").state();
    state.due_hashes(synod::paxos::LogTime(u64::MAX)).map(|(_, ttls)| ttls.field_count()).sum()
}

/// A connection that sends its next pipeline as soon as the last one is answered.
struct Client {
    socket: Socket,
    open_replies: usize,
}

impl Client {
    /// Takes the replies, which must be numbers. Returns whether all have arrived.
    fn is_answered(&mut self, cluster: &mut Scenario) -> bool {
        for line in String::from_utf8(cluster.receive(self.socket)).expect("text").lines() {
            assert!(line.starts_with(':'), "{line}");
            self.open_replies -= 1;
        }
        self.open_replies == 0
    }

    fn send(&mut self, cluster: &mut Scenario, commands: &[Vec<String>]) {
        let mut request = String::new();
        for words in commands {
            request += &format!("*{}\r\n", words.len());
            for word in words {
                request += &format!("${}\r\n{word}\r\n", word.len());
            }
        }
        cluster.send(self.socket, request.as_bytes());
        self.open_replies = commands.len();
    }
}

/// Clients that write new fields, each of which lives for 30 ms.
struct Load {
    clients: usize,
    /// The commands in a pipeline, and the fields in a command.
    commands: usize,
    fields: usize,
    value_bytes: usize,
    /// The commands go round this many hashes, which are named `h0`, `h1` and so on.
    hashes: usize,
    /// Whether `h0` has a field without a TTL.
    has_lasting_field: bool,
}

const SMALL: Load = Load { clients: 5, commands: 1, fields: 1, value_bytes: 1, hashes: 1, has_lasting_field: false };

impl Load {
    fn command(&self, number: usize) -> Vec<String> {
        let head = format!("HSETEX h{} PX 30 FIELDS {}", number % self.hashes, self.fields);
        let mut words = Vec::from_iter(head.split(' ').map(String::from));
        for field in 0..self.fields {
            words.extend([format!("{number:06}.{field}"), "v".repeat(self.value_bytes)]);
        }
        words
    }

    /// Each client writes twelve pipelines, and the leader never stores more than four of each. Meanwhile, another
    /// client reads a hash.
    fn assert_sweeps_keep_up(&self) {
        let (mut cluster, leader) = distant_nodes(3);
        if self.has_lasting_field {
            assert_eq!(ask(&mut cluster, leader, "HSET h0 version 1"), ":1");
        }
        let mut connect = || Client { socket: cluster.connect(leader, Port::Redis), open_replies: 0 };
        let mut reader = connect();
        let mut writers = Vec::from_iter((0..self.clients).map(|_| connect()));
        let fields_max = 4 * self.clients * self.commands * self.fields;

        let mut commands = 0;
        let mut started = 0;
        let mut read_took = Duration::ZERO;
        while commands < 12 * self.clients * self.commands {
            // The writers start one after the other, so that their writes spread over a round trip.
            started += 1;
            for writer in writers.iter_mut().take(started) {
                if writer.is_answered(&mut cluster) {
                    let numbers = commands..commands + self.commands;
                    writer.send(&mut cluster, &Vec::from_iter(numbers.map(|number| self.command(number))));
                    commands += self.commands;
                }
            }
            if reader.is_answered(&mut cluster) {
                reader.send(&mut cluster, &[vec!["HLEN".into(), "h0".into()]]);
                read_took = Duration::ZERO;
            }

            cluster.run_for(ROUND_TRIP / 5);
            read_took += ROUND_TRIP / 5;
            assert!(read_took <= 3 * ROUND_TRIP, "a read takes {read_took:?}");
            let stored = stored_fields(&cluster, leader);
            assert!(stored <= fields_max, "{stored} fields are stored after {commands} commands");
        }

        cluster.run_for(10 * ROUND_TRIP);
        assert_eq!(stored_fields(&cluster, leader), 0);
    }
}

#[test]
fn sweeps_keep_up_with_large_fields() {
    Load { value_bytes: 100_000, has_lasting_field: true, ..SMALL }.assert_sweeps_keep_up();
}

/// Every field that the leader has applied is due, but its open entries always add new ones.
#[test]
fn sweeps_keep_up_with_a_hash_that_never_empties() {
    Load { fields: 40, ..SMALL }.assert_sweeps_keep_up();
}

/// The node is alone, so no new leader can sweep in its place.
#[test]
fn sweep_follows_a_failed_one() {
    let (mut cluster, leader) = distant_nodes(1);
    assert_eq!(ask(&mut cluster, leader, "HSETEX h PX 3000 FIELDS 1 f v"), ":1");

    cluster.set_free_bytes(leader, 1 << 20);
    cluster.run_for(5_000 * MS);
    assert_eq!(stored_fields(&cluster, leader), 1, "a full disk refuses the sweep");

    cluster.set_free_bytes(leader, 1 << 30);
    assert!(cluster.run_until(PATIENCE, |cluster| stored_fields(cluster, leader) == 0).is_some());
}

mod slow {
    use super::{Load, SMALL};

    #[test]
    #[ignore = "takes several seconds; make test-slow runs it"]
    fn sweeps_keep_up_with_many_hashes() {
        Load { commands: 600, hashes: usize::MAX, ..SMALL }.assert_sweeps_keep_up();
    }

    #[test]
    #[ignore = "takes several seconds; make test-slow runs it"]
    fn sweeps_keep_up_with_one_hash() {
        Load { commands: 14, fields: 100, has_lasting_field: true, ..SMALL }.assert_sweeps_keep_up();
    }
}

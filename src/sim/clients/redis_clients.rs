//! Redis clients: each runs one conversation after another on a node's Redis port.
//!
//! They are hosts of the network and users like other clients, so they are cut off, killed and lose their rights too.
//! The plan of faults rarely hits the millisecond in which a command runs. So some conversations bring a fault of their own:
//! their node stops hearing its peers just before the last bytes arrive, or the leader leaves a gap (`gap`).
//!
//! Not here: their commands and the check of their replies ([`synod_workload::redis`]).

use super::client::{Mix, SimClient};
use super::operations::KEY_PREFIX;
use crate::cluster::Cluster;
use crate::cluster::connections::ClientEvent;
use crate::faults::Fault;
use crate::network::Host;
use crate::options::{OpId, Options};
use crate::prng::{Prng, Stream};
use crate::queue::Event;
use crate::report::Violation;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use synod_gateway::Port;
use synod_paxos::time::Time;
use synod_workload::redis::{Cache, Conversation, History, Outcome, WrongReply};

/// The client number in the [`OpId`]s of the first Redis client, whatever the number of other clients.
pub(crate) const FIRST_NAME: usize = 100;
/// Range of the beat in milliseconds. All clients start their conversations on the beat, so that their commands conflict.
const BEAT_MS: Range<u64> = 100..400;
/// The beat after the faults have ended.
const LAST_BEAT: Duration = Duration::from_millis(20);
/// Longest delay of a client after the beat, microseconds.
const JITTER_US: u64 = 1_500;
/// Longest stall in the middle of a command.
const STALL_MAX: Duration = Duration::from_secs(2);
const DIAL_TIMEOUT: Duration = Duration::from_millis(500);
/// Longest wait for the next reply of a node that may be faulty. A healthy one gets four of its timeouts, because a command
/// makes at most three requests.
const REPLY_TIMEOUT: Duration = Duration::from_secs(6);
/// One conversation in this number moves to another node without a reason.
const MOVES: u8 = 20;
/// Percentage of conversations that cut their node off.
const CUT_PERCENT: u8 = 1;
/// The same for those whose transaction has run while the rest of its pipeline is still unsent.
const CUT_AFTER_EXEC_PERCENT: u8 = 40;
/// Percentage of conversations that start a gap.
const GAP_PERCENT: u8 = 2;
/// The index of the client that caches its reads.
const CACHING_CLIENT: usize = 1;
/// Conversations of each client that must be served after the faults have ended.
const LAST_CONVERSATIONS: u32 = 3;

/// All Redis clients of a run.
#[derive(Debug)]
pub(crate) struct RedisClients {
    /// By the index of the client in the world.
    clients: BTreeMap<usize, RedisClient>,
    history: History,
    beat: Duration,
    /// The TTL of a key that the first client is asked to set.
    wanted_ttl: Option<Duration>,
    /// That key, once it is set. The clients then stay silent.
    pub(crate) expiring_key: Option<String>,
}

#[derive(Debug)]
struct RedisClient {
    /// Its index among the Redis clients.
    index: usize,
    /// The node that it uses, or tries next.
    node: usize,
    conversation: Option<Conversation>,
    /// When the conversation began.
    begun_at: Time,
    /// The revision that its node had applied when the conversation began.
    begun_at_revision: u64,
    /// The cache of its last connection, if it is the [`CACHING_CLIENT`].
    cache: Option<Cache>,
    /// Whether the conversation started after the faults had ended.
    must_be_served: bool,
    /// A number below 100, drawn with the conversation, that decides whether it cuts its node off.
    cut_draw: Option<u8>,
    /// Number of conversations so far, including those that were left out.
    conversations: u32,
    /// Number of conversations that must still be served after the faults have ended.
    owed: u32,
    timer: Option<(Time, Timer)>,
    rng: Rng,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Timer {
    Begin,
    Send,
    DialTimeout,
    ReplyTimeout,
}

/// The hosts of a seed's Redis clients. Half of all seeds have some.
pub(crate) fn hosts(options: &Options, prng: Prng) -> Vec<SimClient> {
    let mut rng = prng.stream(Stream::Shape, 0, 8);
    let count = options.redis_clients.unwrap_or([0, 0, 2, 3][rng.usize(0..4)]);
    let mix = Mix::draw(1, &mut rng); // it is never used
    let host = |name| SimClient::new(name, 0, options.size(), mix.clone(), prng);
    (FIRST_NAME..FIRST_NAME + count).map(host).collect()
}

impl RedisClients {
    pub(crate) fn new(prng: Prng) -> RedisClients {
        RedisClients {
            clients: BTreeMap::new(),
            history: History::new(KEY_PREFIX),
            beat: Duration::from_millis(prng.stream(Stream::Shape, 0, 9).u64(BEAT_MS)),
            wanted_ttl: None,
            expiring_key: None,
        }
    }

    pub(crate) fn contains(&self, client: usize) -> bool {
        self.clients.contains_key(&client)
    }

    /// Whether every client was served after the faults had ended, and all replies are checked.
    pub(crate) fn are_served(&self) -> bool {
        self.owe_nothing() && self.history.is_checked()
    }

    fn owe_nothing(&self) -> bool {
        self.clients.values().all(|client| client.owed == 0)
    }

    fn get(&mut self, client: usize) -> &mut RedisClient {
        self.clients.get_mut(&client).expect("the caller knows its kind")
    }

    /// Whether a client's timer is still set for this moment.
    pub(crate) fn is_due(&self, client: usize, now: Time) -> bool {
        self.clients[&client].timer.is_some_and(|(at, _)| at == now)
    }

    /// Has the first client set a new key with a TTL, after all were served. Returns `false` if there is no client.
    pub(crate) fn set_expiring_key(&mut self, cluster: &mut Cluster, ttl: Duration) -> bool {
        let Some(client) = self.clients.keys().next().copied() else {
            return false;
        };
        self.wanted_ttl = Some(ttl);
        self.wait_for_beat(cluster, client);
        true
    }

    pub(crate) fn on_event(
        &mut self,
        cluster: &mut Cluster,
        client: usize,
        event: ClientEvent,
    ) -> Result<(), Violation> {
        match event {
            ClientEvent::Connected => {
                if let Some(connection) = cluster.connection_of(client)
                    && self.get(client).cache.is_some()
                {
                    cluster.send(connection, Host::Client(client), Cache::GREETING.into(), cluster.now);
                }
                self.continue_conversation(cluster, client)
            }
            ClientEvent::Bytes(bytes) => self.on_bytes(cluster, client, &bytes),
            ClientEvent::Refused | ClientEvent::Lost => self.end_conversation(cluster, client),
        }
    }

    /// Makes these clients Redis clients, and schedules the first conversation of each.
    pub(crate) fn begin(&mut self, cluster: &mut Cluster, clients: Range<usize>) {
        for (index, client) in clients.enumerate() {
            let mut rng = cluster.prng.stream(Stream::Client, (FIRST_NAME + index) as u64, u64::MAX - 1);
            let state = RedisClient {
                index,
                node: rng.usize(..) % cluster.nodes.len(),
                conversation: None,
                begun_at: Time::ZERO,
                begun_at_revision: 0,
                cache: None,
                must_be_served: false,
                cut_draw: None,
                conversations: 0,
                owed: cluster.options.keep_ops.as_ref().map_or(LAST_CONVERSATIONS, |_| 1),
                timer: None,
                rng,
            };
            self.clients.insert(client, state);
            self.wait_for_beat(cluster, client);
        }
    }

    pub(crate) fn on_timer(&mut self, cluster: &mut Cluster, client: usize) -> Result<(), Violation> {
        let connection = cluster.connection_of(client);
        let state = self.get(client);
        match (state.timer.take(), &mut state.conversation, connection) {
            (Some((_, Timer::Begin)), ..) => self.begin_conversation(cluster, client),
            (Some((_, Timer::Send)), Some(conversation), Some(connection)) => {
                let chunk = conversation.send(cluster.now);
                let percent = if conversation.has_committed() { CUT_AFTER_EXEC_PERCENT } else { CUT_PERCENT };
                if conversation.is_sent() && state.cut_draw.is_some_and(|draw| draw < percent) {
                    let node = state.node;
                    cluster.cut_off_from_peers(node);
                }
                cluster.send(connection, Host::Client(client), chunk, cluster.now);
                self.continue_conversation(cluster, client)
            }
            (Some((_, Timer::ReplyTimeout)), Some(conversation), Some(connection)) if state.must_be_served => {
                let node = state.node;
                let text = format!("a healthy node does not answer: {conversation}");
                if cluster.majority().contains(&node) && cluster.is_intact(connection) {
                    let rule = "liveness";
                    cluster.shared.checks.borrow().unless_ignored(Err(Violation { rule, text }))?;
                }
                self.end_conversation(cluster, client)
            }
            _ => self.end_conversation(cluster, client),
        }
    }

    /// Passes bytes from the node to the client's conversation, through its cache if it has one.
    fn on_bytes(&mut self, cluster: &mut Cluster, client: usize, bytes: &[u8]) -> Result<(), Violation> {
        let state = self.get(client);
        if let Some(cache) = &mut state.cache {
            cache.receive(bytes, state.conversation.as_mut(), cluster.now)?;
            let invalidated = std::mem::take(&mut cache.invalidated);
            cluster.shared.counts.borrow_mut().marks("cached reads invalidated", invalidated);
            return self.continue_conversation(cluster, client);
        }

        let Some(conversation) = &mut state.conversation else {
            return Err(Violation {
                rule: "redis-linearizable",
                text: format!("\"{}\" answers no command", bytes.escape_ascii()),
            });
        };
        conversation.receive(bytes, cluster.now)?;
        self.continue_conversation(cluster, client)
    }

    /// Sends the next chunk after its pause, waits for replies, or ends the conversation.
    fn continue_conversation(&mut self, cluster: &mut Cluster, client: usize) -> Result<(), Violation> {
        let state = self.get(client);
        let Some(conversation) = &state.conversation else {
            return Ok(());
        };
        if conversation.is_over() {
            return self.end_conversation(cluster, client);
        }

        match conversation.pause() {
            Some(_) if matches!(state.timer, Some((_, Timer::Send))) => {}
            Some(pause) => self.set_timer(cluster, client, pause, Timer::Send),
            None => {
                let node = state.node;
                let must_be_served = state.must_be_served;
                // A healthy node gets four of its timeouts, because a command makes at most three requests.
                let patience = if must_be_served && cluster.majority().contains(&node) {
                    4 * cluster.nodes[node].redis_timeout
                } else {
                    REPLY_TIMEOUT
                };
                self.set_timer(cluster, client, patience, Timer::ReplyTimeout);
            }
        }
        Ok(())
    }

    /// Ends the client's conversation, if it has one: it is over, it has timed out, or its connection is gone.
    pub(crate) fn end_conversation(&mut self, cluster: &mut Cluster, client: usize) -> Result<(), Violation> {
        let is_calm = cluster.liveness_phase.is_some();
        let nodes = cluster.nodes.len();
        let state = self.get(client);
        let Some(mut conversation) = state.conversation.take() else {
            return Ok(());
        };

        // The node that runs a transaction may abort it without a conflict, if it has forgotten the changes since WATCH.
        conversation.has_forgetful_leader = cluster.has_forgetful_leader(state.begun_at, state.begun_at_revision);
        conversation.has_forgetful_node = cluster.nodes[state.node].may_have_forgotten(state.begun_at_revision);
        state.cut_draw = None;

        let outcome = conversation.outcome();
        let is_served = outcome == Outcome::Served;
        if is_served && state.must_be_served && !conversation.is_audit() {
            state.owed = state.owed.saturating_sub(1);
        }

        let stays = if is_served {
            is_calm || state.rng.u8(0..MOVES) > 0
        } else {
            outcome != Outcome::Broken && !is_calm && state.rng.bool()
        };
        if !stays {
            state.node = (state.node + 1) % nodes;
            cluster.disconnect_all(client);
        }

        if is_served && self.wanted_ttl.take().is_some() {
            self.expiring_key = Some(conversation.first_key());
        }
        cluster.log_at(Host::Client(client), || format!("ends {conversation}"));
        self.wait_for_beat(cluster, client);

        let checked = self.history.end(conversation, cluster.now).map_err(Into::into);
        cluster.shared.checks.borrow().unless_ignored(checked)
    }

    /// Checks that no client of a healthy node has an outdated value in its cache, after a time without writes.
    pub(crate) fn check_caches(&self, cluster: &Cluster) -> Result<(), Violation> {
        for (client, RedisClient { cache, node, .. }) in &self.clients {
            let is_connected = cluster.connection_of(*client).is_some_and(|connection| cluster.is_intact(connection));
            if let (Some(cache), Some(machine)) = (cache, cluster.nodes[*node].machine())
                && is_connected
                && cluster.majority().contains(node)
            {
                let stored = |key: &str| machine.state().get(key.as_bytes());
                cache.check(|key| stored(key).map(|found| String::from_utf8_lossy(&found.value).into()))?;
            }
        }
        Ok(())
    }

    /// Checks the remaining replies, and counts what happened.
    pub(crate) fn finish(&mut self, cluster: &Cluster) -> Result<(), Violation> {
        let checked = self.history.finish();
        for (name, times) in self.history.counts() {
            cluster.shared.counts.borrow_mut().marks(name, *times);
        }
        cluster.shared.checks.borrow().unless_ignored(checked.map_err(Into::into))
    }

    fn begin_conversation(&mut self, cluster: &mut Cluster, client: usize) -> Result<(), Violation> {
        let Some(mut conversation) = self.next_conversation(cluster, client) else {
            if !self.are_served() && self.expiring_key.is_none() {
                self.wait_for_beat(cluster, client);
            }
            return Ok(());
        };

        let is_connected = cluster.connection_of(client).is_some();
        if !is_connected {
            conversation.greet();
        }

        let state = self.get(client);
        state.conversation = Some(conversation);
        state.must_be_served = cluster.liveness_phase.is_some();
        state.begun_at = cluster.now;
        state.begun_at_revision = cluster.nodes[state.node].machine().map_or(0, |machine| machine.state().revision());
        if is_connected {
            return self.continue_conversation(cluster, client);
        }

        state.cache = (state.index == CACHING_CLIENT).then(Cache::default);
        let node = state.node;
        cluster.connect(client, node, node, Port::Redis);
        self.set_timer(cluster, client, DIAL_TIMEOUT, Timer::DialTimeout);
        Ok(())
    }

    /// Draws the client's next conversation. Returns `None` if the client has nothing to do on this beat.
    fn next_conversation(&mut self, cluster: &mut Cluster, client: usize) -> Option<Conversation> {
        let is_calm = cluster.liveness_phase.is_some();
        let is_ending = self.owe_nothing();
        let history = &mut self.history;
        let state = self.clients.get_mut(&client)?;
        let index = state.index;

        // For the check of expiry at the end of a run, the first client sets one key with a TTL. Then all clients stay
        // silent.
        if let Some(ttl) = self.wanted_ttl {
            return (index == 0).then(|| history.begin_expiring(index, ttl, &mut state.rng));
        }
        if self.expiring_key.is_some() {
            return None;
        }

        let audit = history.begin_audit(index, cluster.now, is_ending, &mut state.rng);
        if audit.is_some() || state.owed == 0 {
            return audit;
        }

        let id = OpId { client: (FIRST_NAME + index) as u32, lane: 0, number: state.conversations };
        state.conversations += 1;
        if !is_calm && !cluster.options.keeps_op(id) {
            return None;
        }

        let stall_max = if is_calm { Duration::ZERO } else { STALL_MAX };
        let mut rng = cluster.clients[client].stream(id);
        let conversation = history.begin(index, id.number, stall_max, &mut rng);
        state.cut_draw = Some(rng.u8(..100));
        if rng.u8(..100) < GAP_PERCENT && cluster.injects(Fault::Loss) {
            cluster.gap.arm();
        }

        cluster.shared.transcript.operation_begun(id);
        cluster
            .log_at(Host::Client(client), || format!("begins operation {id} as Redis client {index}: {conversation}"));
        Some(conversation)
    }

    fn wait_for_beat(&mut self, cluster: &mut Cluster, client: usize) {
        let beat = cluster.liveness_phase.as_ref().map_or(self.beat, |_| LAST_BEAT);
        let jitter = Duration::from_micros(self.get(client).rng.u64(0..JITTER_US));
        let to_beat = beat - Duration::from_nanos(cluster.now.0 % beat.as_nanos() as u64);
        self.set_timer(cluster, client, to_beat + jitter, Timer::Begin);
    }

    fn set_timer(&mut self, cluster: &mut Cluster, client: usize, after: Duration, timer: Timer) {
        let at = cluster.now + after;
        self.get(client).timer = Some((at, timer));
        cluster.queue.push(at, Event::RedisTimer(client));
    }
}

impl From<WrongReply> for Violation {
    fn from(WrongReply { rule, text }: WrongReply) -> Violation {
        Violation { rule, text }
    }
}

//! Redis clients: each runs one conversation after another on a node's Redis port.
//!
//! They are hosts of the network and users like other clients, so they are cut off, killed and lose their rights too.
//! The plan of faults rarely hits the millisecond in which a command runs. So some conversations bring a fault of their own:
//! their node stops hearing its peers just before the last bytes arrive, or the leader leaves a [`Gap`].
//!
//! Not here: their commands and the check of their replies ([`crate::redis`]).

use super::client::{Mix, SimClient};
use super::faults::Fault;
use super::gap::Gap;
use super::network::Host;
use super::options::{OpId, Options};
use super::prng::{Prng, Stream};
use super::queue::Event;
use super::report::Violation;
use super::world::World;
use crate::redis::{Conversation, History, Outcome, WrongReply};
use fastrand::Rng;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use synod_paxos::time::Time;

/// The client number in the [`OpId`]s of the first Redis client, whatever the number of other clients.
pub(super) const FIRST_NAME: usize = 100;
/// The keys of Redis clients start with this, and sort after all other keys.
pub(super) const KEY_PREFIX: &str = "z";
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
/// Length of such a cut. It outlasts the node's retries.
const CUT_TIME: Duration = Duration::from_secs(2);
/// Percentage of conversations that start a [`Gap`].
const GAP_PERCENT: u8 = 2;
/// Conversations of each client that must be served after the faults have ended.
const LAST_CONVERSATIONS: u32 = 3;

/// All Redis clients of a run.
#[derive(Debug)]
pub(super) struct RedisClients {
    /// By the index of the client in the world.
    clients: BTreeMap<usize, RedisClient>,
    history: History,
    beat: Duration,
    pub(super) gap: Gap,
    /// The TTL of a key that the first client is asked to set.
    wanted_ttl: Option<Duration>,
    /// That key, once it is set. The clients then stay silent.
    expiring_key: Option<String>,
}

#[derive(Debug)]
struct RedisClient {
    /// Its index among the Redis clients.
    index: usize,
    /// The node that it uses, or tries next.
    node: usize,
    conversation: Option<Conversation>,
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
pub(super) fn hosts(options: &Options, prng: Prng) -> Vec<SimClient> {
    let mut rng = prng.stream(Stream::Shape, 0, 8);
    let count = options.redis_clients.unwrap_or([0, 0, 2, 3][rng.usize(0..4)]);
    let mix = Mix::draw(1, &mut rng); // it is never used
    let host = |name| SimClient::new(name, 0, options.size(), mix.clone(), prng);
    (FIRST_NAME..FIRST_NAME + count).map(host).collect()
}

impl RedisClients {
    pub(super) fn new(prng: Prng) -> RedisClients {
        RedisClients {
            clients: BTreeMap::new(),
            history: History::new(KEY_PREFIX),
            beat: Duration::from_millis(prng.stream(Stream::Shape, 0, 9).u64(BEAT_MS)),
            gap: Gap::default(),
            wanted_ttl: None,
            expiring_key: None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    pub(super) fn contains(&self, client: usize) -> bool {
        self.clients.contains_key(&client)
    }

    /// Whether every client was served after the faults had ended, and all replies are checked.
    pub(super) fn are_served(&self) -> bool {
        self.owe_nothing() && self.history.is_checked()
    }

    fn owe_nothing(&self) -> bool {
        self.clients.values().all(|client| client.owed == 0)
    }

    fn get(&mut self, client: usize) -> &mut RedisClient {
        self.clients.get_mut(&client).expect("the caller knows its kind")
    }
}

impl From<WrongReply> for Violation {
    fn from(WrongReply { rule, text }: WrongReply) -> Violation {
        Violation { rule, text }
    }
}

impl World {
    /// These clients speak the Redis protocol.
    pub(super) fn begin_redis_clients(&mut self, clients: Range<usize>) {
        for (index, client) in clients.enumerate() {
            let mut rng = self.prng.stream(Stream::Client, (FIRST_NAME + index) as u64, u64::MAX - 1);
            let state = RedisClient {
                index,
                node: rng.usize(..) % self.nodes.len(),
                conversation: None,
                must_be_served: false,
                cut_draw: None,
                conversations: 0,
                owed: self.options.keep_ops.as_ref().map_or(LAST_CONVERSATIONS, |_| 1),
                timer: None,
                rng,
            };
            self.redis.clients.insert(client, state);
            self.wait_for_beat(client);
        }
    }

    /// Whether a Redis client's timer is still set for the present moment.
    pub(super) fn is_redis_timer_due(&self, client: usize) -> bool {
        self.redis.clients[&client].timer.is_some_and(|(at, _)| at == self.now)
    }

    pub(super) fn on_redis_timer(&mut self, client: usize) -> Result<(), Violation> {
        let (connection, state) = (self.redis_connection(client), self.redis.get(client));
        match (state.timer.take(), &mut state.conversation, connection) {
            (Some((_, Timer::Begin)), ..) => self.begin_conversation(client),
            (Some((_, Timer::Send)), Some(conversation), Some(connection)) => {
                let chunk = conversation.send(self.now);
                let percent = match conversation.has_committed() {
                    true => CUT_AFTER_EXEC_PERCENT,
                    false => CUT_PERCENT,
                };
                if conversation.is_sent() && state.cut_draw.is_some_and(|draw| draw < percent) {
                    let node = state.node;
                    self.cut_off_from_peers(node);
                }
                self.send(connection, Host::Client(client), chunk, self.now);
                self.continue_conversation(client)
            }
            (Some((_, Timer::ReplyTimeout)), Some(conversation), Some(connection)) if state.must_be_served => {
                let (node, text) = (state.node, format!("a healthy node does not answer: {conversation}"));
                if self.majority().contains(&node) && self.is_intact(connection) {
                    let rule = "liveness";
                    self.shared.checks.borrow().unless_ignored(Err(Violation { rule, text }))?;
                }
                self.end_conversation(client)
            }
            _ => self.end_conversation(client),
        }
    }

    /// Bytes arrive from the node.
    pub(super) fn on_redis_bytes(&mut self, client: usize, bytes: &[u8]) -> Result<(), Violation> {
        let Some(conversation) = &mut self.redis.get(client).conversation else {
            return Err(Violation {
                rule: "redis-linearizable",
                text: format!("\"{}\" answers no command", bytes.escape_ascii()),
            });
        };
        conversation.receive(bytes, self.now)?;
        self.continue_conversation(client)
    }

    /// Sends the next chunk after its pause, waits for replies, or ends the conversation.
    pub(super) fn continue_conversation(&mut self, client: usize) -> Result<(), Violation> {
        let state = self.redis.get(client);
        let Some(conversation) = &state.conversation else {
            return Ok(());
        };
        match conversation.pause() {
            _ if conversation.is_over() => return self.end_conversation(client),
            Some(_) if matches!(state.timer, Some((_, Timer::Send))) => {}
            Some(pause) => self.set_redis_timer(client, pause, Timer::Send),
            None => {
                let (node, must_be_served) = (state.node, state.must_be_served);
                let patience = match must_be_served && self.majority().contains(&node) {
                    true => 4 * self.nodes[node].redis_timeout,
                    false => REPLY_TIMEOUT,
                };
                self.set_redis_timer(client, patience, Timer::ReplyTimeout);
            }
        }
        Ok(())
    }

    /// Ends the client's conversation, if it has one: it is over, it has timed out, or its connection is gone.
    pub(super) fn end_conversation(&mut self, client: usize) -> Result<(), Violation> {
        let (is_calm, nodes) = (self.liveness_phase.is_some(), self.nodes.len());
        let is_version_1 = self.shared.checks.borrow().version() == 1;
        let state = self.redis.get(client);
        let Some(conversation) = state.conversation.take() else {
            return Ok(());
        };
        state.cut_draw = None;
        let outcome = conversation.outcome();
        let is_served = outcome == Outcome::Served || (outcome == Outcome::NeedsUpgrade && is_version_1);
        if is_served && state.must_be_served && !conversation.is_audit() {
            state.owed = state.owed.saturating_sub(1);
        }
        let stays = match outcome {
            _ if is_served => is_calm || state.rng.u8(0..MOVES) > 0,
            Outcome::Broken => false,
            _ => !is_calm && state.rng.bool(),
        };
        if !stays {
            state.node = (state.node + 1) % nodes;
            if let Some((_, connection)) = self.clients[client].connections.pop_first() {
                self.close_connection(connection, Host::Client(client), self.now);
            }
        }
        if is_served && self.redis.wanted_ttl.take().is_some() {
            self.redis.expiring_key = Some(conversation.first_key());
        }
        self.log_at(Host::Client(client), || format!("ends {conversation}"));
        self.wait_for_beat(client);
        let permitted = self.check_redis_rights(client, &conversation);
        let checked = self.redis.history.end(conversation, self.now).map_err(Into::into);
        self.shared.checks.borrow().unless_ignored(permitted.and(checked))
    }

    /// Has a Redis client set a new key with a TTL, after all clients were served. Returns the key as soon as the reply
    /// has arrived; `None`: there is no Redis client.
    pub(super) fn set_expiring_key(&mut self, ttl: Duration, patience: Duration) -> Result<Option<String>, Violation> {
        let Some(client) = self.redis.clients.keys().next().copied() else {
            return Ok(None);
        };
        self.redis.wanted_ttl = Some(ttl);
        self.wait_for_beat(client);
        let until = self.now + patience;
        while self.redis.expiring_key.is_none() {
            if self.now > until {
                return Err(Violation {
                    rule: "liveness",
                    text: format!("a Redis client cannot set a key with a TTL within {patience:?}"),
                });
            }
            self.step()?;
        }
        Ok(self.redis.expiring_key.clone())
    }

    /// Checks the remaining replies, and counts what happened.
    pub(super) fn finish_redis_clients(&mut self) -> Result<(), Violation> {
        let checked = self.redis.history.finish();
        for (name, times) in self.redis.history.counts() {
            self.shared.counts.borrow_mut().marks(name, *times);
        }
        self.shared.checks.borrow().unless_ignored(checked.map_err(Into::into))
    }

    fn begin_conversation(&mut self, client: usize) -> Result<(), Violation> {
        let Some(mut conversation) = self.next_conversation(client) else {
            if !self.redis.are_served() && self.redis.expiring_key.is_none() {
                self.wait_for_beat(client);
            }
            return Ok(());
        };
        let is_connected = self.redis_connection(client).is_some();
        if !is_connected {
            conversation.greet();
        }
        let state = self.redis.get(client);
        (state.conversation, state.must_be_served) = (Some(conversation), self.liveness_phase.is_some());
        if is_connected {
            return self.continue_conversation(client);
        }
        let node = state.node;
        let connection = self.shared.numbers.get() + 1;
        self.shared.numbers.set(connection);
        self.clients[client].connections.insert(node, connection);
        self.dial(connection, Host::Client(client), node, self.now);
        self.set_redis_timer(client, DIAL_TIMEOUT, Timer::DialTimeout);
        Ok(())
    }

    /// `None`: the client has nothing to do on this beat.
    fn next_conversation(&mut self, client: usize) -> Option<Conversation> {
        let (is_calm, is_ending) = (self.liveness_phase.is_some(), self.redis.owe_nothing());
        let (history, state) = (&mut self.redis.history, self.redis.clients.get_mut(&client)?);
        let index = state.index;
        if let Some(ttl) = self.redis.wanted_ttl {
            return (index == 0).then(|| history.begin_expiring(index, ttl, &mut state.rng));
        }
        if self.redis.expiring_key.is_some() {
            return None;
        }
        let audit = history.begin_audit(index, self.now, is_ending, &mut state.rng);
        if audit.is_some() || state.owed == 0 {
            return audit;
        }
        let id = OpId { client: (FIRST_NAME + index) as u32, lane: 0, number: state.conversations };
        state.conversations += 1;
        if !is_calm && !self.options.keeps_op(id) {
            return None;
        }
        let stall_max = if is_calm { Duration::ZERO } else { STALL_MAX };
        let mut rng = self.clients[client].stream(id);
        if self.shared.checks.borrow().version() >= 3 {
            history.allow_programs();
        }
        let conversation = history.begin(index, id.number, stall_max, &mut rng);
        state.cut_draw = Some(rng.u8(..100));
        if rng.u8(..100) < GAP_PERCENT && self.injects(Fault::Loss) {
            self.redis.gap.arm();
        }
        self.shared.transcript.operation_begun(id);
        self.log_at(Host::Client(client), || format!("begins operation {id} as Redis client {index}: {conversation}"));
        Some(conversation)
    }

    /// The node's messages still reach its peers, so a write may be chosen without the node learning of it.
    pub(super) fn cut_off_from_peers(&mut self, node: usize) {
        let kind = Fault::CutOneWay;
        if !self.injects(kind) {
            return;
        }
        for peer in (0..self.nodes.len()).filter(|peer| *peer != node) {
            self.fault(kind);
            self.cut(peer, node, self.now + CUT_TIME);
        }
    }

    fn injects(&self, kind: Fault) -> bool {
        self.liveness_phase.is_none() && self.options.faults.has(kind) && !self.options.mute.has(kind)
    }

    fn redis_connection(&self, client: usize) -> Option<u64> {
        self.clients[client].connections.values().next().copied()
    }

    fn wait_for_beat(&mut self, client: usize) {
        let beat = self.liveness_phase.as_ref().map_or(self.redis.beat, |_| LAST_BEAT);
        let jitter = Duration::from_micros(self.redis.get(client).rng.u64(0..JITTER_US));
        let to_beat = beat - Duration::from_nanos(self.now.0 % beat.as_nanos() as u64);
        self.set_redis_timer(client, to_beat + jitter, Timer::Begin);
    }

    fn set_redis_timer(&mut self, client: usize, after: Duration, timer: Timer) {
        let at = self.now + after;
        self.redis.get(client).timer = Some((at, timer));
        self.queue.push(at, Event::RedisTimer(client));
    }
}

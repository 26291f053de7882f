//! The Redis clients of a torture run: one thread each, on the nodes' Redis ports.
//!
//! Not here: their commands and the check of their replies ([`synod_workload::redis`]).

use super::load::now;
use crate::LocalCluster;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use synod_client::Security;
use synod_client::probe::Stream;
use synod_paxos::time::Time;
use synod_workload::redis::{Conversation, History, Outcome, WrongReply};

const CLIENTS: usize = 3;
/// Timeout of a dial and of each read. A running node answers a command within 1.5 seconds.
const TIMEOUT: Duration = Duration::from_secs(2);
/// All clients start their conversations at multiples of this interval, so that their commands conflict.
const BEAT: Duration = Duration::from_millis(20);
/// Longest stall in the middle of a command.
const STALL_MAX: Duration = Duration::from_millis(300);
/// Time after the last fault in which the clients must read the keys of the remaining rounds.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(20);
/// One conversation in this number moves to another node without a reason.
const MOVES: u8 = 50;

/// The running clients.
pub(super) struct RedisClients {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

/// The results of the Redis clients.
#[derive(Debug, Default)]
pub struct RedisResults {
    /// Number of commands that were done.
    pub done: u64,
    /// Number of rounds that could not be checked within the limit of the search.
    pub undecided: u64,
    /// How often each kind of reply occurred.
    pub counts: BTreeMap<&'static str, u64>,
    /// The first wrong reply, with the commands that led to it.
    pub violation: Option<String>,
    /// Whether the clients were not served after the faults had ended.
    pub is_unserved: bool,
}

struct Shared {
    addresses: Vec<String>,
    security: Security,
    beginning: Instant,
    history: Mutex<History>,
    wrong_reply: Mutex<Option<WrongReply>>,
    is_ending: Arc<AtomicBool>,
    interrupt: Arc<AtomicBool>,
    has_failed: Arc<AtomicBool>,
}

impl RedisClients {
    /// Starts the clients. They read the keys of the remaining rounds when `is_ending` is set, stop when `interrupt` is
    /// set, and set `has_failed` when they get a wrong reply.
    pub(super) fn start(
        cluster: &LocalCluster,
        seed: u64,
        beginning: Instant,
        [is_ending, interrupt, has_failed]: [Arc<AtomicBool>; 3],
    ) -> io::Result<RedisClients> {
        let addresses = cluster.ids().into_iter().map(|id| cluster.redis_address(id).to_string());
        // The data directories may hold the keys of an earlier run with the same seed.
        let prefix = format!("redis-{:08x}-", fastrand::u32(..));
        let shared = Arc::new(Shared {
            addresses: addresses.collect(),
            security: cluster.security()?,
            beginning,
            history: Mutex::new(History::new(&prefix)),
            wrong_reply: Mutex::new(None),
            is_ending,
            interrupt,
            has_failed,
        });

        let mut rng = Rng::with_seed(seed);
        let spawn = |client| {
            let shared = Arc::clone(&shared);
            let rng = rng.fork();
            thread::spawn(move || {
                if let Err(wrong) = shared.run(client, rng) {
                    lock(&shared.wrong_reply).get_or_insert(wrong);
                    shared.has_failed.store(true, Ordering::Relaxed);
                }
            })
        };
        let threads = (0..CLIENTS).map(spawn).collect();
        Ok(RedisClients { shared, threads })
    }

    /// Number of commands that were done so far.
    pub(super) fn done(&self) -> u64 {
        let history = lock(&self.shared.history);
        history.counts().get(History::REPLIES).copied().unwrap_or_default()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.threads.iter().all(JoinHandle::is_finished)
    }

    /// Waits for the clients, and checks the remaining rounds.
    pub(super) fn finish(self) -> io::Result<RedisResults> {
        for thread in self.threads {
            thread.join().map_err(|_| io::Error::other("a Redis client panicked"))?;
        }

        let mut history = lock(&self.shared.history);
        let is_unserved = !history.is_checked() && !self.shared.is_stopped();
        let wrong = lock(&self.shared.wrong_reply).take().or_else(|| history.finish().err());
        let count = |name| history.counts().get(name).copied().unwrap_or_default();
        Ok(RedisResults {
            done: count(History::REPLIES),
            undecided: count(History::UNDECIDED),
            counts: history.counts().clone(),
            violation: wrong.map(|wrong| format!("{}: {}", wrong.rule, wrong.text)),
            is_unserved,
        })
    }
}

impl Shared {
    /// Runs the conversations of one client, at most one per [`BEAT`], until the run is over or a reply is wrong.
    fn run(&self, client: usize, mut rng: Rng) -> Result<(), WrongReply> {
        let mut connection = None;
        let mut ending_since = None;
        for number in 0.. {
            thread::sleep(BEAT - Duration::from_nanos(self.time().0 % BEAT.as_nanos() as u64));
            let mut history = lock(&self.history);
            let is_ending = self.is_ending.load(Ordering::Relaxed);
            let is_late = is_ending && ending_since.get_or_insert_with(now).elapsed() >= AUDIT_TIMEOUT;
            if self.is_stopped() || (is_ending && history.is_checked()) || is_late {
                break;
            }

            let mut conversation = match history.begin_audit(client, self.time(), is_ending, &mut rng) {
                Some(audit) => audit,
                None if is_ending => continue,
                None => history.begin(client, number, STALL_MAX, &mut rng),
            };
            drop(history);

            if connection.is_none() {
                let address = &self.addresses[rng.usize(0..self.addresses.len())];
                connection = Stream::dial(address, TIMEOUT, &self.security).ok();
                conversation.greet();
            }
            if let Some(stream) = &mut connection {
                self.converse(&mut conversation, stream)?;
            }

            // Decide whether the client keeps its connection. Even after a success, it sometimes moves to a random
            // node.
            let stays = match conversation.outcome() {
                Outcome::Served => rng.u8(0..MOVES) > 0,
                Outcome::Failed => rng.bool(),
                Outcome::Broken => false,
            };
            if !stays {
                connection = None;
            }
            lock(&self.history).end(conversation, self.time())?;
        }
        Ok(())
    }

    /// Runs a conversation until it is over or the connection fails.
    fn converse(&self, conversation: &mut Conversation, stream: &mut Stream) -> Result<(), WrongReply> {
        let mut buffer = [0; 4096];
        while !conversation.is_over() {
            // `pause` is `Some` when it is the client's turn to send, and `None` while it waits for replies.
            if let Some(pause) = conversation.pause() {
                thread::sleep(pause);
                let chunk = conversation.send(self.time());
                if stream.write_all(&chunk).is_err() || stream.flush().is_err() {
                    break;
                }
                continue;
            }

            match stream.read(&mut buffer) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(0) | Err(_) => break,
                Ok(count) => conversation.receive(&buffer[..count], self.time())?,
            }
        }
        Ok(())
    }

    fn is_stopped(&self) -> bool {
        self.interrupt.load(Ordering::Relaxed) || self.has_failed.load(Ordering::Relaxed)
    }

    fn time(&self) -> Time {
        Time::ZERO + now().duration_since(self.beginning)
    }
}

/// A client that has panicked is reported when it is joined.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

//! The clients of a torture run: two streams of rounds of a mixed workload, and a thread that checks each round's
//! history.
//!
//! Each round uses new keys, so that its history is small enough for the checker, however long the run is. The second
//! stream is offset by half a round. While one stream ends a round and opens new sessions, the other one writes, so a
//! gap without writes is caused by the cluster and not by the clients.
//!
//! Not here: fault injection ([`super`]), and the checker ([`synod_workload::check`]).

use super::redis::{RedisClients, RedisResults};
use crate::LocalCluster;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use synod_client::Options;
use synod_workload::check::{self, Verdict};
use synod_workload::history::{self, End, Function, History};
use synod_workload::record::RecordError;
use synod_workload::runner::{self, RunError, Settings};
use synod_workload::script;

/// The workload of each round. Both streams together have 16 clients with two operations in flight each, and
/// four that renew a lease, and then revoke it or let it expire.
const SCRIPT: &str = "\
param duration 10s
keys k uniform 40
values v unique 16
clients 8 user pipeline 2 rate 1000/s
  for $duration
    mix
      20 get $k
      30 put $k $v
      10 del $k
      20 do
        let key = $k
        get $key
        cas $key --old $value $v
      end
    end
  end
end
clients 2 holder
  for $duration
    sleep 50ms
    mix
      1 do
        lease grant 400ms
        let id = $value
        put $id/a $v --lease $id
        put $id/b $v --lease $id
        sleep 200ms
        lease keep-alive $id
        sleep 300ms
        get $id/a $id/b
        sleep 100ms
        get $id/a $id/b
        lease keep-alive $id
      end
      2 do
        lease grant 5s
        let id = $value
        put $id/a $v --lease $id
        put $id/b $v --lease $id
        lease keep-alive $id
        lease show $id
        lease revoke $id
        get $id/a $id/b
      end
    end
  end
end
";
/// Length of a round. The first round of the second stream is half as long.
const ROUND: Duration = Duration::from_secs(20);
/// A remaining time shorter than this extends the last round.
const ROUND_MIN: Duration = Duration::from_secs(2);
/// Length of each stream's rounds when the run takes longer than planned. They differ, so that the streams stay offset.
const EXTRA_ROUNDS: [Duration; 2] = [Duration::from_millis(1500), Duration::from_millis(2300)];
/// Timeout of an operation. It is short, so that histories contain operations with unknown outcomes.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout of an attempt, after which a client tries another node. A stopped node does not reply.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(300);
/// Time limit for checking one history.
pub(super) const CHECK_TIME: Duration = Duration::from_secs(60);

/// The running clients.
pub(super) struct Load {
    /// Whether the clients should end after their current round.
    is_ending: Arc<AtomicBool>,
    /// Operations that were done in completed rounds.
    done: Arc<AtomicUsize>,
    interrupt: Arc<AtomicBool>,
    /// Whether a history is not linearizable, or the clients cannot continue.
    has_failed: Arc<AtomicBool>,
    streams: Vec<JoinHandle<Result<(), RunError>>>,
    checker: JoinHandle<io::Result<ClientResults>>,
    /// `None`: the nodes have no Redis ports at the usual addresses.
    redis: Option<RedisClients>,
}

/// Numbers of operations that were done.
#[derive(Clone, Copy, Debug, Default)]
pub struct Operations {
    /// By the clients of the binary protocol.
    pub native: usize,
    /// By the Redis clients, if there are any.
    pub redis: u64,
}

/// The results of the clients.
#[derive(Debug, Default)]
pub struct ClientResults {
    /// Operations that were done.
    pub done: usize,
    /// Operations that were certainly not done.
    pub not_done: usize,
    /// Operations with an unknown outcome.
    pub unknown: usize,
    /// Number of rounds, each with its own history.
    pub rounds: usize,
    /// Times of completed writes since the start of the run, in whole milliseconds, ascending and without duplicates.
    pub writes: Vec<Duration>,
    /// The first history that is not linearizable, and the contradiction.
    pub violation: Option<(PathBuf, String)>,
    /// Histories that could not be checked within the time limit.
    pub undecided: Vec<PathBuf>,
    /// The results of the Redis clients; `None`: there were none.
    pub redis: Option<RedisResults>,
}

/// A completed round.
struct Round {
    file: PathBuf,
    /// Start of the round, as time since the start of the run. The times in its history are relative to it.
    begun: Duration,
}

impl Load {
    /// Starts the clients, which run until [`Load::end`]. Their rounds are planned to fill `duration`. Histories are
    /// written to `directory`.
    pub(super) fn start(
        cluster: &LocalCluster,
        directory: &Path,
        seed: u64,
        beginning: Instant,
        duration: Duration,
    ) -> io::Result<Load> {
        let interrupt = Arc::new(AtomicBool::new(false));
        let has_failed = Arc::new(AtomicBool::new(false));
        let is_ending = Arc::new(AtomicBool::new(false));
        let done = Arc::new(AtomicUsize::new(0));
        let (rounds, finished) = channel();

        let mut streams = Vec::new();
        for number in 0..2 {
            let mut options = Options::random()?;
            options.timeout = OPERATION_TIMEOUT;
            options.attempt_timeout = ATTEMPT_TIMEOUT;
            let stream = Stream {
                number,
                directory: directory.to_path_buf(),
                settings: Settings {
                    endpoints: cluster.endpoints().split(',').map(str::to_owned).collect(),
                    options,
                    security: cluster.security()?,
                    seed: seed.wrapping_add(number),
                    history: None,
                    is_checked: false,
                    is_progress_shown: false,
                },
                beginning,
                until: beginning + duration,
                rounds: rounds.clone(),
                is_ending: Arc::clone(&is_ending),
                interrupt: Arc::clone(&interrupt),
            };

            let has_failed = Arc::clone(&has_failed);
            streams.push(std::thread::spawn(move || {
                let ended = stream.run();
                has_failed.fetch_or(ended.is_err(), Ordering::Relaxed);
                ended
            }));
        }

        let counted = Arc::clone(&done);
        let failed = Arc::clone(&has_failed);
        let checker = std::thread::spawn(move || check_all(&finished, &counted, &failed));

        let flags = [&is_ending, &interrupt, &has_failed].map(Arc::clone);
        let start_redis = || RedisClients::start(cluster, seed, beginning, flags);
        let redis = cluster.has_redis_ports().then(start_redis).transpose()?;
        Ok(Load { is_ending, done, interrupt, has_failed, streams, checker, redis })
    }

    /// Whether the run should end early.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    pub(super) fn has_done(&self, minimum: Operations) -> bool {
        self.done.load(Ordering::Relaxed) >= minimum.native
            && self.redis.as_ref().is_none_or(|redis| redis.done() >= minimum.redis)
    }

    /// Lets the clients finish their rounds and end.
    pub(super) fn end(&self) {
        self.is_ending.store(true, Ordering::Relaxed);
    }

    /// Whether all clients have ended.
    pub(super) fn has_ended(&self) -> bool {
        self.streams.iter().all(JoinHandle::is_finished) && self.redis.as_ref().is_none_or(RedisClients::has_ended)
    }

    /// Stops the clients.
    pub(super) fn interrupt(&self) {
        self.interrupt.store(true, Ordering::Relaxed);
    }

    /// Waits for the clients, and for the check of every round.
    pub(super) fn finish(self) -> io::Result<ClientResults> {
        for stream in self.streams {
            let ended = stream.join().map_err(|_| io::Error::other("a stream of clients panicked"))?;
            ended.map_err(|error| io::Error::other(format!("the workload ended: {error}")))?;
        }
        let results = self.checker.join();
        let mut results = results.map_err(|_| io::Error::other("the checker panicked"))??;
        results.writes.sort_unstable();
        results.writes.dedup();
        results.redis = self.redis.map(RedisClients::finish).transpose()?;
        Ok(results)
    }
}

/// One of the two streams of rounds.
struct Stream {
    number: u64,
    directory: PathBuf,
    settings: Settings,
    beginning: Instant,
    until: Instant,
    rounds: Sender<Round>,
    is_ending: Arc<AtomicBool>,
    interrupt: Arc<AtomicBool>,
}

impl Stream {
    /// Runs one round after another, until the run ends or is interrupted.
    fn run(mut self) -> Result<(), RunError> {
        // The second stream begins with half a round, so that the two streams do not change rounds at the same time.
        let mut longest = if self.number == 0 { ROUND } else { ROUND / 2 };
        for round in 0.. {
            let left = self.until.saturating_duration_since(now());
            let is_over = round > 0 && self.is_ending.load(Ordering::Relaxed);
            if is_over || self.interrupt.load(Ordering::Relaxed) {
                break;
            }

            let length = if left.is_zero() || (round > 0 && left < ROUND_MIN) {
                EXTRA_ROUNDS[self.number as usize]
            } else if left < longest + ROUND_MIN {
                left // a short remaining time extends this round
            } else {
                longest
            };
            longest = ROUND;
            self.round(round, length)?;
        }
        Ok(())
    }

    /// Runs the workload for `length`, and passes the file with its history to the checker.
    fn round(&mut self, round: u64, length: Duration) -> Result<(), RunError> {
        let parameters = BTreeMap::from([("duration".to_owned(), format!("{}ms", length.as_millis().max(1)))]);
        let program = script::parse(SCRIPT.as_bytes(), &parameters).expect("the script stands in this file");
        let file = self.directory.join(format!("history-{}-{round}.jsonl", self.number));
        self.settings.history = Some(file.clone());
        self.settings.seed = self.settings.seed.wrapping_add(2);
        // Each round needs new sessions and a new prefix of the keys. Both come from the session id.
        self.settings.options.session_id = Options::random()?.session_id;

        let begun = now().duration_since(self.beginning);
        let report = runner::run(program, &self.settings, None, &self.interrupt)?;
        if let Some(error) = report.history_file_error {
            return Err(RunError::Record(RecordError::Io(error)));
        }

        // The receiver is gone if the checker failed, which it reports itself.
        let _ = self.rounds.send(Round { file, begun });
        Ok(())
    }
}

/// Checks each history as it arrives, until the clients have ended.
fn check_all(rounds: &Receiver<Round>, done: &AtomicUsize, has_failed: &AtomicBool) -> io::Result<ClientResults> {
    let mut results = ClientResults::default();
    for Round { file, begun } in rounds {
        let history = history::read(BufReader::new(File::open(&file)?))
            .map_err(|error| io::Error::other(format!("{}: {error}", file.display())))?;
        results.add(&history, begun);
        done.store(results.done, Ordering::Relaxed);

        let verdict = check::check(&history, CHECK_TIME);
        match &verdict {
            Verdict::Linearizable(_) => {
                let _ = fs::remove_file(&file); // a leftover file is harmless
            }
            Verdict::Undecided(..) => results.undecided.push(file),
            Verdict::Violation(..) => {
                has_failed.store(true, Ordering::Relaxed);
                let words = check::verdict_text(&verdict, CHECK_TIME);
                results.violation.get_or_insert((file, words));
            }
        }
    }
    Ok(results)
}

impl ClientResults {
    /// Counts the outcomes in the history of a round that began at `begun`, and notes when its writes were
    /// acknowledged.
    fn add(&mut self, history: &History, begun: Duration) {
        self.rounds += 1;
        for operation in &history.operations {
            match &operation.end {
                End::Ok { time, .. } => {
                    self.done += 1;
                    if !matches!(operation.function, Function::Get | Function::Range) {
                        let at = begun + Duration::from_nanos(*time);
                        self.writes.push(Duration::from_millis(at.as_millis() as u64));
                    }
                }
                End::Fail => self.not_done += 1,
                End::Unknown => self.unknown += 1,
            }
        }

        self.writes.sort_unstable();
        self.writes.dedup(); // several writes may share a millisecond
    }
}

#[expect(clippy::disallowed_methods, reason = "the launcher is at the edge: it reads the clock")]
pub(super) fn now() -> Instant {
    Instant::now()
}

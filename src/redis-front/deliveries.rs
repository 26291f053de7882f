//! Which popped jobs have reached their workers (`--redis-redeliver`), and the drain before a clean stop or a removal.
//!
//! `unconfirmed-job-returns`: the pop of a job stores a [receipt](receipts), and only the node that has seen the worker go
//! on deletes it. Any node returns the jobs whose receipts are overdue. So a node that is dead, paused, cut off or in doubt
//! has nothing to do, and no node needs to detect that another has failed.
//!
//! A job counts as delivered when its connection asks for the next one, or stays open for long enough. A connection that
//! closes may belong to redis-cli, which has its job, or to Celery, which drops a job if it cannot record it over a
//! second connection. So closing confirms a job only while this node knows of no recent failure. A reset is a close like any
//! other, because Jedis ends every connection with one.
//!
//! Without a failure, no job may return that its worker can still get. So a worker that is too busy to read has its job, for as
//! long as its machine answers.
//!
//! Not here: the writes that follow from this (`background_writer`).
//!
//! `docs/reference/redis.md` has the rules that users see.

use crate::run::RedisCommand;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use synod_engine::kv::State;
use synod_gateway::config::QueuePrefix;
use synod_gateway::front::Shared;
use synod_gateway::{Host, Node, Transit};
use synod_paxos::time::Time;
use synod_redis::program::{ReceiptRequest, RedisUnit};
use synod_redis::{database, receipts};

/// A worker has its job if it stays connected for `--redis-timeout` and this time. By then, the write with which it
/// records the job has ended.
const SILENCE: Duration = Duration::from_secs(5);
/// How often TCP is asked about a job that has not arrived. Most jobs are confirmed before the first time.
const ASK_EVERY: Duration = Duration::from_millis(400);
/// No client times out during a pop that takes less than this.
pub(crate) const PROMPT_POP: Duration = Duration::from_millis(500);
/// A receipt is due this long after that silence, which leaves time for the reply and the confirmation.
const CONFIRMING: Duration = Duration::from_secs(10);
/// A worker that has closed its connection has its job, unless this node notices a failure within this time. It takes
/// up to four seconds to notice a silent peer.
const AFTER_CLOSE: Duration = Duration::from_secs(5);
/// For this long after a failure, a load balancer may still send a worker's other connections to the failed node.
const SUSPICION: Duration = Duration::from_secs(60);
/// The suspicion ends this long after all voters are connected again.
const AFTER_REPAIR: Duration = Duration::from_secs(5);
/// A shorter time without a leader, as in a leader transfer, makes no load balancer close a connection.
const LEADERLESS_MAX: Duration = Duration::from_millis(300);
/// A node drains if it has handed out a job within this time.
const RECENT: Duration = Duration::from_secs(1);
/// How long a drain takes. It must leave time for the confirmations that follow [`GRACE`].
const DRAIN: Duration = Duration::from_millis(1_500);
/// The silence that is enough during a drain, and the time to notice closed connections after a stall.
const GRACE: Duration = Duration::from_millis(700);
/// A look that is this late shows a stall of this node.
const STALL: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The time between two searches for overdue receipts.
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// The same after one of them could not be returned.
const SWEEP_BACKOFF: Duration = Duration::from_secs(10);
/// Blocked commands wait while more writes than this are due, so that confirmations cannot fall behind the pops.
const WRITES_MAX: usize = 4_096;
/// Maximum number of receipts that one command deletes.
const CONFIRMATIONS_MAX: usize = 128;

/// A receipt that this node has asked for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Receipt {
    db: u8,
    number: u64,
}

/// What must be done with a receipt in the store.
#[derive(Debug)]
pub(crate) enum Write {
    /// Delete it, because its job was delivered.
    Confirm(Receipt),
    /// Return its job with this unit.
    Return(RedisUnit),
}

/// The jobs of one connection that are not confirmed yet.
#[derive(Debug, Default)]
struct Unconfirmed {
    jobs: Vec<Job>,
    closed_at: Option<Time>,
    /// When to ask TCP about the jobs next. `None`: they have all arrived at the worker's machine.
    ask_at: Option<Time>,
    /// Whether that machine did not answer when TCP was last asked. After a reset, it is too late to ask.
    is_unreachable: bool,
}

/// A job in a reply.
#[derive(Debug)]
struct Job {
    receipt: Receipt,
    /// When the reply was added to the output.
    replied_at: Time,
    /// When the socket had accepted all of it. `None`: it is still in the output.
    sent_at: Option<Time>,
}

impl Unconfirmed {
    /// Asks TCP whether the worker's machine answers, if that is due.
    fn follow_transit(&mut self, connection: u64, host: &dyn Host, now: Time) {
        if self.closed_at.is_some() || self.ask_at.is_none_or(|at| now < at) {
            return;
        }
        self.ask_at = Some(now + ASK_EVERY);

        let Some(transit) = host.transit(connection) else { return };
        self.is_unreachable = transit == Transit::Unanswered;
        if transit == Transit::Arrived && self.jobs.iter().all(|job| job.sent_at.is_some()) {
            self.ask_at = None;
        }
    }
}

/// The jobs that this node hands out.
#[derive(Debug, Default)]
pub(crate) struct Deliveries {
    pub(crate) queues: Vec<QueuePrefix>,
    /// Differs for every start of a node.
    pub(crate) run: u64,
    /// Whether each database has the hash of receipts, which INFO does not count.
    pub(crate) has_hash: [bool; database::COUNT as usize],
    issued: u64,
    /// By connection.
    unconfirmed: BTreeMap<u64, Unconfirmed>,
    /// The confirmations and returns that the background writer has yet to make.
    pub(crate) writes: VecDeque<Write>,
    /// When a blocked command last took something, with or without a receipt.
    pub(crate) handed_out_at: Option<Time>,
    /// `None`: there are no queues or no Redis port, or the first look is yet to come.
    pub(crate) look_at: Option<Time>,
    sweep_at: Time,
    /// The connections to the other voters at the last look.
    links: Vec<u64>,
    /// A connection that closes before this time confirms no job.
    suspicious_until: Time,
    /// When this node was last stalled or without a leader. Its workers may have been cut off too, and TCP may report their
    /// closes much later. So no close confirms a job from before this time.
    cut_off_at: Time,
    /// Until when a drain serves the workers. `None`: there is no drain.
    pub(crate) drains_until: Option<Time>,
}

impl Deliveries {
    /// Issues a receipt for one attempt of a blocking pop, together with the entries by which the attempt's program
    /// asks to store it. Returns `None` if the command pops from no list that `--redis-redeliver` covers. BLMPOP never
    /// gets a receipt.
    pub(crate) fn issue(
        &mut self,
        db: u8,
        command: &RedisCommand,
        timeout: Duration,
    ) -> Option<(Receipt, Vec<(Bytes, Bytes)>)> {
        if self.queues.is_empty() || !matches!(command.spec.name, "blpop" | "brpop" | "blmove" | "brpoplpush") {
            return None;
        }

        let lists = self.covered_lists(db, command);
        if lists.is_empty() {
            return None;
        }

        self.issued += 1;
        let id = receipts::id(self.run, self.issued);
        let due_after_ms = (timeout + SILENCE + CONFIRMING).as_millis() as u64;
        let requests = lists.into_iter().map(|list| ReceiptRequest { list, id: id.as_bytes(), due_after_ms }.encode());
        Some((Receipt { db, number: self.issued }, requests.collect()))
    }

    /// The job queues among the lists of a blocking pop. A move has none unless both its lists are queues.
    fn covered_lists<'c>(&self, db: u8, command: &'c RedisCommand) -> Vec<&'c [u8]> {
        let mut lists: Vec<&[u8]> = command.spec.keys(&command.words).iter().map(|list| &list.key[..]).collect();
        if self.queues.iter().any(QueuePrefix::is_celery) && lists.iter().any(|list| is_of_kombu(list)) {
            return lists;
        }

        let named = lists.len();
        let prefixes = self.queues.iter().filter_map(|queue| queue.within(db));
        lists.retain(|list| prefixes.clone().any(|prefix| list.starts_with(prefix)));
        if is_move(command) && lists.len() < named {
            lists.clear();
        }
        lists
    }

    /// Whether the element in the `reply` to a blocking pop is from a job queue. The pop may also name other lists.
    pub(crate) fn is_job(&self, db: u8, command: &RedisCommand, reply: &[u8]) -> bool {
        let is_source = |list: &&[u8]| {
            let header = format!("*2\r\n${}\r\n", list.len());
            reply.strip_prefix(header.as_bytes()).is_some_and(|rest| rest.starts_with(list))
        };
        is_move(command) || self.covered_lists(db, command).iter().any(is_source)
    }

    /// Whether INFO must know at once if the hash of receipts comes or goes. Other nodes spare each poll the lookups.
    pub(crate) fn has_seen_jobs(&self) -> bool {
        self.issued > 0 || self.has_hash.contains(&true)
    }

    /// Updates [`Deliveries::has_hash`].
    pub(crate) fn find_hashes(&mut self, state: &State) {
        for (db, count) in (0..).zip(state.key_counts()) {
            self.has_hash[usize::from(db)] =
                count.keys > 0 && state.visible(&database::stored_key(db, &receipts::KEY)).is_some();
        }
    }

    /// A job was added to the output of a connection.
    pub(crate) fn on_reply(&mut self, connection: u64, receipt: Receipt, now: Time) {
        let unconfirmed = self.unconfirmed.entry(connection).or_default();
        unconfirmed.jobs.push(Job { receipt, replied_at: now, sent_at: None });
        unconfirmed.ask_at.get_or_insert(now + ASK_EVERY);
    }

    /// The socket of a connection has accepted all output.
    pub(crate) fn on_sent(&mut self, connection: u64, now: Time) {
        let Some(unconfirmed) = self.unconfirmed.get_mut(&connection) else { return };
        for job in &mut unconfirmed.jobs {
            job.sent_at.get_or_insert(now);
        }
    }

    /// A connection has asked for another job, so it has got those that were sent.
    pub(crate) fn confirm(&mut self, connection: u64) {
        let Some(Unconfirmed { jobs, .. }) = self.unconfirmed.get_mut(&connection) else { return };
        for job in jobs.extract_if(.., |job| job.sent_at.is_some()) {
            self.writes.push_back(Write::Confirm(job.receipt));
        }
        if jobs.is_empty() {
            self.unconfirmed.remove(&connection);
        }
    }

    /// A connection has closed, in whatever way. The jobs that were still in its output will return.
    pub(crate) fn on_close(&mut self, connection: u64, now: Time) {
        let Some(unconfirmed) = self.unconfirmed.get_mut(&connection) else { return };
        unconfirmed.closed_at = Some(now);
        unconfirmed.jobs.retain(|job| job.sent_at.is_some());
    }

    /// The jobs of a connection may not have reached its client, so they must return.
    pub(crate) fn abandon(&mut self, connection: u64) {
        self.unconfirmed.remove(&connection);
    }

    /// The units for the first `count` writes, each with the number of writes that it makes. Consecutive confirmations in
    /// one database share a command, which costs a busy queue much less than a command for each.
    pub(crate) fn units(&mut self, count: usize) -> Vec<(RedisUnit, usize)> {
        let writes = self.writes.make_contiguous();
        let can_share = |one: &Write, other: &Write| matches!((one, other), (Write::Confirm(one), Write::Confirm(other)) if one.db == other.db);
        let groups = writes[..count.min(writes.len())].chunk_by(can_share);

        let mut units = Vec::new();
        for group in groups.flat_map(|group| group.chunks(CONFIRMATIONS_MAX)) {
            let unit = match &group[0] {
                Write::Return(unit) => unit.clone(),
                Write::Confirm(first) => {
                    let ids = group.iter().filter_map(|write| match write {
                        Write::Confirm(receipt) => Some(receipts::id(self.run, receipt.number)),
                        Write::Return(_) => None,
                    });
                    RedisUnit { db: first.db, body: receipts::confirmation(ids) }
                }
            };
            units.push((unit, group.len()));
        }
        units
    }

    /// Whether blocked commands must wait, even if there is something to take.
    pub(crate) fn withholds_jobs(&self) -> bool {
        self.drains_until.is_some() || self.writes.len() > WRITES_MAX
    }

    /// Hands out no more jobs. Returns until when the workers need this node. `is_popping`: a pop is under way.
    pub(crate) fn drain(&mut self, is_popping: bool, now: Time) -> Time {
        let is_recent = self.handed_out_at.is_some_and(|at| now.since(at) < RECENT);
        let is_needed = is_popping || is_recent || !self.unconfirmed.is_empty();
        *self.drains_until.get_or_insert(if is_needed { now + DRAIN } else { now })
    }

    /// Whether a drain is over, so that the workers' connections may be closed.
    pub(crate) fn has_drained(&self, now: Time) -> bool {
        // A drain does not wait for a worker that is too busy to read. Its job returns, unless the silence has confirmed it.
        let mut jobs = self.unconfirmed.values().flat_map(|unconfirmed| &unconfirmed.jobs);
        self.drains_until.is_some_and(|until| until <= now) && jobs.all(|job| job.sent_at.is_none())
    }

    /// A write has failed, and would probably fail again.
    pub(crate) fn back_off(&mut self, now: Time) {
        self.sweep_at = now + SWEEP_BACKOFF;
    }

    /// Whether there are job queues, or were since the start. Their receipts must still be confirmed or returned.
    pub(crate) fn is_needed(&self) -> bool {
        !self.queues.is_empty() || self.look_at.is_some()
    }

    /// Does what is due in a turn of a node that has queues.
    pub(crate) fn on_turn(&mut self, gateway: &Shared, node: &Node<'_>, leaderless_for: Duration, now: Time) {
        // A node without a Redis port has no workers, and so needs no timer. It still returns the jobs of other nodes.
        if gateway.config.redis_listen.is_none() {
            return self.sweep(node, now);
        }

        let due_at = self.look_at.unwrap_or(now);
        if now < due_at {
            return;
        }

        let has_stalled = now.since(due_at) >= STALL;
        let is_leaderless = leaderless_for >= LEADERLESS_MAX && !self.unconfirmed.is_empty();
        self.update_suspicion(node, has_stalled || is_leaderless, now);

        // After a stall, the node first needs time to notice which connections have closed meanwhile.
        self.look_at = Some(now + if has_stalled { GRACE } else { LOOK_EVERY });
        if !has_stalled {
            self.judge_silent_workers(gateway, node.host, now);
            self.sweep(node, now);
        }
    }

    /// Tracks until when a recent failure, of this node or of a link to a voter, may explain why a worker closes its
    /// connection.
    fn update_suspicion(&mut self, node: &Node<'_>, is_cut_off: bool, now: Time) {
        let voters = node.machine.replica().membership();
        let peers = node.host.peers().values().filter(|peer| voters.contains(peer.node));
        let links = peers.clone().filter(|peer| peer.is_up()).filter_map(|peer| peer.outgoing);
        let before = std::mem::replace(&mut self.links, links.collect());

        if is_cut_off {
            self.cut_off_at = now;
        }
        let has_lost_link = || before.iter().any(|link| !self.links.contains(link));
        if is_cut_off || has_lost_link() {
            self.suspicious_until = now + SUSPICION;
        } else if self.links.len() == peers.count() {
            self.suspicious_until = self.suspicious_until.min(now + AFTER_REPAIR);
        }
    }

    /// Confirms the jobs of workers that have stayed connected for long enough, or have closed their connections while nothing
    /// had failed.
    fn judge_silent_workers(&mut self, gateway: &Shared, host: &dyn Host, now: Time) {
        let is_draining = self.drains_until.is_some();
        let is_silence_over = |job: &Job| {
            if is_draining {
                // A drain is short, so it cannot wait for the usual silence.
                job.sent_at.is_some_and(|at| now.since(at) >= GRACE)
            } else {
                // The time runs even while the job is in the output, or its receipt would fall due under a busy worker.
                now.since(job.replied_at) >= gateway.config.redis_timeout + SILENCE
            }
        };

        self.unconfirmed.retain(|connection, unconfirmed| {
            unconfirmed.follow_transit(*connection, host, now);

            let Unconfirmed { jobs, closed_at, is_unreachable, .. } = unconfirmed;
            let is_gone = closed_at.is_some_and(|at| now.since(at) >= AFTER_CLOSE);
            for job in jobs.extract_if(.., |job| is_gone || is_silence_over(job)) {
                // `unconfirmed-job-returns`: if a failure may explain the silence or the close, the receipt stays in the
                // store, and the job returns.
                let is_suspect =
                    closed_at.is_some_and(|at| at < self.suspicious_until || job.replied_at <= self.cut_off_at);
                if !*is_unreachable && !is_suspect {
                    self.writes.push_back(Write::Confirm(job.receipt));
                }
            }
            !jobs.is_empty()
        });
    }

    /// Finds the overdue receipts. This node's data may be old, but the leader checks each one again.
    fn sweep(&mut self, node: &Node<'_>, now: Time) {
        if now < self.sweep_at || self.writes.iter().any(Write::is_return) {
            return;
        }
        self.sweep_at = now + SWEEP_EVERY;
        let mut view = node.machine.scratch(now);
        for db in 0..database::COUNT {
            self.writes
                .extend(receipts::overdue(&mut view, db).into_iter().map(|body| Write::Return(RedisUnit { db, body })));
        }
    }
}

fn is_move(command: &RedisCommand) -> bool {
    matches!(command.spec.name, "blmove" | "brpoplpush")
}

/// Whether kombu, the transport of Celery, has named a list. It pops each queue together with one list for each priority, whose
/// name ends in these two bytes and the priority.
fn is_of_kombu(list: &[u8]) -> bool {
    matches!(list, [.., 0x06, 0x16, b'0'..=b'9'])
}

impl Write {
    pub(crate) fn is_return(&self) -> bool {
        matches!(self, Write::Return(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_redis::program::Body;

    #[test]
    fn consecutive_confirmations_of_a_database_share_a_command() {
        let mut deliveries = Deliveries::default();
        let confirm = |db, count| (0..count).map(move |number| Write::Confirm(Receipt { db, number }));
        deliveries.writes.extend(confirm(0, 130).chain(confirm(2, 3)));
        deliveries.writes.push_back(Write::Return(RedisUnit { db: 2, body: Body::Command(Vec::new()) }));
        deliveries.writes.extend(confirm(2, 9));

        let units = deliveries.units(136);
        let shapes = Vec::from_iter(units.iter().map(|(unit, writes)| (unit.db, *writes)));
        assert_eq!(shapes, [(0, 128), (0, 2), (2, 3), (2, 1), (2, 2)]);
        assert_eq!(
            units[1].0.body,
            receipts::confirmation([128, 129].map(|number| receipts::id(0, number)).into_iter())
        );
    }
}

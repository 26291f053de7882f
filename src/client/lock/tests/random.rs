//! Claims and holds against the real state machine, with clocks at different rates, pauses, and messages that are slow or
//! lost.

use super::{TTL, key, no_answer, removals, serve};
use crate::lock::claim::{Claim, Step};
use crate::lock::hold::Hold;
use crate::outcome::End;
use fastrand::Rng;
use std::mem;
use synod_engine::kv::testing::ClientLog;
use synod_paxos::time::Time;
use synod_proto::wire::RequestOp;

/// One step of the world, in milliseconds of real time.
const STEP_MS: u64 = 20;
/// A client waits this long for an answer.
const TIMEOUT_MS: u64 = 3_000;
/// A request may take effect this long after it was sent.
const VALID_MS: u64 = 20_000;

/// A request on its way to the cluster.
struct Message {
    from: usize,
    /// Names the request among those of its sender.
    number: u64,
    op: RequestOp,
    /// Real times.
    arrives_at: u64,
    valid_until: u64,
}

/// The request that a process waits for.
struct Pending {
    number: u64,
    /// By the clock of the process.
    sent: Time,
    /// The answer, and the real time of its arrival.
    answer: Option<(u64, End)>,
    gives_up_at: u64,
}

/// A process that wants the lock again and again.
struct Process {
    /// Its clock counts this many nanoseconds in a millisecond.
    rate: u64,
    claim: Claim,
    /// The number of holders that the claim asks for.
    holders: u32,
    hold: Option<Hold>,
    pending: Option<Pending>,
    requests: u64,
    /// Real time at which it has done its work.
    done_at: u64,
    /// It is suspended until this real time.
    sleeps_until: u64,
}

#[derive(Debug)]
struct Winner {
    seat: u32,
    token: u64,
    /// When it had joined the queue, if it came from there.
    ticket: Option<u64>,
}

struct World {
    rng: Rng,
    now_ms: u64,
    log: ClientLog,
    /// Log time, and what it counts in a millisecond.
    log_ns: u64,
    log_rate: u64,
    /// There is no leader until this real time.
    leaderless_until: u64,
    /// What log time may still gain on real time.
    gain_ms: u64,
    messages: Vec<Message>,
    processes: Vec<Process>,
    /// The numbers of holders among which each claim chooses.
    limits: &'static [u32],
    /// All holders, in the order in which they learned that they have the lock.
    winners: Vec<Winner>,
    /// The most processes that have counted the lock as held at one moment.
    overlap_max: usize,
}

/// The rate of a clock that is wrong by up to three percent.
fn rate(rng: &mut Rng) -> u64 {
    rng.u64(970_000..=1_030_000)
}

/// Most messages take some milliseconds, and a few take seconds.
fn delay(rng: &mut Rng) -> u64 {
    match rng.u8(0..20) {
        0 => rng.u64(0..15_000),
        _ => rng.u64(0..60),
    }
}

/// A claim and its number of holders. Most claims wait in the queue, and those for seats differ in their TTLs.
fn claim(rng: &mut Rng, limits: &[u32]) -> (Claim, u32) {
    let holders = limits[rng.usize(..limits.len())];
    let ttl = if holders > 1 && rng.bool() { 3 * TTL } else { TTL };
    let claim = Claim::with_holders(key(), holders, "test", rng.u64(..), ttl);
    let claim = if rng.u8(0..4) == 0 { claim } else { claim.queued() };
    (if limits == [1] && rng.bool() { claim.without_lease() } else { claim }, holders)
}

impl Process {
    fn new(rng: &mut Rng, limits: &[u32]) -> Process {
        let (claim, holders) = claim(rng, limits);
        Process { rate: rate(rng), claim, holders, hold: None, pending: None, requests: 0, done_at: 0, sleeps_until: 0 }
    }

    fn time(&self, now_ms: u64) -> Time {
        Time(now_ms * self.rate)
    }
}

impl World {
    fn new(seed: u64, limits: &'static [u32]) -> World {
        let mut rng = Rng::with_seed(seed);
        World {
            now_ms: 0,
            log: ClientLog::new(),
            log_ns: 1_000_000_000,
            log_rate: rate(&mut rng),
            leaderless_until: 0,
            gain_ms: 300,
            messages: Vec::new(),
            processes: (0..4).map(|_| Process::new(&mut rng, limits)).collect(),
            limits,
            winners: Vec::new(),
            overlap_max: 0,
            rng,
        }
    }

    fn run(&mut self, seconds: u64) {
        while self.now_ms < seconds * 1_000 {
            self.now_ms += STEP_MS;
            self.step_cluster();
            self.check();
            for index in 0..self.processes.len() {
                if self.processes[index].sleeps_until <= self.now_ms {
                    self.step_process(index);
                }
            }
            self.check();
        }
        self.check_order();
    }

    /// `one-lock-holder`: the key belongs to whoever counts the lock as held. No holder has more others beside it than
    /// it has asked for.
    fn check(&mut self) {
        let mut limits = Vec::new();
        for process in &self.processes {
            let now = process.time(self.now_ms);
            if let Some(hold) = process.hold.as_ref().filter(|hold| !hold.time_left(now).is_zero()) {
                let found = self.log.state.get(hold.key()).map(|found| (found.value, found.created));
                assert_eq!(found, Some((hold.value().clone(), hold.token())), "at {} ms", self.now_ms);
                assert!(self.log.state.get(&key()).is_some(), "gate-outlives-seats: at {} ms", self.now_ms);
                limits.push(process.holders);
            }
        }

        let is_within = |limit: &u32| *limit == limits[0] && limits.len() <= *limit as usize;
        assert!(limits.iter().all(is_within), "holders with the limits {limits:?} at {} ms", self.now_ms);
        self.overlap_max = self.overlap_max.max(limits.len());
    }

    /// `lock-in-order`: the tokens of those that came from the queue rise with their tickets.
    fn check_order(&self) {
        let mut queued = Vec::from_iter(self.winners.iter().filter(|winner| winner.ticket.is_some()));
        queued.sort_by_key(|winner| winner.token);
        assert!(queued.is_sorted_by(|earlier, later| earlier.ticket < later.ticket), "lock-in-order: {queued:?}");
    }

    /// Log time stands still without a leader, and may gain an election timeout on real time.
    fn step_cluster(&mut self) {
        if self.rng.u32(0..1_000) == 0 {
            self.leaderless_until = self.now_ms + self.rng.u64(100..8_000);
        }
        if self.leaderless_until > self.now_ms {
            return;
        }
        if self.rng.u32(0..500) == 0 {
            let gain_ms = self.rng.u64(0..=self.gain_ms);
            self.gain_ms -= gain_ms;
            self.log_ns += gain_ms * 1_000_000;
        }
        self.log_ns += STEP_MS * self.log_rate;
        self.log.now.0 = self.log_ns / 1_000_000;
        self.change(|log| _ = log.entry(&[])); // removes the key if that is due
        let (arrived, later) =
            mem::take(&mut self.messages).into_iter().partition(|message| message.arrives_at <= self.now_ms);
        self.messages = later;
        let arrived: Vec<Message> = arrived;
        for message in arrived {
            self.apply(message);
        }
    }

    fn apply(&mut self, message: Message) {
        if message.valid_until < self.now_ms {
            return;
        }
        let mut end = None;
        self.change(|log| end = Some(serve(log, message.op)));
        let arrives_at = self.now_ms + delay(&mut self.rng);
        let is_lost = self.rng.u8(0..20) == 0;
        let pending = self.processes[message.from].pending.as_mut();
        if let Some(pending) = pending.filter(|pending| pending.number == message.number && !is_lost) {
            pending.answer = end.map(|end| (arrives_at, end));
        }
    }

    /// Changes the state, and tells the processes if the key that they watch has gone. Some of them miss it.
    fn change(&mut self, change: impl FnOnce(&mut ClientLog)) {
        let before = self.log.state.revision();
        change(&mut self.log);
        for change in removals(&self.log, before) {
            for process in &mut self.processes {
                match self.rng.u8(0..10) {
                    0 => {}
                    1 => process.claim.on_watch_ended(process.time(self.now_ms)),
                    _ => process.claim.on_change(&change),
                }
            }
        }
    }

    fn send(&mut self, from: usize, op: RequestOp) {
        let process = &mut self.processes[from];
        process.requests += 1;
        process.pending = Some(Pending {
            number: process.requests,
            sent: process.time(self.now_ms),
            answer: None,
            gives_up_at: self.now_ms + TIMEOUT_MS,
        });
        if self.rng.u8(0..20) > 0 {
            self.messages.push(Message {
                from,
                number: process.requests,
                op,
                arrives_at: self.now_ms + delay(&mut self.rng),
                valid_until: self.now_ms + VALID_MS,
            });
        }
    }

    fn step_process(&mut self, index: usize) {
        if self.rng.u32(0..3_000) == 0 {
            self.processes[index].sleeps_until = self.now_ms + self.rng.u64(0..20_000);
            return;
        }
        let now = self.processes[index].time(self.now_ms);
        if let Some(pending) = self.processes[index].pending.take() {
            let answer = pending.answer.as_ref().filter(|(at, _)| *at <= self.now_ms);
            let end = match answer {
                Some((_, end)) => end.clone(),
                None if pending.gives_up_at <= self.now_ms => no_answer(),
                None => {
                    self.processes[index].pending = Some(pending);
                    return;
                }
            };
            self.receive(index, pending.sent, now, end);
        }
        if self.processes[index].hold.is_some() {
            self.work(index, now);
        } else {
            self.claim(index, now);
        }
    }

    fn claim(&mut self, index: usize, now: Time) {
        match self.processes[index].claim.next(now) {
            Step::Run(op) => self.send(index, op),
            Step::Wait { .. } => {}
            Step::Done(hold) => {
                let winner =
                    Winner { seat: hold.seat(), token: hold.token(), ticket: self.processes[index].claim.ticket() };
                // A process that was suspended may read its answer when its time is over, and others have had the lock.
                if !hold.time_left(now).is_zero() {
                    let mut earlier = self.winners.iter().filter(|earlier| earlier.seat == winner.seat);
                    assert!(earlier.all(|earlier| earlier.token < winner.token), "{winner:?} after {:?}", self.winners);
                }
                self.winners.push(winner);
                self.processes[index].done_at = self.now_ms + self.rng.u64(0..30_000);
                self.processes[index].hold = Some(hold);
            }
        }
    }

    fn work(&mut self, index: usize, now: Time) {
        let process = &mut self.processes[index];
        let Some(hold) = &mut process.hold else { return };
        // Half of them try to renew the lock until they know that it has gone.
        let is_lost = match index % 2 {
            0 => hold.must_end_within(now).is_some(),
            _ => hold.is_gone(),
        };
        if !is_lost && process.done_at > self.now_ms {
            if hold.renew_at() <= now {
                let renewal = hold.renewal();
                self.send(index, renewal);
            }
            return;
        }
        let requests = [hold.release()].into_iter().chain(hold.clean_up());
        self.begin_again(index);
        // Some die without a release.
        if self.rng.u8(0..4) > 0 {
            for request in requests {
                self.send(index, request);
            }
            self.processes[index].pending = None;
        }
    }

    fn receive(&mut self, index: usize, sent: Time, now: Time, end: End) {
        let process = &mut self.processes[index];
        match &mut process.hold {
            Some(hold) => hold.on_renewal(sent, now, end),
            None => {
                if process.claim.receive(sent, now, end).is_err() {
                    self.begin_again(index);
                }
            }
        }
    }

    /// The process ends, and another one takes its place.
    fn begin_again(&mut self, index: usize) {
        let process = &mut self.processes[index];
        process.hold = None;
        (process.claim, process.holders) = claim(&mut self.rng, self.limits);
    }
}

#[test]
fn a_lock_has_one_holder_whatever_clocks_and_messages_do() {
    let mut holders = 0;
    for seed in 0..30 {
        println!("seed {seed}");
        let mut world = World::new(seed, &[1]);
        world.run(300);
        assert!(world.winners.len() >= 5, "seed {seed}: the lock is free again and again");
        holders += world.winners.len();
    }
    assert!(holders > 420, "{holders}");
}

#[test]
fn holders_stay_within_their_limit_under_faults() {
    let mut overlap_max = 0;
    for seed in 0..16 {
        println!("seed {seed}");
        let mut world = World::new(seed, if seed % 4 == 0 { &[3] } else { &[1, 2, 3, 3] });
        world.run(300);
        assert!(world.winners.len() >= 5, "seed {seed}: the lock is free again and again");
        overlap_max = overlap_max.max(world.overlap_max);
    }
    assert_eq!(overlap_max, 3);
}

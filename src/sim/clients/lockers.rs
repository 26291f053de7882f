//! Clients that take turns at one lock, with the library's state machines of locks.
//!
//! While a client counts the lock as held, no other may do so (`one-lock-holder`), and each holder has a higher token than
//! all before. Those who wait in the queue get the lock in the order in which they joined it (`lock-in-order`). Some ignore
//! the queue, as released clients do, and some give up. The processes of the clients stand still now and then, as on a busy machine.
//!
//! In some worlds, the lock has seats. Then all who count it as held must have asked for the same number of holders, and
//! be no more than that (`holders-within-limit`). Each seat is a key, which is checked like a plain lock. The claims differ
//! in their TTLs, and some ask for another number, or for a plain lock.

use super::client::{Mix, SimClient};
use super::library::{Library, Program};
use crate::cluster::Cluster;
use crate::network::Host;
use crate::options::Options;
use crate::prng::{Prng, Stream};
use crate::queue::Event;
use crate::report::Violation;
use bytes::Bytes;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use synod_client::End;
use synod_client::lock::claim::{Claim, Step};
use synod_client::lock::hold::Hold;
use synod_client::lock::key_of;
use synod_client::machine::Input as ClientInput;
use synod_paxos::time::Time;
use synod_proto::wire::RequestOp;

/// One world in this number has lockers.
const WORLDS_WITH_LOCKERS: u8 = 4;
/// Their number in such a world. Each further seat adds one.
const LOCKERS: usize = 3;
/// Of the worlds with lockers, one in this number has a lock with seats.
const WORLDS_WITH_SEATS: u8 = 2;
/// The most seats of a lock.
const SEATS_MAX: u32 = 3;
/// Where the lock has seats, one claim in this number draws its own number of holders.
const DISAGREES: u8 = 5;
/// The names of their random streams begin here.
const FIRST_NAME: usize = 1 << 17;
/// Longest time for which a client keeps the lock, microseconds.
const WORK_US: u64 = 6_000_000;
/// Longest pause before a client wants the lock again, microseconds.
const PAUSE_US: u64 = 1_000_000;
/// Longest time for which an answer waits in a client that does not run, microseconds.
const SLEEP_US: u64 = 2_000_000;
/// One answer in this number waits.
const SLEEPS: u8 = 4;
/// One claim in this number ignores the queue.
const UNQUEUED: u8 = 4;
/// A waiter gives up at one look in this number.
const GIVES_UP: u8 = 32;
/// One holder in this number keeps the lock for a moment after its work.
const KEEPS: u8 = 8;
/// Longest time between two looks of a client at its clock, or at a lock that another has.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Time limit of one request.
const REQUEST_TIME: Duration = Duration::from_secs(3);
/// Bits of a token that hold the lane: the only one.
const LANE_BITS: u32 = 8;

/// All lockers of a run.
#[derive(Debug, Default)]
pub(crate) struct Lockers {
    /// By the index of the client.
    lockers: BTreeMap<usize, Locker>,
    /// What each client counts as held.
    holders: BTreeMap<usize, Holder>,
    /// For the key of the lock, and of each seat.
    highest_tokens: BTreeMap<Bytes, u64>,
    /// For the token of each holder that came from the queue: the revision at which it had joined.
    tickets: BTreeMap<u64, u64>,
    requests: u64,
}

#[derive(Debug)]
struct Locker {
    claim: Option<Claim>,
    /// The number of holders that the claim has asked for.
    limit: u32,
    hold: Option<Hold>,
    /// The request that is due after the release of a seat.
    clean_up: Option<RequestOp>,
    /// The request that has no answer yet, and when it was sent.
    pending: Option<(Request, Time)>,
    /// An answer that has arrived, and when the client will see it.
    unseen: Option<(End, Time)>,
    /// Whether it renews the present lock. Otherwise it works until the last moment.
    renews: bool,
    /// When its work under the lock ends.
    done_at: Time,
    /// The work was told to end before the lock does.
    is_ending: bool,
    rng: Rng,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Request {
    Claim,
    Renewal,
    Release,
    CleanUp,
    Leave,
}

#[derive(Clone, Debug)]
struct Holder {
    /// The key of the lock, or of the seat.
    key: Bytes,
    token: u64,
    /// The number of holders that it has asked for.
    limit: u32,
    until: Time,
}

/// The number of holders that most claims of a seed ask for.
fn usual_limit(prng: Prng) -> u32 {
    let mut rng = prng.stream(Stream::Shape, 1, 4);
    if rng.u8(0..WORLDS_WITH_SEATS) == 0 { rng.u32(2..=SEATS_MAX) } else { 1 }
}

/// The lockers of a seed. The other clients come before them.
pub(crate) fn clients(options: &Options, prng: Prng) -> Vec<SimClient> {
    let has_some = prng.stream(Stream::Shape, 0, 4).u8(0..WORLDS_WITH_LOCKERS) == 0;
    let drawn = if has_some { LOCKERS + usual_limit(prng) as usize - 1 } else { 0 };
    let count = options.lockers.unwrap_or(drawn);
    let mix = Mix::draw(1, &mut prng.stream(Stream::Shape, 0, 5)); // it is never used
    let names = FIRST_NAME..FIRST_NAME + count;
    let client = |name| {
        let mut client = SimClient::new(name, 1, options.size(), mix.clone(), prng);
        client.is_brief = false;
        client.last_done[0] = u32::MAX; // the end of a run does not wait for it
        client
    };
    names.map(client).collect()
}

impl Program for Lockers {
    fn on_due(
        &mut self,
        library: &mut Library,
        cluster: &mut Cluster,
        client: usize,
        _: usize,
    ) -> Result<(), Violation> {
        self.step_lock(library, cluster, client)
    }

    /// The request of a locker has ended. Its process may not run at that moment.
    fn on_finished(
        &mut self,
        library: &mut Library,
        cluster: &mut Cluster,
        client: usize,
        token: u64,
        end: &End,
    ) -> Result<(), Violation> {
        library.finish(cluster, client, token, end)?;
        let Some(locker) = self.lockers.get_mut(&client) else {
            return Ok(());
        };
        if locker.rng.u8(0..SLEEPS) > 0 {
            return self.see_lock_answer(cluster, client, end.clone());
        }

        let at = cluster.now + Duration::from_micros(locker.rng.u64(0..SLEEP_US));
        locker.unseen = Some((end.clone(), at));
        cluster.log_at(Host::Client(client), || format!("stands still until {at}"));
        lock_later(cluster, client, at);
        Ok(())
    }

    /// Nobody works under its lock any more.
    fn on_replaced(&mut self, _: &mut Cluster, client: usize) {
        if let Some(locker) = self.lockers.get_mut(&client) {
            locker.claim = None;
            locker.hold = None;
            locker.clean_up = None;
            locker.pending = None;
            locker.unseen = None;
            self.holders.remove(&client);
        }
    }
}

impl Lockers {
    pub(crate) fn contains(&self, client: usize) -> bool {
        self.lockers.contains_key(&client)
    }

    /// These clients want a lock.
    pub(crate) fn begin(&mut self, cluster: &Cluster, clients: Range<usize>) {
        for (client, name) in clients.zip(FIRST_NAME as u64..) {
            let locker = Locker {
                claim: None,
                limit: 1,
                hold: None,
                clean_up: None,
                pending: None,
                unseen: None,
                renews: true,
                done_at: Time::ZERO,
                is_ending: false,
                rng: cluster.prng.stream(Stream::Client, name, u64::MAX - 1),
            };
            self.lockers.insert(client, locker);
        }
    }

    /// Does what is due at a client: it wants the lock, keeps it, or releases it.
    fn step_lock(&mut self, library: &mut Library, cluster: &mut Cluster, client: usize) -> Result<(), Violation> {
        let now = cluster.now;
        let Some(locker) = self.lockers.get_mut(&client) else {
            return Ok(());
        };
        if let Some((end, _)) = locker.unseen.take_if(|(_, at)| *at <= now) {
            return self.see_lock_answer(cluster, client, end);
        }
        if locker.pending.is_some() {
            return Ok(());
        }
        if let Some(op) = locker.clean_up.take() {
            return self.request_lock(library, cluster, client, Request::CleanUp, op);
        }
        let Some(hold) = &mut locker.hold else {
            return self.step_claim(library, cluster, client);
        };

        // The lock is about to be lost, so the work must end in the time that is left. A client that does not renew
        // uses all of it.
        if let Some(left) = hold.must_end_within(now)
            && !locker.is_ending
        {
            let needed = locker.rng.u64(0..=left.as_micros() as u64);
            let left = if locker.renews { Duration::from_micros(needed) } else { left };
            locker.done_at = locker.done_at.min(now + left);
            locker.is_ending = true;
        }

        if now >= locker.done_at {
            let op = match locker.rng.u8(0..KEEPS) {
                0 if locker.limit == 1 => hold.keep_for(Duration::from_micros(locker.rng.u64(1..PAUSE_US))),
                _ => hold.release(),
            };
            locker.clean_up = hold.clean_up();
            locker.hold = None;
            locker.claim = None;
            self.holders.remove(&client);
            return self.request_lock(library, cluster, client, Request::Release, op);
        }

        if locker.renews && !locker.is_ending && now >= hold.renew_at() {
            let op = hold.renewal();
            return self.request_lock(library, cluster, client, Request::Renewal, op);
        }

        let next = if locker.renews && !locker.is_ending {
            hold.renew_at()
        } else {
            locker.done_at
        };
        let next = next.min(locker.done_at).min(now + LOOK_EVERY);
        lock_later(cluster, client, next);
        Ok(())
    }

    /// Does what is due at a client that wants the lock.
    fn step_claim(&mut self, library: &mut Library, cluster: &mut Cluster, client: usize) -> Result<(), Violation> {
        let now = cluster.now;
        let rules = cluster.options.rules;
        let Some(Locker { claim: slot, limit, rng, .. }) = self.lockers.get_mut(&client) else {
            return Ok(());
        };

        let claim = slot.get_or_insert_with(|| {
            *limit = usual_limit(cluster.prng);
            if *limit > 1 && rng.u8(0..DISAGREES) == 0 {
                *limit = rng.u32(1..=SEATS_MAX);
            }

            let ttl = Duration::from_millis(rng.u64(4_000..7_000));
            let claim = Claim::with_holders(key_of("job"), *limit, "", rng.u64(..), ttl).under(rules);
            if rng.u8(0..UNQUEUED) == 0 { claim } else { claim.queued() }
        });

        match claim.next(now) {
            Step::Run(op) => self.request_lock(library, cluster, client, Request::Claim, op),
            Step::Wait { after, until } => {
                if let Some(op) = claim.leave()
                    && rng.u8(0..GIVES_UP) == 0
                {
                    *slot = None;
                    return self.request_lock(library, cluster, client, Request::Leave, op);
                }
                if after.is_some() {
                    claim.on_watch_ended(now); // these clients do not watch the key, but look again soon
                }
                lock_later(cluster, client, until.min(now + LOOK_EVERY));
                Ok(())
            }
            Step::Done(hold) => {
                if let Some(ticket) = claim.ticket() {
                    self.check_turn(cluster, client, hold.token(), ticket)?;
                }
                self.begin_hold(library, cluster, client, hold)
            }
        }
    }

    /// Checks `lock-in-order`. Clients may learn of their locks in another order than they got them, so tokens give the
    /// order.
    fn check_turn(&mut self, cluster: &Cluster, client: usize, token: u64, ticket: u64) -> Result<(), Violation> {
        cluster.shared.counts.borrow_mut().mark("locks held in turn");
        let tickets = &mut self.tickets;
        tickets.insert(token, ticket);
        let Some((other_token, other_ticket)) = tickets.iter().find(|(t, joined)| token.cmp(t) != ticket.cmp(joined))
        else {
            return Ok(());
        };

        let checked = Err(Violation {
            rule: "lock-in-order",
            text: format!(
                "client {client} joined the queue at revision {ticket} and got the lock at {token}; another joined at \
                 {other_ticket} and got it at {other_token}"
            ),
        });
        cluster.shared.checks.borrow().unless_ignored(checked)
    }

    fn request_lock(
        &mut self,
        library: &mut Library,
        cluster: &mut Cluster,
        client: usize,
        request: Request,
        op: RequestOp,
    ) -> Result<(), Violation> {
        self.requests += 1;
        let token = self.requests << LANE_BITS;
        if let Some(locker) = self.lockers.get_mut(&client) {
            locker.pending = Some((request, cluster.now));
        }
        cluster.log_at(Host::Client(client), || format!("lock: {request:?}"));
        cluster.clients[client].lanes[0] = Some(op.clone());
        library.record_begin(cluster, client, 0, &op)?;
        let deadline = cluster.now + REQUEST_TIME;
        library.input(cluster, client, ClientInput::Submit { token, op, deadline }, self)
    }

    /// A locker sees the answer to its pending request, and schedules its next step.
    fn see_lock_answer(&mut self, cluster: &mut Cluster, client: usize, end: End) -> Result<(), Violation> {
        let now = cluster.now;
        let Some(locker) = self.lockers.get_mut(&client) else {
            return Ok(());
        };

        let mut next = now;
        match (locker.pending.take(), &mut locker.claim, &mut locker.hold) {
            (Some((Request::Claim, sent)), Some(claim), _) => {
                if claim.receive(sent, now, end).is_err() {
                    locker.claim = None;
                    next = now + Duration::from_micros(locker.rng.u64(0..PAUSE_US));
                }
            }
            (Some((Request::Renewal, sent)), _, Some(hold)) => {
                hold.on_renewal(sent, now, end);
                let hold = hold.clone();
                let limit = locker.limit;
                self.check_holder(cluster, client, &hold, limit)?;
            }
            (Some((Request::Release, _)), ..) if locker.clean_up.is_some() => {}
            _ => next = now + Duration::from_micros(locker.rng.u64(0..PAUSE_US)),
        }
        lock_later(cluster, client, next);
        Ok(())
    }

    /// Begins the work of a client that has just got the lock, and checks who else holds it.
    fn begin_hold(
        &mut self,
        library: &mut Library,
        cluster: &mut Cluster,
        client: usize,
        hold: Hold,
    ) -> Result<(), Violation> {
        let Some(locker) = self.lockers.get_mut(&client) else {
            return Ok(());
        };

        locker.renews = locker.rng.bool();
        // A client that does not renew is given more work than any TTL allows, so that it works until the last moment.
        let work = if locker.renews { locker.rng.u64(0..WORK_US) } else { 2 * WORK_US };
        locker.done_at = cluster.now + Duration::from_micros(work);
        locker.hold = Some(hold.clone());
        locker.is_ending = false;

        cluster.shared.counts.borrow_mut().mark("locks held");
        let token = hold.token();
        let limit = locker.limit;
        cluster.log_at(Host::Client(client), || match limit {
            1 => format!("has the lock with token {token}"),
            _ => format!("has seat {} of {limit} with token {token}", hold.seat()),
        });

        self.check_holder(cluster, client, &hold, limit)?;
        self.step_lock(library, cluster, client)
    }

    /// Notes for how long a client counts the lock as held, and compares that with the other holders. `limit`: the number of
    /// holders that it has asked for.
    fn check_holder(&mut self, cluster: &Cluster, client: usize, hold: &Hold, limit: u32) -> Result<(), Violation> {
        let now = cluster.now;
        if hold.time_left(now).is_zero() {
            self.holders.remove(&client);
            return Ok(());
        }

        let token = hold.token();
        let until = hold.until();
        let holder = Holder { key: hold.key().clone(), token, limit, until };
        let is_new = self.holders.insert(client, holder.clone()).is_none();

        let mut others = self.holders.clone();
        others.retain(|other, held| *other != client && held.until > now);

        if limit > 1 && others.len() + 1 == limit as usize {
            cluster.shared.counts.borrow_mut().mark("all seats held");
        }
        let checks = cluster.shared.checks.borrow();
        checks.unless_ignored(check_limit(client, &holder, &others))?;
        checks.unless_ignored(check_exclusion(client, &holder, &others))?;
        if is_new {
            checks.unless_ignored(self.check_token(client, &holder))?;
        }
        Ok(())
    }

    /// Checks `one-lock-holder`: a new holder must have a higher token than all before it that had the same key.
    fn check_token(&mut self, client: usize, holder: &Holder) -> Result<(), Violation> {
        let token = holder.token;
        let highest = self.highest_tokens.entry(holder.key.clone()).or_default();
        if token <= *highest {
            let text = format!("client {client} has the lock with token {token}, after a holder with token {highest}");
            return Err(Violation { rule: "one-lock-holder", text });
        }

        *highest = token;
        Ok(())
    }
}

/// Checks `holders-within-limit`, if any of the holders has a seat.
fn check_limit(client: usize, holder: &Holder, others: &BTreeMap<usize, Holder>) -> Result<(), Violation> {
    let limit = holder.limit;
    let text = if let Some((other, held)) = others.iter().find(|(_, held)| held.limit != limit) {
        format!(
            "client {client} has the lock as one of {limit}, and client {other} counts it as its own until {}, as one of {}",
            held.until, held.limit
        )
    } else if limit > 1 && others.len() >= limit as usize {
        format!("client {client} has one of {limit} seats, and so have the clients {:?}", others.keys())
    } else {
        return Ok(());
    };
    Err(Violation { rule: "holders-within-limit", text })
}

/// Checks `one-lock-holder`: no other client may count the same lock or seat as held.
fn check_exclusion(client: usize, holder: &Holder, others: &BTreeMap<usize, Holder>) -> Result<(), Violation> {
    let Some((other, held)) = others.iter().find(|(_, held)| held.key == holder.key) else {
        return Ok(());
    };
    let text = format!(
        "client {client} has the lock with token {}, and client {other} counts it as its own until {}, with token {}",
        holder.token, held.until, held.token
    );
    Err(Violation { rule: "one-lock-holder", text })
}

fn lock_later(cluster: &mut Cluster, client: usize, at: Time) {
    let generation = cluster.clients[client].generation;
    let lane = 0;
    let event = Event::Submit { client, generation, lane };
    cluster.queue.push(at.max(cluster.now), event);
}

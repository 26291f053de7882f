//! Getting a lock: creates its key if that is absent. Else waits until the key is removed, and tries again.
//!
//! A queued claim first joins the lock's queue, and waits until it is first. It watches only the waiter directly
//! ahead, so a handover costs the same few requests however many wait.
//!
//! A request to create the key may end as unknown, and take effect later. So each one has a value of its own: whoever
//! finds one of its own values in the key has the lock, and knows by which request.
//!
//! A claim to a lock with several holders works in the same way, but creates the key of a free seat (`seats`).

#[cfg(test)]
mod tests;

use super::expiring::Expiring;
use super::hold::{Hold, held};
use super::is_kept;
use super::queue::{self, Search, Shortlist};
use super::seats::{self, Found, Seats, Standing};
use crate::lease::{self, write};
use crate::outcome::{Cause, End, Failure};
use crate::results::Error;
use crate::tasks::page_of;
use bytes::Bytes;
use std::time::Duration;
use synod_paxos::rules::Rules;
use synod_paxos::time::Time;
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_proto::kv::{
    Action, ActionAnswer, Answer, Condition, Done, Entry, KeyChange, Range, Txn, TxnAnswer, Versioned,
};
use synod_proto::wire::{Code, RequestOp, Served};

/// Pause after a failure, when the cluster has answered before.
const PAUSE: Duration = Duration::from_millis(500);
/// A key that should have expired is looked at after this time, in case that the watch is cut off from the cluster.
const EXPIRY_GRACE: Duration = Duration::from_secs(1);
/// How often a waiter looks at a key that never expires, which is no lock. Also the longest time between two renewals of a
/// waiter.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// Maximum TTL of a place in the queue, which is three renewals. A dead waiter blocks a free lock for this long.
const PLACE_TTL_MAX: Duration = Duration::from_secs(30);

/// A lock that one process wants to have.
#[derive(Clone, Debug)]
pub struct Claim {
    lock: Expiring,
    /// `None`: the lock admits one holder.
    seats: Option<Box<Seats>>,
    /// This claim's key in the queue. `None`: it competes without the queue.
    place: Option<Expiring>,
    /// This claim's key in the queue, as the cluster last showed it. `None`: it was absent.
    ticket: Option<Versioned>,
    /// When that key is to be renewed.
    renew_at: Time,
    shortlist: Option<Shortlist>,
    id: u64,
    /// The beginning of the values of both keys.
    owner: String,
    /// Requests so far.
    attempts: u32,
    /// Whether the cluster has answered.
    is_answered: bool,
    /// How the last request has failed. `None`: it was answered.
    failure: Option<End>,
    is_kept: bool,
    rules: Rules,
    state: State,
    /// The request of the state is not due yet.
    wait: Option<Wait>,
}

#[derive(Clone, Debug)]
enum State {
    /// The key in the queue is to be created.
    Joining,
    /// The queue is to be read.
    Searching(Search),
    /// The waiter whose key was created at this revision is directly ahead. The request renews the own place.
    Following {
        key: Bytes,
        created: u64,
    },
    /// The lock's key is to be created.
    Creating,
    /// The key has a value of this claim, from a request whose outcome was unknown. A renewal says whether it is still
    /// there, and for how long.
    Confirming(Hold),
    Held(Hold),
}

/// Nothing is to be done before `until`, or before the watched key is removed after the revision `after`.
#[derive(Clone, Copy, Debug)]
struct Wait {
    after: Option<u64>,
    until: Time,
}

/// What the caller of a [`Claim`] does next.
#[derive(Clone, Debug)]
pub enum Step {
    /// Runs this operation and passes its outcome to [`Claim::receive`].
    Run(RequestOp),
    /// Waits until this time at most, and passes each change of the key [`Claim::watched`] after the revision `after` to
    /// [`Claim::on_change`]. `None`: only waits.
    Wait {
        /// The revision.
        after: Option<u64>,
        /// The time.
        until: Time,
    },
    /// The lock is held.
    Done(Hold),
}

impl Claim {
    /// A claim to the lock with this key, which ignores the queue. `holder` describes the process for people, and `id` is
    /// random. Each claim needs a new id, or a late [`Claim::leave`] of an earlier one could free its lock.
    pub fn new(key: Bytes, holder: &str, id: u64, ttl: Duration) -> Claim {
        let separator = if holder.is_empty() { "" } else { "," };
        // The lease's id begins with the key. Rights are granted for prefixes, so a right to the key covers the lease.
        let lease = Some(lease::id([&key[..], b"/"].concat(), id)).filter(|lease| lease.len() <= KEY_BYTES_MAX);
        Claim {
            lock: Expiring { key, lease, is_borrowed: false, ttl },
            seats: None,
            place: None,
            ticket: None,
            renew_at: Time::ZERO,
            shortlist: None,
            id,
            owner: format!("{holder}{separator}id={id:016x}-"),
            attempts: 0,
            is_answered: false,
            failure: None,
            is_kept: false,
            rules: Rules::KEPT,
            state: State::Creating,
            wait: None,
        }
    }

    /// As [`Claim::new`], for a lock that admits this many holders. Its caller watches [`Claim::watched_range`], and sends
    /// [`Hold::clean_up`] at the end.
    #[doc(hidden)]
    pub fn with_holders(key: Bytes, holders: u32, holder: &str, id: u64, ttl: Duration) -> Claim {
        if holders == 1 {
            return Claim::new(key, holder, id, ttl);
        }
        let seats = Some(Box::new(Seats::new(key.clone(), holders, ttl)));
        Claim { seats, ..Claim::new(key, &seats::describe(holder, ttl), id, ttl) }
    }

    /// The same claim, which waits for its turn in the lock's queue if its user may write there. A caller that gives up
    /// sends [`Claim::leave`].
    #[must_use]
    pub fn queued(mut self) -> Claim {
        self.place = queue::place(&self.lock.key, self.id, self.lock.ttl.min(PLACE_TTL_MAX));
        self.begin();
        self
    }

    /// The same claim, after [`Claim::queued`], with both keys attached to an existing lease that has the claim's TTL. The
    /// claim renews that lease while it waits, and never grants or revokes it.
    #[must_use]
    pub fn with_lease(mut self, lease: &Bytes) -> Claim {
        for key in self.place.iter_mut().chain([&mut self.lock]) {
            key.lease = Some(lease.clone());
            key.is_borrowed = true;
        }
        self
    }

    /// The same claim, whose keys have TTLs like those with the longest names. For lessons and tests.
    #[doc(hidden)]
    #[must_use]
    pub fn without_lease(mut self) -> Claim {
        for key in self.place.iter_mut().chain([&mut self.lock]) {
            key.lease = None;
        }
        self
    }

    /// The same claim, which looks for the waiter ahead among these first.
    #[doc(hidden)]
    #[must_use]
    pub fn with_shortlist(self, shortlist: Option<Shortlist>) -> Claim {
        Claim { shortlist, ..self }
    }

    /// Whether this value of the lock's key is from a claim with the same id. An HTTP client may name another holder when it repeats its request.
    pub fn is_own(&self, value: &[u8]) -> bool {
        is_from(self.id, value)
    }

    /// The same for a lesson or test that breaks a rule.
    #[must_use]
    pub fn under(self, rules: Rules) -> Claim {
        Claim { rules, ..self }
    }

    /// The key of the lock.
    pub fn key(&self) -> &Bytes {
        &self.lock.key
    }

    /// The key to watch during a [`Step::Wait`]: that of the waiter ahead, or of the lock.
    pub fn watched(&self) -> &Bytes {
        match &self.state {
            State::Following { key, .. } => key,
            _ => self.key(),
        }
    }

    /// As [`Claim::watched`], but with the seats if the claim waits for one.
    #[doc(hidden)]
    pub fn watched_range(&self) -> Range {
        match &self.seats {
            Some(seats) if !matches!(self.state, State::Following { .. }) => seats.range(),
            _ => Range::of_key(self.watched().clone()),
        }
    }

    /// The revision at which this claim joined the queue. Queued claims get the lock in this order.
    pub fn ticket(&self) -> Option<u64> {
        self.ticket.as_ref().map(|ticket| ticket.created)
    }

    /// Whether the claim has found the lock kept after its holder's work was done: [`Hold::keep_for`].
    pub fn is_kept(&self) -> bool {
        self.is_kept
    }

    /// The result of a wait that ends now, without the lock. After a failed request, nothing shows that another holds the
    /// lock, so the wait ends with that failure.
    pub(crate) fn give_up(&self) -> Result<Option<Hold>, Error> {
        match self.failure.clone() {
            Some(End::NotDone(failure)) => Err(Error::NotDone(failure)),
            Some(End::Unknown(failure)) => Err(Error::Unknown(failure)),
            Some(End::Done(_)) | None => Ok(None),
        }
    }

    /// Whether a request may have created the lock's key, although the lock is not known to be held.
    fn may_have_lock(&self) -> bool {
        matches!((&self.state, &self.failure), (State::Confirming(_), _) | (State::Creating, Some(End::Unknown(_))))
    }

    /// Whether [`Claim::leave`] may have something to remove, after the wait has ended with `hold`.
    pub(crate) fn must_leave(&self, hold: &Result<Option<Hold>, Error>) -> bool {
        match hold {
            Ok(hold) => hold.is_none(),
            // A claim whose first request was not done has never joined.
            Err(Error::NotDone(_)) => self.is_answered,
            Err(Error::Io(_) | Error::Unknown(_)) => true,
        }
    }

    /// The request that gives up the place in the queue, so that those behind need not wait until it expires. The claim
    /// must not be used afterwards. `None`: there is nothing to give up.
    ///
    /// If the claim may have created the lock or a seat, the request also revokes its own lease, which frees that key.
    /// A key without such a lease stays until it expires, and so does the key that all holders of seats share.
    pub fn leave(&self) -> Option<RequestOp> {
        if matches!(self.state, State::Held(_)) {
            return None;
        }

        let mut actions = Vec::from_iter(self.place.iter().flat_map(Expiring::remove));
        if self.may_have_lock() {
            // No other claim has this lease, so revoking it cannot free another's lock.
            actions.extend(self.lock.revoke());
        }
        (!actions.is_empty()).then(|| write(Txn::default().then(actions)))
    }

    /// Returns what the caller must do now. The step stays the same until an input, or until a wait has ended.
    pub fn next(&mut self, now: Time) -> Step {
        self.wait.take_if(|wait| wait.until <= now);
        if let Some(Wait { after, until }) = self.wait {
            return Step::Wait { after, until };
        }

        Step::Run(match (&self.state, &self.place) {
            (State::Held(hold), _) => return Step::Done(hold.clone()),
            (State::Confirming(hold), _) => hold.renewal(),
            (State::Searching(search), _) => RequestOp::Query(search.query.clone()),
            (State::Joining, Some(place)) => {
                let join = place.create(self.value()).into_iter().chain([place.get()]).chain(self.get_lock());
                let txn = Txn::when([Condition::absent(place.key.clone())]).then(join);
                write(txn.otherwise(self.look()))
            }
            (State::Following { key, .. }, _) => {
                write(Txn::default().then([Action::get(key.clone())].into_iter().chain(self.look())))
            }
            (State::Creating | State::Joining, _) => write(self.creation()),
        })
    }

    fn value(&self) -> Bytes {
        format!("{}{}", self.owner, self.attempts).into()
    }

    /// Renews the place in the queue, and reads it and then the lock.
    fn look(&self) -> impl Iterator<Item = Action> {
        let place = self.place.iter().flat_map(|place| [place.renew(), place.get()]);
        place.chain(self.get_lock())
    }

    /// Reads the lock's seats, if it has any, and then its key.
    fn get_lock(&self) -> impl Iterator<Item = Action> {
        self.seats.iter().flat_map(|seats| seats.get()).chain([self.lock.get()])
    }

    /// The key that this claim creates: that of the lock, or of a seat.
    fn target(&self) -> Expiring {
        match &self.seats {
            Some(seats) => Expiring { key: seats.key(), ..self.lock.clone() },
            None => self.lock.clone(),
        }
    }

    /// `lock-in-order`: A queued claim creates the key only while it has the place that it found to be the first.
    ///
    /// It leaves the queue at once. If the holder stayed there, deleting the key of a dead holder would not free the lock.
    fn creation(&self) -> Txn {
        let place = self.place.as_ref().zip(self.ticket.as_ref());
        let has_place = place.map(|(place, ticket)| Condition::value(place.key.clone(), ticket.value.clone()));
        let leave = self.place.iter().flat_map(Expiring::remove);
        let is_free = match &self.seats {
            Some(seats) => seats.vacancy(),
            None => vec![Condition::absent(self.key().clone())],
        };
        let write_gate = self.seats.iter().flat_map(|seats| seats.write_gate());
        Txn::when(is_free.into_iter().chain(has_place))
            .then(leave.chain(write_gate).chain(self.target().create(self.value())))
            .otherwise(self.look())
    }

    /// Handles the outcome of the last [`Step::Run`], which was sent at `sent` and ended at `now`.
    ///
    /// # Errors
    /// The claim cannot go on: the cluster has never answered, or refuses for good. After an unknown outcome the key may
    /// still be created, and expires then.
    pub fn receive(&mut self, sent: Time, now: Time, end: End) -> Result<(), End> {
        self.failure = match &end {
            End::Done(_) => None,
            // A refusal does not undo an earlier request that may have created the key.
            End::NotDone(failure) if self.may_have_lock() => Some(End::Unknown(failure.clone())),
            failed => Some(failed.clone()),
        };

        let received = match end {
            End::Done(_) => {
                self.is_answered = true;
                self.on_answer(sent, now, end).map_err(End::Unknown)
            }
            // The user may not write the queue, so the claim competes without it.
            End::NotDone(failure) if failure.cause == Cause::Code(Code::Forbidden) && self.place.is_some() => {
                self.place = None;
                self.begin();
                Ok(())
            }
            end if self.is_answered && (end.is_retryable() || end.is_maybe_done()) => {
                self.wait = Some(Wait { after: None, until: now + PAUSE });
                Ok(())
            }
            end => Err(end),
        };

        self.attempts += 1;
        received
    }

    fn begin(&mut self) {
        self.ticket = None;
        self.state = match self.place {
            Some(_) => State::Joining,
            None => State::Creating,
        };
    }

    /// Advances the claim by the answer to its last request, which was sent at `sent` and answered at `now`.
    fn on_answer(&mut self, sent: Time, now: Time, end: End) -> Result<(), Failure> {
        let was_held = held(&end) == Some(true);
        let End::Done(served) = end else { return Ok(()) };
        match &mut self.state {
            State::Searching(search) => {
                let (revision, page) = page_of(served)?;
                if search.receive(revision, page) {
                    let ahead = search.ahead.take();
                    self.follow(ahead, now);
                }
            }
            // The renewal has found the key with this claim's value, so the lock is held. Otherwise the claim starts
            // again.
            State::Confirming(hold) if was_held => {
                let value = hold.value().clone();
                let token = hold.token();
                self.state = State::Held(self.hold(value, token, sent, now));
            }
            State::Confirming(_) => self.begin(),
            _ => self.on_transaction(sent, now, served)?,
        }
        Ok(())
    }

    /// Handles the answer to a transaction that creates the lock's key, joins the queue, or looks at the waiter ahead.
    fn on_transaction(&mut self, sent: Time, now: Time, served: Served) -> Result<(), Failure> {
        let Served::Done(Done { revision, answer: Answer::Txn(answer), .. }) = served else {
            return Err(Failure::new(Cause::Protocol, "unexpected reply to a transaction"));
        };
        if let Some((_, error)) = answer.rollback() {
            return Err(Failure::new(Cause::Rejected(error), "no key of the lock was written"));
        }

        let TxnAnswer { held, mut answers } = answer;
        if held && matches!(self.state, State::Creating) {
            if let Some(ActionAnswer::Failed(error)) = answers.last() {
                return Err(Failure::new(Cause::Rejected(*error), "the lock's key was not written"));
            }
            self.state = State::Held(self.hold(self.value(), revision, sent, now));
            return Ok(());
        }

        // The answers end with the claim's place in the queue, if it has one, and then the lock.
        let lock_ttl_ms = match self.read_lock(&mut answers)? {
            Standing::Own(own) => {
                self.state = State::Confirming(self.hold(own.value, own.created, sent, now));
                return Ok(());
            }
            Standing::Taken { ttl_ms } => Some(ttl_ms),
            Standing::Free => None,
        };

        if let Some(place) = &self.place {
            self.renew_at = sent + (place.ttl / 3).min(LOOK_EVERY);
            let ticket = found(answers.pop())?.map(|(ticket, _)| ticket);
            let previous_ticket = std::mem::replace(&mut self.ticket, ticket).map(|ticket| ticket.created);
            if self.ticket.is_none() && matches!(self.state, State::Joining) {
                return Err(Failure::new(Cause::Protocol, "the key in the queue was not written"));
            }
            // The place is new or gone, so the claim no longer knows who is ahead of it.
            if self.ticket() != previous_ticket {
                self.search();
                return Ok(());
            }
        }

        // Wait for the removal of the waiter ahead, or else of the lock's key. If that key is gone already, find out
        // again whose turn it is. A key that was created at another revision is not the same waiter.
        let watched_ttl_ms = match &self.state {
            State::Following { created, .. } => {
                let ahead = found(answers.into_iter().next())?.filter(|(ahead, _)| ahead.created == *created);
                ahead.map(|(_, ttl_ms)| ttl_ms)
            }
            _ => lock_ttl_ms,
        };
        match watched_ttl_ms {
            Some(ttl_ms) => self.wait_for_removal(revision, ttl_ms, now),
            None => self.search(),
        }
        Ok(())
    }

    /// Takes the answers to [`Claim::get_lock`] from the end of `answers`.
    fn read_lock(&mut self, answers: &mut Vec<ActionAnswer>) -> Result<Standing, Failure> {
        let lock = found(answers.pop())?;
        if let Some(seats) = &mut self.seats {
            let mut taken = (0..seats.count()).map(|_| found(answers.pop())).collect::<Result<Vec<_>, _>>()?;
            taken.reverse();
            return Ok(seats.on_read(lock, &taken, |value| is_from(self.id, value)));
        }

        let Some((lock, ttl_ms)) = lock else {
            return Ok(Standing::Free);
        };
        self.is_kept |= is_kept(&lock.value);
        Ok(if self.is_own(&lock.value) {
            Standing::Own(lock)
        } else {
            Standing::Taken { ttl_ms }
        })
    }

    /// Looks for the waiter ahead, or joins the queue again if the own place has expired.
    fn search(&mut self) {
        match self.place.as_ref().zip(self.ticket()) {
            Some((place, ticket)) => {
                self.state = State::Searching(Search::new(&place.key, ticket, self.shortlist.as_ref()));
            }
            None => self.begin(),
        }
    }

    /// Waits for the waiter ahead, which was read at this revision. Without one, it is this claim's turn.
    fn follow(&mut self, ahead: Option<(Entry, u64)>, now: Time) {
        self.state = State::Creating;
        if let Some((Entry { key, value, ttl_ms }, revision)) = ahead {
            let created = value.created;
            self.state = State::Following { key, created };
            self.wait_for_removal(revision, ttl_ms, now);
        }
    }

    fn wait_for_removal(&mut self, after: u64, ttl_ms: Option<u64>, now: Time) {
        let look_at = now + ttl_ms.map_or(LOOK_EVERY, |ttl_ms| Duration::from_millis(ttl_ms) + EXPIRY_GRACE);
        let until = self.place.as_ref().map_or(look_at, |_| look_at.min(self.renew_at));
        let after = Some(after);
        self.wait = Some(Wait { after, until });
    }

    fn hold(&self, value: Bytes, token: u64, sent: Time, now: Time) -> Hold {
        Hold::new(self.target(), self.seats.clone(), value, token, sent, now, self.rules)
    }

    /// Handles a change of the key [`Claim::watched`].
    pub fn on_change(&mut self, change: &KeyChange) {
        let after = self.wait.and_then(|wait| wait.after);
        if !self.watched_range().contains(&change.key) || after.is_none_or(|after| change.revision <= after) {
            return;
        }

        match (&change.value, &self.state) {
            (Some(value), State::Creating) => self.is_kept |= is_kept(value),
            (Some(_), _) => {}
            (None, State::Following { .. }) => {
                self.wait = None;
                self.search();
            }
            (None, _) => self.wait = None,
        }
    }

    /// Ends a wait early: the next step looks at the watched key.
    pub fn retry(&mut self) {
        self.wait = None;
    }

    /// The watch of the key has ended, perhaps with changes that it did not report. The claim looks at the key after a
    /// pause.
    pub fn on_watch_ended(&mut self, now: Time) {
        if let Some(wait) = &mut self.wait {
            wait.after = None;
            wait.until = wait.until.min(now + PAUSE);
        }
    }
}

/// Whether a claim with this id has written the value.
fn is_from(id: u64, value: &[u8]) -> bool {
    let attempts = value.iter().rev().take_while(|byte| byte.is_ascii_digit()).count();
    value[..value.len() - attempts].ends_with(format!("id={id:016x}-").as_bytes())
}

fn found(answer: Option<ActionAnswer>) -> Result<Option<Found>, Failure> {
    match answer {
        Some(ActionAnswer::Found { value, ttl_ms }) => Ok(Some((value, ttl_ms))),
        Some(ActionAnswer::Absent) => Ok(None),
        _ => Err(Failure::new(Cause::Protocol, "the reply lacks the current value")),
    }
}

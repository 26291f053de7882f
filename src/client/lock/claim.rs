//! Getting a lock: creates its key if that is absent. Else waits until the key is removed, and tries again.
//!
//! A request to create the key may end as unknown, and take effect later. So each one has a value of its own: whoever
//! finds one of its own values in the key has the lock, and knows by which request.

use super::hold::Hold;
use crate::outcome::{Cause, End, Failure};
use bytes::Bytes;
use std::time::Duration;
use synod_paxos::rules::Rules;
use synod_paxos::time::Time;
use synod_proto::kv::{Action, ActionAnswer, Answer, Condition, Done, KeyChange, Op, Txn, TxnAnswer};
use synod_proto::wire::{RequestOp, Served};

/// Pause after a failure, when the cluster has answered before.
const PAUSE: Duration = Duration::from_millis(500);
/// A key that should have expired is looked at after this time, in case that the watch is cut off from the cluster.
const EXPIRY_GRACE: Duration = Duration::from_secs(1);
/// The same for a key that never expires, which is no lock.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// A lock that one process wants to have.
#[derive(Clone, Debug)]
pub struct Claim {
    key: Bytes,
    /// The beginning of the key's values.
    owner: String,
    ttl: Duration,
    /// Requests to create the key so far.
    attempts: u32,
    /// Whether the cluster has answered.
    is_answered: bool,
    rules: Rules,
    state: State,
}

#[derive(Clone, Debug)]
enum State {
    /// The key is to be created.
    Creating,
    /// The key has a value of this claim, from a request whose outcome was unknown. A renewal says whether it is still
    /// there, and for how long.
    Confirming(Hold),
    /// Nothing is to be done before this time, or before the key is removed after the revision `after`.
    Waiting {
        after: Option<u64>,
        until: Time,
    },
    Held(Hold),
}

/// What the caller of a [`Claim`] does next.
#[derive(Clone, Debug)]
pub enum Step {
    /// Runs this operation and passes its outcome to [`Claim::receive`].
    Run(RequestOp),
    /// Waits until this time at most, and passes each change of the key after the revision `after` to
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
    /// A claim to the lock with this key. `holder` describes the process for people, and `id` is random.
    pub fn new(key: Bytes, holder: &str, id: u64, ttl: Duration) -> Claim {
        let separator = if holder.is_empty() { "" } else { "," };
        Claim {
            key,
            owner: format!("{holder}{separator}id={id:016x}-"),
            ttl,
            attempts: 0,
            is_answered: false,
            rules: Rules::KEPT,
            state: State::Creating,
        }
    }

    /// The same for a lesson or test that breaks a rule.
    #[must_use]
    pub fn under(self, rules: Rules) -> Claim {
        Claim { rules, ..self }
    }

    /// The key of the lock.
    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// What to do now. It stays the same until an input, or until the time of a [`Step::Wait`].
    pub fn next(&mut self, now: Time) -> Step {
        if matches!(self.state, State::Waiting { until, .. } if until <= now) {
            self.state = State::Creating;
        }
        match &self.state {
            State::Creating => Step::Run(self.creation()),
            State::Confirming(hold) => Step::Run(hold.renewal()),
            State::Waiting { after, until } => Step::Wait {
                after: *after,
                until: *until,
            },
            State::Held(hold) => Step::Done(hold.clone()),
        }
    }

    fn value(&self) -> Bytes {
        format!("{}{}", self.owner, self.attempts).into()
    }

    fn creation(&self) -> RequestOp {
        let txn = Txn::when([Condition::absent(self.key.clone())])
            .then([Action::put_with_ttl(self.key.clone(), self.value(), self.ttl)])
            .otherwise([Action::get(self.key.clone())]);
        RequestOp::Write(Op::Txn(Box::new(txn)))
    }

    /// Handles the outcome of the last [`Step::Run`], which was sent at `sent` and ended at `now`.
    ///
    /// # Errors
    /// The claim cannot go on: the cluster has never answered, or refuses for good. After an unknown outcome the key may
    /// still be created, and expires then.
    pub fn receive(&mut self, sent: Time, now: Time, end: End) -> Result<(), End> {
        if let End::Done(served) = end {
            self.is_answered = true;
            return self.on_answer(sent, now, served).map_err(End::Unknown);
        }
        if !self.is_answered || !(end.is_retryable() || end.is_maybe_done()) {
            return Err(end);
        }
        self.attempts += 1;
        self.state = State::Waiting {
            after: None,
            until: now + PAUSE,
        };
        Ok(())
    }

    fn on_answer(&mut self, sent: Time, now: Time, served: Served) -> Result<(), Failure> {
        let Served::Done(Done {
            revision,
            answer: Answer::Txn(TxnAnswer { held, answers }),
            ..
        }) = served
        else {
            return Err(Failure::new(
                Cause::Protocol,
                "another answer than that of a transaction",
            ));
        };
        self.state = match &self.state {
            State::Confirming(hold) if held => State::Held(self.hold(hold.value().clone(), hold.token(), (sent, now))),
            State::Confirming(_) => State::Creating,
            _ if held => State::Held(self.hold(self.value(), revision, (sent, now))),
            _ => match answers.into_iter().next() {
                Some(ActionAnswer::Found { value, .. }) if value.value.starts_with(self.owner.as_bytes()) => {
                    State::Confirming(self.hold(value.value, value.created, (sent, now)))
                }
                Some(ActionAnswer::Found { ttl_ms, .. }) => State::Waiting {
                    after: Some(revision),
                    until: now + ttl_ms.map_or(LOOK_EVERY, |ttl_ms| Duration::from_millis(ttl_ms) + EXPIRY_GRACE),
                },
                _ => return Err(Failure::new(Cause::Protocol, "an answer without the present value")),
            },
        };
        self.attempts += 1;
        Ok(())
    }

    fn hold(&self, value: Bytes, token: u64, request: (Time, Time)) -> Hold {
        Hold::new(self.key.clone(), value, token, self.ttl, request, self.rules)
    }

    /// Handles a change of the key.
    pub fn on_change(&mut self, change: &KeyChange) {
        let is_removal = change.value.is_none();
        if matches!(self.state, State::Waiting { after: Some(after), .. } if is_removal && change.revision > after) {
            self.state = State::Creating;
        }
    }

    /// Ends a wait early: the next step tries to create the key.
    pub fn retry(&mut self) {
        if matches!(self.state, State::Waiting { .. }) {
            self.state = State::Creating;
        }
    }

    /// The watch of the key has ended, perhaps with changes that it did not report. The claim looks at the key after a
    /// pause.
    pub fn on_watch_ended(&mut self, now: Time) {
        if let State::Waiting { after, until } = &mut self.state {
            (*after, *until) = (None, now + PAUSE);
        }
    }
}

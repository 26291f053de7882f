//! What the answer to a command means, whichever request it became.

use super::outcome::{AnswerKind, is_no};
use super::request::Form;
use bytes::Bytes;
use synod_proto::kv::{
    ActionAnswer, ActionError, Answer, Done, FailedWrite, LeaseInfo, Previous, TxnAnswer, Versioned,
};
use synod_proto::wire::Served;

/// The answer of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// As the cluster answered, or as it would have answered a command of version 1 with the same meaning.
    pub served: Served,
    /// What is shown of it.
    pub shape: Shape,
    /// If the command was executed, but a condition did not hold or a key was absent: which of these.
    pub no: Option<AnswerKind>,
}

/// What is shown of an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shape {
    /// All of it.
    Plain,
    /// Keys without values, which were not asked for.
    Keys,
    /// Keys with tagged values, of which some may be collections.
    Typed,
    /// Whether each of several keys was there when it was removed.
    Removed,
    /// The sum of an `incr`, or why the command's action failed.
    Action(ActionAnswer),
    /// The write that has made a `txn` fail, beside the answers of all its actions.
    FailedWrite(FailedWrite),
    /// The time that a key has to live, in milliseconds; `None`: it does not expire.
    Ttl(Option<u64>),
    /// The result of a `lease` command.
    Lease(LeaseReply),
}

/// The result of a `lease` command that has succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseReply {
    /// The id of the new lease.
    Granted(Bytes),
    /// The TTL that has started again, in milliseconds.
    Renewed(u64),
    /// The number of deleted keys.
    Revoked(u64),
    /// The reply to `lease show`.
    Found(LeaseInfo),
    /// The reply to `lease list`: the leases, and the id at which the next page begins.
    Page(Vec<LeaseInfo>, Option<Bytes>),
}

impl Form {
    /// The meaning of an answer in this form.
    pub fn read(&self, served: Served) -> Reply {
        let (served, shape) = match served {
            Served::Done(Done { slot, revision, answer }) => {
                let (answer, shape) = self.read_answer(answer);
                (Served::Done(Done { slot, revision, answer }), shape)
            }
            served => (served, Shape::Plain),
        };
        Reply { no: self.no(&served, &shape), served, shape }
    }

    /// Converts an answer to the one that the user's command should have, and says how to show it. A `put --ttl`, for
    /// example, is sent as a transaction, but is answered like any other `put`.
    fn read_answer(&self, answer: Answer) -> (Answer, Shape) {
        if let Some(shape) = self.lease_shape(&answer).or_else(|| self.failure(&answer)) {
            return (answer, shape);
        }

        let answer = match (self, answer) {
            (Form::Put { prev }, Answer::Txn(answer)) => put_answer(answer, *prev),
            (Form::Cas { prev }, Answer::Txn(answer)) => match put_answer(answer, *prev) {
                Answer::Exists { current } => Answer::CasFailed { current: Some(current) },
                answer => answer,
            },
            // `cas --version 0` was sent as a put that requires an absent key.
            (Form::Cas { .. }, Answer::Exists { current }) => Answer::CasFailed { current: Some(current) },
            (Form::Expire, Answer::Txn(answer)) if answer.answers == [ActionAnswer::Absent] => Answer::NotFound,
            (Form::Expire, Answer::Txn(_)) => written(Previous::NotAsked),
            (Form::Incr, Answer::Txn(mut answer)) => {
                let sum = answer.answers.pop().map_or(Shape::Plain, Shape::Action);
                return (written(Previous::NotAsked), sum);
            }
            (Form::Ttl(key), Answer::Page(page)) => {
                // The query returns the first key from this one on, which is another key if this one is absent.
                match page.entries.into_iter().next().filter(|entry| entry.key == *key) {
                    Some(entry) => return (Answer::Found(entry.value), Shape::Ttl(entry.ttl_ms)),
                    None => Answer::NotFound,
                }
            }
            (Form::Keys, answer) => return (answer, Shape::Keys),
            (Form::Typed, answer) => return (answer, Shape::Typed),
            (Form::Del, answer) => return (answer, Shape::Removed),
            (_, answer) => answer,
        };
        (answer, Shape::Plain)
    }

    fn lease_shape(&self, answer: &Answer) -> Option<Shape> {
        let reply = match answer {
            Answer::Txn(answer) => match (self, &answer.answers[..]) {
                (Form::Grant { id }, [ActionAnswer::Done]) => LeaseReply::Granted(id.clone()),
                (Form::KeepAlive, [ActionAnswer::Number(ttl_ms)]) => LeaseReply::Renewed(ttl_ms.unsigned_abs()),
                (Form::Revoke, [ActionAnswer::Number(keys)]) => LeaseReply::Revoked(keys.unsigned_abs()),
                _ => return None,
            },
            Answer::Page(page) => {
                let mut leases = page.entries.iter().filter_map(LeaseInfo::of_entry);
                match self {
                    Form::Leases => LeaseReply::Page(leases.collect(), page.next.clone()),
                    Form::Lease => match leases.next() {
                        Some(lease) => LeaseReply::Found(lease),
                        None => return Some(Shape::Action(ActionAnswer::Failed(ActionError::NoLease))),
                    },
                    _ => return None,
                }
            }
            _ => return None,
        };
        Some(Shape::Lease(reply))
    }

    /// Returns the failure of a command that was sent as a transaction, if it has failed. Except in a `txn`, the last
    /// action decides that, because it is the command's write.
    fn failure(&self, answer: &Answer) -> Option<Shape> {
        let Answer::Txn(TxnAnswer { held, answers }) = answer else {
            return None;
        };

        match self {
            Form::Txn(writes) => return writes.first_failed(*held, answers).map(Shape::FailedWrite),
            // The actions are not known, as after `settle`, so the answer of each is shown.
            Form::Plain => return None,
            _ => {}
        }

        // If the condition did not hold, the last action is the `get` of the current value. For `put` and `cas`, its
        // failure must be reported too, because the missing value would otherwise look like an absent key.
        let last_action_counts = *held || matches!(self, Form::Put { .. } | Form::Cas { .. });
        if !last_action_counts {
            return None;
        }

        answers.last().filter(|answer| matches!(answer, ActionAnswer::Failed(_)))?;
        // The last action may have been rolled back for an earlier one.
        let failed = answers.iter().rfind(|answer| answer.own_error().is_some())?;
        Some(Shape::Action(failed.clone()))
    }

    /// The kind of the answer if it is negative, such as a missing key or a condition that did not hold.
    fn no(&self, served: &Served, shape: &Shape) -> Option<AnswerKind> {
        if let Shape::Action(ActionAnswer::Failed(error)) | Shape::FailedWrite(FailedWrite { error, .. }) = shape {
            return Some(AnswerKind::of_action_error(*error));
        }
        let (Served::Done(done) | Served::StaleDone { done, .. }) = served else {
            return is_no(served).then(|| AnswerKind::of(served));
        };

        match (self, &done.answer) {
            (Form::Get(keys), Answer::Page(page)) => {
                (page.next.is_none() && page.count < *keys).then_some(AnswerKind::NotFound)
            }
            (Form::Del, Answer::Txn(answer)) => {
                answer.answers.contains(&ActionAnswer::Absent).then_some(AnswerKind::NotFound)
            }
            (_, Answer::Txn(answer)) => match answer.rollback() {
                Some((_, error)) => Some(AnswerKind::of_action_error(error)),
                None => (!answer.held).then_some(AnswerKind::NotHeld),
            },
            (_, Answer::Never) => Some(AnswerKind::Never),
            _ => is_no(served).then(|| AnswerKind::of(served)),
        }
    }
}

impl Reply {
    /// What the answer says.
    pub fn kind(&self) -> AnswerKind {
        match &self.shape {
            Shape::Action(answer) => AnswerKind::of_action(answer),
            Shape::FailedWrite(_) => AnswerKind::Failed,
            Shape::Lease(LeaseReply::Granted(_)) => AnswerKind::Granted,
            Shape::Lease(LeaseReply::Renewed(_)) => AnswerKind::Renewed,
            Shape::Lease(LeaseReply::Revoked(_)) => AnswerKind::Revoked,
            Shape::Lease(LeaseReply::Found(_)) => AnswerKind::Found,
            Shape::Lease(LeaseReply::Page(..)) => AnswerKind::Page,
            Shape::Plain | Shape::Ttl(_) | Shape::Keys | Shape::Typed | Shape::Removed => AnswerKind::of(&self.served),
        }
    }

    /// The value in the answer, as a script's `$value`: the value that was found, or a number. Of several, the last one.
    pub fn value(&self) -> Option<Bytes> {
        match &self.shape {
            Shape::Action(answer) => return value_of(answer),
            Shape::FailedWrite(_) => return None,
            Shape::Ttl(ttl_ms) => return Some(ttl_ms.map_or(Bytes::from_static(b"never"), number)),
            Shape::Lease(LeaseReply::Granted(id)) => return Some(id.clone()),
            Shape::Lease(LeaseReply::Renewed(count) | LeaseReply::Revoked(count)) => return Some(number(*count)),
            Shape::Lease(LeaseReply::Found(lease)) => return Some(number(lease.remaining_ms)),
            Shape::Lease(LeaseReply::Page(..)) | Shape::Plain | Shape::Keys | Shape::Typed | Shape::Removed => {}
        }

        if let Served::Changes(changes) = &self.served {
            return changes.changes.last()?.value.clone();
        }
        match self.answer() {
            Some(Answer::Txn(answer)) => answer.answers.iter().rev().find_map(value_of),
            Some(Answer::Page(page)) => Some(number(page.count)),
            _ => self.versioned().map(|found| found.value.clone()),
        }
    }

    /// The value with its version, in the answer of a command on one key.
    pub fn versioned(&self) -> Option<&Versioned> {
        match &self.served {
            Served::Stale { found, .. } => found.as_ref(),
            _ => self.answer()?.carried(),
        }
    }

    fn answer(&self) -> Option<&Answer> {
        match &self.served {
            Served::Done(done) | Served::StaleDone { done, .. } => Some(&done.answer),
            _ => None,
        }
    }
}

fn value_of(answer: &ActionAnswer) -> Option<Bytes> {
    match answer {
        ActionAnswer::Found { value, .. } => Some(value.value.clone()),
        ActionAnswer::Number(number) => Some(Bytes::from(number.to_string())),
        ActionAnswer::Decimal(text) => Some(text.clone()),
        ActionAnswer::Length(length) => Some(number(*length)),
        ActionAnswer::Done | ActionAnswer::Absent | ActionAnswer::Failed(_) => None,
    }
}

fn number(number: u64) -> Bytes {
    Bytes::from(number.to_string())
}

fn written(previous: Previous) -> Answer {
    Answer::Written { previous }
}

/// Converts the answer of a `put` that was sent as a transaction to the answer that protocol version 1 gives.
fn put_answer(answer: TxnAnswer, wants_previous: bool) -> Answer {
    // A previous value that is too large is omitted.
    let wants_previous = wants_previous && !matches!(answer.answers.first(), Some(ActionAnswer::Failed(_)));
    let found = answer.answers.into_iter().find_map(|answer| match answer {
        ActionAnswer::Found { value, .. } => Some(value),
        _ => None,
    });

    match (answer.held, found) {
        (false, Some(current)) => Answer::Exists { current },
        (false, None) => Answer::CasFailed { current: None },
        (_, Some(was)) => written(Previous::Was(was)),
        (_, None) if wants_previous => written(Previous::Absent),
        (_, None) => written(Previous::NotAsked),
    }
}

//! Commands that are the same as actions of the store, so that they need no draft.

use super::commands::sum_error;
use crate::redis::command::{KeyCommand, Only, OnlyExpiry, SetAnswer};
use crate::redis::error;
use crate::redis::resp::reply::{OK, Reply};
use bytes::Bytes;
use synod_proto::kv::{Action, ActionAnswer, ActionError, Condition, Op, Test, Ttl, Txn};

impl KeyCommand {
    /// Appends the actions that do the same as the command. `false`: it depends on the present values in another way.
    pub fn push_actions(&self, actions: &mut Vec<Action>) -> bool {
        match self {
            KeyCommand::Get { key } => actions.push(get(key)),
            KeyCommand::GetDel { key } => actions.extend([get(key), del(key)]),
            KeyCommand::GetEx {
                key,
                ttl: Ok(ttl @ (Ttl::After(_) | Ttl::At(_))),
            } => actions.extend([get(key), expire(key, *ttl)]),
            KeyCommand::Set {
                key,
                value,
                only: Only::Always,
                ttl,
                answer,
            } => match answer {
                SetAnswer::Previous => actions.extend([get(key), put(key, value, *ttl)]),
                SetAnswer::Done | SetAnswer::Number => actions.push(put(key, value, *ttl)),
            },
            KeyCommand::MSet {
                pairs,
                if_absent: false,
            } => actions.extend(put_all(pairs)),
            KeyCommand::Append { key, suffix } => actions.push(Action::Append {
                key: key.clone(),
                suffix: suffix.clone(),
            }),
            KeyCommand::SetRange { key, offset, part } => actions.push(Action::SetRange {
                key: key.clone(),
                offset: *offset,
                part: part.clone(),
            }),
            KeyCommand::Add { key, by } => actions.push(Action::Add {
                key: key.clone(),
                by: *by,
            }),
            KeyCommand::IncrByFloat { key, by } => actions.push(Action::AddDecimal {
                key: key.clone(),
                by: by.clone(),
            }),
            KeyCommand::Del { keys } => actions.extend(keys.iter().map(del)),
            KeyCommand::Expire { key, ttl, only } if *only == OnlyExpiry::default() => actions.push(expire(key, *ttl)),
            _ => return false,
        }
        true
    }

    /// The reply from the answers to [`KeyCommand::push_actions`]. It takes as many as there were actions.
    pub fn reply(&self, answers: &mut impl Iterator<Item = ActionAnswer>) -> Reply {
        let mut next = || answers.next().unwrap_or(ActionAnswer::Absent);
        match self {
            KeyCommand::GetDel { .. }
            | KeyCommand::GetEx { .. }
            | KeyCommand::Set {
                answer: SetAnswer::Previous,
                ..
            } => {
                let value = reply_of(next());
                next();
                value
            }
            KeyCommand::MSet { pairs, .. } => {
                pairs.iter().for_each(|_| drop(next()));
                OK
            }
            KeyCommand::Del { keys } => {
                let removed = keys.iter().filter(|_| next() == ActionAnswer::Done);
                Reply::count(removed.count())
            }
            KeyCommand::Expire { .. } => Reply::yes(next() == ActionAnswer::Done),
            KeyCommand::Add { .. } => match next() {
                ActionAnswer::Failed(ActionError::Overflow) => error::WOULD_OVERFLOW.into(),
                answer => reply_of(answer),
            },
            _ => reply_of(next()),
        }
    }

    /// The command as a write without a transaction, which is the quickest.
    pub fn plain_put(&self) -> Option<Op> {
        let KeyCommand::Set {
            key,
            value,
            only: Only::Always,
            ttl: Ttl::Never,
            answer: SetAnswer::Done,
        } = self
        else {
            return None;
        };
        Some(Op::Put {
            key: key.clone(),
            value: value.clone(),
            if_absent: false,
            want_previous: false,
        })
    }

    /// The command as a transaction of its own, whose conditions are those of the command.
    pub fn conditional(&self) -> Option<Txn> {
        let (conditions, then) = match self {
            KeyCommand::Set {
                key,
                value,
                only,
                ttl,
                answer: SetAnswer::Done | SetAnswer::Number,
            } => {
                let test = match only {
                    Only::Always => return None,
                    Only::Absent => Test::Absent,
                    Only::Existing => Test::Exists,
                    Only::Equal(value) => Test::Value(value.clone()),
                };
                (vec![condition(key, test)], vec![put(key, value, *ttl)])
            }
            KeyCommand::MSet { pairs, if_absent: true } => {
                let conditions = pairs.iter().map(|(key, _)| condition(key, Test::Absent));
                (conditions.collect(), put_all(pairs))
            }
            KeyCommand::DelIfEqual { key, value } => (vec![condition(key, Test::Value(value.clone()))], vec![del(key)]),
            _ => return None,
        };
        Some(Txn {
            conditions,
            then,
            otherwise: vec![],
        })
    }

    /// The reply to [`KeyCommand::conditional`]. `held`: whether the conditions held.
    pub fn conditional_reply(&self, held: bool) -> Reply {
        match self {
            KeyCommand::Set {
                answer: SetAnswer::Done,
                ..
            } => match held {
                true => OK,
                false => Reply::Null,
            },
            _ => Reply::yes(held),
        }
    }
}

fn get(key: &Bytes) -> Action {
    Action::Get { key: key.clone() }
}

fn put(key: &Bytes, value: &Bytes, ttl: Ttl) -> Action {
    let (key, value) = (key.clone(), value.clone());
    Action::Put { key, value, ttl }
}

fn put_all(pairs: &[(Bytes, Bytes)]) -> Vec<Action> {
    let actions = pairs.iter().map(|(key, value)| put(key, value, Ttl::Never));
    actions.collect()
}

fn del(key: &Bytes) -> Action {
    Action::Del { key: key.clone() }
}

fn expire(key: &Bytes, ttl: Ttl) -> Action {
    Action::Expire { key: key.clone(), ttl }
}

fn condition(key: &Bytes, test: Test) -> Condition {
    Condition { key: key.clone(), test }
}

fn reply_of(answer: ActionAnswer) -> Reply {
    match answer {
        ActionAnswer::Done => OK,
        ActionAnswer::Absent => Reply::Null,
        ActionAnswer::Found { value, .. } => Reply::Bulk(value.value),
        ActionAnswer::Number(number) => Reply::Number(number),
        ActionAnswer::Decimal(text) => Reply::Bulk(text),
        ActionAnswer::Length(length) => Reply::Number(i64::try_from(length).unwrap_or(i64::MAX)),
        ActionAnswer::Failed(error) => sum_error(error).into(),
    }
}

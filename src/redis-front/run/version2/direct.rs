//! Commands that equal actions of a native transaction. Without programs, this keeps INCR and SET NX fast on a hot key.
//!
//! Only clusters of release 0.1.0 or 0.2.0 need this file.

use crate::run::native::valid_key;
use bytes::Bytes;
use synod_proto::kv::command::VALUE_BYTES_MAX;
use synod_proto::kv::decimal;
use synod_proto::kv::{Action, ActionAnswer, ActionError, Condition, Test, Ttl};
use synod_redis::reply::{OK, Reply};
use synod_redis::{SetCondition, SetOptions, TimeUnit, error, number};

const TOO_LONG: error::Error = error::fixed(
    "ERR string exceeds maximum allowed size (proto-max-bulk-len): it is 1 MiB until synod finish-upgrade has run",
);

/// A command as a part of a transaction.
#[derive(Debug)]
pub(super) struct Direct {
    /// A command with conditions must be alone in its transaction.
    pub(super) conditions: Vec<Condition>,
    pub(super) actions: Vec<Action>,
    pub(super) form: Form,
}

/// How the reply follows from the answers to the actions.
#[derive(Clone, Copy, Debug)]
pub(super) enum Form {
    /// The first answer; a null reply if the conditions do not hold.
    First,
    /// The same for INCR, whose overflow has its own text.
    Sum,
    /// The number of actions that took effect.
    Count,
    /// Whether the conditions held.
    Held,
}

impl Direct {
    /// Translates a command into the conditions and actions of a native transaction.
    ///
    /// Returns `None` if the command must run on a copy of its keys (`key_copy`). That includes commands with invalid
    /// arguments, so that they report their own error.
    pub(super) fn of(words: &[Bytes]) -> Option<Direct> {
        let name = words[0].to_ascii_lowercase();
        let key = valid_key(0, words.get(1)?)?;

        let get = Action::Get { key: key.clone() };
        let add = |by| (vec![Action::Add { key: key.clone(), by }], Form::Sum);
        let expire = |ttl| Action::Expire { key: key.clone(), ttl };
        // The `""` is the command's name for an error message. It is never shown, because errors are dropped here.
        let expire_in = |unit: TimeUnit, time: &Bytes| Some((vec![expire(unit.ttl(time, "").ok()?)], Form::Count));
        let set = |value, options| Direct::set(&key, value, options);
        let set_for = |unit: TimeUnit, time: &Bytes, value| {
            set(value, SetOptions { ttl: unit.positive(time, "").ok()?, ..SetOptions::PLAIN })
        };

        let (actions, form) = match (&name[..], &words[2..]) {
            (b"set", [value, options @ ..]) => return set(value, SetOptions::parse(options).ok()?),
            (b"setex", [time, value]) => return set_for(TimeUnit::Ex, time, value),
            (b"psetex", [time, value]) => return set_for(TimeUnit::Px, time, value),
            (b"getset", [value]) => {
                return set(value, SetOptions { returns_previous: true, ..SetOptions::PLAIN });
            }
            (b"mset", _) => return Direct::set_all(&words[1..], false),
            (b"setnx" | b"msetnx", _) => return Direct::set_all(&words[1..], true),
            (b"delifeq", [value]) => {
                let conditions = vec![Condition { key: key.clone(), test: Test::Value(value.clone()) }];
                return Some(Direct { conditions, actions: vec![Action::Del { key }], form: Form::Held });
            }
            (b"get", []) => (vec![get], Form::First),
            (b"getdel", []) => (vec![get, Action::Del { key }], Form::First),
            (b"getex", options) => {
                let (unit, time) = TimeUnit::of_options(options)?;
                (vec![get, expire(unit.positive(time, "").ok()?)], Form::First)
            }
            (b"append", [suffix]) => (vec![Action::Append { key, suffix: suffix.clone() }], Form::First),
            (b"setrange", [offset, part]) => {
                // A write that ends beyond the largest value is left to the command itself. The error of a native
                // action would advise an upgrade, which would not help.
                let fits = |offset: &u32| *offset as usize + part.len() <= VALUE_BYTES_MAX;
                let offset = u32::try_from(number::parse(offset)?).ok().filter(fits)?;
                let part = part.clone();
                (vec![Action::SetRange { key, offset, part }], Form::First)
            }
            (b"incr", []) => add(1),
            (b"decr", []) => add(-1),
            (b"incrby", [by]) => add(number::parse(by)?),
            (b"decrby", [by]) => add(number::parse(by)?.checked_neg()?),
            // Adding zero checks that the increment is a valid number.
            (b"incrbyfloat", [by]) if decimal::add(by, b"0").is_ok() => {
                (vec![Action::AddDecimal { key, by: by.clone() }], Form::First)
            }
            (b"del" | b"unlink", _) => {
                let actions = words[1..].iter().map(|key| Some(Action::Del { key: valid_key(0, key)? }));
                (actions.collect::<Option<_>>()?, Form::Count)
            }
            (b"expire", [time]) => expire_in(TimeUnit::Ex, time)?,
            (b"pexpire", [time]) => expire_in(TimeUnit::Px, time)?,
            (b"expireat", [time]) => expire_in(TimeUnit::Exat, time)?,
            (b"pexpireat", [time]) => expire_in(TimeUnit::Pxat, time)?,
            _ => return None,
        };

        Some(Direct { conditions: Vec::new(), actions, form })
    }

    fn set(key: &Bytes, value: &Bytes, options: SetOptions) -> Option<Direct> {
        let test = options.condition.map(|condition| match condition {
            SetCondition::Absent => Test::Absent,
            SetCondition::Exists => Test::Exists,
            SetCondition::Equals(value) => Test::Value(value),
        });
        // SET with GET must return the old value even if its condition fails, but then no action runs.
        if test.is_some() && options.returns_previous {
            return None;
        }

        let get = options.returns_previous.then(|| Action::Get { key: key.clone() });
        let put = Action::Put { key: key.clone(), value: value.clone(), ttl: options.ttl };
        Some(Direct {
            conditions: test.map(|test| Condition { key: key.clone(), test }).into_iter().collect(),
            actions: get.into_iter().chain([put]).collect(),
            form: Form::First,
        })
    }

    fn set_all(words: &[Bytes], if_absent: bool) -> Option<Direct> {
        let (pairs, []) = words.as_chunks::<2>() else {
            return None;
        };

        let put = |[key, value]: &[Bytes; 2]| {
            Some(Action::Put { key: valid_key(0, key)?, value: value.clone(), ttl: Ttl::Never })
        };
        let absent = |[key, _]: &[Bytes; 2]| Condition { key: key.clone(), test: Test::Absent };
        Some(Direct {
            conditions: if if_absent { pairs.iter().map(absent).collect() } else { Vec::new() },
            actions: pairs.iter().map(put).collect::<Option<_>>()?,
            form: if if_absent { Form::Held } else { Form::First },
        })
    }
}

impl Form {
    /// The reply from the answers to the command's actions. There are none if its conditions did not hold.
    pub(super) fn reply(self, answers: Vec<ActionAnswer>) -> Reply {
        let done = answers.iter().filter(|answer| **answer == ActionAnswer::Done).count();
        match (self, answers.into_iter().next()) {
            (Form::Count, _) => Reply::count(done),
            (Form::Held, first) => Reply::yes(first.is_some()),
            (_, None | Some(ActionAnswer::Absent)) => Reply::Null,
            (_, Some(ActionAnswer::Done)) => OK,
            (_, Some(ActionAnswer::Found { value, .. })) => Reply::Bulk(value.value),
            (_, Some(ActionAnswer::Number(number))) => Reply::Number(number),
            (_, Some(ActionAnswer::Decimal(text))) => Reply::Bulk(text),
            (_, Some(ActionAnswer::Length(length))) => Reply::count(length as usize),
            (form, Some(ActionAnswer::Failed(failure))) => Reply::Error(match (form, failure) {
                (_, ActionError::NotANumber) => error::NOT_AN_INTEGER,
                (_, ActionError::NotADecimal) => error::NOT_A_FLOAT,
                (Form::Sum, ActionError::Overflow) => error::WOULD_OVERFLOW,
                (_, ActionError::Overflow) => error::FLOAT_OVERFLOW,
                (_, ActionError::TooLarge) => TOO_LONG,
                (_, ActionError::NoLease | ActionError::LeaseExists | ActionError::LeaseFull) => {
                    unreachable!("no Redis command names a lease")
                }
            }),
        }
    }
}

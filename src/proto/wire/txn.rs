//! Layout of transactions and of their answers.
//!
//! `condition count u16 | conditions | action count u16 | actions | action count u16 | actions`. The second list runs if
//! a condition does not hold.

use super::bytes::{ByteString, COUNT_MAX, DecodeError, Reader, Writer};
use super::key_value::{put_key, put_value, put_versioned, take_key, take_value, take_versioned};
use crate::kv::txn::ACTIONS_MAX;
use crate::kv::{Action, ActionAnswer, ActionError, Comparison, Condition, Test, Ttl, Txn, TxnAnswer};

const TEST_ABSENT: u8 = 1;
const TEST_EXISTS: u8 = 2;
const TEST_VALUE: u8 = 3;
const TEST_VERSION: u8 = 4;
const TEST_NUMBER: u8 = 5;
const TEST_LEASE: u8 = 6;

const ACTION_GET: u8 = 1;
const ACTION_PUT: u8 = 2;
const ACTION_DEL: u8 = 3;
const ACTION_EXPIRE: u8 = 4;
const ACTION_ADD: u8 = 5;
const ACTION_ADD_DECIMAL: u8 = 6;
const ACTION_APPEND: u8 = 7;
const ACTION_SET_RANGE: u8 = 8;
const ACTION_GRANT: u8 = 9;
const ACTION_KEEP_ALIVE: u8 = 10;
const ACTION_REVOKE: u8 = 11;
const ACTION_PUT_WITH_LEASE: u8 = 12;
const ACTION_ATTACH: u8 = 13;

const TTL_NEVER: u8 = 0;
const TTL_AFTER: u8 = 1;
const TTL_AT: u8 = 2;
const TTL_KEEP: u8 = 3;

const ANSWER_DONE: u8 = 1;
const ANSWER_ABSENT: u8 = 2;
const ANSWER_FOUND: u8 = 3;
const ANSWER_NUMBER: u8 = 4;
const ANSWER_DECIMAL: u8 = 5;
const ANSWER_LENGTH: u8 = 6;
const ANSWER_FAILED: u8 = 7;

/// The bit in the number of conditions that marks a divisible transaction.
const DIVISIBLE: usize = 1 << 15;

/// Bytes of the shortest condition or action: a byte, and a key without bytes.
const ITEM_BYTES_MIN: usize = 3;

/// Bytes of a transaction in a command.
pub(super) fn txn_bytes(txn: &Txn) -> usize {
    // Each of the three lists begins with a count of two bytes.
    let mut bytes = 3 * 2;

    for condition in &txn.conditions {
        let test = match &condition.test {
            Test::Absent | Test::Exists | Test::Lease => 0,
            Test::Number { .. } => 1 + 8,
            Test::Value(value) => 4 + value.len(),
            Test::Version(_) => 8,
        };
        bytes += ITEM_BYTES_MIN + condition.key.len() + test;
    }

    for action in txn.actions() {
        let fields = match action {
            Action::Get { .. } | Action::Del { .. } | Action::KeepAlive { .. } | Action::Revoke { .. } => 0,
            Action::PutWithLease { value, lease, .. } => 4 + value.len() + 2 + lease.len(),
            Action::Attach { lease, .. } => 2 + lease.len(),
            Action::Put { value, ttl, .. } => 4 + value.len() + ttl_bytes(*ttl),
            Action::Expire { ttl, .. } => ttl_bytes(*ttl),
            Action::Add { .. } | Action::Grant { .. } => 8,
            Action::AddDecimal { by, .. } => 4 + by.len(),
            Action::Append { suffix, .. } => 4 + suffix.len(),
            Action::SetRange { part, .. } => 4 + 4 + part.len(),
        };
        bytes += ITEM_BYTES_MIN + action.key().len() + fields;
    }
    bytes
}

pub(super) fn put_txn(txn: &Txn, out: &mut Writer<'_>) {
    out.length16(txn.conditions.len() + if txn.is_divisible { DIVISIBLE } else { 0 });
    for condition in &txn.conditions {
        put_condition(condition, out);
    }
    for actions in [&txn.then, &txn.otherwise] {
        out.length16(actions.len());
        for action in actions {
            put_action(action, out);
        }
    }
}

pub(super) fn take_txn<'a, B: ByteString<'a>>(from: &mut Reader<'a>) -> Result<Txn<B>, DecodeError> {
    let word = usize::from(from.u16("condition count")?);
    Ok(Txn {
        is_divisible: word & DIVISIBLE != 0,
        conditions: take_items(from, word & !DIVISIBLE, "condition count", take_condition)?,
        then: take_list(from, "action count", take_action)?,
        otherwise: take_list(from, "action count", take_action)?,
    })
}

fn take_list<'a, T>(
    from: &mut Reader<'a>,
    field: &'static str,
    take: impl Fn(&mut Reader<'a>) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let count = usize::from(from.u16(field)?);
    take_items(from, count, field, take)
}

fn take_items<'a, T>(
    from: &mut Reader<'a>,
    count: usize,
    field: &'static str,
    take: impl Fn(&mut Reader<'a>) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let count = from.items(count, 1, field)?;
    let mut items = Vec::with_capacity(count.min(ACTIONS_MAX));
    for _ in 0..count {
        items.push(take(from)?);
    }
    Ok(items)
}

fn put_condition(condition: &Condition, out: &mut Writer<'_>) {
    out.u8(match condition.test {
        Test::Absent => TEST_ABSENT,
        Test::Exists => TEST_EXISTS,
        Test::Value(_) => TEST_VALUE,
        Test::Version(_) => TEST_VERSION,
        Test::Number { .. } => TEST_NUMBER,
        Test::Lease => TEST_LEASE,
    });
    put_key(&condition.key, out);

    match &condition.test {
        Test::Absent | Test::Exists | Test::Lease => {}
        Test::Value(value) => put_value(value, out),
        Test::Version(version) => out.u64(*version),
        Test::Number { comparison, value } => {
            out.u8(*comparison as u8 + 1);
            out.u64(value.cast_unsigned());
        }
    }
}

fn take_comparison(from: &mut Reader<'_>) -> Result<Comparison, DecodeError> {
    let field = "comparison";
    let byte = from.u8(field)?;
    let known = Comparison::ALL.into_iter().find(|known| *known as u8 + 1 == byte);
    known.ok_or(DecodeError::Unknown { field, byte })
}

fn take_condition<'a, B: ByteString<'a>>(from: &mut Reader<'a>) -> Result<Condition<B>, DecodeError> {
    let tag = from.u8("condition")?;
    let key = take_key(from)?;
    let test = match tag {
        TEST_ABSENT => Test::Absent,
        TEST_EXISTS => Test::Exists,
        TEST_VALUE => Test::Value(take_value(from, "expected value")?),
        TEST_VERSION => Test::Version(from.u64("expected version")?),
        TEST_NUMBER => Test::Number { comparison: take_comparison(from)?, value: from.u64("number")?.cast_signed() },
        TEST_LEASE => Test::Lease,
        byte => {
            let field = "condition";
            return Err(DecodeError::Unknown { field, byte });
        }
    };
    Ok(Condition { key, test })
}

fn put_action(action: &Action, out: &mut Writer<'_>) {
    out.u8(match action {
        Action::Get { .. } => ACTION_GET,
        Action::Put { .. } => ACTION_PUT,
        Action::Del { .. } => ACTION_DEL,
        Action::Expire { .. } => ACTION_EXPIRE,
        Action::Add { .. } => ACTION_ADD,
        Action::AddDecimal { .. } => ACTION_ADD_DECIMAL,
        Action::Append { .. } => ACTION_APPEND,
        Action::SetRange { .. } => ACTION_SET_RANGE,
        Action::Grant { .. } => ACTION_GRANT,
        Action::KeepAlive { .. } => ACTION_KEEP_ALIVE,
        Action::Revoke { .. } => ACTION_REVOKE,
        Action::PutWithLease { .. } => ACTION_PUT_WITH_LEASE,
        Action::Attach { .. } => ACTION_ATTACH,
    });
    put_key(action.key(), out);

    match action {
        Action::Get { .. } | Action::Del { .. } | Action::KeepAlive { .. } | Action::Revoke { .. } => {}
        Action::Put { value, ttl, .. } => {
            put_value(value, out);
            put_ttl(*ttl, out);
        }
        Action::Expire { ttl, .. } => put_ttl(*ttl, out),
        Action::Add { by, .. } => out.u64(by.cast_unsigned()),
        Action::AddDecimal { by, .. } => put_value(by, out),
        Action::Append { suffix, .. } => put_value(suffix, out),
        Action::SetRange { offset, part, .. } => {
            out.u32(*offset);
            put_value(part, out);
        }
        Action::Grant { ttl_ms, .. } => out.u64(*ttl_ms),
        Action::PutWithLease { value, lease, .. } => {
            put_value(value, out);
            put_key(lease, out);
        }
        Action::Attach { lease, .. } => put_key(lease, out),
    }
}

fn take_action<'a, B: ByteString<'a>>(from: &mut Reader<'a>) -> Result<Action<B>, DecodeError> {
    let tag = from.u8("action")?;
    let key = take_key(from)?;
    Ok(match tag {
        ACTION_GET => Action::Get { key },
        ACTION_PUT => Action::Put { key, value: take_value(from, "value")?, ttl: take_ttl(from)? },
        ACTION_DEL => Action::Del { key },
        ACTION_EXPIRE => Action::Expire { key, ttl: take_ttl(from)? },
        ACTION_ADD => Action::Add { key, by: from.u64("by")?.cast_signed() },
        ACTION_ADD_DECIMAL => Action::AddDecimal { key, by: take_value(from, "by")? },
        ACTION_APPEND => Action::Append { key, suffix: take_value(from, "suffix")? },
        ACTION_SET_RANGE => Action::SetRange { key, offset: from.u32("offset")?, part: take_value(from, "part")? },
        ACTION_GRANT => Action::Grant { lease: key, ttl_ms: from.count("ttl")? },
        ACTION_KEEP_ALIVE => Action::KeepAlive { lease: key },
        ACTION_REVOKE => Action::Revoke { lease: key },
        ACTION_PUT_WITH_LEASE => {
            Action::PutWithLease { key, value: take_value(from, "value")?, lease: take_key(from)? }
        }
        ACTION_ATTACH => Action::Attach { key, lease: take_key(from)? },
        byte => return Err(DecodeError::Unknown { field: "action", byte }),
    })
}

pub(super) fn ttl_bytes(ttl: Ttl) -> usize {
    match ttl {
        Ttl::Never | Ttl::Keep => 1,
        Ttl::After(_) | Ttl::At(_) => 9,
    }
}

pub(super) fn put_ttl(ttl: Ttl, out: &mut Writer<'_>) {
    let (tag, ms) = match ttl {
        Ttl::Never => (TTL_NEVER, None),
        Ttl::After(ms) => (TTL_AFTER, Some(ms)),
        Ttl::At(ms) => (TTL_AT, Some(ms.min(COUNT_MAX))), // version 0.2.0 cannot decode a later date
        Ttl::Keep => (TTL_KEEP, None),
    };
    out.u8(tag);
    if let Some(ms) = ms {
        out.u64(ms);
    }
}

pub(super) fn take_ttl(from: &mut Reader<'_>) -> Result<Ttl, DecodeError> {
    Ok(match from.u8("ttl")? {
        TTL_NEVER => Ttl::Never,
        TTL_AFTER => Ttl::After(from.count("ttl")?),
        // Version 0.2.0 logged later dates and stopped at them. No node has applied one, so clamping is safe.
        TTL_AT => Ttl::At(from.u64("ttl")?.min(COUNT_MAX)),
        TTL_KEEP => Ttl::Keep,
        byte => return Err(DecodeError::Unknown { field: "ttl", byte }),
    })
}

pub(super) fn put_txn_answer(answer: &TxnAnswer, out: &mut Writer<'_>) {
    out.flag(answer.held);
    out.length16(answer.answers.len());
    for answer in &answer.answers {
        match answer {
            ActionAnswer::Done => out.u8(ANSWER_DONE),
            ActionAnswer::Absent => out.u8(ANSWER_ABSENT),
            ActionAnswer::Found { value, ttl_ms } => {
                out.u8(ANSWER_FOUND);
                put_versioned(value.view(), out);
                put_ttl_ms(*ttl_ms, out);
            }
            ActionAnswer::Number(number) => {
                out.u8(ANSWER_NUMBER);
                out.u64(number.cast_unsigned());
            }
            ActionAnswer::Decimal(text) => {
                out.u8(ANSWER_DECIMAL);
                put_value(text, out);
            }
            ActionAnswer::Length(length) => {
                out.u8(ANSWER_LENGTH);
                out.u64(*length);
            }
            ActionAnswer::Failed(error) => {
                out.u8(ANSWER_FAILED);
                out.u8(*error as u8 + 1);
            }
        }
    }
}

pub(super) fn take_txn_answer(from: &mut Reader<'_>) -> Result<TxnAnswer, DecodeError> {
    Ok(TxnAnswer { held: from.flag("held")?, answers: take_list(from, "answer count", take_action_answer)? })
}

fn take_action_answer(from: &mut Reader<'_>) -> Result<ActionAnswer, DecodeError> {
    Ok(match from.u8("action answer")? {
        ANSWER_DONE => ActionAnswer::Done,
        ANSWER_ABSENT => ActionAnswer::Absent,
        ANSWER_FOUND => ActionAnswer::Found { value: take_versioned(from)?, ttl_ms: take_ttl_ms(from)? },
        ANSWER_NUMBER => ActionAnswer::Number(from.u64("number")?.cast_signed()),
        ANSWER_DECIMAL => ActionAnswer::Decimal(take_value(from, "decimal")?),
        ANSWER_LENGTH => ActionAnswer::Length(from.count("length")?),
        ANSWER_FAILED => {
            let byte = from.u8("action error")?;
            let error = ActionError::ALL.into_iter().find(|error| *error as u8 + 1 == byte);
            let field = "action error";
            ActionAnswer::Failed(error.ok_or(DecodeError::Unknown { field, byte })?)
        }
        byte => {
            let field = "action answer";
            return Err(DecodeError::Unknown { field, byte });
        }
    })
}

/// A remaining time to live, if there is one.
pub(super) fn put_ttl_ms(ttl_ms: Option<u64>, out: &mut Writer<'_>) {
    out.flag(ttl_ms.is_some());
    if let Some(ms) = ttl_ms {
        out.u64(ms);
    }
}

pub(super) fn take_ttl_ms(from: &mut Reader<'_>) -> Result<Option<u64>, DecodeError> {
    if from.flag("has ttl")? { from.count("ttl_ms").map(Some) } else { Ok(None) }
}

//! Transactions in JSON.

use super::arguments::Arguments;
use super::call::{Call, CallStep, Facts};
use super::holds::{Hold, NOT_A_HOLD};
use super::idempotency::Idempotency;
use super::json::{self, Bounded, Object, bytes_field};
use super::response::{ApiError, Response};
use super::ticket::Ticket;
use bytes::Bytes;
use serde::Deserialize;
use synod_command::AnswerKind;
use synod_proto::kv::{
    Action, ActionAnswer, ActionError, Answer, Comparison, Condition, Done, KeyWrites, Op, Test, Ttl, Txn,
};
use synod_proto::wire::{Code, RequestOp};

const FORMS_OF_CONDITIONS: &str =
    "a condition has a key and one of exists, value, version and number; or only a lease or a hold";

/// When a written key expires.
#[derive(Clone, Debug)]
pub(super) enum Expiry {
    Ttl(Ttl),
    Lease(Bytes),
}

impl Expiry {
    pub(super) fn new(ttl_ms: Option<u64>, keeps_ttl: bool, lease: Option<Bytes>) -> Result<Expiry, String> {
        match (ttl_ms, keeps_ttl, lease) {
            (ttl_ms, false, None) => Ok(Expiry::Ttl(ttl_ms.map_or(Ttl::Never, Ttl::After))),
            (None, true, None) => Ok(Expiry::Ttl(Ttl::Keep)),
            (None, false, Some(lease)) => Ok(Expiry::Lease(lease)),
            _ => Err("give only one of ttl_ms, keep_ttl and lease".into()),
        }
    }

    pub(super) fn put(self, key: Bytes, value: Bytes) -> Action {
        match self {
            Expiry::Ttl(ttl) => Action::Put { key, value, ttl },
            Expiry::Lease(lease) => Action::PutWithLease { key, value, lease },
        }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct TxnBody {
    r#if: Bounded<ConditionBody>,
    then: Bounded<ActionBody>,
    r#else: Bounded<ActionBody>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a condition, which is an object")]
struct ConditionBody {
    key: Option<String>,
    key_base64: Option<String>,
    exists: Option<bool>,
    value: Option<String>,
    value_base64: Option<String>,
    version: Option<u64>,
    number: Option<NumberTest>,
    lease: Option<String>,
    lease_base64: Option<String>,
    hold: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with one comparison")]
struct NumberTest {
    #[serde(rename = "lt", alias = "<")]
    less: Option<i64>,
    #[serde(rename = "le", alias = "<=")]
    less_or_equal: Option<i64>,
    #[serde(rename = "eq", alias = "==", alias = "=")]
    equal: Option<i64>,
    #[serde(rename = "ne", alias = "!=")]
    not_equal: Option<i64>,
    #[serde(rename = "ge", alias = ">=")]
    greater_or_equal: Option<i64>,
    #[serde(rename = "gt", alias = ">")]
    greater: Option<i64>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an action, which is an object")]
struct ActionBody {
    op: Verb,
    key: Option<String>,
    key_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
    ttl_ms: Option<u64>,
    keep_ttl: Option<bool>,
    lease: Option<String>,
    lease_base64: Option<String>,
    by: Option<i64>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Verb {
    Get,
    Put,
    Delete,
    Expire,
    Incr,
    Append,
    Grant,
    KeepAlive,
    Revoke,
}

/// The transaction in the body of a request. Its sizes are checked like those of any other.
pub(super) fn parse(body: &[u8]) -> Result<Txn, ApiError> {
    let body: TxnBody = json::read(body)?;
    Ok(Txn {
        conditions: conditions_of(body.r#if)?,
        then: actions_of("then", body.then)?,
        otherwise: actions_of("else", body.r#else)?,
        is_divisible: false,
    })
}

fn conditions_of(bodies: Bounded<ConditionBody>) -> Result<Vec<Condition>, ApiError> {
    let mut conditions = Vec::with_capacity(bodies.0.len());
    for (index, body) in bodies.0.into_iter().enumerate() {
        body.add_to(&mut conditions).map_err(|why| bad_item("if", index, &why))?;
    }
    Ok(conditions)
}

fn actions_of(name: &str, bodies: Bounded<ActionBody>) -> Result<Vec<Action>, ApiError> {
    let convert = |(index, body): (usize, ActionBody)| body.into_action().map_err(|why| bad_item(name, index, &why));
    bodies.0.into_iter().enumerate().map(convert).collect()
}

fn bad_item(list: &str, index: usize, why: &str) -> ApiError {
    ApiError::bad_request(format!("{list}[{index}]: {why}"))
}

impl ConditionBody {
    /// The hold of a seat stands for two conditions, because deleting the lock's own key also breaks it.
    fn add_to(self, conditions: &mut Vec<Condition>) -> Result<(), String> {
        let tests = [
            self.exists.map(|exists| if exists { Test::Exists } else { Test::Absent }),
            bytes_field("value", self.value, self.value_base64)?.map(Test::Value),
            self.version.map(Test::of_version),
            self.number.map(NumberTest::into_test).transpose()?,
        ];
        let mut tests = tests.into_iter().flatten();
        let key = bytes_field("key", self.key, self.key_base64)?;
        let lease = bytes_field("lease", self.lease, self.lease_base64)?;

        match (key, lease, self.hold, tests.next(), tests.next()) {
            (.., Some(Test::Version(version)), _) if version > 1 << 62 => return Err("the version is too high".into()),
            (Some(key), None, None, Some(test), None) => conditions.push(Condition { key, test }),
            (None, Some(key), None, None, None) => conditions.push(Condition { key, test: Test::Lease }),
            (None, None, Some(hold), None, None) => {
                let lock = Hold::decode(hold.as_bytes()).and_then(|hold| hold.lock).ok_or(NOT_A_HOLD)?;
                conditions.extend(lock.conditions());
            }
            _ => return Err(FORMS_OF_CONDITIONS.into()),
        }
        Ok(())
    }
}

impl NumberTest {
    fn into_test(self) -> Result<Test, &'static str> {
        let comparisons = [
            (Comparison::Less, self.less),
            (Comparison::LessOrEqual, self.less_or_equal),
            (Comparison::Equal, self.equal),
            (Comparison::NotEqual, self.not_equal),
            (Comparison::GreaterOrEqual, self.greater_or_equal),
            (Comparison::Greater, self.greater),
        ];

        let mut given = comparisons.into_iter().filter_map(|(comparison, value)| Some((comparison, value?)));
        match (given.next(), given.next()) {
            (Some((comparison, value)), None) => Ok(Test::Number { comparison, value }),
            _ => Err("number takes one comparison; use two conditions for a range"),
        }
    }
}

impl ActionBody {
    /// Converts the JSON fields to an action. Each verb takes the fields that it uses, and any that remain are an
    /// error.
    fn into_action(mut self) -> Result<Action, String> {
        let mut key = bytes_field("key", self.key, self.key_base64)?;
        let mut value = bytes_field("value", self.value, self.value_base64)?;
        let mut lease = bytes_field("lease", self.lease, self.lease_base64)?;

        let action = match self.op {
            Verb::Get => Action::Get { key: required("key", &mut key)? },
            Verb::Delete => Action::Del { key: required("key", &mut key)? },
            Verb::Put => Expiry::new(self.ttl_ms.take(), self.keep_ttl.take() == Some(true), lease.take())?
                .put(required("key", &mut key)?, required("value", &mut value)?),
            Verb::Expire => {
                let key = required("key", &mut key)?;
                match Expiry::new(self.ttl_ms.take(), false, lease.take())? {
                    Expiry::Ttl(ttl) => Action::Expire { key, ttl },
                    Expiry::Lease(lease) => Action::Attach { key, lease },
                }
            }
            Verb::Incr => Action::Add { key: required("key", &mut key)?, by: self.by.take().unwrap_or(1) },
            Verb::Append => Action::Append { key: required("key", &mut key)?, suffix: required("value", &mut value)? },
            Verb::Grant => {
                Action::Grant { lease: required("lease", &mut lease)?, ttl_ms: required("ttl_ms", &mut self.ttl_ms)? }
            }
            Verb::KeepAlive => Action::KeepAlive { lease: required("lease", &mut lease)? },
            Verb::Revoke => Action::Revoke { lease: required("lease", &mut lease)? },
        };

        let fields = [
            ("key", key.is_some()),
            ("value", value.is_some()),
            ("lease", lease.is_some()),
            ("ttl_ms", self.ttl_ms.is_some()),
            ("keep_ttl", self.keep_ttl.is_some()),
            ("by", self.by.is_some()),
        ];
        match fields.into_iter().find(|(_, remains)| *remains) {
            Some((name, _)) => Err(format!("this op takes no {name}")),
            None => Ok(action),
        }
    }
}

fn required<T>(name: &str, field: &mut Option<T>) -> Result<T, String> {
    field.take().ok_or_else(|| format!("this op needs the field {name}"))
}

#[derive(Debug)]
struct RunTxn {
    /// The ticket for the client's next write. `None`: the request has no idempotency key.
    ticket: Option<Ticket>,
    /// `None`: no action can fail.
    writes: Option<KeyWrites>,
}

pub(super) fn txn(_: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    Ok(Box::new(RunTxn { ticket: None, writes: None }))
}

impl Call for RunTxn {
    fn begin(&mut self, body: Bytes, facts: &mut Facts<'_, '_>) -> Result<CallStep, ApiError> {
        let txn = parse(&body)?;
        let can_fail = txn.actions().any(Action::can_fail);
        self.writes = can_fail.then(|| KeyWrites::of(&txn));

        self.ticket = Ticket::next(facts);
        Ok(match facts.name {
            // A repeat under a plain key may reach a node of 0.6.0, which expects the cached answer of a transaction.
            None | Some(Idempotency::Key { .. }) => CallStep::txn(txn),
            Some(_) => CallStep::Ask(RequestOp::Write(cheapest_op(txn))),
        })
    }

    fn on_done(&mut self, done: Done) -> Result<CallStep, ApiError> {
        let (held, answers): (bool, &[ActionAnswer]) = match &done.answer {
            Answer::Txn(answer) => (answer.held, &answer.answers),
            Answer::Written { .. } => (true, &[ActionAnswer::Done]),
            Answer::NotFound => (true, &[ActionAnswer::Absent]),
            _ => return Err(ApiError::unexpected()),
        };

        let response = match self.writes.as_ref().and_then(|writes| writes.first_failed(held, answers)) {
            // The local client notices this too, but not in the answer to a settle.
            Some(_) if answers.len() > 1 && !answers.contains(&ActionAnswer::Failed(ActionError::RolledBack)) => {
                let advice = "a write has failed, and the cluster has not undone the others: run synod finish-upgrade";
                return Err(ApiError::unknown(Code::NotSupported, advice));
            }
            Some(failed) => ApiError::of_failed_write(failed).at(done.revision).into(),
            None => Response::json(|object| {
                object.value("held", &held);
                object.array("answers", answers, write_answer);
                object.value("revision", &done.revision);
            }),
        };
        Ok(CallStep::Respond(response.with_headers(self.ticket.map(Ticket::header).unwrap_or_default())))
    }
}

/// A plain put or delete if that is all that `txn` does. Every node decodes and applies those much faster.
fn cheapest_op(mut txn: Txn) -> Op {
    use std::mem::take;
    match (&txn.conditions[..], &mut txn.then[..], &txn.otherwise[..]) {
        ([], [Action::Put { key, value, ttl: Ttl::Never }], []) => {
            Op::Put { key: take(key), value: take(value), if_absent: false, want_previous: false }
        }
        ([], [Action::Del { key }], []) => Op::Del { key: take(key), want_previous: false },
        _ => Op::Txn(Box::new(txn)),
    }
}

fn write_answer(object: &mut Object<'_>, answer: &ActionAnswer) {
    object.value("answer", AnswerKind::of_action(answer).name());
    match answer {
        ActionAnswer::Done | ActionAnswer::Absent => {}
        ActionAnswer::Found { value, ttl_ms } => {
            object.bytes("value", &value.value);
            object.value("version", &value.version);
            object.value("created", &value.created);
            object.optional("ttl_ms", *ttl_ms);
        }
        ActionAnswer::Number(number) => object.value("number", number),
        ActionAnswer::Decimal(text) => object.bytes("number", text),
        ActionAnswer::Length(length) => object.value("length", length),
        ActionAnswer::Failed(error) => object.value("error", error.name()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_proto::kv::Versioned;

    #[test]
    fn answers_match_cli_json() {
        let found = |value: &'static [u8], ttl_ms| ActionAnswer::Found {
            value: Versioned { value: value.into(), created: 1, version: 2 },
            ttl_ms,
        };
        for answer in [
            ActionAnswer::Done,
            ActionAnswer::Absent,
            found(b"a\"b", Some(5)),
            found(b"\xff", None),
            ActionAnswer::Number(-1),
            ActionAnswer::Decimal("1.5".into()),
            ActionAnswer::Length(3),
            ActionAnswer::Failed(ActionError::NoLease),
        ] {
            let mut out = Vec::new();
            Object::write(&mut out, |object| write_answer(object, &answer));
            assert_eq!(String::from_utf8(out).unwrap(), synod_command::render::action_json(&answer).to_string());
        }
    }
}

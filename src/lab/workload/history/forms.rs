//! The JSON form of transactions, of reads of several keys, and of watches, with their answers.
//!
//! ```text
//! {"if":[{"key":"a","value":"1"},{"key":"b","exists":false},{"key":"c","version":7}],
//!  "then":[{"f":"put","key":"a","value":"2","ttl_ms":30000},{"f":"incr","key":"n","by":1},{"f":"get","key":"b"}],
//!  "else":[{"f":"del","key":"a"}]}
//! {"held":true,"answers":["done",{"number":5},"absent"]}
//!
//! {"keys":["a","b"]}   {"start":"a","end":"b","limit":10}   {"start":"a","after":7}
//! {"entries":[{"key":"a","value":"2","version":8}],"count":1}
//!
//! {"start":"a","after":7}   {"revision":9,"changes":[{"revision":8,"key":"a","value":"2"},{"revision":9,"key":"b"}]}
//! ```
//!
//! A `version` is left out where the answer shows none, and the `value` of a key that was removed. Not here: what actions do ([`synod_proto::kv::txn`]).

use super::value_of;
use base64::Engine;
use bytes::Bytes;
use serde_json::{Map, Value, json};
use synod_proto::kv::query::Entry;
use synod_proto::kv::{
    Action, ActionAnswer, ActionError, Condition, KeyChange, KeyChanges, Page, Query, Range, RangeContent, Test, Ttl,
    Txn, TxnAnswer, Versioned,
};

/// The version of a value whose version the history does not contain. Real versions begin at 1.
pub(crate) const NO_VERSION: u64 = 0;

/// The bytes that [`value_of`] shows as `value`.
pub(crate) fn bytes_of(value: &Value) -> Option<Bytes> {
    match value {
        Value::String(text) => Some(Bytes::copy_from_slice(text.as_bytes())),
        Value::Object(object) if object.len() == 1 => {
            let text = object.get("base64")?.as_str()?;
            let decoded = base64::engine::general_purpose::STANDARD.decode(text);
            decoded.ok().map(Bytes::from)
        }
        _ => None,
    }
}

/// A transaction as the argument of a `txn`.
pub(crate) fn of_txn(txn: &Txn) -> Value {
    let actions = |actions: &[Action]| Value::from_iter(actions.iter().map(of_action));
    let mut object = Map::new();
    if !txn.conditions.is_empty() {
        object.insert("if".into(), Value::from_iter(txn.conditions.iter().map(of_condition)));
    }
    object.insert("then".into(), actions(&txn.then));
    if !txn.otherwise.is_empty() {
        object.insert("else".into(), actions(&txn.otherwise));
    }
    Value::Object(object)
}

/// Reads what [`of_txn`] has written.
pub(crate) fn txn(value: &Value) -> Option<Txn> {
    let object = value.as_object()?;
    let is_known = |name: &String| ["if", "then", "else"].contains(&name.as_str());
    if !object.keys().all(is_known) {
        return None;
    }
    Some(Txn {
        conditions: items(object.get("if"), condition)?,
        then: items(object.get("then"), action)?,
        otherwise: items(object.get("else"), action)?,
    })
}

/// All items of an array; none if there is no array.
fn items<T>(array: Option<&Value>, item: impl Fn(&Value) -> Option<T>) -> Option<Vec<T>> {
    array.map_or(Some(Vec::new()), |array| array.as_array()?.iter().map(item).collect())
}

fn of_condition(condition: &Condition) -> Value {
    let mut object = Map::from_iter([("key".to_owned(), value_of(&condition.key))]);
    let (name, value) = match &condition.test {
        Test::Number { .. } | Test::Lease => unreachable!("histories have no leases"),
        Test::Absent => ("exists", json!(false)),
        Test::Exists => ("exists", json!(true)),
        Test::Value(value) => ("value", value_of(value)),
        Test::Version(version) => ("version", json!(version)),
    };
    object.insert(name.into(), value);
    Value::Object(object)
}

fn condition(value: &Value) -> Option<Condition> {
    let key = bytes_of(value.get("key")?)?;
    let test = if let Some(exists) = value.get("exists") {
        if exists.as_bool()? { Test::Exists } else { Test::Absent }
    } else if let Some(version) = value.get("version") {
        Test::Version(version.as_u64()?)
    } else {
        Test::Value(bytes_of(value.get("value")?)?)
    };
    Some(Condition { key, test })
}

fn of_action(action: &Action) -> Value {
    let mut object = json!({ "f": action.name(), "key": value_of(action.key()) });
    match action {
        Action::Grant { .. }
        | Action::KeepAlive { .. }
        | Action::Revoke { .. }
        | Action::PutWithLease { .. }
        | Action::Attach { .. } => unreachable!("histories have no leases"),
        Action::Get { .. } | Action::Del { .. } => {}
        Action::Put { value, ttl, .. } => {
            object["value"] = value_of(value);
            add_ttl(&mut object, *ttl);
        }
        Action::Expire { ttl, .. } => add_ttl(&mut object, *ttl),
        Action::Add { by, .. } => object["by"] = json!(by),
        Action::AddDecimal { by, .. } => object["by"] = value_of(by),
        Action::Append { suffix, .. } => object["value"] = value_of(suffix),
        Action::SetRange { offset, part, .. } => {
            object["offset"] = json!(offset);
            object["value"] = value_of(part);
        }
    }
    object
}

fn action(value: &Value) -> Option<Action> {
    let key = bytes_of(value.get("key")?)?;
    let bytes = |name| bytes_of(value.get(name)?);
    Some(match value.get("f")?.as_str()? {
        "get" => Action::Get { key },
        "del" => Action::Del { key },
        "put" => Action::Put {
            key,
            value: bytes("value")?,
            ttl: ttl(value)?,
        },
        "expire" => Action::Expire { key, ttl: ttl(value)? },
        "incr" => Action::Add {
            key,
            by: value.get("by")?.as_i64()?,
        },
        "add_decimal" => Action::AddDecimal { key, by: bytes("by")? },
        "append" => Action::Append {
            key,
            suffix: bytes("value")?,
        },
        "set_range" => Action::SetRange {
            key,
            offset: value.get("offset")?.as_u64()?.try_into().ok()?,
            part: bytes("value")?,
        },
        _ => return None,
    })
}

fn add_ttl(object: &mut Value, ttl: Ttl) {
    match ttl {
        Ttl::Never => {}
        Ttl::After(ms) => object["ttl_ms"] = json!(ms),
        Ttl::At(ms) => object["expires_at_unix_ms"] = json!(ms),
        Ttl::Keep => object["keep_ttl"] = json!(true),
    }
}

fn ttl(value: &Value) -> Option<Ttl> {
    if let Some(ms) = value.get("ttl_ms") {
        return ms.as_u64().map(Ttl::After);
    }
    if let Some(ms) = value.get("expires_at_unix_ms") {
        return ms.as_u64().map(Ttl::At);
    }
    let is_kept = value.get("keep_ttl") == Some(&Value::Bool(true));
    Some(if is_kept { Ttl::Keep } else { Ttl::Never })
}

/// The answer of a transaction.
pub(crate) fn of_txn_answer(answer: &TxnAnswer) -> Value {
    let answers = Value::from_iter(answer.answers.iter().map(of_action_answer));
    json!({ "held": answer.held, "answers": answers })
}

/// Reads what [`of_txn_answer`] has written.
pub(crate) fn txn_answer(value: &Value) -> Option<TxnAnswer> {
    Some(TxnAnswer {
        held: value.get("held")?.as_bool()?,
        answers: items(Some(value.get("answers")?), action_answer)?,
    })
}

fn of_action_answer(answer: &ActionAnswer) -> Value {
    match answer {
        ActionAnswer::Done => json!("done"),
        ActionAnswer::Absent => json!("absent"),
        ActionAnswer::Found { value, ttl_ms } => Value::Object(of_found(value, *ttl_ms)),
        ActionAnswer::Number(number) => json!({ "number": number }),
        ActionAnswer::Decimal(text) => json!({ "decimal": value_of(text) }),
        ActionAnswer::Length(length) => json!({ "length": length }),
        ActionAnswer::Failed(error) => json!({ "failed": error.name() }),
    }
}

fn action_answer(value: &Value) -> Option<ActionAnswer> {
    match value.as_str() {
        Some("done") => return Some(ActionAnswer::Done),
        Some("absent") => return Some(ActionAnswer::Absent),
        _ => {}
    }
    if let Some((value, ttl_ms)) = found(value) {
        return Some(ActionAnswer::Found { value, ttl_ms });
    }
    let (name, value) = value.as_object()?.iter().next()?;
    Some(match name.as_str() {
        "number" => ActionAnswer::Number(value.as_i64()?),
        "decimal" => ActionAnswer::Decimal(bytes_of(value)?),
        "length" => ActionAnswer::Length(value.as_u64()?),
        "failed" => {
            use ActionError::{NotADecimal, NotANumber, Overflow, TooLarge};
            let mut errors = [NotANumber, NotADecimal, Overflow, TooLarge].into_iter();
            ActionAnswer::Failed(errors.find(|error| value == error.name())?)
        }
        _ => return None,
    })
}

fn of_found(value: &Versioned, ttl_ms: Option<u64>) -> Map<String, Value> {
    let mut object = Map::from_iter([("value".to_owned(), value_of(&value.value))]);
    if value.version != NO_VERSION {
        object.insert("version".into(), json!(value.version));
    }
    if let Some(ttl_ms) = ttl_ms {
        object.insert("ttl_ms".into(), json!(ttl_ms));
    }
    object
}

fn found(value: &Value) -> Option<(Versioned, Option<u64>)> {
    let found = versioned(
        bytes_of(value.get("value")?)?,
        value.get("version").and_then(Value::as_u64),
    );
    Some((found, value.get("ttl_ms").and_then(Value::as_u64)))
}

/// A value as a history knows it: nobody records the revision that created its key.
pub(crate) fn versioned(value: Bytes, version: Option<u64>) -> Versioned {
    Versioned {
        value,
        created: NO_VERSION,
        version: version.unwrap_or(NO_VERSION),
    }
}

/// A read of several keys as the argument of a `range`.
pub(crate) fn of_query(query: &Query) -> Value {
    match query {
        Query::Keys(keys) => json!({ "keys": Value::from_iter(keys.iter().map(|key| value_of(key))) }),
        Query::Leases(_) => unreachable!("histories have no leases"),
        Query::Range(range) => of_range(range),
        Query::Changes { range, after } => {
            let mut object = of_range(range);
            object["after"] = json!(after);
            object
        }
    }
}

fn of_range(range: &Range) -> Value {
    let mut object = json!({ "start": value_of(&range.start) });
    if !range.end.is_empty() {
        object["end"] = value_of(&range.end);
    }
    if range.limit > 0 {
        object["limit"] = json!(range.limit);
    }
    if range.reverse {
        object["reverse"] = json!(true);
    }
    match range.content {
        RangeContent::Values | RangeContent::Tagged => {}
        RangeContent::Keys => object["only"] = json!("keys"),
        RangeContent::Count => object["only"] = json!("count"),
    }
    object
}

/// Reads what [`of_query`] has written.
pub(crate) fn query(value: &Value) -> Option<Query> {
    if let Some(keys) = value.get("keys") {
        return items(Some(keys), bytes_of).map(Query::Keys);
    }
    let range = Range {
        start: bytes_of(value.get("start")?)?,
        end: value.get("end").map_or(Some(Bytes::new()), bytes_of)?,
        limit: value.get("limit").map_or(Some(0), Value::as_u64)?.try_into().ok()?,
        content: match value.get("only").map(Value::as_str) {
            None => RangeContent::Values,
            Some(Some("keys")) => RangeContent::Keys,
            Some(Some("count")) => RangeContent::Count,
            Some(_) => return None,
        },
        reverse: value.get("reverse") == Some(&Value::Bool(true)),
    };
    Some(match value.get("after") {
        Some(after) => Query::Changes {
            range,
            after: after.as_u64()?,
        },
        None => Query::Range(range),
    })
}

/// A page of the answer to a query.
pub(crate) fn of_page(page: &Page) -> Value {
    let entries = page.entries.iter().map(|entry| {
        let mut object = of_found(&entry.value, entry.ttl_ms);
        object.insert("key".into(), value_of(&entry.key));
        Value::Object(object)
    });
    let mut object = json!({ "entries": Value::from_iter(entries), "count": page.count });
    if !page.removed.is_empty() {
        object["removed"] = Value::from_iter(page.removed.iter().map(|key| value_of(key)));
    }
    if let Some(next) = &page.next {
        object["next"] = value_of(next);
    }
    if page.is_compacted {
        object["compacted"] = json!(true);
    }
    object
}

/// Reads what [`of_page`] has written.
pub(crate) fn page(value: &Value) -> Option<Page> {
    let entry = |value: &Value| {
        let key = bytes_of(value.get("key")?)?;
        let (value, ttl_ms) = found(value)?;
        Some(Entry { key, value, ttl_ms })
    };
    Some(Page {
        entries: items(Some(value.get("entries")?), entry)?,
        removed: items(value.get("removed"), bytes_of)?,
        count: value.get("count")?.as_u64()?,
        next: value.get("next").map_or(Some(None), |next| bytes_of(next).map(Some))?,
        is_compacted: value.get("compacted") == Some(&Value::Bool(true)),
    })
}

/// What a watch has reported.
pub(crate) fn of_changes(reported: &KeyChanges) -> Value {
    let changes = reported.changes.iter().map(|change| {
        let mut object = json!({ "revision": change.revision, "key": value_of(&change.key) });
        if let Some(value) = &change.value {
            object["value"] = value_of(value);
        }
        object
    });
    json!({ "revision": reported.revision, "changes": Value::from_iter(changes) })
}

/// Reads what [`of_changes`] has written.
pub(crate) fn changes(value: &Value) -> Option<KeyChanges> {
    let change = |value: &Value| {
        Some(KeyChange {
            revision: value.get("revision")?.as_u64()?,
            key: bytes_of(value.get("key")?)?,
            value: value
                .get("value")
                .map_or(Some(None), |value| bytes_of(value).map(Some))?,
        })
    };
    Some(KeyChanges {
        revision: value.get("revision")?.as_u64()?,
        age_ms: 0,
        changes: items(Some(value.get("changes")?), change)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    #[test]
    fn transactions_read_back() {
        let condition = |key, test| Condition { key: bytes(key), test };
        let full = Txn {
            conditions: vec![
                condition("a", Test::Absent),
                condition("b", Test::Exists),
                condition("c", Test::Value(Bytes::from_static(b"\xff"))),
                condition("d", Test::Version(u64::MAX)),
            ],
            then: vec![
                Action::Get { key: bytes("a") },
                Action::Del { key: bytes("a") },
                Action::Add {
                    key: bytes("n"),
                    by: i64::MIN,
                },
                Action::AddDecimal {
                    key: bytes("n"),
                    by: bytes("1.5"),
                },
                Action::Append {
                    key: bytes("n"),
                    suffix: bytes("x"),
                },
                Action::SetRange {
                    key: bytes("n"),
                    offset: 7,
                    part: bytes("x"),
                },
                Action::Expire {
                    key: bytes("n"),
                    ttl: Ttl::At(7),
                },
            ],
            otherwise: [Ttl::Never, Ttl::Keep, Ttl::After(5), Ttl::At(6)]
                .map(|ttl| Action::Put {
                    key: bytes("k"),
                    value: bytes("v"),
                    ttl,
                })
                .to_vec(),
        };
        for expected in [full, Txn::default()] {
            assert_eq!(txn(&of_txn(&expected)), Some(expected));
        }
        for wrong in [
            json!(null),
            json!({ "when": [] }),
            json!({ "then": 1 }),
            json!({ "then": [{ "f": "put", "key": "k" }] }),
            json!({ "if": [{ "key": "k" }] }),
        ] {
            assert_eq!(txn(&wrong), None, "{wrong}");
        }
    }

    #[test]
    fn answers_read_back() {
        let value = |version| versioned(bytes("v"), version);
        let answer = TxnAnswer {
            held: true,
            answers: vec![
                ActionAnswer::Done,
                ActionAnswer::Absent,
                ActionAnswer::Found {
                    value: value(Some(7)),
                    ttl_ms: Some(0),
                },
                ActionAnswer::Found {
                    value: value(None),
                    ttl_ms: None,
                },
                ActionAnswer::Number(-1),
                ActionAnswer::Decimal(bytes("0.1")),
                ActionAnswer::Length(3),
                ActionAnswer::Failed(ActionError::TooLarge),
            ],
        };
        assert_eq!(txn_answer(&of_txn_answer(&answer)), Some(answer));
        let full = Page {
            entries: vec![Entry {
                key: bytes("k"),
                value: value(Some(7)),
                ttl_ms: Some(5),
            }],
            removed: vec![bytes("r")],
            count: 2,
            next: Some(bytes("z")),
            is_compacted: true,
        };
        for expected in [full, Page::default()] {
            assert_eq!(page(&of_page(&expected)), Some(expected));
        }
    }

    #[test]
    fn changes_read_back() {
        let change = |revision, value| KeyChange {
            revision,
            key: bytes("k"),
            value,
        };
        let expected = KeyChanges {
            revision: 9,
            age_ms: 0,
            changes: vec![change(7, Some(bytes(""))), change(8, None)],
        };
        assert_eq!(changes(&of_changes(&expected)), Some(expected));
        assert_eq!(changes(&json!({ "revision": 9, "changes": [{ "revision": 9 }] })), None);
    }

    #[test]
    fn queries_read_back() {
        let range = Range {
            start: bytes("a"),
            end: bytes("b"),
            limit: 3,
            content: RangeContent::Count,
            reverse: true,
        };
        for expected in [
            Query::Keys(vec![bytes("a")]),
            Query::Range(Range::default()),
            Query::Range(range.clone()),
            Query::Changes { range, after: 0 },
        ] {
            assert_eq!(query(&of_query(&expected)), Some(expected));
        }
    }
}

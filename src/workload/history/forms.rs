//! The JSON form of transactions, of reads of several keys, and of watches, with their answers.
//!
//! `docs/internals/histories.md` has examples.
//!
//! Not here: what actions do ([`synod_proto::kv::txn`]).

use super::value_of;
use base64::Engine;
use bytes::Bytes;
use serde_json::{Map, Value, json};
use synod_proto::kv::query::Entry;
use synod_proto::kv::{
    Action, ActionAnswer, ActionError, Comparison, Condition, KeyChange, KeyChanges, LeaseInfo, LeaseQuery, Page,
    Query, Range, RangeContent, Test, Ttl, Txn, TxnAnswer, Versioned,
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
        is_divisible: false,
    })
}

/// All items of an array; none if there is no array.
fn items<T>(array: Option<&Value>, item: impl Fn(&Value) -> Option<T>) -> Option<Vec<T>> {
    array.map_or(Some(Vec::new()), |array| array.as_array()?.iter().map(item).collect())
}

fn of_condition(condition: &Condition) -> Value {
    let mut object = Map::from_iter([("key".to_owned(), value_of(&condition.key))]);
    let (name, value) = match &condition.test {
        Test::Number { comparison, value } => ("number", json!([comparison.symbol(), value])),
        Test::Lease => return json!({ "lease": value_of(&condition.key) }),
        Test::Absent => ("exists", json!(false)),
        Test::Exists => ("exists", json!(true)),
        Test::Value(value) => ("value", value_of(value)),
        Test::Version(version) => ("version", json!(version)),
    };
    object.insert(name.into(), value);
    Value::Object(object)
}

fn condition(value: &Value) -> Option<Condition> {
    if let Some(lease) = value.get("lease") {
        return bytes_of(lease).map(Condition::lease);
    }

    let key = bytes_of(value.get("key")?)?;
    let test = if let Some(exists) = value.get("exists") {
        if exists.as_bool()? { Test::Exists } else { Test::Absent }
    } else if let Some(version) = value.get("version") {
        Test::Version(version.as_u64()?)
    } else if let Some(number) = value.get("number") {
        Test::Number { comparison: Comparison::of_symbol(number.get(0)?.as_str()?)?, value: number.get(1)?.as_i64()? }
    } else {
        Test::Value(bytes_of(value.get("value")?)?)
    };
    Some(Condition { key, test })
}

fn of_action(action: &Action) -> Value {
    let mut object = json!({ "f": action.name() });
    if action.has_key() {
        object["key"] = value_of(action.key());
    }
    if let Some(lease) = action.lease() {
        object["lease"] = value_of(lease);
    }

    match action {
        Action::Get { .. } | Action::Del { .. } => {}
        Action::KeepAlive { .. } | Action::Revoke { .. } | Action::Attach { .. } => {}
        Action::Grant { ttl_ms, .. } => object["ttl_ms"] = json!(ttl_ms),
        Action::PutWithLease { value, .. } => object["value"] = value_of(value),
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
    let bytes = |name| bytes_of(value.get(name)?);
    let function = value.get("f")?.as_str()?;

    let Some(key) = bytes("key") else {
        let lease = bytes("lease")?;
        return match function {
            "grant" => value.get("ttl_ms")?.as_u64().map(|ttl_ms| Action::Grant { lease, ttl_ms }),
            "keep_alive" => Some(Action::KeepAlive { lease }),
            "revoke" => Some(Action::Revoke { lease }),
            _ => None,
        };
    };

    Some(match function {
        "put_with_lease" => Action::put_with_lease(key, bytes("value")?, bytes("lease")?),
        "attach" => Action::attach(key, bytes("lease")?),
        "get" => Action::Get { key },
        "del" => Action::Del { key },
        "put" => Action::Put { key, value: bytes("value")?, ttl: ttl(value)? },
        "expire" => Action::Expire { key, ttl: ttl(value)? },
        "incr" => Action::Add { key, by: value.get("by")?.as_i64()? },
        "add_decimal" => Action::AddDecimal { key, by: bytes("by")? },
        "append" => Action::Append { key, suffix: bytes("value")? },
        "set_range" => {
            Action::SetRange { key, offset: value.get("offset")?.as_u64()?.try_into().ok()?, part: bytes("value")? }
        }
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
    Some(TxnAnswer { held: value.get("held")?.as_bool()?, answers: items(Some(value.get("answers")?), action_answer)? })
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
        "failed" => ActionAnswer::Failed(ActionError::ALL.into_iter().find(|error| value == error.name())?),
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
    let found = versioned(bytes_of(value.get("value")?)?, value.get("version").and_then(Value::as_u64));
    Some((found, value.get("ttl_ms").and_then(Value::as_u64)))
}

/// A value as a history knows it. Histories do not record the revision that created a key.
pub(crate) fn versioned(value: Bytes, version: Option<u64>) -> Versioned {
    Versioned { value, created: NO_VERSION, version: version.unwrap_or(NO_VERSION) }
}

/// A read of several keys as the argument of a `range`.
pub(crate) fn of_query(query: &Query) -> Value {
    match query {
        Query::Keys(keys) => json!({ "keys": Value::from_iter(keys.iter().map(|key| value_of(key))) }),
        Query::Leases(LeaseQuery::Range(range)) => json!({ "leases": of_range(range) }),
        Query::Leases(LeaseQuery::Keys { lease, start }) => {
            json!({ "keys_of": value_of(lease), "start": value_of(start) })
        }
        // No script asks for this, and the checker does not know it.
        Query::Leases(LeaseQuery::OfKeys(_)) | Query::At { .. } | Query::RevisionAt(_) => Value::Null,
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
        RangeContent::Values
        | RangeContent::Tagged
        | RangeContent::Transitions
        | RangeContent::Details
        | RangeContent::DetailedTransitions => {}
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
    if let Some(ids) = value.get("leases") {
        return range(ids).map(|ids| LeaseQuery::Range(ids).into());
    }

    let range = range(value)?;
    Some(match (value.get("keys_of"), value.get("after")) {
        (Some(lease), _) => Query::Leases(LeaseQuery::Keys { lease: bytes_of(lease)?, start: range.start }),
        (None, Some(after)) => Query::Changes { range, after: after.as_u64()? },
        (None, None) => Query::Range(range),
    })
}

fn range(value: &Value) -> Option<Range> {
    Some(Range {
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
        reports_emptied: false,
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

/// A page of the answer to a query of leases.
pub(crate) fn of_leases(page: &Page) -> Value {
    let leases = page.entries.iter().filter_map(LeaseInfo::of_entry).map(|lease| {
        json!({ "id": value_of(&lease.id), "ttl_ms": lease.ttl_ms, "remaining_ms": lease.remaining_ms, "key_count": lease.keys })
    });
    let mut object = json!({ "leases": Value::from_iter(leases), "count": page.count });
    if let Some(next) = &page.next {
        object["next"] = value_of(next);
    }
    object
}

fn lease_entry(value: &Value) -> Option<Entry> {
    let id = bytes_of(value.get("id")?)?;
    let number = |name| value.get(name)?.as_u64();
    Some(LeaseInfo::new(id, number("ttl_ms")?, number("remaining_ms")?, number("key_count")?).into_entry())
}

/// Reads what [`of_page`] or [`of_leases`] has written.
pub(crate) fn page(value: &Value) -> Option<Page> {
    let entry = |value: &Value| {
        let key = bytes_of(value.get("key")?)?;
        let (value, ttl_ms) = found(value)?;
        Some(Entry { key, value, ttl_ms })
    };

    Some(Page {
        entries: match value.get("leases") {
            Some(leases) => items(Some(leases), lease_entry)?,
            None => items(Some(value.get("entries")?), entry)?,
        },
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
            value: value.get("value").map_or(Some(None), |value| bytes_of(value).map(Some))?,
        })
    };

    Some(KeyChanges {
        revision: value.get("revision")?.as_u64()?,
        age_ms: 0,
        changes: items(Some(value.get("changes")?), change)?,
        ..KeyChanges::default()
    })
}

#[cfg(test)]
mod tests;

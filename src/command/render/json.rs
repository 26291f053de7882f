//! Formats answers as JSON.
//!
//! Bytes in UTF-8 are a string under their name. Any others are in base64, and their name ends in `_base64`.
//! `docs/internals/debug-fields.md` explains the fields.

use super::super::outcome::AnswerKind;
use super::super::reply::{LeaseReply, Reply, Shape};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};
use synod_proto::kv::query::Entry;
use synod_proto::kv::{ActionAnswer, Answer, Done, KeyChange, LeaseInfo, Page, Previous, TypedValue, Versioned};
use synod_proto::wire::Served;
use synod_proto::wire::nodes::NodeRecord;

/// Adds `bytes` to a JSON object: as a string under `name`, or in base64 under `name_base64`.
pub fn put_bytes(object: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => object.insert(name.into(), text.into()),
        Err(_) => object.insert(format!("{name}_base64"), STANDARD.encode(bytes).into()),
    };
}

/// The answer of a command as a JSON object.
pub fn reply_json(reply: &Reply) -> Value {
    let Served::Done(Done { slot, revision, answer }) = &reply.served else {
        return json(&reply.served);
    };

    let mut object = Map::new();
    object.insert("outcome".into(), "done".into());
    object.insert("answer".into(), reply.kind().name().into());

    match (&reply.shape, answer) {
        (Shape::Action(answer), _) => put_action(&mut object, answer),
        (Shape::FailedWrite(failed), answer) => {
            object.insert("error".into(), failed.error.name().into());
            object.insert("message".into(), failed.to_string().into());
            object.insert("index".into(), failed.index.into());
            put_answer(&mut object, answer);
        }
        (Shape::Ttl(ttl_ms), _) => {
            object.insert("ttl_ms".into(), json!(ttl_ms));
        }
        (Shape::Lease(reply), _) => put_lease_reply(&mut object, reply),
        (Shape::Keys, Answer::Page(page)) => put_page(&mut object, page, |entry| entry_json(entry, false)),
        (Shape::Typed, Answer::Page(page)) => put_page(&mut object, page, typed_entry_json),
        (Shape::Plain | Shape::Keys | Shape::Typed | Shape::Removed, answer) => put_answer(&mut object, answer),
    }

    object.insert("slot".into(), slot.0.into());
    object.insert("revision".into(), (*revision).into());
    Value::Object(object)
}

/// The answer as a JSON object. For a status, this is the object that the node sent.
pub fn json(served: &Served) -> Value {
    let mut object = Map::new();
    object.insert("outcome".into(), "done".into());
    object.insert("answer".into(), AnswerKind::of(served).name().into());

    match served {
        Served::Done(done) => {
            put_answer(&mut object, &done.answer);
            object.insert("slot".into(), done.slot.0.into());
            object.insert("revision".into(), done.revision.into());
        }
        Served::Stale { slot, revision, age_ms, found } => {
            if let Some(found) = found {
                put_versioned(&mut object, found);
            }
            object.insert("slot".into(), slot.0.into());
            object.insert("revision".into(), (*revision).into());
            object.insert("stale".into(), true.into());
            // `u32::MAX` means that the age is unknown, which is shown as null.
            let age = (*age_ms != u32::MAX).then_some(*age_ms);
            object.insert("age_ms".into(), json!(age));
        }
        Served::StaleDone { done, age_ms } => {
            put_answer(&mut object, &done.answer);
            object.insert("slot".into(), done.slot.0.into());
            object.insert("revision".into(), done.revision.into());
            object.insert("stale".into(), true.into());
            object.insert("age_ms".into(), json!((*age_ms != u32::MAX).then_some(*age_ms)));
        }
        Served::Nodes(list) => {
            object.insert("protocol".into(), list.version.into());
            object.insert("log_time_ms".into(), list.log_time.0.into());
            object.insert("config".into(), list.config.into());
            object.insert("nodes".into(), list.nodes.iter().map(node_json).collect());
        }
        Served::Members(view) => {
            object.insert("config".into(), view.config.into());
        }
        Served::ClusterConfig(stored) => {
            object.insert("config_slot".into(), stored.slot.0.into());
        }
        Served::Changes(changes) => {
            object.insert("revision".into(), changes.revision.into());
            object.insert("changes".into(), changes.changes.iter().map(change_json).collect());
        }
        Served::Compacted { after } => {
            object.insert("after".into(), (*after).into());
        }
        // For these, the name of the answer says everything.
        Served::Unwatched | Served::ReplyPart { .. } | Served::NextPart { .. } => {}
        Served::Status(text) => return serde_json::from_str(text).unwrap_or_else(|_| json!({ "text": text })),
    }

    Value::Object(object)
}

/// A member of the cluster. An address that is not known is null.
fn node_json(node: &NodeRecord) -> Value {
    let known = |address: &str| (!address.is_empty()).then(|| address.to_owned());
    json!({
        "id": node.node.0,
        "role": node.role.name(),
        "address": known(&node.advertise),
        "debug": known(&node.debug),
        "redis": known(&node.redis),
    })
}

/// One change of a watched key. A removed key has no value.
pub(crate) fn change_json(change: &KeyChange) -> Value {
    let mut object = Map::new();
    object.insert("revision".into(), change.revision.into());
    object.insert("change".into(), super::change_name(change).into());
    put_bytes(&mut object, "key", &change.key);
    if let Some(value) = &change.value {
        put_bytes(&mut object, "value", value);
    }
    Value::Object(object)
}

/// The same for a watch of a range with types. A collection has a `type` beside its empty value.
pub fn typed_change_json(change: &KeyChange) -> Value {
    let (change, collection) = super::untagged(change);
    let mut object = change_json(&change);
    if let Some(name) = collection {
        object["type"] = name.into();
    }
    object
}

/// Adds the fields of an answer to the object. Some answers have none, because their name says everything.
fn put_answer(object: &mut Map<String, Value>, answer: &Answer) {
    match answer {
        Answer::Opened { opened } => {
            object.insert("opened".into(), opened.0.into());
        }
        Answer::Written { previous: Previous::NotAsked } | Answer::Closed | Answer::NotFound => {}
        Answer::Written { previous: Previous::Absent } => {
            object.insert("previous".into(), Value::Null);
        }
        Answer::Written { previous: Previous::Was(was) } => {
            object.insert("previous".into(), versioned_json(was));
        }
        Answer::Exists { current } => {
            object.insert("current".into(), versioned_json(current));
        }
        Answer::CasFailed { current } => {
            let current = current.as_ref().map_or(Value::Null, versioned_json);
            object.insert("current".into(), current);
        }
        Answer::Found(found) => put_versioned(object, found),
        Answer::Txn(answer) => {
            object.insert("held".into(), answer.held.into());
            object.insert("answers".into(), answer.answers.iter().map(action_json).collect());
        }
        Answer::Page(page) => put_page(object, page, |entry| entry_json(entry, true)),
        Answer::Deleted { keys } => {
            object.insert("count".into(), (*keys).into());
        }
        Answer::Never | Answer::ReplyLost => {}
        Answer::Program(reply) => put_bytes(object, "reply", reply),
        Answer::Elements(page) => {
            object.insert("elements".into(), page.elements.len().into());
        }
        Answer::Version(version) => {
            object.insert("protocol".into(), (*version).into());
        }
    }
}

fn put_lease_reply(object: &mut Map<String, Value>, reply: &LeaseReply) {
    match reply {
        LeaseReply::Granted(id) => put_bytes(object, "id", id),
        LeaseReply::Renewed(ttl_ms) => put_ttl(object, Some(*ttl_ms)),
        LeaseReply::Revoked(keys) => {
            object.insert("key_count".into(), (*keys).into());
        }
        LeaseReply::Found(lease) => object.extend(lease_json(lease)),
        LeaseReply::Page(leases, next) => {
            object.insert("leases".into(), leases.iter().map(lease_json).collect());
            object.insert("count".into(), leases.len().into());
            if let Some(next) = next {
                put_bytes(object, "next", next);
            }
        }
    }
}

/// The fields of a lease.
pub(crate) fn lease_json(lease: &LeaseInfo) -> Map<String, Value> {
    let mut object = Map::new();
    put_bytes(&mut object, "id", &lease.id);
    object.insert("ttl_ms".into(), lease.ttl_ms.into());
    object.insert("remaining_ms".into(), lease.remaining_ms.into());
    object.insert("key_count".into(), lease.keys.into());
    object
}

/// One key of a page, with its value unless that was left out.
pub fn entry_json(entry: &Entry, has_values: bool) -> Value {
    entry_with(entry, has_values.then(|| TypedValue::String(entry.value.value.clone())))
}

/// One key of a range with types. A collection has a `type` instead of a value.
pub fn typed_entry_json(entry: &Entry) -> Value {
    entry_with(entry, Some(entry.typed_value()))
}

fn entry_with(entry: &Entry, value: Option<TypedValue>) -> Value {
    let mut object = Map::new();
    put_bytes(&mut object, "key", &entry.key);
    match value {
        Some(TypedValue::String(value)) => put_bytes(&mut object, "value", &value),
        Some(TypedValue::Collection(name)) => drop(object.insert("type".into(), name.into())),
        None => {}
    }
    put_revisions(&mut object, &entry.value);
    put_ttl(&mut object, entry.ttl_ms);
    Value::Object(object)
}

fn put_page(object: &mut Map<String, Value>, page: &Page, row: fn(&Entry) -> Value) {
    object.insert("entries".into(), page.entries.iter().map(row).collect());
    object.insert("count".into(), page.count.into());

    if !page.removed.is_empty() {
        let removed = page.removed.iter().map(|key| {
            let mut object = Map::new();
            put_bytes(&mut object, "key", key);
            Value::Object(object)
        });
        object.insert("removed".into(), removed.collect());
    }
    if page.is_compacted {
        object.insert("compacted".into(), true.into());
    }
    if let Some(next) = &page.next {
        put_bytes(object, "next", next);
    }
}

/// The answer of one action of a transaction.
pub fn action_json(answer: &ActionAnswer) -> Value {
    let mut object = Map::new();
    object.insert("answer".into(), AnswerKind::of_action(answer).name().into());
    put_action(&mut object, answer);
    Value::Object(object)
}

fn put_action(object: &mut Map<String, Value>, answer: &ActionAnswer) {
    match answer {
        ActionAnswer::Done | ActionAnswer::Absent => {}
        ActionAnswer::Found { value, ttl_ms } => {
            put_versioned(object, value);
            put_ttl(object, *ttl_ms);
        }
        ActionAnswer::Number(number) => {
            object.insert("number".into(), (*number).into());
        }
        ActionAnswer::Decimal(text) => put_bytes(object, "number", text),
        ActionAnswer::Length(length) => {
            object.insert("length".into(), (*length).into());
        }
        ActionAnswer::Failed(error) => {
            object.insert("error".into(), error.name().into());
        }
    }
}

fn put_ttl(object: &mut Map<String, Value>, ttl_ms: Option<u64>) {
    if let Some(ttl_ms) = ttl_ms {
        object.insert("ttl_ms".into(), ttl_ms.into());
    }
}

fn put_versioned(object: &mut Map<String, Value>, versioned: &Versioned) {
    put_bytes(object, "value", &versioned.value);
    put_revisions(object, versioned);
}

fn put_revisions(object: &mut Map<String, Value>, versioned: &Versioned) {
    object.insert("version".into(), versioned.version.into());
    object.insert("created".into(), versioned.created.into());
}

fn versioned_json(versioned: &Versioned) -> Value {
    let mut object = Map::new();
    put_versioned(&mut object, versioned);
    Value::Object(object)
}

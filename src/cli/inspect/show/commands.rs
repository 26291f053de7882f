//! What clients request and how nodes reply, in frames, entries and cached replies.

use super::{as_object, id, session, versioned};
use serde_json::{Map, Value, json};
use synod_command::render::{action_json, json as served_json, put_bytes};
use synod_paxos::{Ballot, Configuration, Entry, EntryKind, Member, MemberRole};
use synod_proto::kv::txn::{Description, Operation, Written};
use synod_proto::kv::{
    Action, Answer, Author, Command, Condition, Deadline, Done, Effect, EntryContent, Expect, LeaseQuery, Moment, Op,
    Previous, Query, Range, RangeContent, SessionRef, Test, Ttl, Writer,
};
use synod_proto::wire::{Outcome, Reply, Request, RequestOp, body};

/// The fields of an entry, with its commands. If this build cannot decode it, `not_applicable` gives the reason.
pub(in crate::inspect) fn entry(of: &Entry) -> Value {
    let kind = match of.kind {
        EntryKind::Batch => "batch".to_owned(),
        EntryKind::Noop => "noop".to_owned(),
        EntryKind::Config => "config".to_owned(),
        EntryKind::Version => "version".to_owned(),
        EntryKind::Part => "part".to_owned(),
        EntryKind::Grace => "grace".to_owned(),
        EntryKind::ClusterConfig => "users_and_settings".to_owned(),
        EntryKind::Unknown(byte) => format!("unknown {byte}"),
    };

    let mut fields = as_object(json!({
        "kind": kind, "stamp_ms": of.stamp.0, "bytes": of.body.len(), "crc": format!("{:08x}", of.crc),
    }));

    match body::decode(of) {
        Ok((stamp, content @ (EntryContent::Commands { .. } | EntryContent::Authored { .. }))) => {
            if let Some(unix_ms) = content.unix_ms() {
                fields.insert("unix_ms".into(), unix_ms.into());
            }
            if stamp.ballot != Ballot::ZERO {
                fields.insert("latest_unix_ms".into(), stamp.latest_unix_ms.into());
                fields.insert("created_at".into(), stamp.ballot.to_string().into());
            }
            if of.kind == EntryKind::Batch {
                let mut commands = Vec::from_iter(content.commands().iter().map(command));
                for (command, author) in commands.iter_mut().zip(content.authors()) {
                    match author {
                        _ if author.is_nobody() => {}
                        Author::Number(number) => command["user_number"] = number.0.into(),
                        Author::Name(name) => command["user"] = (**name).into(),
                    }
                }
                fields.insert("commands".into(), commands.into());
            }
        }
        Ok((_, EntryContent::Version(version, _))) => {
            fields.insert("protocol".into(), version.into());
        }
        Ok((stamp, EntryContent::Config(next))) => {
            fields.insert("created_at".into(), stamp.ballot.to_string().into());
            fields.insert("configuration".into(), configuration(&next));
        }
        Ok((stamp, EntryContent::Part(part))) => {
            fields.insert("created_at".into(), stamp.ballot.to_string().into());
            fields.insert("first_slot".into(), part.first.0.into());
            fields.insert("last_slot".into(), part.last.0.into());
        }
        Ok((stamp, EntryContent::ClusterConfig(_))) => {
            fields.insert("created_at".into(), stamp.ballot.to_string().into());
        }
        Ok((stamp, EntryContent::Grace(grace))) => {
            fields.insert("created_at".into(), stamp.ballot.to_string().into());
            fields.insert("resumed_ms".into(), grace.resumed.0.into());
            fields.insert("due_by_ms".into(), grace.due_by.0.into());
        }
        Err(error) => {
            fields.insert("not_applicable".into(), error.to_string().into());
        }
    }
    Value::Object(fields)
}

pub(super) fn configuration(of: &Configuration) -> Value {
    let member = |member: &Member| {
        json!({
            "id": member.node.0,
            "address": member.address,
            "role": member.role.name(),
            "target": member.target.map(MemberRole::name),
            "incarnation": member.incarnation.map(|named| named.to_string()),
            "new": member.is_new,
            "preferred": member.is_preferred,
        })
    };
    json!({ "number": of.number, "first_slot": of.first.0, "members": Vec::from_iter(of.members.iter().map(member)) })
}

fn command(of: &Command<&[u8]>) -> Value {
    let mut fields = op(&of.op);
    fields.extend(writer(of.writer));
    fields.extend(as_object(json!({ "number": of.number, "low": of.low })));
    Value::Object(fields)
}

fn writer(of: Writer) -> Map<String, Value> {
    as_object(match of {
        Writer::Session(of) => json!({ "session": session(of) }),
        Writer::Client { id: of, valid_until } | Writer::Keyed { id: of, valid_until } => {
            json!({ "client": id(of), "valid_until_ms": valid_until.0 })
        }
    })
}

fn op<B: AsRef<[u8]>>(of: &Op<B>) -> Map<String, Value> {
    let mut fields = as_object(json!({ "op": of.name() }));
    if let Some(key) = of.key() {
        put_bytes(&mut fields, "key", key.as_ref());
    }

    match of {
        Op::Open | Op::Close | Op::Settle | Op::Release | Op::LeaderLoad(_) => {}
        Op::DelPrefix { prefix } => put_bytes(&mut fields, "prefix", prefix.as_ref()),
        Op::Program(program) => put_bytes(&mut fields, "program", program.as_ref()),
        Op::Effects(effects) => {
            fields.insert("base".into(), effects.base.0.into());
            fields.insert("conditional".into(), effects.is_conditional.into());
            fields.insert("effects".into(), effects.iter().map(effect).collect());
            if let Some(reply) = &effects.reply {
                put_bytes(&mut fields, "reply", reply.as_ref());
            }
        }
        Op::Load(load) => fields.extend(as_object(
            json!({ "kind": load.kind, "continues": load.continues, "elements": load.elements.len() }),
        )),
        Op::Txn(txn) => {
            fields.insert("conditions".into(), txn.conditions.iter().map(condition).collect());
            fields.insert("then".into(), txn.then.iter().map(action).collect());
            fields.insert("else".into(), txn.otherwise.iter().map(action).collect());
        }
        Op::Put { value, if_absent, want_previous, .. } => {
            put_bytes(&mut fields, "value", value.as_ref());
            fields.insert("if_absent".into(), (*if_absent).into());
            fields.insert("want_previous".into(), (*want_previous).into());
        }
        Op::Del { want_previous, .. } => {
            fields.insert("want_previous".into(), (*want_previous).into());
        }
        Op::Cas { expect, value, want_previous, .. } => {
            match expect {
                Expect::Value(expected) => put_bytes(&mut fields, "expected_value", expected.as_ref()),
                Expect::Version(version) => {
                    fields.insert("expected_version".into(), (*version).into());
                }
            }
            put_bytes(&mut fields, "value", value.as_ref());
            fields.insert("want_previous".into(), (*want_previous).into());
        }
    }
    fields
}

fn condition<B: AsRef<[u8]>>(of: &Condition<B>) -> Value {
    let mut fields = Map::new();
    let name = if matches!(of.test, Test::Lease) { "lease" } else { "key" };
    put_bytes(&mut fields, name, of.key.as_ref());

    match &of.test {
        Test::Absent => fields.insert("absent".into(), true.into()),
        Test::Number { comparison, value } => {
            fields.insert("comparison".into(), comparison.symbol().into());
            fields.insert("number".into(), (*value).into())
        }
        Test::Exists | Test::Lease => fields.insert("absent".into(), false.into()),
        Test::Version(version) => fields.insert("version".into(), (*version).into()),
        Test::Value(value) => {
            put_bytes(&mut fields, "value", value.as_ref());
            None
        }
    };
    Value::Object(fields)
}

fn action<B: AsRef<[u8]>>(of: &Action<B>) -> Value {
    let mut fields = as_object(json!({ "op": of.name() }));
    if of.has_key() {
        put_bytes(&mut fields, "key", of.key().as_ref());
    }
    if let Some(lease) = of.lease() {
        put_bytes(&mut fields, "lease", lease.as_ref());
    }
    if let Some(value) = of.value() {
        put_bytes(&mut fields, "value", value.as_ref());
    }

    let Description { ttl, operation, .. } = of.describe();
    match ttl {
        None | Some(Ttl::Never) => {}
        Some(Ttl::After(ms)) => drop(fields.insert("ttl_ms".into(), ms.into())),
        Some(Ttl::At(ms)) => drop(fields.insert("expires_unix_ms".into(), ms.into())),
        Some(Ttl::Keep) => drop(fields.insert("ttl_ms".into(), "kept".into())),
    }
    match operation {
        Operation::WriteValue(Written::Sum { by }) => drop(fields.insert("by".into(), by.into())),
        Operation::WriteValue(Written::Part { offset }) => drop(fields.insert("offset".into(), offset.into())),
        _ => {}
    }
    Value::Object(fields)
}

fn effect(of: Effect<'_>) -> Value {
    let expires = |deadline| match deadline {
        Deadline::Never => json!({}),
        Deadline::At(time) => json!({ "expires_ms": time.0 }),
        Deadline::Keep => json!({ "keep_ttl": true }),
    };
    let (name, strings, numbers) = match of {
        Effect::Put { key, value, deadline } => ("put", vec![("key", key), ("value", value)], expires(deadline)),
        Effect::Write { key, offset, part } => {
            ("write", vec![("key", key), ("part", part)], json!({ "offset": offset }))
        }
        Effect::SetDeadline { key, deadline } => ("set_deadline", vec![("key", key)], expires(deadline)),
        Effect::Remove { key } => ("remove", vec![("key", key)], json!({})),
        Effect::Copy { from, to } => ("copy", vec![("key", to), ("from", from)], json!({})),
        Effect::Create { key, kind } => ("create", vec![("key", key)], json!({ "kind": kind })),
        Effect::SetKind { key, kind } => ("set_kind", vec![("key", key)], json!({ "kind": kind })),
        Effect::Insert { key, subkey, value } => {
            ("insert", vec![("key", key), ("subkey", subkey), ("value", value)], json!({}))
        }
        Effect::Cut { key, rank, count } => ("cut", vec![("key", key)], json!({ "rank": rank, "count": count })),
        Effect::Publish { channel, message } => {
            ("publish", vec![("channel", channel), ("message", message)], json!({}))
        }
        Effect::ShardPublish { channel, message } => {
            ("shard_publish", vec![("channel", channel), ("message", message)], json!({}))
        }
        Effect::Flush { databases } => ("flush", vec![], json!({ "databases": databases })),
        Effect::FlushRecord { databases } => ("flush_record", vec![], json!({ "databases": databases })),
        Effect::Event { key, code } => ("event", vec![("key", key)], json!({ "code": code })),
    };

    let mut fields = as_object(json!({ "effect": name }));
    for (name, bytes) in strings {
        put_bytes(&mut fields, name, bytes);
    }
    fields.extend(as_object(numbers));
    Value::Object(fields)
}

/// The fields of a cached reply. The answers to reads are never cached, so their contents are not shown.
pub(super) fn done_fields(done: &Done) -> Value {
    let (name, carried) = match &done.answer {
        Answer::Opened { .. } => ("opened", None),
        Answer::Closed => ("closed", None),
        Answer::Written { previous: Previous::Was(was) } => ("written", Some(was)),
        Answer::Written { .. } => ("written", None),
        Answer::Exists { current } => ("exists", Some(current)),
        Answer::NotFound => ("not_found", None),
        Answer::CasFailed { current } => ("cas_failed", current.as_ref()),
        Answer::Found(found) => ("found", Some(found)),
        Answer::Txn(_) => ("txn", None),
        Answer::Page(_) => ("page", None),
        Answer::Never => ("never", None),
        Answer::Program(_) => ("program", None),
        Answer::Deleted { .. } => ("deleted", None),
        Answer::ReplyLost => ("reply_lost", None),
        Answer::Elements(_) => ("elements", None),
        Answer::Version(_) => ("version", None),
    };

    let mut fields = as_object(json!({
        "slot": done.slot.0, "revision": done.revision, "answer": name,
    }));

    if let Some(carried) = carried {
        fields.insert("carries".into(), versioned(carried));
    }
    if let Answer::Program(reply) = &done.answer {
        put_bytes(&mut fields, "reply", reply);
    }
    if let Answer::Txn(txn) = &done.answer {
        fields.insert("held".into(), txn.held.into());
        fields.insert("answers".into(), txn.answers.iter().map(action_json).collect());
    }
    Value::Object(fields)
}

fn put_range(fields: &mut Map<String, Value>, range: &Range) {
    put_bytes(fields, "start", &range.start);
    put_bytes(fields, "end", &range.end);

    fields.insert("limit".into(), range.limit.into());
    let content = match range.content {
        RangeContent::Values => "values",
        RangeContent::Keys => "keys",
        RangeContent::Count => "count",
        RangeContent::Tagged => "tagged",
        RangeContent::Transitions => "transitions",
        RangeContent::Details => "details",
        RangeContent::DetailedTransitions => "detailed_transitions",
    };

    fields.insert("content".into(), content.into());
    fields.insert("reverse".into(), range.reverse.into());
}

fn query(name: &str, of: &Query) -> Map<String, Value> {
    let mut fields = as_object(json!({ "op": name }));
    if let Query::Leases(_) = of {
        fields.insert("leases".into(), true.into());
    }

    match of {
        Query::At { revision, query: inner } => {
            fields = query(name, inner);
            fields.insert("at".into(), (*revision).into());
        }
        Query::RevisionAt(Moment::Date(unix_ms)) => drop(fields.insert("at_unix_ms".into(), (*unix_ms).into())),
        Query::RevisionAt(Moment::Ago(ms)) => drop(fields.insert("ago_ms".into(), (*ms).into())),
        Query::Leases(LeaseQuery::Range(range)) => put_range(&mut fields, range),
        Query::Leases(LeaseQuery::Keys { lease, start }) => {
            put_bytes(&mut fields, "lease", lease);
            put_bytes(&mut fields, "start", start);
        }
        Query::Keys(keys) | Query::Leases(LeaseQuery::OfKeys(keys)) => {
            let keys = keys.iter().map(|key| {
                let mut fields = Map::new();
                put_bytes(&mut fields, "key", key);
                Value::Object(fields)
            });
            fields.insert("keys".into(), keys.collect());
        }
        Query::Range(range) | Query::Changes { range, .. } => {
            if let Query::Changes { after, .. } = of {
                fields.insert("after".into(), (*after).into());
            }
            put_range(&mut fields, range);
        }
    }
    fields
}

pub(super) fn request(of: &Request) -> Value {
    let mut fields = match &of.op {
        RequestOp::Write(Op::LeaderLoad(load)) => op(&Op::Load(load.to_load().into())),
        RequestOp::Write(of) => op(of),
        RequestOp::Query(of) => query("query", of),
        RequestOp::QueryStale { query: of, at_least } => {
            let mut fields = query("query_stale", of);
            fields.insert("at_least".into(), at_least.0.into());
            fields
        }
        RequestOp::FinishUpgrade => as_object(json!({ "op": "finish_upgrade" })),
        RequestOp::ClusterConfig(request) => {
            let slot = request.replacement.as_ref().map(|replacement| replacement.slot.0);
            as_object(json!({ "op": "cluster_config", "as_voter": request.as_voter, "replaces_slot": slot }))
        }
        RequestOp::Init(request) => {
            let founders = request.founders.iter();
            let founders = Vec::from_iter(founders.map(|(entry, address)| format!("{}={address}", entry.node.0)));
            as_object(json!({ "op": "init", "trial": request.is_trial, "founders": founders }))
        }
        RequestOp::Nodes => as_object(json!({ "op": "nodes" })),
        RequestOp::Elements { key, version, rank } => {
            let mut fields = as_object(json!({ "op": "elements", "version": version, "rank": rank }));
            put_bytes(&mut fields, "key", key);
            fields
        }
        RequestOp::ReadProgram(program) => {
            let mut fields = as_object(json!({ "op": "read_program" }));
            put_bytes(&mut fields, "program", program);
            fields
        }
        RequestOp::WritePart(part) => as_object(
            json!({ "op": "write_part", "length": part.body.length, "offset": part.offset, "bytes": part.bytes.len() }),
        ),
        RequestOp::ReplyPart { offset } => as_object(json!({ "op": "reply_part", "offset": offset })),
        RequestOp::Members(request) => {
            as_object(json!({ "op": "members", "config": request.config, "request": request.op.to_string() }))
        }
        RequestOp::Watch { range, after } => {
            let mut fields = as_object(json!({ "op": "watch", "after": after }));
            put_range(&mut fields, range);
            fields
        }
        RequestOp::Unwatch { request_id } => as_object(json!({ "op": "unwatch", "request_id": request_id })),
        RequestOp::Get { key } => {
            let mut fields = as_object(json!({ "op": "get" }));
            put_bytes(&mut fields, "key", key);
            fields
        }
        RequestOp::GetStale { key, at_least } => {
            let mut fields = as_object(json!({ "op": "get_stale", "at_least": at_least.0 }));
            put_bytes(&mut fields, "key", key);
            fields
        }
        RequestOp::Status => as_object(json!({ "op": "status" })),
    };

    fields.insert("deadline_ms".into(), of.deadline_ms.into());
    fields.extend(writer(match of.op {
        // The head of a part has no time limit.
        RequestOp::WritePart(_) => SessionRef { id: of.writer.id(), ..SessionRef::default() }.into(),
        _ => of.writer,
    }));
    fields.extend(as_object(json!({ "number": of.number, "low": of.low })));
    Value::Object(fields)
}

pub(super) fn reply(of: &Reply) -> Value {
    let mut fields = match &of.outcome {
        Outcome::Done(served) => as_object(served_json(served)),
        Outcome::NotDone { code, retry_after_ms, detail, .. } => as_object(json!({
            "outcome": "not_done", "code": code.name(), "retry_after_ms": retry_after_ms, "detail": detail,
        })),
        Outcome::Unknown { code } => as_object(json!({ "outcome": "unknown", "code": code.name() })),
    };
    let leader = of.leader.as_ref();
    let leader = leader.map(|(node, address)| json!({ "node": node.0, "address": **address }));
    fields.insert("leader".into(), leader.into());
    Value::Object(fields)
}

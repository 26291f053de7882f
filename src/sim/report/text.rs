//! Operations and replies as one line of text, for the stage and the simulator's transcripts.
//!
//! Saved scripts contain this text, so it must not change for anything that a script can send.

use bytes::Bytes;
use synod_command::render;
use synod_paxos::MemberRole;
use synod_proto::kv::{Action, Answer, Done, Effect, Effects, Expect, Op, Query, Test, Versioned};
use synod_proto::wire::{Code, Outcome, Reply, RequestOp, Served};
use synod_redis::program::{Body, Outcome as UnitOutcome, Program};

/// Longest value that is shown. For longer ones, only the length is shown.
const VALUE_SHOWN_MAX: usize = 40;

/// A value, or only its length if it is long.
pub fn of_value(bytes: &[u8]) -> String {
    match bytes.len() {
        0..=VALUE_SHOWN_MAX => String::from_utf8_lossy(bytes).into_owned(),
        long => format!("<{long} bytes>"),
    }
}

/// A write.
pub fn of_op(op: &Op) -> String {
    let text = of_value;
    match op {
        Op::Open | Op::Close => format!("{} session", op.name()),
        Op::Settle | Op::Release => "settle".into(),
        Op::DelPrefix { prefix } => format!("del --prefix {}", text(prefix)),
        Op::Program(program) => of_program(program),
        Op::Effects(effects) => of_effects(effects),
        Op::Load(load) => format!("load {}", text(&load.key)),
        Op::LeaderLoad(load) => format!("load {}", text(&load.key)),
        Op::Txn(txn) => {
            let conditions = txn.conditions.iter().map(|condition| {
                let test = match &condition.test {
                    Test::Absent => "absent".into(),
                    Test::Exists => "exists".into(),
                    Test::Value(value) => format!("= {}", text(value)),
                    Test::Version(version) => format!("version {version}"),
                    Test::Number { comparison, value } => format!("{} {value}", comparison.symbol()),
                    Test::Lease => "is a lease".into(),
                };
                format!("if {} {test}", text(&condition.key))
            });

            let action = |action: &Action| format!("{} {}", action.name(), text(action.key()));
            let mut clauses: Vec<String> = conditions.chain(txn.then.iter().map(action)).collect();
            if !txn.otherwise.is_empty() {
                clauses.push("else".into());
            }
            clauses.extend(txn.otherwise.iter().map(action));
            clauses.join("; ")
        }
        Op::Put { key, value, if_absent, .. } => {
            let condition = if *if_absent { " --if-absent" } else { "" };
            format!("put {}={}{condition}", text(key), text(value))
        }
        Op::Del { key, .. } => format!("del {}", text(key)),
        Op::Cas { key, expect, value, .. } => {
            let expected = match expect {
                Expect::Value(old) => format!("--old {}", text(old)),
                Expect::Version(version) => format!("--version {version}"),
            };
            format!("cas {} {expected} {}", text(key), text(value))
        }
    }
}

/// A request of a client.
pub fn of_request(request: &RequestOp) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match request {
        RequestOp::Write(op) => of_op(op),
        RequestOp::Get { key } => format!("get {}", text(key)),
        RequestOp::GetStale { key, .. } => format!("get {} --stale", text(key)),
        RequestOp::Query(Query::Keys(keys)) => format!("get {}", text(&keys.join(&b' '))),
        RequestOp::Query(Query::Range(range)) => format!("list {}..{}", text(&range.start), text(&range.end)),
        RequestOp::QueryStale { query, .. } => of_request(&RequestOp::Query(query.clone())) + " --stale",
        RequestOp::Elements { key, version, rank } => format!("elements {} version={version} rank={rank}", text(key)),
        RequestOp::Watch { range, after } => format!("watch {} after={after}", text(&range.start)),
        RequestOp::Members(request) => format!("members {}", request.op),
        other => other.name().into(),
    }
}

/// The outcome of a request.
pub fn of_reply(reply: &Reply) -> String {
    match &reply.outcome {
        Outcome::Done(served) => of_served(served),
        Outcome::NotDone { code: code @ (Code::NotSupported | Code::Refused), detail, .. } => {
            format!("not done, {}: {detail}", code.name())
        }
        Outcome::NotDone { code, .. } => {
            let leader = reply.leader.as_ref();
            let hint = leader.map_or(String::new(), |(node, _)| format!(", leader={node}"));
            format!("not done, {}{hint}", code.name())
        }
        Outcome::Unknown { code } => format!("unknown, {}", code.name()),
    }
}

pub(crate) fn of_served(served: &Served) -> String {
    let versioned = |found: &Versioned| format!("{} version={}", render::quote(&found.value), found.version);
    match served {
        Served::Done(Done { slot, revision, answer }) => {
            let answer = match answer {
                Answer::Opened { opened } => format!("opened slot={opened}"),
                Answer::Program(reply) => of_outcomes(reply),
                Answer::Found(found) => format!("found {}", versioned(found)),
                Answer::Exists { current } => format!("exists {}", versioned(current)),
                Answer::CasFailed { current } => {
                    format!("cas_failed {}", current.as_ref().map_or("absent".into(), versioned))
                }
                Answer::Txn(txn) => {
                    let answers: Vec<String> = txn.answers.iter().map(render::action_line).collect();
                    format!("{} [{}]", if txn.held { "then" } else { "else" }, answers.join("; "))
                }
                _ => render::answer_name(served).into(),
            };
            format!("{answer}, slot={slot} revision={revision}")
        }
        Served::Stale { slot, age_ms, found, .. } => {
            let found = found.as_ref().map_or("not_found".into(), versioned);
            let age = if *age_ms == u32::MAX {
                "of unknown age".into()
            } else {
                format!("at most {age_ms}ms old")
            };
            format!("{found}, slot={slot}, {age}")
        }
        Served::Changes(list) => {
            let changes: Vec<String> = list.changes.iter().map(render::change_line).collect();
            format!("[{}] up to revision={}", changes.join("; "), list.revision)
        }
        Served::Compacted { after } => format!("compacted, after={after}"),
        Served::Status(text) => text.clone(),
        Served::ClusterConfig(stored) => format!("users and settings of slot {}", stored.slot),
        Served::Members(view) => {
            let members = view.members.iter().map(|member| match member.target {
                Some(role) if role == member.role => format!("{} {}", member.node, role.name()),
                target => {
                    format!("{} {} -> {}", member.node, member.role.name(), target.map_or("removed", MemberRole::name))
                }
            });
            let state = match &view.waits_for[..] {
                _ if view.is_complete => "complete",
                "" => "in progress",
                obstacles => obstacles,
            };
            format!("configuration {}: {}; {state}", view.config, Vec::from_iter(members).join(", "))
        }
        other => render::answer_name(other).into(),
    }
}

/// The commands of a program.
fn of_program(program: &Bytes) -> String {
    let line = |words: &Vec<Bytes>| words.join(&b' ').escape_ascii().to_string();
    let units = Program::decode(program).expect("a script or a node has encoded it").units;
    let units = units.iter().map(|unit| match &unit.body {
        Body::Command(words) => line(words),
        Body::Transaction { commands, .. } => format!("EXEC {}", Vec::from_iter(commands.iter().map(line)).join(", ")),
    });
    Vec::from_iter(units).join(", ")
}

/// The effects without their events, and their base.
fn of_effects(effects: &Effects) -> String {
    let shown = effects.iter().filter_map(|effect| {
        let (name, key) = match effect {
            Effect::Put { key, .. } => ("put", key),
            Effect::Write { key, .. } => ("write", key),
            Effect::SetDeadline { key, .. } => ("deadline", key),
            Effect::Remove { key } => ("remove", key),
            Effect::Copy { to, .. } => ("copy to", to),
            Effect::Create { key, .. } => ("create", key),
            Effect::SetKind { key, .. } => ("set kind", key),
            Effect::Insert { key, .. } => ("insert", key),
            Effect::Cut { key, .. } => ("cut", key),
            Effect::Publish { channel, .. } | Effect::ShardPublish { channel, .. } => ("publish", channel),
            Effect::Flush { databases } => return Some(format!("flush {databases:#x}")),
            Effect::FlushRecord { databases } => return Some(format!("record flush {databases:#x}")),
            Effect::Event { .. } => return None,
        };
        Some(format!("{name} {}", key.escape_ascii()))
    });
    format!("[{}] base={}", Vec::from_iter(shown).join(", "), effects.base)
}

/// The outcomes of a program's units, in RESP without line ends.
fn of_outcomes(reply: &Bytes) -> String {
    let resp = |reply: &Bytes| String::from_utf8_lossy(reply).trim_end().replace("\r\n", " ");
    let outcomes = UnitOutcome::decode_all(reply).expect("the executor made it");
    let outcomes = outcomes.iter().map(|outcome| match outcome {
        UnitOutcome::Reply(reply) => resp(reply),
        UnitOutcome::Committed(replies) => format!("committed {}", Vec::from_iter(replies.iter().map(resp)).join(" ")),
        other => format!("{other:?}").to_lowercase(),
    });
    format!("[{}]", Vec::from_iter(outcomes).join(", "))
}

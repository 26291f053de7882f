//! Formats answers as lines of `name value`. `json`: as JSON.
//!
//! Bytes are quoted and unprintable characters are escaped. So no data can be confused with the `OK` or `ERR` line that
//! ends a reply of the debug port.

mod json;
mod members;

pub use super::outcome::is_no;
pub use super::quote::{field, quote};
pub use json::{action_json, entry_json, json, put_bytes, reply_json, typed_change_json, typed_entry_json};
pub use members::{may_fail, members_json, role_name};

use super::outcome::AnswerKind;
use super::reply::{LeaseReply, Reply, Shape};
use synod_proto::kv::query::Entry;
use synod_proto::kv::{
    ActionAnswer, Answer, Done, KeyChange, LeaseInfo, Page, Previous, TxnAnswer, TypedValue, Versioned,
};
use synod_proto::wire::Served;
use synod_proto::wire::nodes::NodeList;

/// The answer's name in output and in `expect` statements.
pub fn answer_name(served: &Served) -> &'static str {
    AnswerKind::of(served).name()
}

/// The answer of a command as lines of `name value`.
pub fn reply_lines(reply: &Reply) -> Vec<String> {
    let Served::Done(Done { slot, revision, answer }) = &reply.served else {
        return lines(&reply.served);
    };

    let mut lines = match (&reply.shape, answer) {
        (Shape::Action(answer), _) => vec![action_line(answer)],
        (Shape::FailedWrite(failed), answer) => [answer_lines(answer), vec![format!("message {failed}")]].concat(),
        (Shape::Ttl(None), _) => vec!["ttl_ms none".into()],
        (Shape::Ttl(Some(ttl_ms)), _) => vec![format!("ttl_ms {ttl_ms}")],
        (Shape::Lease(reply), _) => lease_lines(reply),
        (Shape::Keys, Answer::Page(page)) => page_lines(page, |_| String::new()),
        (Shape::Typed, Answer::Page(page)) => page_lines(page, |entry| match entry.typed_value() {
            TypedValue::String(value) => value_field(&value),
            TypedValue::Collection(name) => format!(" type={name}"),
        }),
        (Shape::Plain | Shape::Keys | Shape::Typed | Shape::Removed, answer) => answer_lines(answer),
    };

    lines.push(format!("slot {slot}"));
    lines.push(format!("revision {revision}"));
    lines
}

/// The answer as lines of `name value`, as the debug port sends them before `OK` or `ERR`.
pub fn lines(served: &Served) -> Vec<String> {
    match served {
        Served::Done(Done { slot, revision, answer }) => {
            let mut lines = answer_lines(answer);
            lines.push(format!("slot {slot}"));
            lines.push(format!("revision {revision}"));
            lines
        }
        Served::Stale { slot, revision, age_ms, found } => {
            let mut lines = found.as_ref().map_or_else(Vec::new, |found| versioned_lines("value", found));
            lines.push(format!("slot {slot}"));
            lines.push(format!("revision {revision}"));
            lines.push(age_line(*age_ms));
            lines
        }
        Served::StaleDone { done, age_ms } => {
            let mut lines = lines(&Served::Done(done.clone()));
            lines.push(age_line(*age_ms));
            lines
        }
        Served::Status(text) => vec![text.clone()],
        Served::Nodes(list) => node_lines(list),
        Served::Members(view) => vec![format!("config {}", view.config)],
        Served::ClusterConfig(stored) => vec![format!("users and settings of slot {}", stored.slot)],
        Served::Changes(changes) => changes.changes.iter().map(change_line).collect(),
        Served::Compacted { after } => vec![format!("after {after}")],
        Served::Unwatched | Served::ReplyPart { .. } | Served::NextPart { .. } => Vec::new(),
    }
}

/// `put` or `del`.
pub fn change_name(change: &KeyChange) -> &'static str {
    match change.value {
        Some(_) => "put",
        None => "del",
    }
}

/// One change of a watched key.
pub fn change_line(change: &KeyChange) -> String {
    let value = change.value.as_ref().map(|value| value_field(value));
    format!("{} {}{} revision={}", change_name(change), quote(&change.key), value.unwrap_or_default(), change.revision)
}

/// One change from a watch of a range with types. A collection has its type at the end.
pub fn typed_change_line(change: &KeyChange) -> String {
    match untagged(change) {
        (change, Some(name)) => format!("{} type={name}", change_line(&change)),
        (change, None) => change_line(&change),
    }
}

/// A change of a range with types, as a watch without types reports it, and the type if the key holds a collection.
pub fn untagged(change: &KeyChange) -> (KeyChange, Option<&'static str>) {
    let (value, collection) = match change.typed_value() {
        Some(TypedValue::String(value)) => (Some(value), None),
        Some(TypedValue::Collection(name)) => (Some(Default::default()), Some(name)),
        None => (None, None),
    };
    let revision = change.revision;
    let key = change.key.clone();
    (KeyChange { revision, key, value }, collection)
}

fn value_field(value: &[u8]) -> String {
    format!(" value={}", quote(value))
}

fn node_lines(list: &NodeList) -> Vec<String> {
    let nodes = list.nodes.iter().map(|node| {
        let or_none = |address: &str| {
            if address.is_empty() { "-".into() } else { address.to_owned() }
        };
        let role = node.role.name();
        let advertise = or_none(&node.advertise);
        let debug = or_none(&node.debug);
        let redis = if node.redis.is_empty() {
            String::new()
        } else {
            format!(" redis {}", node.redis)
        };
        format!("node {} {role} {advertise} debug {debug}{redis}", node.node.0)
    });

    let head = [
        format!("protocol {}", list.version),
        format!("log_time_ms {}", list.log_time.0),
        format!("config {}", list.config),
    ];
    head.into_iter().chain(nodes).collect()
}

fn age_line(age_ms: u32) -> String {
    match age_ms {
        u32::MAX => "age_ms unknown".into(),
        age_ms => format!("age_ms {age_ms}"),
    }
}

fn answer_lines(answer: &Answer) -> Vec<String> {
    match answer {
        Answer::Opened { opened } => vec![format!("opened {opened}")],
        Answer::Closed | Answer::NotFound => Vec::new(),
        Answer::Written { previous } => match previous {
            Previous::NotAsked => Vec::new(),
            Previous::Absent => vec!["previous absent".into()],
            Previous::Was(was) => versioned_lines("previous", was),
        },
        Answer::Exists { current } => versioned_lines("current", current),
        Answer::CasFailed { current: None } => vec!["current absent".into()],
        Answer::CasFailed { current: Some(current) } => versioned_lines("current", current),
        Answer::Found(found) => versioned_lines("value", found),
        Answer::Txn(answer) => txn_lines(answer),
        Answer::Page(page) => page_lines(page, |entry| value_field(&entry.value.value)),
        Answer::Never => vec!["never".into()],
        Answer::Program(reply) => vec![format!("reply {}", quote(reply))],
        Answer::Deleted { keys } => vec![format!("count {keys}")],
        Answer::ReplyLost => vec!["reply lost".into()],
        Answer::Elements(page) => vec![format!("elements {}", page.elements.len())],
        Answer::Version(version) => vec![format!("protocol {version}")],
    }
}

fn lease_lines(reply: &LeaseReply) -> Vec<String> {
    match reply {
        LeaseReply::Granted(id) => vec![format!("id {}", quote(id))],
        LeaseReply::Renewed(ttl_ms) => vec![format!("ttl_ms {ttl_ms}")],
        LeaseReply::Revoked(keys) => vec![format!("key_count {keys}")],
        LeaseReply::Found(lease) => vec![
            format!("id {}", quote(&lease.id)),
            format!("ttl_ms {}", lease.ttl_ms),
            format!("remaining_ms {}", lease.remaining_ms),
            format!("key_count {}", lease.keys),
        ],
        LeaseReply::Page(leases, next) => {
            let row = |lease: &LeaseInfo| {
                let LeaseInfo { ttl_ms, remaining_ms, keys, .. } = lease;
                let id = quote(&lease.id);
                format!("lease {id} ttl_ms={ttl_ms} remaining_ms={remaining_ms} key_count={keys}")
            };
            let count = [format!("count {}", leases.len())];
            let next = next.iter().map(|next| format!("next {}", quote(next)));
            leases.iter().map(row).chain(count).chain(next).collect()
        }
    }
}

fn txn_lines(answer: &TxnAnswer) -> Vec<String> {
    let held = if answer.held { "held true" } else { "held false" };
    let answers = answer.answers.iter().map(action_line);
    [held.into()].into_iter().chain(answers).collect()
}

/// The answer of one action, as one line.
pub fn action_line(answer: &ActionAnswer) -> String {
    match answer {
        ActionAnswer::Done | ActionAnswer::Absent => AnswerKind::of_action(answer).name().into(),
        ActionAnswer::Found { value, .. } => format!("value {}", quote(&value.value)),
        ActionAnswer::Number(number) => format!("number {number}"),
        ActionAnswer::Decimal(text) => format!("number {}", String::from_utf8_lossy(text)),
        ActionAnswer::Length(length) => format!("length {length}"),
        ActionAnswer::Failed(error) => format!("failed {}: {error}", error.name()),
    }
}

/// The lines of a page, with a row for each key. `value` formats the text that follows the key in its row.
fn page_lines(page: &Page, value: fn(&Entry) -> String) -> Vec<String> {
    let row = |entry: &Entry| {
        let ttl = entry.ttl_ms.map(|ttl_ms| format!(" ttl_ms={ttl_ms}"));
        format!(
            "entry {}{} version={} created={}{}",
            quote(&entry.key),
            value(entry),
            entry.value.version,
            entry.value.created,
            ttl.unwrap_or_default()
        )
    };

    let count = [format!("count {}", page.count)];
    let next = page.next.iter().map(|next| format!("next {}", quote(next)));
    page.entries.iter().map(row).chain(count).chain(next).collect()
}

fn versioned_lines(name: &str, versioned: &Versioned) -> Vec<String> {
    vec![
        format!("{name} {}", quote(&versioned.value)),
        format!("version {}", versioned.version),
        format!("created {}", versioned.created),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use serde_json::Value;
    use synod_paxos::Slot;

    fn found(value: &'static [u8]) -> Served {
        Served::Done(Done {
            slot: Slot(7),
            revision: 5,
            answer: Answer::Found(Versioned { value: Bytes::from_static(value), created: 3, version: 4 }),
        })
    }

    #[test]
    fn bytes_are_quoted_so_that_no_line_breaks_out() {
        for (bytes, text) in [
            (&b"blue"[..], r#""blue""#),
            (b"", r#""""#),
            (b"a\nOK", r#""a\x0aOK""#),
            (b"\"\\", r#""\"\\""#),
            (b"\xff\x00", r#""\xff\x00""#),
            ("grün".as_bytes(), "\"grün\""),
            ("\u{202e}".as_bytes(), r#""\xe2\x80\xae""#),
        ] {
            assert_eq!(quote(bytes), text);
        }
    }

    #[test]
    fn text_stands_as_text_and_other_bytes_as_marked_base64() {
        assert_eq!(
            json(&found(b"blue")).to_string(),
            r#"{"outcome":"done","answer":"found","value":"blue","version":4,"created":3,"slot":7,"revision":5}"#
        );
        assert_eq!(json(&found(b"\xff\x01"))["value_base64"], "/wE=");
        assert_eq!(json(&found(b"\xff\x01"))["value"], Value::Null);
    }

    #[test]
    fn no_is_an_answer() {
        assert!(!is_no(&found(b"x")));
        let served = Served::Done(Done { slot: Slot(7), revision: 5, answer: Answer::CasFailed { current: None } });
        assert!(is_no(&served));
        assert_eq!(lines(&served), ["current absent", "slot 7", "revision 5"]);
        assert_eq!(json(&served)["current"], Value::Null);
    }

    #[test]
    fn a_stale_answer_says_how_old_it_may_be() {
        let stale = |age_ms| Served::Stale { slot: Slot(7), revision: 5, age_ms, found: None };
        assert_eq!(lines(&stale(40))[2], "age_ms 40");
        assert_eq!(json(&stale(40))["age_ms"], 40);
        assert_eq!(json(&stale(u32::MAX))["age_ms"], Value::Null);
    }
}

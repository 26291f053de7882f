//! Replies as text.

use std::io::{self, IsTerminal};
use synod_command::console::{counted, print_error};
use synod_command::{LeaseReply, Reply, Shape, render};
use synod_proto::kv::{ActionAnswer, Answer, LeaseInfo, Previous, TxnAnswer, TypedValue, Versioned};
use synod_proto::units::format_time_left;
use synod_proto::wire::Served;

/// The reply for standard output. Everything else goes to standard error.
pub(super) fn reply(reply: &Reply, is_raw: bool) -> Vec<u8> {
    match &reply.shape {
        Shape::Action(ActionAnswer::Failed(error)) => {
            print_error(&error.to_string());
            return Vec::new();
        }
        Shape::FailedWrite(failed) => {
            print_error(&failed.to_string());
            return Vec::new();
        }
        Shape::Action(_) => return [&*reply.value().unwrap_or_default(), b"\n"].concat(),
        Shape::Ttl(None) => return b"never\n".to_vec(),
        Shape::Ttl(Some(ttl_ms)) => return format!("{}\n", time(*ttl_ms)).into_bytes(),
        Shape::Lease(lease) => return lease_reply(lease),
        Shape::Plain | Shape::Keys | Shape::Typed | Shape::Removed => {}
    }

    match &reply.served {
        Served::Done(done) => answer(reply, &done.answer, done.revision, is_raw),
        Served::StaleDone { done, age_ms } => {
            show_age(*age_ms);
            answer(reply, &done.answer, done.revision, is_raw)
        }
        Served::Stale { age_ms, found, .. } => {
            show_age(*age_ms);
            found.as_ref().map_or_else(Vec::new, |found| value_text(&found.value, is_raw))
        }
        Served::Status(text) => format!("{text}\n").into_bytes(),
        other => render::lines(other).iter().flat_map(|line| [line.as_bytes(), b"\n"]).flatten().copied().collect(),
    }
}

fn time(ms: u64) -> String {
    format_time_left(ms)
}

fn lease_reply(reply: &LeaseReply) -> Vec<u8> {
    let after_id = |id: &[u8], rest: String| [&*render::field(id), rest.as_bytes()].concat();
    match reply {
        LeaseReply::Granted(id) => after_id(id, "\n".into()),
        LeaseReply::Renewed(ttl_ms) => format!("renewed for {}\n", time(*ttl_ms)).into_bytes(),
        LeaseReply::Revoked(keys) => format!("revoked, {} deleted\n", counted(*keys, "key")).into_bytes(),
        LeaseReply::Found(lease) => {
            let ttl = time(lease.ttl_ms);
            let remaining = time(lease.remaining_ms);
            format!("ttl {ttl}\nremaining {remaining}\nkeys {}\n", lease.keys).into_bytes()
        }
        LeaseReply::Page(leases, _) => {
            let row = |lease: &LeaseInfo| {
                let ttl = time(lease.ttl_ms);
                let remaining = time(lease.remaining_ms);
                after_id(&lease.id, format!("\t{ttl}\t{remaining}\t{}\n", lease.keys))
            };
            leases.iter().flat_map(row).collect()
        }
    }
}

fn show_age(age_ms: u32) {
    match age_ms {
        u32::MAX => print_error("stale: the age of this answer is unknown"),
        age_ms => print_error(&format!("stale: at most {age_ms} ms old")),
    }
}

fn answer(reply: &Reply, answer: &Answer, revision: u64, is_raw: bool) -> Vec<u8> {
    match answer {
        Answer::Found(found) => value_text(&found.value, is_raw),
        Answer::Written { previous } => {
            let previous = match previous {
                Previous::NotAsked => String::new(),
                Previous::Absent => "previous absent\n".into(),
                Previous::Was(was) => format!("previous {}\n", render::quote(&was.value)),
            };
            format!("OK {revision}\n{previous}").into_bytes()
        }
        Answer::Opened { .. } | Answer::Closed => b"OK\n".to_vec(),
        Answer::NotFound => Vec::new(),
        Answer::Exists { current } => not_written(reply, "the key exists", Some(current)),
        Answer::CasFailed { current: Some(current) } => not_written(reply, "the key is not as expected", Some(current)),
        Answer::CasFailed { current: None } => not_written(reply, "the key is absent", None),
        Answer::Txn(answer) if reply.shape == Shape::Removed => removed(answer, revision),
        Answer::Txn(answer) => {
            if !answer.held {
                print_error("the conditions did not hold");
            }

            let failed = answer.answers.iter().filter(|answer| matches!(answer, ActionAnswer::Failed(_))).count();
            if let Some((_, error)) = answer.rollback() {
                print_error(&format!("a command failed: {error}; the transaction changed nothing"));
            } else if failed > 0 && reply.shape == Shape::Plain {
                print_error(&format!("{} failed; any others have taken effect", counted(failed as u64, "command")));
            }
            answer.answers.iter().flat_map(action_line).collect()
        }
        Answer::Page(page) => {
            let lines = page.entries.iter().map(|entry| {
                let value = (reply.shape != Shape::Keys).then(|| entry.value.value.clone());
                entry_line(&entry.key, value.map(TypedValue::String))
            });
            lines.flatten().collect()
        }
        Answer::Never => {
            print_error("the write did not run, and never will");
            Vec::new()
        }
        Answer::Deleted { keys } => format!("removed {keys} keys\n").into_bytes(),
        Answer::Program(_) | Answer::ReplyLost | Answer::Elements(_) => Vec::new(), // no data command asks for these
        Answer::Version(version) => format!("the cluster uses version {version} of the protocol\n").into_bytes(),
    }
}

/// Says why a conditional write did nothing.
fn not_written(reply: &Reply, why: &str, current: Option<&Versioned>) -> Vec<u8> {
    let is_terminal = io::stderr().is_terminal();
    if !is_terminal {
        // Scripts read these lines. The first has the current value, the second the version that the next cas needs.
        let lines = render::lines(&reply.served);
        for line in lines.iter().take(if current.is_some() { 2 } else { 1 }) {
            print_error(line);
        }
    }

    let details = match current {
        Some(current) if is_terminal => {
            let value = render::quote(&current.value);
            format!(", with version {} and value {value}", current.version)
        }
        _ => String::new(),
    };
    print_error(&format!("not written: {why}{details}"));
    Vec::new()
}

/// The answer to `del` of several keys.
fn removed(answer: &TxnAnswer, revision: u64) -> Vec<u8> {
    let absent = answer.answers.iter().filter(|answer| **answer == ActionAnswer::Absent);
    match absent.count() {
        0 => {}
        absent => print_error(&format!("{absent} of {} keys were absent", answer.answers.len())),
    }
    format!("OK {revision}\n").into_bytes()
}

/// The answer of one command of a transaction.
fn action_line(answer: &ActionAnswer) -> Vec<u8> {
    match answer {
        ActionAnswer::Found { value, .. } => [b"value ", &*render::field(&value.value), b"\n"].concat(),
        answer => format!("{}\n", render::action_line(answer)).into_bytes(),
    }
}

/// `KEY<tab>VALUE`, or the key alone. A collection has an empty value, and then `<tab>(TYPE)`, which no string can imitate.
pub(super) fn entry_line(key: &[u8], value: Option<TypedValue>) -> Vec<u8> {
    let key = render::field(key);
    match value {
        Some(TypedValue::String(value)) => [&key, &b"\t"[..], &render::field(&value), b"\n"].concat(),
        Some(TypedValue::Collection(name)) => [&*key, b"\t\t(", name.as_bytes(), b")\n"].concat(),
        None => [&*key, b"\n"].concat(),
    }
}

fn value_text(value: &[u8], is_raw: bool) -> Vec<u8> {
    if is_raw {
        return value.to_vec();
    }
    if io::stdout().is_terminal() && can_control_terminal(value) {
        return format!("{}\n", render::quote(value)).into_bytes();
    }
    [value, b"\n"].concat()
}

/// Whether a value is more than lines of text, so that its author could make a terminal hide text or set the clipboard.
fn can_control_terminal(value: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(value) else { return true };
    text.lines().flat_map(str::chars).any(|character| character.is_control() && character != '\t')
}

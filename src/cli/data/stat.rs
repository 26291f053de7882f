//! `synod stat`: all that is known of a key, except its value.

use super::{line, refuse, show_error, show_reply};
use crate::cli::{Global, Output, exit};
use bytes::Bytes;
use clap::Args;
use serde_json::{Map, Value};
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStrExt;
use synod_client::Cause;
use synod_client::blocking::{Client, Error};
use synod_command::{DataCommand, Form, render};
use synod_node::console::{print, print_error};
use synod_proto::kv::{Answer, Done, Entry, LeaseQuery, Query, Range, TypedValue};
use synod_proto::units::format_time_left;
use synod_proto::wire::{Code, RequestOp, Served};

/// Print the type, size, versions, TTL and lease of KEY; exit with 1 if it is absent
///
/// `version` is the revision of the key's last change, as `cas --version` expects it, and `created` that of its creation.
/// Only a string has `bytes`, and only a key with a lease has `lease`.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct StatArgs {
    /// 1 to 1024 bytes
    key: OsString,
}

/// Runs the command and returns the exit code.
pub(in crate::cli) fn run(global: &Global, args: &StatArgs) -> io::Result<u8> {
    let key = Bytes::copy_from_slice(args.key.as_bytes());
    if let Err(error) = (DataCommand::Ttl { key: key.clone() }).check() {
        return refuse(&error);
    }
    let mut client = global.client()?;
    let (done, entry) = match read(&mut client, Query::Range(Range::of_key(key).with_types())) {
        Ok(read) => read,
        Err(error) => return show_error(global, error),
    };
    let Some(entry) = entry else {
        let (output, code) = show_reply(global, &Form::Plain.read(Served::Done(done)));
        if global.output == Output::Text {
            print_error("the key is absent");
        }
        return print(&output).map(|()| code);
    };
    let lease = match lease_of(&mut client, &entry) {
        Ok(lease) => lease,
        Err(error) => return show_error(global, error),
    };
    print(&match global.output {
        Output::Text => text(&entry, lease),
        Output::Json => line(&json(&entry, lease, done.revision)),
    })?;
    Ok(exit::DONE)
}

/// The entry that a query of one key finds, and the answer to give if there is none.
fn read(client: &mut Client, query: Query) -> Result<(Done, Option<Entry>), Error> {
    match client.call(RequestOp::Query(query))? {
        Served::Done(Done { slot, revision, answer: Answer::Page(mut page) }) => {
            Ok((Done { slot, revision, answer: Answer::NotFound }, page.entries.pop()))
        }
        _ => Err(Error::NotDone(synod_client::Failure {
            cause: Cause::Protocol,
            detail: "the answer to a query is not a page".into(),
            tries: 1,
        })),
    }
}

fn lease_of(client: &mut Client, entry: &Entry) -> Result<Option<Bytes>, Error> {
    if entry.ttl_ms.is_none() {
        return Ok(None);
    }
    match read(client, LeaseQuery::OfKeys(vec![entry.key.clone()]).into()) {
        Ok((_, lease)) => Ok(lease.map(|lease| lease.value.value)),
        // Before protocol version 3, there are no leases.
        Err(Error::NotDone(failure)) if failure.cause == Cause::Code(Code::NotSupported) => Ok(None),
        Err(error) => Err(error),
    }
}

fn text(entry: &Entry, lease: Option<Bytes>) -> Vec<u8> {
    let value = entry.typed_value();
    let mut text = format!("type {}\n", value.type_name());
    if let TypedValue::String(value) = value {
        text += &format!("bytes {}\n", value.len());
    }
    let ttl = entry.ttl_ms.map_or("never".into(), format_time_left);
    text += &format!("version {}\ncreated {}\nttl {ttl}\n", entry.value.version, entry.value.created);
    let lease = lease.map(|id| [b"lease ", &*render::field(&id), b"\n"].concat());
    [text.into_bytes(), lease.unwrap_or_default()].concat()
}

fn json(entry: &Entry, lease: Option<Bytes>, revision: u64) -> Value {
    let value = entry.typed_value();
    let mut object = Map::new();
    object.insert("outcome".into(), "done".into());
    object.insert("answer".into(), "found".into());
    object.insert("type".into(), value.type_name().into());
    if let TypedValue::String(value) = value {
        object.insert("bytes".into(), value.len().into());
    }
    if let Value::Object(fields) = render::entry_json(entry, false) {
        object.extend(fields);
    }
    if let Some(id) = lease {
        render::put_bytes(&mut object, "lease", &id);
    }
    object.insert("revision".into(), revision.into());
    object.into()
}

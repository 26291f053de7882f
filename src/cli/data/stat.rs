//! `synod stat`: all that is known of a key, except its value.

use super::changes::{malformed, with_provenance};
use super::show::{line, show_error, show_reply};
use crate::{CliResult, Exit, Global, Output, du};
use bytes::Bytes;
use clap::Args;
use serde_json::{Map, Value};
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use synod_client::Cause;
use synod_client::blocking::{Client, Error};
use synod_command::console::{print, print_error};
use synod_command::{DataCommand, Form, render};
use synod_proto::kv::{Answer, Details, Done, Entry, Query, Range, TypedValue};
use synod_proto::units::format_time_left;
use synod_proto::wire::{RequestOp, Served};

/// Print the type, size, versions, TTL, lease and last change of KEY; exit with 1 if it is absent
///
/// `version` is the revision of the key's last change, as `cas --version` expects it, and `created` that of its creation.
/// A string has `bytes`. A collection has `length`, the number of its elements, and `memory`, its bytes as the quota counts
/// them. `expiring_fields` counts the fields of a hash that have a TTL of their own, which `ttl` does not show. Only a key
/// with a lease has `lease`. `changed` is the time of the last change, and `user` its author, if the cluster has users.
#[derive(Args, Clone, Debug)]
pub(crate) struct StatArgs {
    /// 1 to 1024 bytes
    key: OsString,
}

pub(crate) fn execute(global: &Global, args: &StatArgs) -> CliResult {
    let key = Bytes::copy_from_slice(args.key.as_bytes());
    DataCommand::Ttl { key: key.clone() }.check()?;

    let mut client = global.client()?;
    let (done, entry) = match read(&mut client, Query::Range(Range::of_key(key).with_details())) {
        Ok(read) => read,
        Err(error) => return show_error(global, error),
    };
    let Some(entry) = entry else {
        let (output, code) = show_reply(global, &Form::Plain.read(Served::Done(done)));
        if global.output == Output::Text {
            print_error("the key is absent");
        }
        print(&output)?;
        return Ok(code);
    };

    let (details, entry) = entry.split_details().ok_or_else(malformed)?;
    let lease = details.lease().cloned();
    let sizes = sizes_of(global, &entry);

    print(&match global.output {
        Output::Text => text(&entry, &sizes, lease, &details),
        Output::Json => line(&with_provenance(json(&entry, &sizes, lease, done.revision), &details)),
    })?;
    Ok(Exit::Done)
}

/// The entry that a query of one key finds, and the answer to give if there is none.
fn read(client: &mut Client, query: Query) -> Result<(Done, Option<Entry>), Error> {
    match client.call(RequestOp::Query(query))? {
        Served::Done(Done { slot, revision, answer: Answer::Page(mut page) }) => {
            Ok((Done { slot, revision, answer: Answer::NotFound }, page.entries.pop()))
        }
        _ => Err(Error::NotDone(synod_client::Failure {
            cause: Cause::Protocol,
            detail: "unexpected reply to a range query".into(),
            tries: 1,
            reason: None,
        })),
    }
}

/// The fields that describe the size. The command does not fail if a collection cannot be measured.
fn sizes_of(global: &Global, entry: &Entry) -> Vec<(&'static str, u64)> {
    if let TypedValue::String(value) = entry.typed_value() {
        return vec![("bytes", value.len() as u64)];
    }
    match du::of_key(global, &entry.key) {
        Ok(key) => {
            let sizes = [("length", key.length), ("expiring_fields", key.expiring_fields), ("memory", Some(key.bytes))];
            sizes.into_iter().filter_map(|(name, size)| Some((name, size?))).collect()
        }
        Err(reason) => {
            print_error(&format!("the size is unknown: {reason}"));
            Vec::new()
        }
    }
}

fn text(entry: &Entry, sizes: &[(&str, u64)], lease: Option<Bytes>, details: &Details) -> Vec<u8> {
    let value = entry.typed_value();
    let mut text = format!("type {}\n", value.type_name());
    text.extend(sizes.iter().map(|(name, size)| format!("{name} {size}\n")));
    let ttl = entry.ttl_ms.map_or("never".into(), format_time_left);
    text += &format!("version {}\ncreated {}\nttl {ttl}\n", entry.value.version, entry.value.created);

    let provenance = details.provenance.as_ref();
    let changed =
        provenance.map_or("unknown: written before protocol version 5".into(), |provenance| provenance.time());
    let user = provenance.and_then(|provenance| provenance.user.as_deref()).map(str::as_bytes);

    let mut text = text.into_bytes();
    for (name, value) in [("lease", lease.as_deref()), ("changed", Some(changed.as_bytes())), ("user", user)] {
        if let Some(value) = value {
            text.extend([name.as_bytes(), b" ", &render::field(value), b"\n"].concat());
        }
    }
    text
}

fn json(entry: &Entry, sizes: &[(&str, u64)], lease: Option<Bytes>, revision: u64) -> Value {
    let value = entry.typed_value();
    let mut object = Map::new();
    object.insert("outcome".into(), "done".into());
    object.insert("answer".into(), "found".into());
    object.insert("type".into(), value.type_name().into());
    object.extend(sizes.iter().map(|&(name, size)| (name.into(), size.into())));

    if let Value::Object(fields) = render::entry_json(entry, false) {
        object.extend(fields);
    }
    if let Some(id) = lease {
        render::put_bytes(&mut object, "lease", &id);
    }

    object.insert("revision".into(), revision.into());
    object.into()
}

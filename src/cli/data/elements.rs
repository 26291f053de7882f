//! `synod get --elements`: prints one version of a collection, page by page, so its size does not matter.
//!
//! Not here: the JSON form, which is that of an export (`collection_lines`).

use super::show::{fail, show_error, show_reply};
use crate::collection_lines::{Lines, score_text};
use crate::collection_writes::clock::Clock;
use crate::{CliError, CliResult, Exit, Global, Output};
use bytes::Bytes;
use std::io;
use synod_client::blocking::{Client, Error};
use synod_client::{Cause, End, Failure};
use synod_command::Form;
use synod_command::console::{print, print_all};
use synod_command::render::{field, quote};
use synod_proto::kv::elements::ElementPage;
use synod_proto::kv::typed::EXPIRING_HASH;
use synod_proto::kv::{Answer, Done, Range, RangeContent, Ttl, TypedValue};
use synod_proto::units::format_time_left;
use synod_proto::wire::{Code, RequestOp, Served};
use synod_redis::dump::{Element, visible_kind};
use synod_redis::layout::Kind;

/// Why a node may lack an old version of a collection, and where else it may be.
pub(crate) const KEPT_VERSIONS: &str = "the history keeps only the last version of a deleted or replaced collection, \
     as far as it fits --history-bytes, and nothing of an edit or an expiry; `synod salvage --at` recovers other versions \
     from the log (docs/archive.md)";

/// Prints the collection at `key`, now or `at` a revision. `None`: nothing was printed, and a plain `get` has the answer.
pub(super) fn run(global: &Global, client: &mut Client, key: &Bytes, at: Option<u64>) -> CliResult<Option<Exit>> {
    let version = match at.map(|revision| version_at(client, key, revision)) {
        None => 0,
        Some(Ok(Some(version))) => version,
        Some(Ok(None)) => return Ok(None),
        Some(Err(error)) => return show_error(global, error).map(Some),
    };

    let mut done = match client.run(RequestOp::Elements { key: key.clone(), version, rank: 0 })? {
        End::Done(Served::Done(done)) => done,
        // A cluster that does not support the request has no collections.
        End::NotDone(Failure { cause: Cause::Code(Code::WrongType | Code::NotSupported), .. }) => return Ok(None),
        end => return fail(global, &end).map(Some),
    };

    if let Some(revision) = at {
        if done.answer == Answer::NotFound {
            return fail(global, &not_in_history(key, revision)).map(Some);
        }
        done.revision = revision;
    }

    if let Answer::Elements(first) = std::mem::replace(&mut done.answer, Answer::NotFound) {
        match print_pages(global, client, key, *first) {
            // A hash whose fields have all expired counts as absent.
            Ok(Exit::No) => {}
            Err(CliError::Io(error)) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(Some(Exit::Done)),
            printed => return printed.map(Some),
        }
    }

    let (output, code) = show_reply(global, &Form::Plain.read(Served::Done(done)));
    print(&output)?;
    Ok(Some(code))
}

/// The version of the collection that `key` held at `revision`. `None`: the key was absent, or a string.
fn version_at(client: &mut Client, key: &Bytes, revision: u64) -> Result<Option<u64>, Error> {
    let range = Range { content: RangeContent::Tagged, ..Range::of_key(key.clone()) };
    let entry = client.scan_at(range, revision)?.entries.pop();
    let collection = entry.filter(|entry| matches!(entry.typed_value(), TypedValue::Collection(_)));
    Ok(collection.map(|entry| entry.value.version))
}

fn not_in_history(key: &[u8], revision: u64) -> End {
    let detail =
        format!("the node does not have the elements of {} as of revision {revision}: {KEPT_VERSIONS}", quote(key));
    End::NotDone(Failure { cause: Cause::Compacted, tries: 1, detail, reason: None })
}

/// Prints the first page, and reads and prints the others. [`Exit::No`]: they have no element.
fn print_pages(global: &Global, client: &mut Client, key: &Bytes, mut page: ElementPage) -> CliResult {
    let mut clock = None;
    if global.output == Output::Json && (page.ttl_ms.is_some() || page.kind == EXPIRING_HASH) {
        match Clock::read(client) {
            Ok(read) => clock = Some(read),
            Err(error) => return show_error(global, error),
        }
    }
    let mut json = Lines::new(key, page.kind, page.ttl_ms, clock.map(Clock::unix_ms)).map_err(CliError::not_done)?;

    // The first half of a sorted set is its index by member.
    let first_rank = if visible_kind(page.kind) == Some(Kind::SortedSet) {
        page.total / 2
    } else {
        0
    };

    let mut rank = 0;
    let mut code = Exit::No;
    let mut out = Vec::new();
    loop {
        for (subkey, value) in &page.elements {
            let Some(element) = Element::of_page(page.kind, subkey, value) else { continue };
            code = Exit::Done;
            match global.output {
                Output::Json => json.push(subkey, value, &mut out),
                Output::Text => out.extend(text_line(&element)),
            }
        }
        print_all(&out)?;
        out.clear();

        rank = first_rank.max(rank + page.elements.len() as u64);
        if rank >= page.total {
            break;
        }
        page = match client.run(RequestOp::Elements { key: key.clone(), version: page.version, rank })? {
            End::Done(Served::Done(Done { answer: Answer::Elements(next), .. })) if !next.elements.is_empty() => *next,
            End::Done(_) => return fail(global, &version_is_gone(key)),
            end => return fail(global, &end),
        };
        json.begin_page(clock.map(Clock::unix_ms));
    }

    json.finish(&mut out);
    print_all(&out)?;
    Ok(code)
}

/// Printed lines cannot be taken back, so the command cannot begin again with the new version, as an export does.
fn version_is_gone(key: &[u8]) -> End {
    let detail = format!(
        "the output is incomplete: {} has changed, and the node no longer has the version that was being read; repeat the \
         command, and write to a file if the reader of the output is slow",
        quote(key)
    );
    End::NotDone(Failure { cause: Cause::Code(Code::Busy), tries: 1, detail, reason: None })
}

/// The columns of an element, separated by tabs. Of a stream, only the entries have a line.
fn text_line(element: &Element<'_>) -> Vec<u8> {
    let columns = match element {
        Element::ExpiringField(name, value, Ttl::After(ttl_ms)) => {
            vec![field(name), field(value), format_time_left(*ttl_ms).into_bytes().into()]
        }
        Element::Field(name, value) | Element::ExpiringField(name, value, _) => vec![field(name), field(value)],
        Element::Item(item) => vec![field(item)],
        Element::Scored(member, score) => vec![field(member), score_text(*score).into_bytes().into()],
        Element::Entry(id, words) => {
            let mut columns = vec![id.to_string().into_bytes().into()];
            columns.extend(words.iter().map(|word| field(word)));
            columns
        }
        Element::Counters(_) | Element::Group(..) | Element::Consumer(..) | Element::Pending(..) => return Vec::new(),
    };

    let mut line = columns.join(&b'\t');
    line.push(b'\n');
    line
}

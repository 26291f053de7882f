//! What all stages work with, and questions to the cluster that change no key.

use super::args::UndoArgs;
use super::memory::Memory;
use crate::cli::Global;
use bytes::Bytes;
use std::io;
use synod_client::End;
use synod_client::blocking::{Client, Error, Pipeline};
use synod_proto::kv::query::Entry;
use synod_proto::kv::{Action, Answer, Condition, Done, Query, Range, RangeContent, Txn};
use synod_proto::wire::{RequestOp, Served};

pub(super) struct Context<'a> {
    pub(super) global: &'a Global,
    pub(super) args: &'a UndoArgs,
    pub(super) client: Client,
    pub(super) memory: Memory,
}

/// Sees a key, and its entry if it exists.
type Visitor<'a> = &'a mut dyn FnMut(&Bytes, Option<Entry>) -> io::Result<()>;

/// Reads keys of any type, several at a time, each with its own content. They are visited in any order.
pub(super) fn each_present(
    client: &mut Client,
    mut keys: impl Iterator<Item = (Bytes, RangeContent)>,
    visit: Visitor<'_>,
) -> Result<(), Error> {
    let mut pipeline = Pipeline::new(client);
    loop {
        while pipeline.has_space()
            && let Some((key, content)) = keys.next()
        {
            let range = Range { content, ..Range::of_key(key.clone()) };
            pipeline.submit(client, RequestOp::Query(Query::Range(range)), key);
        }

        let Some(ended) = pipeline.wait(client).map_err(Error::Io)? else { return Ok(()) };
        match ended.end {
            End::Done(Served::Done(Done { answer: Answer::Page(mut page), .. })) => {
                visit(&ended.tag, page.entries.pop()).map_err(Error::Io)?;
            }
            End::Done(_) => return Err(Error::Io(io::Error::other("unexpected reply to a range query"))),
            End::NotDone(failure) | End::Unknown(failure) => return Err(Error::NotDone(failure)),
        }
    }
}

/// Sends actions in a transaction whose conditions never hold. The cluster checks the user's rights, and logs an entry.
pub(super) fn rehearse(client: &mut Client, actions: Vec<Action>) -> Result<(), Error> {
    let Some(key) = actions.first().map(|action| action.key().clone()) else { return Ok(()) };
    match client.txn(Txn::when([Condition::exists(key.clone()), Condition::absent(key)]).then(actions)) {
        Ok(_) => Ok(()),
        // It changes nothing, whatever its outcome.
        Err(Error::Unknown(failure)) => Err(Error::NotDone(failure)),
        Err(error) => Err(error),
    }
}

//! What all stages work with, why one can fail, and questions to the cluster that change no key.

use super::args::UndoArgs;
use super::memory::Memory;
use crate::diagnosis::STATUS_TIMEOUT;
use crate::{CliError, Global};
use bytes::Bytes;
use std::io;
use synod_client::blocking::{Client, Error, Pipeline};
use synod_client::probe::NodeStatus;
use synod_client::status::StatusView;
use synod_client::{Cause, End};
use synod_proto::kv::query::Entry;
use synod_proto::kv::{Action, Answer, Condition, Done, Query, Range, RangeContent, Txn};
use synod_proto::wire::{Code, RequestOp, Served};

pub(super) struct Context<'a> {
    pub(super) global: &'a Global,
    pub(super) args: &'a UndoArgs,
    pub(super) client: Client,
    /// That of the client's node when the undo began.
    pub(super) status: StatusView,
    pub(super) memory: Memory,
    pub(super) nodes: Vec<NodeStatus>,
}

pub(super) enum UndoError {
    /// A request has failed.
    Cluster(Error),
    Local(CliError),
}

impl Context<'_> {
    /// The members that answer. They are asked once.
    pub(super) fn nodes(&mut self) -> io::Result<&[NodeStatus]> {
        if self.nodes.is_empty() {
            self.nodes = self.global.survey(STATUS_TIMEOUT)?.statuses()?;
            self.nodes.retain(|node| node.answer.is_ok() && node.stray.is_none());
        }
        Ok(&self.nodes)
    }
}

impl From<Error> for UndoError {
    fn from(error: Error) -> UndoError {
        UndoError::Cluster(error)
    }
}

impl From<CliError> for UndoError {
    fn from(error: CliError) -> UndoError {
        UndoError::Local(error)
    }
}

impl From<io::Error> for UndoError {
    fn from(error: io::Error) -> UndoError {
        UndoError::Local(error.into())
    }
}

pub(super) fn is_forbidden(error: &Error) -> bool {
    matches!(error, Error::NotDone(failure) if failure.cause == Cause::Code(Code::Forbidden))
}

/// Sends requests, several at a time. `on_end` gets their ends in any order, and may return a further request.
pub(super) fn ask_all<T>(
    client: &mut Client,
    mut requests: impl Iterator<Item = (RequestOp, T)>,
    mut on_end: impl FnMut(T, End) -> Result<Option<(RequestOp, T)>, Error>,
) -> Result<(), Error> {
    let mut pipeline = Pipeline::new(client);
    let mut further = None;
    loop {
        while (further.is_some() || pipeline.has_space())
            && let Some((request, tag)) = further.take().or_else(|| requests.next())
        {
            pipeline.submit(client, request, tag);
        }
        let Some(ended) = pipeline.wait(client).map_err(Error::Io)? else { return Ok(()) };
        further = on_end(ended.tag, ended.end)?;
    }
}

/// Reads keys of any type, each with its own content. `visit` sees each key, and its entry if it exists.
pub(super) fn each_present(
    client: &mut Client,
    keys: impl Iterator<Item = (Bytes, RangeContent)>,
    visit: &mut dyn FnMut(&Bytes, Option<Entry>) -> io::Result<()>,
) -> Result<(), Error> {
    let read = |key: &Bytes, content| RequestOp::Query(Query::Range(Range { content, ..Range::of_key(key.clone()) }));
    ask_all(client, keys.map(|(key, content)| (read(&key, content), key)), |key, end| match end {
        End::Done(Served::Done(Done { answer: Answer::Page(mut page), .. })) => {
            visit(&key, page.entries.pop()).map_err(Error::Io)?;
            Ok(None)
        }
        End::Done(_) => Err(Error::Io(io::Error::other("unexpected reply to a range query"))),
        End::NotDone(failure) | End::Unknown(failure) => Err(Error::NotDone(failure)),
    })
}

/// Sends actions in a transaction whose conditions never hold. The cluster checks the user's rights, and logs an entry.
pub(super) fn rehearse(client: &mut Client, actions: Vec<Action>) -> Result<(), Error> {
    let Some(key) = actions.first().map(|action| action.key().clone()) else { return Ok(()) };
    client.txn(Txn::when([Condition::exists(key.clone()), Condition::absent(key)]).then(actions)).map(drop)
}

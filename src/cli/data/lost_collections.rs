//! The warning of a `del` that destroys a Redis collection, which `undo` cannot restore.
//!
//! Only a terminal gets it, because the check takes a round trip.

use super::undo::SALVAGE;
use bytes::Bytes;
use std::io::{self, IsTerminal};
use synod_client::blocking::{Client, Pipeline};
use synod_client::{Cause, End};
use synod_command::DataCommand;
use synod_command::render::quote;
use synod_proto::kv::{Condition, Op, Txn};
use synod_proto::wire::{Code, RequestOp};

/// What to say after `command` has run. The inner error: the cluster does not answer, so the delete need not wait again.
pub(super) fn warning(client: &mut Client, command: &DataCommand) -> io::Result<Result<Option<String>, End>> {
    let DataCommand::Del { key: Some(key), more, .. } = command else { return Ok(Ok(None)) };
    if !io::stderr().is_terminal() {
        return Ok(Ok(None));
    }

    let found = collections_among(client, [key].into_iter().chain(more))?;
    Ok(found.map(|collections| {
        let others = match collections.len() {
            0 => return None,
            1 => String::new(),
            count => format!(" and {} more", count - 1),
        };
        Some(format!("`synod undo` cannot restore the Redis collection {}{others}; {SALVAGE}", quote(collections[0])))
    }))
}

/// Asks for each key with a condition on its value. That downloads nothing, and is refused for a collection.
fn collections_among<'a>(
    client: &mut Client,
    mut keys: impl Iterator<Item = &'a Bytes>,
) -> io::Result<Result<Vec<&'a Bytes>, End>> {
    let mut pipeline = Pipeline::new(client);
    let mut collections = Vec::new();
    let mut unanswered = None;

    loop {
        while unanswered.is_none()
            && pipeline.has_space()
            && let Some(key) = keys.next()
        {
            let txn = Txn::when([Condition::value(key.clone(), "")]);
            pipeline.submit(client, RequestOp::Write(Op::Txn(Box::new(txn))), key);
        }

        let Some(ended) = pipeline.wait(client)? else {
            return Ok(unanswered.map_or(Ok(collections), Err));
        };
        match ended.end.failure() {
            Some(failure) if failure.cause == Cause::Code(Code::WrongType) => collections.push(ended.tag),
            Some(failure) if is_unavailable(failure.cause) => {
                unanswered = Some(End::NotDone(failure.clone()));
            }
            // The delete may succeed after any other refusal.
            _ => {}
        }
    }
}

/// Whether a request has ended because the cluster could not serve it in time.
fn is_unavailable(cause: Cause) -> bool {
    use Code::{DeadlinePassed, LeaderLost, NoLeader, NoQuorum, NotFounded, NotLeader};
    matches!(
        cause,
        Cause::Deadline
            | Cause::NoEndpoint
            | Cause::Code(NoLeader | NoQuorum | NotLeader | NotFounded | LeaderLost | DeadlinePassed)
    )
}

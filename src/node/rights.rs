//! The right that each operation of each port needs: the one table.
//!
//! Every `match` is exhaustive and names all fields that could hold a key (`permit-every-key`). So a new operation
//! without a right does not compile. `judge` is called for each right that is needed, until one is refused.
//!
//! Not here: which rights a user has ([`access`](synod_gateway::access)), how a refusal is sent (`server`).

use super::debug::Command;
use super::http::Page;
use synod_gateway::access::Right;
use synod_proto::kv::{Action, Condition, Op, Query, Txn};
use synod_proto::wire::{Frame, RequestOp};

/// The right for a frame that a client sends.
pub fn of_frame(frame: &Frame) -> Right<'static> {
    match frame {
        Frame::Hello(_) | Frame::Ping { .. } | Frame::Pong { .. } | Frame::Error { .. } => Right::Nothing,
        // Judged by the keys that it names.
        Frame::Request(_) => Right::Nothing,
        // A snapshot, which has all keys, for a backup.
        Frame::Transfer(_) => Right::Admin,
        // Only nodes send these, and the protocol refuses them from clients.
        Frame::Paxos(_)
        | Frame::Roster { .. }
        | Frame::Progress(_)
        | Frame::Forward { .. }
        | Frame::ForwardReply(_)
        | Frame::Debug { .. }
        | Frame::DebugReply { .. }
        | Frame::Reply(_) => Right::Admin,
    }
}

/// The rights for a request, whichever port it comes from.
///
/// # Errors
/// The first refusal of `judge`.
pub fn of_request<'a, E>(op: &'a RequestOp, judge: &mut dyn FnMut(Right<'a>) -> Result<(), E>) -> Result<(), E> {
    judge(Right::User)?;
    match op {
        RequestOp::Write(op) | RequestOp::WriteOnce { op, valid_until: _ } => of_write(op, judge),
        RequestOp::Get { key } | RequestOp::GetStale { key, at_least: _ } => judge(Right::Read(key)),
        RequestOp::Query(query) | RequestOp::QueryStale { query, at_least: _ } => match query {
            Query::Keys(keys) => keys.iter().try_for_each(|key| judge(Right::Read(key))),
            Query::Range(range) | Query::Changes { range, after: _ } => judge(Right::ReadRange(range)),
        },
        RequestOp::Watch { range, after: _ } => judge(Right::ReadRange(range)),
        // Private parts of the status are left out for users who are no admins.
        RequestOp::Status | RequestOp::Nodes | RequestOp::Unwatch { request_id: _ } => Ok(()),
        RequestOp::FinishUpgrade => judge(Right::Admin),
    }
}

fn of_write<'a, E>(op: &'a Op, judge: &mut dyn FnMut(Right<'a>) -> Result<(), E>) -> Result<(), E> {
    match op {
        // The answer to a settled write may show a value.
        Op::Open | Op::Settle => judge(Right::WriteSome),
        Op::Close => Ok(()),
        Op::Put {
            key,
            value: _,
            if_absent: _,
            want_previous: _,
        }
        | Op::Del { key, want_previous: _ }
        | Op::Cas {
            key,
            expect: _,
            value: _,
            want_previous: _,
        } => judge(Right::Write(key)),
        Op::Txn(txn) => {
            let Txn {
                conditions,
                then,
                otherwise,
            } = &**txn;
            // The answer shows whether the conditions hold.
            let mut conditions = conditions.iter();
            conditions.try_for_each(|Condition { key, test: _ }| judge(Right::Read(key)))?;
            then.iter()
                .chain(otherwise)
                .try_for_each(|action| judge(of_action(action)))
        }
    }
}

fn of_action(action: &Action) -> Right<'_> {
    match action {
        Action::Get { key } => Right::Read(key),
        Action::Put { key, value: _, ttl: _ }
        | Action::Del { key }
        | Action::Expire { key, ttl: _ }
        | Action::Add { key, by: _ }
        | Action::AddDecimal { key, by: _ }
        | Action::Append { key, suffix: _ }
        | Action::SetRange {
            key,
            offset: _,
            part: _,
        } => Right::Write(key),
    }
}

/// The right for a command of the debug port.
pub(super) fn of_command(command: &Command) -> Right<'static> {
    match command {
        Command::Help | Command::Ping | Command::Ready | Command::Auth { .. } | Command::Quit => Right::Nothing,
        // They become requests, which are judged by the keys that they name.
        Command::Data(_) => Right::Nothing,
        Command::Status => Right::User,
        Command::Peers
        | Command::Ballots
        | Command::Slots { .. }
        | Command::Digests { .. }
        | Command::Sessions { .. }
        | Command::Timers
        | Command::Config
        | Command::Metrics
        | Command::Snapshot
        | Command::Scrub { .. }
        | Command::Tail { .. }
        | Command::Follow
        | Command::Report { .. }
        | Command::Trace { .. }
        | Command::Fault(_) => Right::Admin,
    }
}

/// The right for a page over HTTP. `is_public`: the port serves only HTTP, and was opened for machines without a user.
pub fn of_page(page: Page, is_public: bool) -> Right<'static> {
    match page {
        Page::Index | Page::Live | Page::Ready => Right::Nothing,
        Page::Metrics if is_public => Right::Nothing,
        // A command of the page needs all rights, because any key may be in it.
        Page::Metrics | Page::Trace { .. } | Page::Command => Right::Admin,
    }
}

#[cfg(test)]
mod tests;

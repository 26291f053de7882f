//! Users at the sockets: who the other side of a connection is, and what it may do.
//!
//! Without `--users` nobody is judged, and everybody may do everything.

use super::{Protocol, Server};
use crate::limits::{ANSWER_HEAD_BYTES, USER_TIMEOUT};
use crate::metrics::Arrival;
use crate::rights;
use synod_engine::machine::{Input, Machine, RequestId};
use synod_gateway::access::{Denied, Identity, Right, SecretHash};
use synod_paxos::time::Time;
use synod_proto::wire::hello::HelloKind;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Code, Hello, Outcome, Reply, RequestOp};

impl Server {
    /// Keeps who a client is, and whether it knows the codes of version 2.
    pub(super) fn identify(&mut self, number: u64, hello: &Hello) {
        let HelloKind::Client { secret } = &hello.kind else {
            return;
        };
        if self.users.is_some()
            && let Some(link) = self.links.get_mut(number)
        {
            link.is_version_1 = hello.version_max == 1;
            link.identity = match secret {
                Some(secret) => Identity::Secret(SecretHash::of(secret)),
                None => link.shown_identity(),
            };
        }
    }

    /// Until when a new connection must show a user. `None`: nobody must.
    pub(super) fn user_due(&self, now: Time) -> Option<Time> {
        self.users.as_ref().map(|_| now + USER_TIMEOUT)
    }

    /// Closes a connection without a user, so that strangers hold no place for ever. A client of Redis can become nobody
    /// again, so each connection is asked again and again.
    pub(super) fn on_user_due(&mut self, number: u64, now: Time) {
        let due = self.user_due(now);
        let (Some(file), Some(link)) = (&self.users, self.links.get_mut(number)) else {
            return;
        };
        if file.users().user(&link.shown_identity()).is_some() {
            link.user_due = due;
        } else {
            self.refuse_link(number, ErrorCode::TooSlow, "showed no user in time", None, now);
        }
    }

    /// Whether the user of a connection has this right.
    ///
    /// # Errors
    /// The reason, in words for the user.
    pub(super) fn judge(&self, number: u64, needed: Right<'_>) -> Result<(), Denied> {
        let Some(file) = &self.users else { return Ok(()) };
        let link = self.links.get(number);
        file.judge(link.map_or(&Identity::Nobody, |link| &link.identity), needed)
    }

    /// Whether the user of a connection may make this request.
    ///
    /// # Errors
    /// As [`Server::judge`].
    pub(super) fn judge_request(&self, number: u64, op: &RequestOp) -> Result<(), Denied> {
        match self.users {
            None => Ok(()),
            Some(_) => rights::of_request(op, &mut |needed| self.judge(number, needed)),
        }
    }

    /// Logs what a connection was denied, and why, after the client's address.
    pub(super) fn log_denial(&mut self, number: u64, denial: &str, now: Time) {
        if let Some(link) = self.links.get(number) {
            let line = format!("{}: {denial}", link.connection.remote());
            self.log_limited("forbidden", now, &line);
        }
    }

    /// Refuses a request that its user may not make. The machine never sees it.
    pub(super) fn forbid(&mut self, id: RequestId, op: &RequestOp, denied: Denied, now: Time) {
        let Some(link) = self.links.get_mut(id.connection) else {
            return;
        };
        let code = match link.is_version_1 {
            true => Code::BadRequest,
            false => Code::Forbidden,
        };
        let line = format!("{}: {denied}", op.name());
        let outcome = Outcome::NotDone {
            code,
            retry_after_ms: 0,
            detail: denied.0,
        };
        let reply = Reply { outcome, leader: None };
        let is_text = matches!(link.protocol, Protocol::Debug(_));
        if !is_text {
            let arrival = Arrival { kind: None, at: now };
            link.in_flight.insert(id.request, ANSWER_HEAD_BYTES, arrival);
        }
        self.log_denial(id.connection, &line, now);
        self.event_log.recorder.request(now, id, op);
        match op {
            RequestOp::Watch { .. } if is_text => self.show_changes(id, &reply),
            _ => self.answer(id, reply, now),
        }
    }

    /// Takes a changed users file, and ends what it no longer permits (`permit-by-present-file`): connections of users
    /// who are gone, and watches of keys that their users may not read any more.
    pub(super) fn take_users(&mut self, machine: &Machine, now: Time) {
        let at_once = std::mem::take(&mut self.must_take_users);
        let Some(before) = self.users.as_mut().and_then(|file| file.take_again(now, at_once)) else {
            return;
        };
        let Some(file) = &self.users else { return };
        let is_denied = |link: &super::Link| {
            // Events and traces are for admins.
            let follows = matches!(&link.protocol, Protocol::Debug(session) if session.follows());
            file.users().have_lost(&before, &link.identity)
                || (follows && file.judge(&link.identity, Right::Admin).is_err())
        };
        let links = self.links.iter().filter(|(_, link)| is_denied(link));
        let closed: Vec<u64> = links.map(|(number, _)| number).collect();
        let watches = machine.watched().filter(|(id, range)| {
            let link = self.links.get(id.connection);
            link.is_some_and(|link| file.judge(&link.identity, Right::ReadRange(range)).is_err())
        });
        let watches: Vec<RequestId> = watches.map(|(id, _)| id).collect();
        for number in closed {
            self.close(number, "its user is gone", now);
        }
        if !watches.is_empty() {
            self.inputs.push(Input::ForbidWatches { watches }.into());
        }
    }
}
